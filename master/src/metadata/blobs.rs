//! Operations on keys, blobs and segments. A pure function plans each mutation on one view, and one command applies it.

mod anchor;
mod batch;
mod border;
mod change_names;
mod commit;
mod commit_request;
mod crossing;
mod extents;
mod holders;
mod key_changes;
mod key_scan;
mod lifecycle;
mod list;
mod look_up;
mod manager;
mod marker_guard;
mod namesake;
mod pages;
mod pattern_cache;
mod publication;
mod purge;
mod refused;
mod rename;
mod restore;
mod seal;
mod sources;
mod supply;
#[cfg(test)]
mod tests;
mod unfinished;
mod user_attributes;
mod versions;

pub(crate) use anchor::{check_parent, follow_directory};
pub(crate) use change_names::{NameChange, plan_change_names, plan_delete, plan_set_attributes};
pub(crate) use commit::{
    CommitContext, CommitPermissions, plan_adopted_version, plan_commit, plan_recoded_blob, plan_unused_segment,
    recoding_sources,
};
pub(crate) use commit_request::CommitRequest;
pub(crate) use extents::{SegmentGeometry, check_extents};
pub(crate) use holders::Holders;
pub(crate) use key_changes::{KeyChanges, KeyUpdate, enters_queue, is_queueable, queues_of_key, skip_if_damaged};
pub(crate) use list::{ListRequest, list, list_deleted, list_gaps};
pub(crate) use look_up::{LookupScope, LookupTarget, look_up};
pub(crate) use manager::Blobs;
pub(crate) use marker_guard::check_directory_rename;
pub(crate) use namesake::check_no_namesake;
pub(crate) use pages::{check_page_list, summarize_page};
pub(crate) use pattern_cache::cached_pattern;
pub(crate) use publication::plan_public_access;
pub(crate) use purge::drop_versions;
pub(crate) use rename::{RenameRequest, plan_rename};
pub(crate) use supply::{Supplied, Supply, retained_blob};
pub(crate) use unfinished::abandoned_versions;
pub(crate) use versions::{VersionDrop, plan_drop_version};
