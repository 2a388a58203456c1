//! The history of keys: reading past states, restoring former versions, and snapshots.

mod key_changes;
mod snapshot_retention;
mod snapshots;
mod timeline;
mod versions;

pub use key_changes::ChangedKey;
pub use timeline::{HistoryError, Point};
pub use versions::{FormerKeys, KeyVersion, UnfinishedDetails, VersionPage};
