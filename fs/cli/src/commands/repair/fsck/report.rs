use std::collections::BTreeSet;

use cairn_proto::ids::{BlobId, SegmentId};
use cairn_proto::wire::{FsckProblem, FsckProblemKind, FsckProgress, FsckResponse};
use cairn_report::plural;
use comfy_table::Cell;
use serde::Serialize;

use crate::output::{console, number, plain_table};

/// Maximum number of problems in a report. Further problems are only counted.
const MAX_PROBLEMS: usize = 100_000;
/// Maximum number of problems in the text output.
const MAX_PRINTED_PROBLEMS: usize = 1_000;
/// The next step for an unreadable noncurrent version. The current file may be intact.
const LOST_VERSION_STEP: &str =
    "start the missing nodes; if all are up, run cairn backup restore or cairn rm --version-id";

/// The same for a version that only the history or a snapshot holds.
const LOST_FORMER_STEP: &str = "start the missing nodes; if all are up, restore a backup from when this version was \
                                current, or delete its snapshots once they are unlocked and let it expire";

/// Result of a consistency check, and the JSON output of `cairn fsck`.
#[derive(Debug, Default, Serialize)]
pub(super) struct Report {
    ok: bool,
    problems: Vec<Problem>,
    /// Number of problems left out of `problems` because of the size limit.
    problems_omitted: u64,
    /// The keys of all current files that cannot be read. No limit applies, because users restore files by this list.
    lost_keys: BTreeSet<String>,
    #[serde(flatten)]
    progress: FsckProgress,
    /// Number of blobs that `--deep` read completely.
    read_blobs: u64,
    read_bytes: u64,
}

/// An inconsistency found by `fsck`. Fields that do not apply are null.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub(super) struct Problem {
    pub(super) kind: &'static str,
    pub(super) key: Option<String>,
    /// Present if the problem is in a noncurrent version of `key`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) version_id: Option<String>,
    pub(super) blob: Option<String>,
    pub(super) segment: Option<String>,
    pub(super) chunk: Option<usize>,
    pub(super) node: Option<String>,
    pub(super) detail: String,
    pub(super) next_step: &'static str,
}

impl Report {
    /// Adds the problems and progress counters from one response of the master.
    pub(super) fn merge(&mut self, message: FsckResponse) {
        for problem in message.problems {
            let is_lost = matches!(problem.kind(), FsckProblemKind::LostSegment | FsckProblemKind::BlobWithoutSegment);
            if is_lost && !problem.former_version && problem.version_id.is_empty() && !problem.key.is_empty() {
                self.add_lost(&problem.key);
            }
            self.add(problem.into());
        }
        self.progress = message.progress.unwrap_or_default();
        self.update_ok();
    }

    pub(super) fn add(&mut self, problem: Problem) {
        if self.problems.len() < MAX_PROBLEMS {
            self.problems.push(problem);
        } else {
            self.problems_omitted += 1;
        }
        self.update_ok();
    }

    pub(super) fn add_lost(&mut self, key: &str) {
        self.lost_keys.insert(key.to_owned());
    }

    /// Records that a file was read completely. The master counts it as lost even if its damage is in different rows.
    pub(super) fn count_read(&mut self, key: &str, bytes: u64) {
        self.lost_keys.remove(key);
        self.read_blobs += 1;
        self.read_bytes += bytes;
    }

    pub(super) fn ok(&self) -> bool {
        self.ok
    }

    fn update_ok(&mut self) {
        self.ok = self.problems.is_empty();
    }

