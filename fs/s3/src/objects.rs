//! The operations on objects.

pub(super) mod acl;
pub(super) mod attributes;
pub(super) mod copy;
pub(super) mod delete;
pub(super) mod list;
pub(super) mod list_versions;
pub(super) mod lock;
pub(super) mod read;
pub(super) mod tagging;
pub(super) mod write;
