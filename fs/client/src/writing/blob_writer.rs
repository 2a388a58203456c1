use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use cairn_codec::{Digest, HashedRow, Layout};
use cairn_proto::ids::BlobId;
use cairn_proto::records::{
    AttributeMerge, Attributes, ETag, Extent, HOLES_LIMIT_BYTES, Key, KeyEntry, PAGED_EXTENTS_LIMIT, Precondition,
    UserAttributes,
};
use cairn_proto::wire::{ObjectLock, VersionImport};

use super::compose::Part;
use super::segment_chain::SegmentChain;
use crate::client::Client;
use crate::commit::{BlobCommit, CommitCopy, CommitOptions, CommitTarget, Committed, FileChange, Origin};
use crate::error::ClientError;
use crate::reading::FoundBlob;

/// Sequential writer of one blob. The transaction opens at the first byte, so an empty blob uses no node. Dropping the
/// writer without a commit aborts the write.
#[derive(Debug)]
pub struct BlobWriter {
    client: Client,
    key: Key,
    precondition: Precondition,
    layout: Option<Layout>,
    segment: Option<SegmentChain>,
    row: BytesMut,
    /// Whether `row` continues a hole, and has only zeros from [`Self::write_zeros`].
    continues_hole: bool,
    /// The extents of the rows before `row`.
    extents: Vec<Extent>,
    /// The number of rows before `row`, including holes.
    rows: u64,
    /// The number of rows in the segment.
    sent_rows: u64,
    size_bytes: u64,
    digest: Digest,
    offset_digests: OffsetDigests,
    options: CommitOptions,
}

impl Client {
    /// Creates a sequential writer for `key`. With `layout` set to `None`, it uses [`Client::default_layout`], or
    /// the layout of the key's pool.
    pub fn writer(&self, key: Key, precondition: Precondition, layout: Option<Layout>) -> BlobWriter {
        BlobWriter {
            client: self.clone(),
            key,
            precondition,
            layout,
            segment: None,
            row: BytesMut::new(),
            continues_hole: false,
            extents: Vec::new(),
            rows: 0,
            sent_rows: 0,
            size_bytes: 0,
            digest: Digest::ZERO,
            offset_digests: OffsetDigests::default(),
            options: CommitOptions::default(),
        }
    }

    /// Like [`Client::writer`], for a blob that [`Client::compose`] is expected to place at `offset` in a larger one.
    /// Finish it with [`BlobWriter::commit_part`].
    pub fn part_writer(&self, key: Key, precondition: Precondition, layout: Option<Layout>, offset: u64) -> BlobWriter {
        self.writer(key, precondition, layout).for_offsets([offset])
    }
}

impl BlobWriter {
    /// Makes a new writer also compute the blob's digest at each of `offsets`.
    #[doc(hidden)]
    #[must_use]
    pub fn for_offsets(self, offsets: impl IntoIterator<Item = u64>) -> Self {
        Self { offset_digests: OffsetDigests::new(offsets), ..self }
    }

    /// Appends bytes to the blob. After an error, the caller must abort the write.
    pub async fn write(&mut self, mut bytes: &[u8]) -> Result<(), ClientError> {
        while !bytes.is_empty() {
            let row_size = self.open_segment().await?.first().layout().row_size_bytes();
            let (taken, rest) = bytes.split_at(bytes.len().min(row_size - self.row.len()));
            self.continues_hole = false;
            self.row.extend_from_slice(taken);
            self.size_bytes += taken.len() as u64;
            bytes = rest;
            if self.row.len() == row_size {
                self.send_row().await?;
            }
        }
        Ok(())
    }

    /// Appends `length` zeros. Whole rows of them become a hole, which takes no space, unless the blob has too many
    /// extents. After an error, the caller must abort the write.
    pub async fn write_zeros(&mut self, mut length: u64) -> Result<(), ClientError> {
        while length > 0 {
            let row_size = self.open_segment().await?.first().layout().row_size_bytes();
            let rows = length / row_size as u64;
            // A hole needs an extent of its own, and another for the data after it. So does each further segment.
            let has_room = self.extents.len() + 2 + SegmentChain::SEGMENTS_LIMIT <= PAGED_EXTENTS_LIMIT;
            if rows > 0 && self.row.is_empty() && has_room {
                self.add_hole(rows, row_size as u64)?;
                length %= row_size as u64;
            } else {
                let zeros = usize::try_from(length).unwrap_or(row_size).min(row_size - self.row.len());
                let follows_hole = self.row.is_empty() && self.extents.last().is_some_and(Extent::is_hole);
                self.write(&vec![0; zeros]).await?;
                self.continues_hole = follows_hole && !self.row.is_empty();
                length -= zeros as u64;
            }
        }
        Ok(())
    }

