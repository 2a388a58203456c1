//! The requests that concern the versions of objects.

mod commit;
mod deferred_removal;
mod delete;
mod destroy;
mod list;
mod lock;
mod requests;
#[cfg(test)]
mod tests;

pub(super) use commit::{
    check_needs_no_versioning, check_version_request, normalize_commit, plan_committed_version, version_id_of_blob,
};
pub(crate) use destroy::{VersionDrop, plan_drop_version};
