//! File locks at the masters.

mod requests;

use cairn_proto::records::Key;
use cairn_proto::wire;
use cairn_proto::wire::locks_client::LocksClient;

use crate::error::ClientError;
use crate::shared::Client;

pub use requests::{Acquired, ReleaseError};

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