    /// Appends the bytes of `source` without sharing its chunks. After an error, the caller must abort the write.
    #[doc(hidden)]
    pub async fn write_blob(&mut self, source: Arc<FoundBlob>) -> Result<(), ClientError> {
        let reader = self.client.reader(source);
        let mut rows = reader.verified_rows();
        loop {
            self.write_zeros(rows.skip_hole()).await?;
            let Some(row) = rows.next().await? else { return Ok(()) };
            self.write(&row).await?;
        }
    }

    fn add_hole(&mut self, rows: u64, row_size: u64) -> Result<(), ClientError> {
        if (self.rows - self.sent_rows + rows).saturating_mul(row_size) > HOLES_LIMIT_BYTES {
            let why = format!("the holes of a blob may have at most {HOLES_LIMIT_BYTES} bytes; split the file");
            return Err(ClientError::InvalidRequest { why });
        }
        self.add_extent(Extent::hole(rows, rows * row_size));
        self.size_bytes += rows * row_size;
        Ok(())
    }

    fn add_extent(&mut self, extent: Extent) {
        self.rows += extent.rows;
        match self.extents.last_mut().filter(|last| last.segment == extent.segment) {
            Some(last) => {
                (last.rows, last.length_bytes) = (last.rows + extent.rows, last.length_bytes + extent.length_bytes);
            }
            None => self.extents.push(extent),
        }
    }

    /// Makes the commit replace the file's extended attributes. By default an overwritten file keeps them.
    pub fn set_user_attributes(&mut self, user_attributes: UserAttributes) {
        self.options.user_attributes = Some(user_attributes);
    }

    /// Makes a replaced file keep attributes, such as its mode and owner with [`AttributeMerge::KEEP_ACCESS`]. By
    /// default it gets all those of the commit.
    #[doc(hidden)]
    pub fn set_attribute_merge(&mut self, merge: AttributeMerge) {
        self.options.attribute_merge = Some(merge);
    }

    /// Makes the commit fail with [`ClientError::KeyNotFound`] unless `key` exists.
    #[doc(hidden)]
    pub fn require_key(&mut self, key: Key) {
        self.options.required_keys.push(key);
    }

    /// Makes the commit store the ETag that S3 clients see. It must identify the written contents.
    pub fn set_etag(&mut self, etag: ETag) {
        self.options.etag = Some(etag);
    }

    /// Makes the commit add a version from a backup, with exactly `lock`.
    #[doc(hidden)]
    pub fn set_import(&mut self, import: VersionImport, lock: Option<ObjectLock>) {
        (self.options.imports, self.options.lock) = (Some(import), lock);
    }

    /// Returns the number of bytes written so far.
    pub fn size_bytes(&self) -> u64 {
        self.size_bytes
    }

    /// Makes the data durable and the blob visible under its key.
    pub async fn commit(self, attributes: Attributes) -> Result<KeyEntry, ClientError> {
        Ok(self.seal_and_commit(attributes).await?.entry)
    }

    async fn seal_and_commit(mut self, attributes: Attributes) -> Result<Committed, ClientError> {
        if let Some(segment) = &mut self.segment {
            segment.last().expect_seal();
        }
        self.send_last_row().await?;
        let mut segment = self.segment.take();
        if let Some(unused) = segment.take_if(|_| self.sent_rows == 0) {
            unused.abort().await;
        }
        let mut commit = BlobCommit {
            key: self.key,
            precondition: self.precondition,
            blob: BlobId::generate(),
            extents: self.extents,
            sealed: None,
            size_bytes: self.size_bytes,
            digest: self.digest,
            attributes,
            writer_killed_by_signal: 0,
        };
        if let Some(segment) = &mut segment {
            commit.extents = segment.locate(commit.extents);
            let mut recorded = commit.clone();
            if commit.size_bytes > self.client.connection.options.kept_contents_bytes as u64 {
                let target = (&commit.key, commit.precondition);
                recorded.attributes =
                    Box::pin(self.client.expected_attributes(target, attributes, &self.options)).await?;
            }
            let copy = CommitCopy { options: Some(&self.options), ..CommitCopy::of(&recorded) };
            commit.sealed = Some(segment.seal(copy).await?);
        }
        Ok(self.client.connection.commit(commit, FileChange::default(), Origin::Written, &self.options).await?.0)
    }

