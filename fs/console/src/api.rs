//! The routes. They change the cluster only through the signed-in user's client.

pub(crate) mod archive;
mod archive_plan;
pub(crate) mod buckets;
pub(crate) mod content;
pub(crate) mod copy;
mod directory_page;
pub(crate) mod files;
mod grant;
pub(crate) mod keys;
mod paths;
pub(crate) mod queues;
pub(crate) mod revert;
pub(crate) mod search;
pub(crate) mod session;
pub(crate) mod share;
pub(crate) mod timeline;
pub(crate) mod undo;
pub(crate) mod unfinished;
pub(crate) mod uploads;
