//! The [`NewSegment`] that is written through a cluster client.

use std::ops::Range;

use async_trait::async_trait;
use bytes::Bytes;
use cairn_client::{BlobCommit, ClientError, SegmentChain, Transfer};
use cairn_codec::Layout;
use cairn_proto::ids::SegmentId;
use cairn_proto::records::{Extent, Segment};

use super::key_prefix::KeyPrefix;
use crate::filesystem::store::blob_store::NewSegment;

pub(super) struct ClientSegment {
    pub(super) writer: SegmentChain,
    pub(super) prefix: KeyPrefix,
}

#[async_trait]
impl NewSegment for ClientSegment {
    fn layout(&self) -> Layout {
        *self.writer.first().layout()
    }

    fn id(&self) -> SegmentId {
        self.writer.first().segment()
    }

    fn new_file(&self) -> u64 {
        self.writer.first().new_file()
    }

    async fn make_room(&mut self, length: usize) -> Result<(), ClientError> {
        let _transfer = Transfer::begin();
        self.writer.require_room(length).await
    }

    async fn reserve(&mut self, length: usize) -> Result<(), ClientError> {
        let _transfer = Transfer::begin();
        self.writer.reserve(length).await
    }

    fn is_exhausted(&self) -> bool {
        self.writer.is_exhausted()
    }

    async fn has_rows_intact(&mut self) -> bool {
        self.writer.has_rows_intact().await
    }

    fn first_writable_row(&self) -> u64 {
        self.writer.first_writable_row()
    }

    fn locate(&self, extents: Vec<Extent>) -> Vec<Extent> {
        self.writer.locate(extents)
    }

    fn expect_seal(&mut self) {
        self.writer.last().expect_seal();
    }

    async fn write_row(&mut self, row: u64, data: Bytes) -> Result<(), ClientError> {
        let _transfer = Transfer::begin();
        self.writer.accept_row(row, data).await
    }

    async fn read_range(&mut self, row: u64, range: Range<usize>) -> Result<Bytes, ClientError> {
        let _transfer = Transfer::begin();
        self.writer.read_range(row, range).await
    }

    async fn seal(&mut self, commit: &BlobCommit) -> Result<Segment, ClientError> {
        let commit = self.prefix.prepend_to_commit(commit.clone())?;
        let _transfer = Transfer::begin();
        self.writer.seal_readable(&commit).await
    }

    async fn abort(self: Box<Self>) {
        self.writer.abort().await;
    }
}
