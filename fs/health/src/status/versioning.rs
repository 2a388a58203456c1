//! The section of the status about buckets with versioning.

use std::borrow::Cow;

use cairn_proto::wire::VersioningStatus;
use cairn_report::{plural, size};
use serde::Serialize;

/// Counts of the noncurrent versions and delete markers in buckets with versioning.
#[derive(Debug, Clone, Copy, Default, Serialize)]
pub struct VersionCounts {
    pub noncurrent_versions: u64,
    /// Their size without holes, as a quota counts it.
    pub noncurrent_bytes: u64,
    pub delete_markers: u64,
    /// The number of locked versions, including current ones. Only a listing can count them.
    #[serde(skip)]
    pub locked: u64,
}

impl VersionCounts {
    /// Describes the noncurrent versions and delete markers, if there are any.
    pub fn text(&self) -> Option<String> {
        let (bytes, count) = (size(self.noncurrent_bytes), plural(self.noncurrent_versions, "noncurrent version"));
        let versions = (self.noncurrent_versions > 0).then(|| format!("{bytes} in {count}"));
        let markers = (self.delete_markers > 0).then(|| plural(self.delete_markers, "delete marker"));
        versions.into_iter().chain(markers).reduce(|versions, markers| format!("{versions} and {markers}"))
    }
}

/// The field `versioning` of `cairn status --json`.
#[derive(Debug, Serialize)]
pub struct VersioningLine {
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
    pub fn text(&self) -> Option<String> {
        let lost = (self.lost_blobs > 0).then(|| format!("; {} unreadable (see cairn fsck)", self.lost_blobs));
        Some(format!("Versioning keeps {}{}", self.counts.text()?, lost.unwrap_or_default()))
    }

    /// Qualifies the list of lost keys, so that an intact file is not deleted by mistake.
    pub fn lost_keys_note(&self) -> Option<String> {
        let note = "Some of these keys have lost only a noncurrent version; cairn fsck shows which";
        (self.lost_blobs > 0).then(|| note.to_owned())
    }

    /// Returns the warning about paused lifecycle rules, if there are any. `name` formats a key.
    pub fn warning(&self, name: fn(&str) -> Cow<'_, str>) -> Option<String> {
        let names: Vec<_> = self.paused_prefixes.iter().map(|marker| name(marker)).collect();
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
