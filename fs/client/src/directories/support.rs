//! Recognises an elected master that is too old for the directory calls.

use cairn_proto::wire;

use crate::error::ClientError;
use crate::master::UNSUPPORTED;
use crate::shared::{Client, Connection};

impl Client {
    /// Fails with [`ClientError::Refused`] unless all masters support directories.
    pub async fn check_directories(&self) -> Result<(), ClientError> {
        if self.connection.allows_file_tree().await? {
            return Ok(());
        }
        let why = "they need support from all masters; start and upgrade the masters".to_owned();
        Err(ClientError::Refused { what: "use directories", why })
    }
}

impl Connection {
    /// Runs a directory call. An older master refuses it even if it is not elected, so after such a refusal the call is
    /// repeated once at the elected master.
    pub(super) async fn call_directories<T, F>(&self, call: impl Fn() -> F) -> Result<T, ClientError>
    where
        F: Future<Output = Result<T, ClientError>>,
    {
        match call().await {
            Err(ClientError::Refused { why, .. }) if why == UNSUPPORTED => {
                // Only the elected master accepts or denies a listing.
                match self.list_page(wire::ListRequest { limit: 1, ..Default::default() }).await {
                    Ok(_) | Err(ClientError::AccessDenied { .. }) => call().await,
                    Err(error) => Err(error),
                }
            }
            result => result,
        }
    }
}