    pub(super) fn text(&self) -> String {
        let mut lines = vec![format!(
            "{}, {}, {}, {} compared, {} not checked",
            plural(self.progress.keys, "key"),
            plural(self.progress.blobs, "blob"),
            plural(self.progress.segments, "segment"),
            plural(self.progress.chunks, "chunk"),
            self.progress.unchecked_chunks
        )];
        if self.progress.object_versions > 0 {
            lines.push(format!(
                "{} checked, including delete markers",
                plural(self.progress.object_versions, "object version")
            ));
        }
        if self.read_blobs > 0 {
            lines.push(format!("{} read, {}", plural(self.read_blobs, "blob"), bytesize::ByteSize::b(self.read_bytes)));
        }
        lines.push(format!(
            "Pending   {} to collect   {} to delete   {}",
            plural(self.progress.deleted_blobs, "deleted blob"),
            plural(self.progress.garbage_chunks, "chunk"),
            plural(self.progress.pending_repairs, "repair")
        ));
        if self.ok() {
            lines.push("No problems found".to_owned());
        } else {
            lines.push(format!("Problems  {}", self.problems.len() as u64 + self.problems_omitted));
            lines.push(String::new());
            lines.push(self.table());
            let hidden = self.problems.len().saturating_sub(MAX_PRINTED_PROBLEMS) as u64 + self.problems_omitted;
            if hidden > 0 {
                lines.push(format!("... and {hidden} more"));
            }
        }
        if !self.lost_keys.is_empty() {
            lines.push(format!("\n{} cannot be read:", plural(self.lost_keys.len() as u64, "file")));
            lines.extend(self.lost_keys.iter().map(|key| format!("Lost   {}", console::name(key))));
        }
        lines.join("\n")
    }

    fn table(&self) -> String {
        let mut rows = plain_table(&["PROBLEM", "OBJECT", "CHUNK", "NODE", "DETAIL", "NEXT STEP"]);
        for problem in self.problems.iter().take(MAX_PRINTED_PROBLEMS) {
            let ids = [&problem.key, &problem.blob, &problem.segment];
            let subject = ids.into_iter().flatten().next().map_or_default(|subject| console::name(subject));
            let version = problem.version_id.as_ref().map_or_default(|id| format!(" (version {id})"));
            rows.add_row(vec![
                Cell::new(problem.kind),
                Cell::new(format!("{subject}{version}")),
                number(problem.chunk.map_or_else(String::new, |chunk| chunk.to_string())),
                Cell::new(problem.node.as_deref().unwrap_or_default()),
                Cell::new(&problem.detail),
                Cell::new(problem.next_step),
            ]);
        }
        rows.trim_fmt()
    }
}

impl From<FsckProblem> for Problem {
    fn from(problem: FsckProblem) -> Self {
        let (kind, next_step) = name_and_next_step(problem.kind());
        // Restoring or deleting the key would replace a current file that may be intact.
        let is_lost = problem.kind() == FsckProblemKind::LostSegment;
        let next_step = if is_lost && !problem.version_id.is_empty() {
            LOST_VERSION_STEP
        } else if is_lost && problem.former_version {
            LOST_FORMER_STEP
        } else {
            next_step
        };
        let text = |text: String| Some(text).filter(|text| !text.is_empty());
        Self {
            kind,
            key: text(problem.key),
            version_id: text(problem.version_id),
            blob: BlobId::from_wire(&problem.blob).ok().map(|id| id.to_string()),
            segment: SegmentId::from_wire(&problem.segment).ok().map(|id| id.to_string()),
            chunk: problem.chunk_index.map(|chunk| chunk as usize),
            node: text(problem.node),
            detail: if problem.former_version { format!("former version: {}", problem.detail) } else { problem.detail },
            next_step,
        }
    }
}

/// Returns the display name of a problem kind and the recommended next step.
fn name_and_next_step(kind: FsckProblemKind) -> (&'static str, &'static str) {
    const REPORT_BUG: &str = "this should never happen; leave the data untouched and report a bug";
    match kind {
        FsckProblemKind::Unspecified => ("unknown", "use the same version of cairn as the masters"),
        FsckProblemKind::MissingChunk => ("missing", "cairn heal status"),
        FsckProblemKind::DifferentChunk => ("different", "cairn fsck --deep"),
        FsckProblemKind::DamagedChunk => ("damaged", "cairn heal status"),
        FsckProblemKind::Incomplete => ("incomplete", "run cairn fsck again later, or with --deep"),
        FsckProblemKind::Orphan => ("orphan", "none; during a recovery: cairn orphans list"),
        FsckProblemKind::UnreachableNode => ("unreachable", "restart the node"),
        FsckProblemKind::LostSegment => {
            ("lost", "start the missing nodes; if all are up, run cairn backup restore or cairn rm")
        }
        FsckProblemKind::Hole => ("hole", "cairn heal status"),
        FsckProblemKind::WrongUses => ("uses", REPORT_BUG),
        FsckProblemKind::KeyWithoutBlob => ("key-without-blob", REPORT_BUG),
        FsckProblemKind::BlobWithoutKey => ("blob-without-key", REPORT_BUG),
        FsckProblemKind::BlobWithoutSegment => ("blob-without-segment", REPORT_BUG),
        FsckProblemKind::WrongExtents => ("extents", REPORT_BUG),
        FsckProblemKind::Garbage => ("garbage", "restart the node, or remove it"),
        FsckProblemKind::WrongHistory => ("history", REPORT_BUG),
        FsckProblemKind::WrongObjectVersion => ("object-version", REPORT_BUG),
        FsckProblemKind::WrongTotals => ("totals", "cairn heal start"),
        FsckProblemKind::WrongUsage => ("quota", "cairn quota set"),
        FsckProblemKind::WrongFileNumber => ("file-number", "cairn heal start"),
        FsckProblemKind::DamagedRecord => ("damaged-record", REPORT_BUG),
    }
}

