//! The part of `cairn status` that names the unfinished versions whose writers have left.

use cairn_proto::wire::AbandonedVersion;
use cairn_report::{plural, precise_time, quote, size};
use serde::Serialize;

/// Maximum number of versions that the text names.
const NAMED_LIMIT: usize = 10;
/// The commands that list and restore all versions.
const LIST_ALL: &str = "cairn ls --unfinished -l 's3://*'";
const RESTORE_ALL: &str = "cairn undelete --unfinished 's3://*' --yes";

/// The field `unfinished_versions` of `cairn status --json`.
#[derive(Debug, Serialize)]
pub struct UnfinishedVersions {
    count: u64,
    /// The first versions that the caller may read.
    first: Vec<UnfinishedLine>,
    list_all: &'static str,
    restore_all: &'static str,
}

#[derive(Debug, Serialize)]
struct UnfinishedLine {
    key: String,
    /// The value for `--at` that selects the version.
    at: String,
    size: u64,
    saved_at: String,
    restore: String,
    discard: String,
}

impl From<AbandonedVersion> for UnfinishedLine {
    fn from(version: AbandonedVersion) -> Self {
        let (at, name) = (format!("version:{}", version.number), format!("s3://{}", version.key));
        Self {
            restore: format!("cairn revert {} --at {at}", quote(&name)),
            discard: format!("cairn versions {} --discard {at} --yes", quote(&name)),
            key: version.key,
            at,
            size: version.size_bytes,
            saved_at: precise_time(version.saved_at_ms),
        }
    }
}

impl UnfinishedVersions {
    pub(super) fn new(count: u64, first: Vec<AbandonedVersion>) -> Self {
        let first = first.into_iter().map(UnfinishedLine::from).collect();
        Self { count, first, list_all: LIST_ALL, restore_all: RESTORE_ALL }
    }

    pub(super) fn hide_names(&mut self) {
        self.first.clear();
    }

    /// Returns the section, or `None` if there are no such versions.
    pub fn text(&self) -> Option<String> {
        let mut lines = vec![format!("Attention: writers have left {}", plural(self.count, "unfinished version"))];
        for line in self.first.iter().take(NAMED_LIMIT) {
            let UnfinishedLine { saved_at, restore, discard, .. } = line;
            let (key, size) = (quote(&line.key), size(line.size));
            lines
                .push(format!("  {key} ({size}, saved at {saved_at})\n    restore: {restore}\n    discard: {discard}"));
        }
        let unnamed = self.count.saturating_sub(lines.len() as u64 - 1);
        lines.extend((unnamed > 0).then(|| format!("  {unnamed} not shown; list all: {LIST_ALL}")));
        lines.extend((self.count > 1).then(|| format!("  restore all, also over existing files: {RESTORE_ALL}")));
        (self.count > 0).then(|| lines.join("\n"))
    }
}
