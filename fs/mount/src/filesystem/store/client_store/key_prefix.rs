//! The prefix under which a store uses the keys of its cluster.

use std::sync::Arc;

use cairn_client::{BlobCommit, ClientError};
use cairn_proto::records::Key;

/// Converts between the names of a store and the keys of its cluster. May be empty.
#[derive(Debug, Clone)]
pub(super) struct KeyPrefix(pub(super) Arc<str>);

impl KeyPrefix {
    pub(super) fn prepend(&self, name: &Key) -> Result<Key, ClientError> {
        if self.0.is_empty() { Ok(name.clone()) } else { Ok(format!("{}{name}", self.0).try_into()?) }
    }

    pub(super) fn prepend_to_commit(&self, commit: BlobCommit) -> Result<BlobCommit, ClientError> {
        Ok(BlobCommit { key: self.prepend(&commit.key)?, ..commit })
    }

    /// Returns `None` if no name remains.
    pub(super) fn strip(&self, key: &Key) -> Option<Key> {
        if self.0.is_empty() { Some(key.clone()) } else { key.as_str().strip_prefix(&*self.0)?.try_into().ok() }
    }
}
