//! Keeps a commit that an outage has delayed from replacing what other clients have stored meanwhile.
//!
//! The first commit of a new or truncated file replaces any version (S3). But a request cannot be changed once it is
//! sent, and the outage may begin after that. So each attempt names the version that it expects, and only a commit that
//! is not late continues after a conflict.

use cairn_client::{Anchoring, BlobCommit, ClientError, CommitAttributes, FileChange, Precondition, RequestContext};
use cairn_proto::ids::BlobId;
use cairn_proto::records::{DELIMITER, Key, KeyEntry};
use tokio::time::Instant;

use super::{SessionState, WriteSession};
use crate::filesystem::posix::{FsError, without_privileges};
use crate::filesystem::store::Store;

/// The maximum length of a file name.
const NAME_LIMIT_BYTES: usize = 255;

/// The mount's knowledge of a file when a program last changed or locked it.
#[derive(Debug, Clone)]
pub(super) struct LastWrite {
    pub(super) at: Instant,
    pub(super) key: Key,
    /// The file number and the blob under `key`, if the mount has seen them since the session's last commit.
    pub(super) seen: Option<(u64, BlobId)>,
}

impl LastWrite {
    pub(super) fn at_open(key: Key) -> Self {
        Self { at: Instant::now(), key, seen: None }
    }

    fn renew(&mut self, key: Key, store: &Store) {
        *self = Self { at: Instant::now(), seen: store.seen_version(&key).or(self.seen), key };
    }

    /// Returns the condition that no client has changed the key since. `stored` is the session's own entry.
    pub(super) fn precondition(&self, stored: Option<KeyEntry>) -> Precondition {
        // Another file may have the key because the session's file was renamed.
        let seen = self.seen.filter(|(file, _)| stored.is_none_or(|stored| stored.file == *file));
        let blob = seen.map(|(_, blob)| blob).or(stored.map(|stored| stored.blob));
        blob.map_or(Precondition::Absent, Precondition::Blob)
    }
}

impl WriteSession {
    /// Records that a program changes or locks the file now. Call it before waiting for the session's lock.
    pub(crate) fn record_write(&self, store: &Store) {
        let key = self.key();
        self.last_write.lock().renew(key, store);
    }
}

impl SessionState {
    /// Works like [`WriteSession::record_write`].
    pub(super) fn record_write(&self) {
        self.last_write.lock().renew(self.target.key.clone(), &self.store);
    }

    /// Records that this mount has renamed a directory above the file, which is no change by another client.
    pub(crate) fn note_own_move(&self, to: &Key) {
        self.last_write.lock().key = to.clone();
    }

    /// Returns true if the mount has had an outage since the last write, or the changes have waited longer.
    pub(super) fn is_late(&self) -> bool {
        let written_at = self.last_write.lock().at;
        self.pending.is_late || self.store.had_outage_since(written_at)
    }

    /// Commits the contents of a refused commit as a new file beside the session's. Returns the name of that file.
    pub(super) async fn keep_as_conflict_copy(&mut self, refused: BlobCommit) -> Result<String, FsError> {
        let key = conflict_key(refused.key.as_str(), rand::random(), self.store.key_limit_bytes());
        let name = key.rsplit(DELIMITER).next().unwrap_or_default().to_owned();
        let commit = BlobCommit {
            key: Key::try_from(key).map_err(ClientError::from)?,
            precondition: Precondition::Absent,
            blob: BlobId::generate(),
            attributes: without_privileges(refused.attributes),
            ..refused
        };
        let change = FileChange { source: self.contents.source(), ..FileChange::default() };
        // This mount learns of the name from its watch, like any other.
        let mut anchoring = Anchoring::default();
        anchoring.is_displaced = true;
        let mut attributes = CommitAttributes::default();
        attributes.was_accepted = true;
        let fence = self.bind_to_client_session().clone();
        fence
            .enclose(RequestContext::with_origin(
                self.origin.clone(),
                self.store.commit_blob(commit, change, Some(&attributes), anchoring),
            ))
            .await?;
        Ok(name)
    }
}

/// Appends a suffix to the last component of `key`, and shortens that component where a limit requires it.
fn conflict_key(key: &str, number: u32, limit_bytes: usize) -> String {
    let suffix = format!(".conflict-{number:08x}");
    let name_start = key.rfind(DELIMITER).map_or(0, |delimiter| delimiter + 1);
    let end = (name_start + NAME_LIMIT_BYTES).min(limit_bytes).saturating_sub(suffix.len()).max(name_start);
    format!("{}{suffix}", &key[..key.floor_char_boundary(end)])
}

#[cfg(test)]
mod tests {
    use super::conflict_key;

    #[test]
    fn conflict_key_stays_in_its_directory_and_within_the_limits() {
        assert_eq!(conflict_key("a/b.txt", 255, 1024), "a/b.txt.conflict-000000ff");
        assert_eq!(conflict_key("a/bcdef", 255, 22), "a/bc.conflict-000000ff");
        let long = conflict_key(&format!("a/{}", "é".repeat(127)), 255, 1024);
        assert_eq!(long, format!("a/{}.conflict-000000ff", "é".repeat(118)));
    }
}
