//! The [`Blob`] that is read through a cluster client.

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use cairn_client::{BlobReader, Client, ClientError, FoundBlob, Transfer};
use cairn_codec::{Digest, Layout};
use cairn_proto::records::{Chunk, Extent, KeyEntry, StampedEntry};

use crate::filesystem::store::blob_store::Blob;
use crate::filesystem::store::values::Placement;

/// An open blob, with a separate reader for each file handle.
pub(super) struct ClientBlob {
    pub(super) stamped: StampedEntry,
    found: Arc<FoundBlob>,
    pub(super) reader: BlobReader,
}

impl ClientBlob {
    pub(super) fn new(client: &Client, found: FoundBlob) -> Self {
        let found = Arc::new(found);
        Self { stamped: found.stamped_entry(), reader: client.reader(found.clone()), found }
    }
}

#[async_trait]
impl Blob for ClientBlob {
    fn entry(&self) -> KeyEntry {
        self.stamped.entry
    }

    fn stamped_entry(&self) -> StampedEntry {
        self.stamped
    }

    fn extents(&self) -> Vec<Extent> {
        self.found.blob().extents.clone()
    }

    fn next_data(&self, offset: u64) -> Option<Range<u64>> {
        self.found.next_data(offset)
    }

    fn layout(&self) -> Option<Layout> {
        self.found.layout().copied()
    }

    fn placement(&self) -> Placement {
        let on_nodes = self.found.segments().iter().filter(|segment| segment.contents.is_none());
        let chunks: Vec<&Chunk> = on_nodes.flat_map(|segment| &segment.chunks).collect();
        let places = chunks.iter().filter_map(|chunk| self.found.node(chunk.place?.node));
        let nodes: BTreeSet<String> = places.map(|node| node.name.clone()).collect();
        let unreadable = chunks.iter().filter(|chunk| !self.found.chunk_state(chunk).can_be_read()).count();
        Placement { nodes: nodes.into_iter().collect(), chunks: chunks.len(), unreadable }
    }

    fn digest(&self) -> Digest {
        Digest::from_bytes(self.found.blob().digest)
    }

    async fn read(&self, offset: u64, length: usize) -> Result<Bytes, ClientError> {
        let _transfer = Transfer::begin();
        self.reader.read(offset, length).await
    }

    async fn read_pieces(&self, offset: u64, length: usize) -> Result<Vec<Bytes>, ClientError> {
        let _transfer = Transfer::begin();
        self.reader.read_pieces(offset, length).await
    }

    async fn peek(&self, offset: u64, length: usize) -> Result<Bytes, ClientError> {
        let _transfer = Transfer::begin();
        self.reader.peek(offset, length).await
    }

    fn prefetch(&self, length: u64) {
        self.reader.prefetch(length);
    }

    fn reopen(&self) -> Arc<dyn Blob> {
        Arc::new(Self { stamped: self.stamped, found: Arc::clone(&self.found), reader: self.reader.reopen() })
    }
}
