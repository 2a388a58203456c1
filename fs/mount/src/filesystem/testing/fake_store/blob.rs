//! The open blobs of the in-memory store.

use std::ops::Range;
use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use cairn_client::ClientError;
use cairn_codec::{Digest, Layout};
use cairn_proto::records::{Extent, KeyEntry, StampedEntry};

use super::{Call, FakeStore, StoredBlob};
use crate::filesystem::store::{Blob, Placement};

#[derive(Clone)]
pub(super) struct FakeBlob {
    pub(super) store: FakeStore,
    pub(super) entry: KeyEntry,
    pub(super) stored: Arc<StoredBlob>,
}

#[async_trait]
impl Blob for FakeBlob {
    fn entry(&self) -> KeyEntry {
        self.entry
    }

    fn extents(&self) -> Vec<Extent> {
        self.stored.extents.clone()
    }

    fn layout(&self) -> Option<Layout> {
        (!self.stored.extents.is_empty()).then_some(self.stored.layout)
    }

    fn placement(&self) -> Placement {
        let chunks = self.layout().map_or(0, |layout| layout.chunks());
        Placement { nodes: (1..=chunks).map(|node| format!("node-{node}")).collect(), chunks, unreadable: 0 }
    }

    fn digest(&self) -> Digest {
        self.stored.digest
    }

    async fn read(&self, offset: u64, length: usize) -> Result<Bytes, ClientError> {
        self.store.call(Call::Read).await?;
        tokio::task::yield_now().await;
        let size = self.stored.bytes.len();
        let start = usize::try_from(offset).unwrap().min(size);
        Ok(self.stored.bytes.slice(start..(start + length).min(size)))
    }

    async fn read_pieces(&self, offset: u64, length: usize) -> Result<Vec<Bytes>, ClientError> {
        Ok(vec![self.read(offset, length).await?])
    }

    async fn peek(&self, offset: u64, length: usize) -> Result<Bytes, ClientError> {
        self.read(offset, length).await
    }

    fn stamped_entry(&self) -> StampedEntry {
        self.entry.into()
    }

    fn next_data(&self, offset: u64) -> Option<Range<u64>> {
        Extent::data_ranges(&self.stored.extents).into_iter().find(|data| data.end > offset)
    }

    fn prefetch(&self, _length: u64) {}

    fn reopen(&self) -> Arc<dyn Blob> {
        Arc::new(self.clone())
    }
}
