//! A consistent snapshot of the keys in a scope, at one log index.
//!
//! The pages of a listing are read at different times, so a renamed file can be missing from all pages. A watch that
//! starts before the first page and ends after the last supplies every change in between.

use std::path::Path;
use std::pin::pin;
use std::time::Duration;

use cairn_client::{Client, KeyWatch, WatchEvent};
use cairn_proto::ids::BlobId;
use cairn_proto::records::{Attributes, Key, KeyEntry};
use serde::{Deserialize, Serialize};
use tokio::time::timeout;

use crate::error::BackupError;
use crate::scope::Scope;
use crate::sorter::{SortedRecords, Sorter};

/// Number of keys per list request.
pub(super) const LIST_PAGE_SIZE: u32 = 1000;
/// Maximum number of listing attempts. A listing is retried if the watch missed changes.
const LISTING_ATTEMPTS: u32 = 5;
/// Timeout for the next watch event. The elected master sends an event every second.
const WATCH_TIMEOUT: Duration = Duration::from_secs(30);
/// Log index given to listed entries, so that they sort before all changes to the same key.
const LISTED_INDEX: u64 = 0;

/// A [`KeyEntry`] that can be sorted on disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct ListedEntry {
    /// The file number, which is stable across renames and writes.
    pub(super) file: u64,
    blob: [u8; 16],
    serial: u64,
    size: u64,
    grown_since: u64,
    attributes: (u32, u32, u32, i64, u32),
}

/// A key, a log index, and the key's entry as of that index.
type Version = (String, u64, Option<ListedEntry>);

/// An iterator over the keys and entries of a snapshot, in key order.
pub(super) struct KeySnapshot(SortedRecords<Version>);

impl KeySnapshot {
    /// Takes a snapshot of the keys in `scope`. Temporary files are created in `scratch`.
    pub(super) async fn read(client: &Client, scope: &Scope, scratch: &Path) -> Result<Self, BackupError> {
        for _ in 0..LISTING_ATTEMPTS {
            let mut versions = Sorter::new(scratch);
            if collect(client, &scope.pattern(), &mut versions).await? {
                return Ok(Self(versions.finish()?));
            }
        }
        Err(BackupError::NotReady(format!(
            "keys changed too fast for a consistent listing ({LISTING_ATTEMPTS} attempts); retry under less load"
        )))
    }
}

/// Adds listed entries and concurrent changes to `versions`. Returns false if the watch missed changes.
async fn collect(client: &Client, pattern: &str, versions: &mut Sorter<Version>) -> Result<bool, BackupError> {
    let mut watch = client.watch(pattern);
    let WatchEvent::Begun { applied_index: mut position } = next_event(&mut watch).await? else { return Ok(false) };
    let mut after: Option<Key> = None;
    loop {
        let start_after = after.take();
        let mut listing = pin!(client.list(pattern, start_after.as_ref(), LIST_PAGE_SIZE));
        let page = loop {
            tokio::select! {
                page = &mut listing => break page?,
                event = watch.next() => if !apply(event?, versions, &mut position)? {
                    return Ok(false);
                },
            }
        };
        for (key, entry) in &page.keys {
            versions.push((key.to_string(), LISTED_INDEX, Some(entry.into())))?;
        }
        after = page.continue_after;
        if after.is_none() {
            break;
        }
    }
    let end = client.observed_index();
    while position < end {
        if !apply(next_event(&mut watch).await?, versions, &mut position)? {
            return Ok(false);
        }
    }
    Ok(true)
}

async fn next_event(watch: &mut KeyWatch) -> Result<WatchEvent, BackupError> {
    let silent = |_| {
        BackupError::NotReady(format!("timed out after {WATCH_TIMEOUT:?} waiting for a watch event from the masters"))
    };
    Ok(timeout(WATCH_TIMEOUT, watch.next()).await.map_err(silent)??)
}

/// Records the changes of an event and advances `position`. Returns false if the watch missed changes.
fn apply(event: WatchEvent, versions: &mut Sorter<Version>, position: &mut u64) -> Result<bool, BackupError> {
    match event {
        WatchEvent::Changes { changes, applied_index } => {
            for change in changes {
                versions.push((change.key.to_string(), change.index, change.event.entry().map(ListedEntry::from)))?;
            }
            *position = applied_index;
            Ok(true)
        }
        // The watch reconnects and resumes without losing changes.
        WatchEvent::CutOff => Ok(true),
        WatchEvent::Begun { .. } | WatchEvent::HistoryLost { .. } => Ok(false),
    }
}

impl Iterator for KeySnapshot {
    type Item = Result<(String, ListedEntry), BackupError>;

    fn next(&mut self) -> Option<Self::Item> {
        loop {
            let (key, _, entry) = match self.0.next()? {
                Ok(version) => version,
                Err(failure) => return Some(Err(failure)),
            };
            let is_latest = self.0.peek().is_none_or(|(next_key, ..)| *next_key != key);
            if let (true, Some(entry)) = (is_latest, entry) {
                return Some(Ok((key, entry)));
            }
        }
    }
}

impl From<&KeyEntry> for ListedEntry {
    fn from(entry: &KeyEntry) -> Self {
        let Attributes { mode, uid, gid, mtime_seconds, mtime_nanoseconds } = entry.attributes;
        Self {
            file: entry.file,
            blob: *entry.blob.as_bytes(),
            serial: entry.serial,
            size: entry.size_bytes,
            grown_since: entry.grown_since,
            attributes: (mode, uid, gid, mtime_seconds, mtime_nanoseconds),
        }
    }
}

impl From<ListedEntry> for KeyEntry {
    fn from(entry: ListedEntry) -> Self {
        let (mode, uid, gid, mtime_seconds, mtime_nanoseconds) = entry.attributes;
        Self {
            file: entry.file,
            blob: BlobId::from_bytes(entry.blob),
            serial: entry.serial,
            size_bytes: entry.size,
            grown_since: entry.grown_since,
            attributes: Attributes { mode, uid, gid, mtime_seconds, mtime_nanoseconds },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{KeySnapshot, LISTED_INDEX, ListedEntry, Sorter};

    #[test]
    fn latest_change_replaces_listed_entry() {
        let scratch = tempfile::tempdir().unwrap();
        let entry =
            |file| ListedEntry { file, blob: [0; 16], serial: 1, size: 0, grown_since: 1, attributes: (0, 0, 0, 0, 0) };
        let listed = [("kept", 1), ("removed", 2), ("replaced", 9)].map(|(key, file)| (key, LISTED_INDEX, Some(file)));
        let changes = [("a", 5, Some(3)), ("z", 5, None), ("removed", 6, None), ("replaced", 7, Some(4))];
        let mut versions = Sorter::new(scratch.path());
        for (key, index, file) in changes.into_iter().chain(listed) {
            versions.push((key.to_owned(), index, file.map(entry))).unwrap();
        }
        let keys: Vec<_> = KeySnapshot(versions.finish().unwrap()).map(Result::unwrap).collect();
        assert_eq!(keys, [("a", 3), ("kept", 1), ("replaced", 4)].map(|(key, file)| (key.to_owned(), entry(file))));
    }
}
