//! The history of keys: reading past states, restoring former versions, and snapshots.

mod key_view;
mod snapshots;
mod timeline;
mod versions;

pub use key_view::{HistoryError, KeyView, Point};
pub use timeline::Scope;
pub use versions::{KeyVersion, VersionPage};
