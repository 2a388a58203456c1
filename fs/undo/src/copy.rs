//! Copies files and trees within the cluster. A copy is a new blob with the extents of its source, so no data moves.

mod file;
mod tree;

use std::sync::Arc;

use cairn_client::{Client, ClientError, FoundBlob};
use cairn_proto::records::{Key, StampedEntry};
use cairn_report::Failure;
use serde::Serialize;

pub(crate) use self::file::commit_copy;
use self::file::{Target, copy_blob, taken_name};
pub use self::tree::TreeCopy;
use crate::key_streams::is_marker;
use crate::namesakes::find_taken_names;

/// The totals of a copy. The first four describe the target, so they include the unchanged keys.
#[derive(Debug, Default, Serialize)]
#[non_exhaustive]
pub struct CopyReport {
    pub files: u64,
    pub directories: u64,
    pub links: u64,
    /// The sizes of the files.
    pub bytes: u64,
    /// The keys that already were copies of their sources.
    pub unchanged: u64,
    /// The keys that failed, and those below a directory that failed.
    pub failed: u64,
}

impl CopyReport {
    fn count(&mut self, key: &Key, source: &StampedEntry, has_changed: bool) {
        self.unchanged += u64::from(!has_changed);
        if is_marker(key) {
            self.directories += 1;
        } else if source.entry.attributes.is_symlink() {
            self.links += 1;
        } else {
            self.files += 1;
            self.bytes = self.bytes.saturating_add(source.entry.size_bytes);
        }
    }

    /// Returns the number of keys that the target has from the source.
    pub const fn copied(&self) -> u64 {
        self.files + self.directories + self.links
    }
}

/// Makes `key` a copy of `source`, unless it is one. Replaces a file, but fails if a directory has that name.
pub async fn copy_file(client: &Client, source: Arc<FoundBlob>, key: &Key) -> Result<CopyReport, Failure> {
    check_name_is_free(client, key).await?;
    let target = match client.view().entry(key).await {
        Err(ClientError::AccessDenied { .. }) => Target::Unknown,
        entry => entry?.map_or(Target::Absent, Target::Exists),
    };
    let (mut report, entry) = (CopyReport::default(), source.stamped_entry());
    let old = target.look_up(client, key, &entry).await?;
    report.count(key, &entry, copy_blob(client, source, key, target, old.as_ref()).await?);
    Ok(report)
}

/// Fails if creating `key` would give a file and a directory the same name.
async fn check_name_is_free(client: &Client, key: &Key) -> Result<(), Failure> {
    let taken = find_taken_names(client, [(key, None)]).await?;
    taken.iter().next().map_or(Ok(()), |name| Err(taken_name(name)))
}
