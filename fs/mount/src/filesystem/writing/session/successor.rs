//! Finds or creates the file that receives the appends to a file that another client has deleted.

use cairn_client::{Anchoring, BlobCommit, ClientError, FileChange};
use cairn_proto::records::{Attributes, DELIMITER, Key};

use super::SessionState;
use crate::filesystem::posix::{FsError, without_privileges};
use crate::filesystem::store::{BlobStore, OpenBlob, REPLACE_RIGHTS};

/// The maximum number of attempts to create a key. An attempt fails if another client removes the key again.
const CREATE_ATTEMPTS: usize = 16;

impl<S: BlobStore> SessionState<S> {
    /// Returns the file under the key that the program opened, or else under the deleted file's last key. The last key
    /// comes second because the next rotation of a log overwrites it.
    pub(super) async fn open_successor(&mut self) -> Result<Option<S::Blob>, FsError> {
        let last_key = match self.target.anchor {
            None => None,
            Some(anchor) => match self.store.cluster().follow_key(&self.target.key, anchor).await? {
                Some(followed) => followed.key.filter(|key| *key != self.opened_key),
                // These masters cannot distinguish a deletion from a rename.
                None => return Ok(None),
            },
        };
        let attributes = without_privileges(self.attributes);
        for key in [Some(self.opened_key.clone()), last_key].into_iter().flatten() {
            match open_or_create(&*self.store, &key, attributes).await {
                Ok(Some(blob)) if may_succeed(blob.entry().attributes, attributes) => {
                    tracing::info!(%key, "another client deleted an open file; its appends continue under this key");
                    return Ok(Some(blob));
                }
                Ok(_) | Err(ClientError::AccessDenied { .. }) => {}
                Err(error) => return Err(error.into()),
            }
        }
        Ok(None)
    }
}

/// Opens `key`, and creates it empty if it is missing. Returns `None` if its directory is gone, or if a directory has its
/// name.
async fn open_or_create<S: BlobStore>(
    store: &S,
    key: &Key,
    attributes: Attributes,
) -> Result<Option<S::Blob>, ClientError> {
    store.check_rights(key, REPLACE_RIGHTS).await?;
    let parent = key.as_str().rfind(DELIMITER).map(|end| Key::try_from(&key.as_str()[..=end])).transpose()?;
    for _ in 0..CREATE_ATTEMPTS {
        if let Some(blob) = store.open(key).await? {
            return Ok(Some(blob));
        }
        if let Some(parent) = &parent
            && store.find_name(parent).await?.directory.is_none()
        {
            break;
        }
        // This mount learns of the name from its watch, like any other.
        let mut anchoring = Anchoring::default();
        (anchoring.excludes_namesake, anchoring.is_displaced) = (true, true);
        let commit = BlobCommit::of_new_empty_key(key.clone(), attributes);
        match store.commit_anchored(commit, FileChange::default(), None, anchoring).await {
            Ok(_) | Err(ClientError::KeyExists { .. }) => {}
            Err(error) => return Err(error),
        }
    }
    Ok(None)
}

/// Returns true if `successor` has the type and owner of `deleted`, and no user can read it who could not read that.
const fn may_succeed(successor: Attributes, deleted: Attributes) -> bool {
    const GROUP_READS: u32 = 0o040;
    const OTHERS_READ: u32 = 0o004;
    const ALL_READ: u32 = GROUP_READS | OTHERS_READ;
    let readers = deleted.mode & ALL_READ;
    let allowed = if successor.gid == deleted.gid || readers == ALL_READ { readers } else { 0 };
    successor.is_regular() && successor.uid == deleted.uid && successor.mode & ALL_READ & !allowed == 0
}
