//! File locks at the masters.

#[cfg(feature = "fuse")]
mod requests;

use cairn_proto::records::Key;
use cairn_proto::wire;
use cairn_proto::wire::locks_client::LocksClient;

use crate::client::error::ClientError;
use crate::client::shared::Client;

#[cfg(feature = "fuse")]
pub(crate) use requests::{Acquired, ReleaseError};

impl Client {
    /// Lists the mounts that hold locks on the file under `key`. The list is empty if the masters do not support locks.
    pub async fn lock_holders(&self, key: &Key) -> Result<Vec<wire::LockHolder>, ClientError> {
        let connection = &self.connection;
        if !connection.allows_file_tree().await? {
            return Ok(Vec::new());
        }
        let request = wire::ListLocksRequest { key: key.to_string(), min_applied_index: self.observed_index() };
        Ok(connection.overview("list the locks", LocksClient::LIST_LOCKS, request).await?.holders)
    }
}