#[cfg(test)]
mod tests {
    use cairn_proto::ids::SegmentId;
    use cairn_proto::wire::{FsckProblem, FsckProblemKind, FsckProgress, FsckResponse};

    use super::{MAX_PROBLEMS, Report};

    fn response() -> FsckResponse {
        let problem = FsckProblem {
            kind: FsckProblemKind::MissingChunk.into(),
            key: "a b".to_owned(),
            segment: SegmentId::from_bytes([1; 16]).to_wire(),
            chunk_index: Some(0),
            node: "node-3".to_owned(),
            detail: "its node does not have it".to_owned(),
            ..FsckProblem::default()
        };
        let progress = FsckProgress { keys: 1, blobs: 1, segments: 1, chunks: 5, ..FsckProgress::default() };
        FsckResponse { problems: vec![problem], progress: Some(progress) }
    }

    #[test]
    fn lost_former_version_needs_an_earlier_backup() {
        let lost =
            FsckProblem { kind: FsckProblemKind::LostSegment.into(), former_version: true, ..Default::default() };
        assert!(super::Problem::from(lost).next_step.contains("a backup from when this version was current"));
    }

    #[test]
    fn json_fields_are_stable() {
        let mut report = Report::default();
        report.merge(response());
        assert_eq!(
            serde_json::to_string(&report).unwrap(),
            concat!(
                r#"{"ok":false,"problems":[{"kind":"missing","key":"a b","blob":null,"#,
                r#""segment":"01010101-0101-0101-0101-010101010101","chunk":0,"node":"node-3","#,
                r#""detail":"its node does not have it","next_step":"cairn heal status"}],"problems_omitted":0,"#,
                r#""lost_keys":[],"keys":1,"blobs":1,"segments":1,"chunks":5,"unchecked_chunks":0,"deleted_blobs":0,"#,
                r#""garbage_chunks":0,"pending_repairs":0,"object_versions":0,"read_blobs":0,"read_bytes":0}"#
            )
        );
    }

    #[test]
    fn lost_files_are_listed_beyond_the_limit_on_problems() {
        let mut report = Report::default();
        let lost = [("b", false), ("old", true), ("a", false), ("b", false)].map(|(key, former_version)| {
            let kind = FsckProblemKind::LostSegment.into();
            FsckProblem { kind, key: key.to_owned(), former_version, ..FsckProblem::default() }
        });
        report.merge(FsckResponse { problems: vec![FsckProblem::default(); MAX_PROBLEMS], progress: None });
        report.merge(FsckResponse { problems: lost.to_vec(), progress: None });
        assert_eq!(report.problems_omitted, 4);
        assert!(report.text().ends_with("2 files cannot be read:\nLost   a\nLost   b"));
    }

    #[test]
    fn text_shows_problems_with_next_steps() {
        let mut report = Report::default();
        report.merge(FsckResponse { problems: Vec::new(), ..response() });
        assert!(report.ok() && report.text().contains("No problems found"), "{}", report.text());
        report.merge(response());
        let text = report.text();
        assert!(text.contains("Problems  1") && text.contains("a b") && text.contains("node-3"), "{text}");
    }
}
