//! Deprecated names from release 7cf1506.

#![allow(missing_docs, reason = "each deprecation note names the replacement")]

use std::io;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;

use cairn_disk::ManifestError;
use tonic::transport::{Channel, Endpoint};

use crate::ids::{SegmentId, TransactionId};
use crate::records::{INLINE_DATA_LIMIT_BYTES, InlineData, Segment};
use crate::security::{Acceptor, Guard, Protection};
use crate::transport::{
    Connector, DirectChannel, FailureDetector, Liveness, PeerFailure, ReservedAddress, RpcClient, Services,
    lazy_channel,
};
use crate::wire;

#[deprecated(note = "renamed to `INLINE_DATA_LIMIT_BYTES`")]
pub const KEPT_CONTENTS_LIMIT_BYTES: usize = INLINE_DATA_LIMIT_BYTES;
#[deprecated(note = "renamed to `InlineData`")]
pub type KeptContents = InlineData;
#[deprecated(note = "renamed to `Acceptor`")]
pub type Door = Acceptor;
#[deprecated(note = "renamed to `FailureDetector`")]
pub type Vigil = FailureDetector;
#[deprecated(note = "renamed to `PeerFailure`")]
pub type Gone = PeerFailure;
#[deprecated(note = "renamed to `RpcClient`")]
pub type Calls = RpcClient;
#[deprecated(note = "renamed to `ReservedAddress`")]
pub type HeldAddress = ReservedAddress;
#[deprecated(note = "renamed to `cairn_disk::AtomicFile`")]
pub type DraftFile = cairn_disk::AtomicFile;
#[deprecated(note = "renamed to `cairn_disk::ManifestWatcher`")]
pub type ManifestWatch = cairn_disk::ManifestWatcher;

#[deprecated(note = "renamed to `cairn_disk::remove_manifest_mark`")]
pub fn forget_manifest(dir: &Path) -> Result<(), ManifestError> {
    cairn_disk::remove_manifest_mark(dir)
}

#[deprecated(note = "renamed to `cairn_disk::truncate_torn_record`")]
pub fn drop_torn_record(dir: &Path, is_readable: impl Fn() -> bool) -> Result<(), ManifestError> {
    cairn_disk::truncate_torn_record(dir, is_readable)
}

#[deprecated(note = "renamed to `lazy_channel`")]
pub fn connect_by<C: Connector + Clone + 'static>(connector: C, endpoint: &Endpoint) -> Channel {
    lazy_channel(connector, endpoint)
}

impl Liveness {
    #[deprecated(note = "renamed to `STANDARD`")]
    pub const USUAL: Self = Self::STANDARD;
    #[deprecated(note = "renamed to `MONITORED`")]
    pub const WATCHED: Self = Self::MONITORED;
}

impl ReservedAddress {
    #[deprecated(note = "renamed to `reserve_again`")]
    pub fn hold_again(wanted: SocketAddr) -> io::Result<Self> {
        Self::reserve_again(wanted)
    }
}

impl FailureDetector {
    #[deprecated(note = "renamed to `unless_failed`")]
    pub async fn unless_gone<T>(
        &self,
        others: impl FnOnce() -> Vec<DirectChannel>,
        work: impl Future<Output = T>,
    ) -> Result<T, PeerFailure> {
        self.unless_failed(others, work).await
    }
}

impl Services {
    #[must_use]
    #[deprecated(note = "renamed to `with_acceptor`")]
    pub fn behind(self, acceptor: Option<Acceptor>) -> Self {
        self.with_acceptor(acceptor)
    }
}

impl Protection {
    #[deprecated(note = "renamed to `acceptor`")]
    pub fn door(&self, guard: Arc<dyn Guard>) -> Acceptor {
        self.acceptor(guard)
    }
}

impl Segment {
    #[deprecated(note = "renamed to `inline`")]
    pub fn kept(id: SegmentId, layout: wire::Layout, contents: InlineData, transaction: TransactionId) -> Self {
        Self::inline(id, layout, contents, transaction)
    }
}