    /// Like [`Self::commit`], and describes the blob for [`Client::compose`].
    pub async fn commit_part(mut self, attributes: Attributes) -> Result<Part, ClientError> {
        let (key, digest_at) = (self.key.clone(), self.finish_part().await?.0.pop());
        Ok(Part { key, blob: self.commit(attributes).await?.blob, digest_at })
    }

    /// Sends the last row, and returns the digests for [`Self::for_offsets`]. Only a commit or an abort may follow.
    #[doc(hidden)]
    pub async fn finish_part(&mut self) -> Result<OffsetDigests, ClientError> {
        self.send_last_row().await?;
        Ok(std::mem::take(&mut self.offset_digests))
    }

    /// Like [`Self::commit`], with `target` instead of the writer's own key, precondition and options.
    #[doc(hidden)]
    pub async fn commit_to(self, target: CommitTarget) -> Result<Committed, ClientError> {
        let CommitTarget { key, precondition, attributes, options } = target;
        Self { key, precondition, options, ..self }.seal_and_commit(attributes).await
    }

    /// Like [`Self::commit`], with `precondition` instead of the writer's own.
    #[doc(hidden)]
    pub async fn commit_if(self, precondition: Precondition, attributes: Attributes) -> Result<KeyEntry, ClientError> {
        Self { precondition, ..self }.commit(attributes).await
    }

    /// Aborts the write and deletes its chunks.
    pub async fn abort(self) {
        if let Some(segment) = self.segment {
            segment.abort().await;
        }
    }

    async fn open_segment(&mut self) -> Result<&mut SegmentChain, ClientError> {
        let segment = match self.segment.take() {
            Some(segment) => segment,
            None => self.client.begin(&self.key, self.precondition, self.layout).await?.into(),
        };
        Ok(self.segment.insert(segment))
    }

    async fn send_last_row(&mut self) -> Result<(), ClientError> {
        if std::mem::take(&mut self.continues_hole) {
            let length_bytes = self.row.split().len() as u64;
            self.add_extent(Extent::hole(1, length_bytes));
        }
        if self.row.is_empty() { Ok(()) } else { self.send_row().await }
    }

    async fn send_row(&mut self) -> Result<(), ClientError> {
        let row: Bytes = self.row.split().freeze();
        let (hashed, first_row, length_bytes) = (HashedRow::new(&row), self.sent_rows, row.len() as u64);
        let writer = self.open_segment().await?;
        writer.make_room(row.len()).await?;
        writer.write_row(first_row, row).await?;
        let (segment, row_size) = (writer.first().segment(), writer.first().layout().row_size_bytes() as u64);
        self.digest.add(&hashed.digest_at(self.rows));
        self.offset_digests.add_row(&hashed, self.rows, row_size);
        self.sent_rows += 1;
        self.add_extent(Extent { segment, first_row, rows: 1, length_bytes });
        Ok(())
    }
}

/// The digests that a part would have at several offsets in a larger blob. A row's digest depends on its position.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[doc(hidden)]
pub struct OffsetDigests(pub Vec<(u64, Digest)>);

impl OffsetDigests {
    /// Returns the digests of an empty part at `offsets`.
    pub fn new(offsets: impl IntoIterator<Item = u64>) -> Self {
        Self(offsets.into_iter().map(|offset| (offset, Digest::ZERO)).collect())
    }

    /// Adds the part's row with the number `index`.
    pub fn add_row(&mut self, row: &HashedRow, index: u64, row_size: u64) {
        for (offset, digest) in &mut self.0 {
            digest.add(&row.digest_at(*offset / row_size + index));
        }
    }

    /// Returns the digest at `offset`, if it was computed.
    pub fn at(&self, offset: u64) -> Option<Digest> {
        self.0.iter().find(|(known, _)| *known == offset).map(|(_, digest)| *digest)
    }
}
