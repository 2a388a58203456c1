//! Client requests on the metadata: keys and blobs, their history, quotas, queues, values, watches and access keys.

pub(crate) mod access;
pub(crate) mod blobs;
pub(crate) mod buckets;
pub(crate) mod directories;
pub(crate) mod history;
pub(crate) mod kv;
mod listed_entry;
mod listing;
pub(crate) mod locks;
pub(crate) mod placement;
pub(crate) mod queues;
pub(crate) mod quotas;
pub(crate) mod reservations;
pub(crate) mod watch;
