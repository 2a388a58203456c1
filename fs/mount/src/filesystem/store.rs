//! The backing store: its traits, and their implementation on a cluster client.

mod blob_store;
mod client_store;
mod cluster;
mod compat;
mod deferred_names;
mod interface;
mod lock_service;
mod progress;

pub(crate) use blob_store::REPLACE_RIGHTS;
pub use blob_store::{
    BlobStore, Capacity, DirectoryAttributes, NameStore, OpenBlob, OpenSegment, Placement, StoreWatch,
};
pub use client_store::{ClientBlob, ClientStore};
pub use cluster::ClusterAccess;
pub use deferred_names::DeferredNames;
pub(crate) use interface::{Blob, NewSegment, Store};
pub use lock_service::SharedLocks;
pub(crate) use lock_service::{Lease, LockService, LockTarget};
pub use progress::StoreActivity;
