//! Commands that show the history and bring files back from it.

mod changes;
mod parents;
mod revert;
mod revert_tree;
mod snapshot;
mod states;
mod undelete;
mod versions;

pub(crate) use changes::ChangesArguments;
pub(crate) use revert::RevertArguments;
pub(crate) use snapshot::SnapshotArguments;
pub(crate) use undelete::UndeleteArguments;
pub(crate) use versions::VersionsArguments;
