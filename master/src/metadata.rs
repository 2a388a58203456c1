//! Client requests on the metadata: keys and blobs, key-value entries, watches and access keys.

pub(crate) mod access;
pub(crate) mod blobs;
pub(crate) mod kv;
pub(crate) mod watch;
