//! Operations on keys, blobs and segments. A pure function plans each mutation on one view, and one command applies it.

mod change_names;
mod commit;
mod commit_request;
mod delete;
mod deleted_blobs;
mod extents;
mod list;
mod look_up;
mod manager;
mod overwrite;
mod pattern;
mod rename;
mod seal;
mod set_attributes;
#[cfg(test)]
mod tests;

pub use change_names::{NameChange, plan_change_names};
pub use commit::{CommitContext, CommitPermissions, plan_commit, plan_unused_segment};
pub use commit_request::CommitRequest;
pub use delete::plan_delete;
pub use deleted_blobs::DeletedBlobs;
pub(crate) use extents::{SegmentGeometry, check_extents};
pub use list::{ListRequest, list};
pub use look_up::{LookupResult, LookupTarget, look_up};
pub use manager::Blobs;
pub use overwrite::Overwrite;
pub use pattern::{InvalidPattern, Pattern};
pub use rename::{RenameRequest, plan_rename};
pub use set_attributes::plan_set_attributes;
