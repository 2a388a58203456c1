//! The backing store: its traits, and their implementation on a cluster client.

mod blob_store;
mod client_store;
mod cluster;
mod compat;
mod deferred_names;
mod interface;
mod lock_service;
mod progress;

use std::ops::Deref;
use std::sync::Arc;

use deferred_names::{Batcher, SharedQueue};
use interface::Backend;

pub(crate) use blob_store::REPLACE_RIGHTS;
pub use blob_store::{
    BlobStore, Capacity, DirectoryAttributes, NameStore, OpenBlob, OpenSegment, Placement, StoreWatch,
};
pub use client_store::{ClientBlob, ClientStore};
pub use cluster::ClusterAccess;
pub use compat::DeferredNames;
pub(crate) use interface::{Blob, NewSegment};
pub use lock_service::SharedLocks;
pub(crate) use lock_service::{Lease, LockService, LockTarget};
pub use progress::StoreActivity;

/// The file system's store: a backend, and the attribute changes that are acknowledged but not applied there yet.
///
/// The methods in `deferred_names` take precedence over those of the backend, which all other calls reach directly. So
/// a new operation needs a method there only if it must see the queued changes, or apply after them.
pub(crate) struct Store {
    backend: Arc<dyn Backend>,
    pending: Arc<SharedQueue>,
    /// Without a batcher, `pending` stays empty.
    batcher: Option<Batcher>,
}

impl Store {
    /// Creates a store that defers nothing, although `backend` itself may.
    pub(crate) fn direct(backend: impl BlobStore) -> Self {
        Self { backend: Arc::new(backend), pending: Arc::default(), batcher: None }
    }

    /// Creates a store that defers attribute changes. Must be called within a Tokio runtime.
    pub(crate) fn deferring(backend: Arc<impl NameStore>) -> Self {
        let pending = Arc::default();
        Self { batcher: Some(Batcher::start(backend.clone(), &pending)), backend, pending }
    }
}

impl Deref for Store {
    type Target = dyn Backend;

    fn deref(&self) -> &Self::Target {
        &*self.backend
    }
}
