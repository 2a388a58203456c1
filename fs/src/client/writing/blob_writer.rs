use bytes::{Bytes, BytesMut};
use cairn_codec::{Digest, Layout, row_digest};
use cairn_proto::ids::BlobId;
use cairn_proto::records::{Attributes, Extent, Key, KeyEntry, Precondition};

use super::blob_commit::BlobCommit;
use super::segment_writer::SegmentWriter;
use crate::client::error::ClientError;
use crate::client::shared::Client;

/// Sequential writer of one blob. The transaction opens at the first byte, so an empty blob uses no node. Dropping the
/// writer without a commit aborts the write.
#[derive(Debug)]
pub struct BlobWriter {
    client: Client,
    key: Key,
    precondition: Precondition,
    layout: Option<Layout>,
    segment: Option<SegmentWriter>,
    row: BytesMut,
    rows: u64,
    size_bytes: u64,
    digest: Digest,
}

impl Client {
    /// Creates a sequential writer for `key`. With `layout` set to `None`, it uses [`Client::default_layout`].
    pub fn writer(&self, key: Key, precondition: Precondition, layout: Option<Layout>) -> BlobWriter {
        BlobWriter::new(self.clone(), key, precondition, layout)
    }
}

impl BlobWriter {
    fn new(client: Client, key: Key, precondition: Precondition, layout: Option<Layout>) -> Self {
        let (row, digest) = (BytesMut::new(), Digest::ZERO);
        Self { client, key, precondition, layout, segment: None, row, rows: 0, size_bytes: 0, digest }
    }

    /// Appends bytes to the blob. After an error, the caller must abort the write.
    pub async fn write(&mut self, mut bytes: &[u8]) -> Result<(), ClientError> {
        while !bytes.is_empty() {
            let row_size = self.open_segment().await?.layout().row_size_bytes();
            let (taken, rest) = bytes.split_at(bytes.len().min(row_size - self.row.len()));
            self.row.extend_from_slice(taken);
            self.size_bytes += taken.len() as u64;
            bytes = rest;
            if self.row.len() == row_size {
                self.send_row().await?;
            }
        }
        Ok(())
    }

    /// Returns the number of bytes written so far.
    pub fn size_bytes(&self) -> u64 {
        self.size_bytes
    }

    /// Makes the data durable and the blob visible under its key.
    pub async fn commit(mut self, attributes: Attributes) -> Result<KeyEntry, ClientError> {
        if !self.row.is_empty() {
            self.send_row().await?;
        }
        let segment = self.segment.take();
        let extent = |segment: &SegmentWriter| Extent {
            segment: segment.segment(),
            first_row: 0,
            rows: self.rows,
            length_bytes: self.size_bytes,
        };
        let mut commit = BlobCommit {
            key: self.key,
            precondition: self.precondition,
            blob: BlobId::generate(),
            extents: segment.iter().map(extent).collect(),
            sealed: None,
            size_bytes: self.size_bytes,
            digest: self.digest,
            attributes,
            writer_killed_by_signal: 0,
        };
        if let Some(segment) = segment {
            commit.sealed = Some(segment.seal_for(&commit).await?);
        }
        self.client.commit(commit).await
    }

    /// Like [`Self::commit`], with `precondition` instead of the writer's own.
    pub(crate) async fn commit_if(
        self,
        precondition: Precondition,
        attributes: Attributes,
    ) -> Result<KeyEntry, ClientError> {
        Self { precondition, ..self }.commit(attributes).await
    }

    /// Aborts the write and deletes its chunks.
    pub async fn abort(self) {
        if let Some(segment) = self.segment {
            segment.abort().await;
        }
    }

    async fn open_segment(&mut self) -> Result<&mut SegmentWriter, ClientError> {
        let segment = match self.segment.take() {
            Some(segment) => segment,
            None => self.client.begin(&self.key, self.precondition, self.layout).await?,
        };
        Ok(self.segment.insert(segment))
    }

    async fn send_row(&mut self) -> Result<(), ClientError> {
        let row: Bytes = self.row.split().freeze();
        self.digest.add(&row_digest(self.rows, &row));
        let number = self.rows;
        self.open_segment().await?.write_row(number, row).await?;
        self.rows += 1;
        Ok(())
    }
}
