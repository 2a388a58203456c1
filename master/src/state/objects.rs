//! The versions of the objects in buckets with versioning. They are not in the timeline, so nothing that expires, thins
//! or evicts the history can reach them.

mod bucket;
mod edit;
mod expiry;
mod former_attributes;
mod lock;
mod past;
mod properties;
mod version;

pub(crate) use bucket::{is_kept_by_versions, plan_versioning_setting};
pub(crate) use edit::{FIRST_ID, VersionEdit, VersionEvent};
pub(crate) use expiry::VersionExpiry;
pub(crate) use lock::{ObjectLock, check_future, check_retention};
pub(crate) use past::{PastObject, PastObjects};
pub(crate) use properties::with_stored_etag;
pub(crate) use version::{ObjectHead, ObjectVersion};
