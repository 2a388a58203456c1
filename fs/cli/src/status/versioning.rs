//! The section of the status about buckets with versioning.

use cairn_proto::wire::VersioningStatus;
use serde::Serialize;

use crate::object_versions::VersionCounts;
use crate::output::{console, plural};

/// The field `versioning` of `cairn status --json`.
#[derive(Debug, Serialize)]
pub(super) struct VersioningLine {
    #[serde(flatten)]
    counts: VersionCounts,
    /// The lost blobs that only noncurrent versions use.
    lost_blobs: u64,
    /// The number of buckets whose lifecycle rules expire no versions since a restore of the metadata.
    paused_buckets: u64,
    /// The first of those buckets; empty for a non-administrator.
    paused_prefixes: Vec<String>,
}

impl From<VersioningStatus> for VersioningLine {
    fn from(status: VersioningStatus) -> Self {
        let VersioningStatus { noncurrent_versions, noncurrent_bytes, delete_markers, lost_blobs, .. } = status;
        let paused = status.paused_buckets.unwrap_or_default();
        Self {
            counts: VersionCounts { noncurrent_versions, noncurrent_bytes, delete_markers, locked: 0 },
            lost_blobs,
            paused_buckets: paused.count,
            paused_prefixes: paused.keys,
        }
    }
}

impl VersioningLine {
    pub(super) fn hide_names(&mut self) {
        self.paused_prefixes.clear();
    }

    /// Returns `None` if no bucket keeps more than its current files.
    pub(super) fn text(&self) -> Option<String> {
        let lost = (self.lost_blobs > 0).then(|| format!("; {} unreadable (see cairn fsck)", self.lost_blobs));
        Some(format!("Versioning keeps {}{}", self.counts.text()?, lost.unwrap_or_default()))
    }

    /// Qualifies the list of lost keys, so that an intact file is not deleted by mistake.
    pub(super) fn lost_keys_note(&self) -> Option<String> {
        let note = "Some of these keys have lost only a noncurrent version; cairn fsck shows which";
        (self.lost_blobs > 0).then(|| note.to_owned())
    }

    pub(super) fn warning(&self) -> Option<String> {
        let names: Vec<_> = self.paused_prefixes.iter().map(|marker| console::name(marker)).collect();
        let names = if names.is_empty() { String::new() } else { format!(" ({})", names.join(", ")) };
        (self.paused_buckets > 0).then(|| {
            format!(
                "Attention: no versions expire in {}{names}, because the metadata was restored; repeat any lost holds \
                 and extensions, then set the lifecycle rules again",
                plural(self.paused_buckets, "bucket")
            )
        })
    }
}
