//! The keys as a tree, with the delimiter `/`. The directory `a/b/` exists if any key begins with `a/b/`. Its optional
//! marker is the key `a/b/` itself, an empty blob that holds the directory's attributes.

mod changes;
mod following;
mod leases;
mod listing;

pub use changes::{DirectoryChange, DirectoryTouch};
pub use following::{Anchor, FollowedKey};
pub use listing::FoundName;

use cairn_proto::wire;

use crate::connection::Connection;
use crate::error::ClientError;
use crate::master_calls::UNSUPPORTED;

impl Connection {
    /// Runs a directory call. An older master refuses it even if it is not elected, so after such a refusal the call is
    /// repeated once at the elected master.
    async fn call_directories<T, F>(&self, call: impl Fn() -> F) -> Result<T, ClientError>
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
