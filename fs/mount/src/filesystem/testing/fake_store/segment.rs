//! The open segments of the in-memory store.

use std::collections::BTreeMap;
use std::ops::Range;

use async_trait::async_trait;
use bytes::{Bytes, BytesMut};
use cairn_client::{BlobCommit, ClientError};
use cairn_codec::Layout;
use cairn_proto::ids::{SegmentId, TransactionId};
use cairn_proto::records::{Chunk, Extent, Segment};
use cairn_proto::wire;

use super::{Call, FakeStore};
use crate::filesystem::store::NewSegment;

pub(super) struct FakeSegment {
    pub(super) store: FakeStore,
    pub(super) id: SegmentId,
    pub(super) layout: Layout,
    pub(super) transaction: TransactionId,
    pub(super) rows: BTreeMap<u64, Bytes>,
    pub(super) new_file: u64,
    /// The rows before this one were sealed for a commit that did not apply.
    pub(super) first_writable_row: u64,
    pub(super) is_sealed: bool,
}

#[async_trait]
impl NewSegment for FakeSegment {
    fn layout(&self) -> Layout {
        self.layout
    }

    fn id(&self) -> SegmentId {
        self.id
    }

    fn new_file(&self) -> u64 {
        self.new_file
    }

    fn expect_seal(&mut self) {}

    async fn write_row(&mut self, row: u64, data: Bytes) -> Result<(), ClientError> {
        self.store.call(Call::WriteRow).await?;
        tokio::task::yield_now().await;
        assert!(!self.is_sealed && row >= self.first_writable_row, "row {row} is sealed");
        assert!(!data.is_empty() && data.len() <= self.layout.row_size_bytes());
        let mut kept = BytesMut::from(&data[..]);
        if let Some(old) = self.rows.get(&row).filter(|old| old.len() > data.len()) {
            kept.resize(old.len(), 0);
        }
        self.rows.insert(row, kept.freeze());
        Ok(())
    }

    async fn read_range(&mut self, row: u64, range: Range<usize>) -> Result<Bytes, ClientError> {
        self.store.call(Call::ReadRow).await?;
        tokio::task::yield_now().await;
        Ok(self.rows.get(&row).expect("the row was sent").slice(range))
    }

    async fn seal(&mut self, _commit: &BlobCommit) -> Result<Segment, ClientError> {
        self.store.call(Call::Seal).await?;
        self.is_sealed = true;
        let rows = self.rows.clone();
        let count = rows.len() as u64;
        assert_eq!(rows.keys().copied().collect::<Vec<_>>(), (0..count).collect::<Vec<_>>(), "rows must have no gaps");
        let full = self.layout.row_size_bytes();
        assert!(
            rows.iter().all(|(row, bytes)| *row + 1 == count || bytes.len() == full),
            "only the last row may be partial"
        );
        let length_bytes = rows.values().map(|bytes| bytes.len() as u64).sum();
        self.store.0.lock().segments.insert(self.id, (self.layout, rows.into_values().collect()));
        Ok(Segment {
            id: self.id,
            layout: wire::Layout {
                data: u32::try_from(self.layout.data()).unwrap(),
                code: u32::try_from(self.layout.code()).unwrap(),
                cell_size_bytes: u32::try_from(self.layout.cell_size_bytes()).unwrap(),
                stripe_size_bytes: self.layout.stripe_size_bytes(),
            },
            length_bytes,
            chunks: vec![Chunk::default(); self.layout.chunks()],
            contents: None,
            uses: 0,
            version: 0,
            transaction: self.transaction,
        })
    }

    async fn abort(self: Box<Self>) {}

    async fn make_room(&mut self, _length: usize) -> Result<(), ClientError> {
        self.store.take_fault(Call::MakeRoom)?;
        if std::mem::take(&mut self.is_sealed) {
            // One padded segment stands for a chain.
            self.first_writable_row = self.rows.len() as u64;
            if let Some(mut last) = self.rows.last_entry() {
                let mut padded = BytesMut::from(&last.get()[..]);
                padded.resize(self.layout.row_size_bytes(), 0);
                last.insert(padded.freeze());
            }
        }
        Ok(())
    }

    async fn reserve(&mut self, length: usize) -> Result<(), ClientError> {
        self.make_room(length).await
    }

    fn is_exhausted(&self) -> bool {
        false
    }

    async fn has_rows_intact(&mut self) -> bool {
        true
    }

    fn first_writable_row(&self) -> u64 {
        self.first_writable_row
    }

    fn locate(&self, extents: Vec<Extent>) -> Vec<Extent> {
        extents
    }
}

impl Drop for FakeSegment {
    fn drop(&mut self) {
        self.store.0.lock().open_segments -= 1;
    }
}
