//! The part of `cairn status` that names the unfinished versions whose writers have left.

use cairn_proto::wire::AbandonedVersion;
use cairn_report::{plural, precise_time, quote, size};
use serde::Serialize;

/// Maximum number of versions that the text names.
const NAMED_LIMIT: usize = 10;

/// The field `unfinished_versions` of `cairn status --json`.
#[derive(Debug, Serialize)]
pub struct UnfinishedVersions {
    count: u64,
    /// The first versions that the caller may read.
    first: Vec<UnfinishedLine>,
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
        Self { count, first: first.into_iter().map(UnfinishedLine::from).collect() }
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
        lines.extend(
            (unnamed > 0).then(|| format!("  {unnamed} not shown; see cairn status --json as an administrator")),
        );
        (self.count > 0).then(|| lines.join("\n"))
    }
}
