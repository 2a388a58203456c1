//! The versions of objects in buckets with versioning, and their locks. `object_versions.proto` describes the calls.

mod changes;
mod listing;

pub use changes::{DeletedObject, LockChange, ObjectDeletion, VersionAuthority};
pub use listing::{ClusterDate, ListedVersion, VersionListing};
