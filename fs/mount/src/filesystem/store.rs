//! The backing store: its interface, the implementation on a cluster client, and deferred attribute changes.

mod blob_store;
mod client_store;
mod deferred_names;
mod lock_service;
mod values;

pub(crate) use blob_store::{Blob, BlobStore, NewSegment, StoreActivity};
#[cfg(test)]
pub(crate) use blob_store::{OpenWrites, Watch};
pub use client_store::ClientStore;
pub(crate) use deferred_names::Store;
pub(crate) use lock_service::{Lease, LockService, LockTarget};
pub(crate) use values::{Capacity, DirectoryAttributes, Enclosure, Placement, REPLACE_RIGHTS, SegmentLayout};
