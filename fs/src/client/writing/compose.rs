//! Assembles a blob from committed parts without copying their data.

use std::sync::Arc;

use cairn_codec::{Digest, Layout, row_digest};
use cairn_proto::ids::BlobId;
use cairn_proto::records::{Attributes, Extent, Key, KeyEntry, PAGED_EXTENTS_LIMIT, Precondition};
use futures_util::{StreamExt, TryStreamExt, stream};

use super::blob_commit::{BlobCommit, FileChange, Origin};
use crate::client::error::ClientError;
use crate::client::reading::FoundBlob;
use crate::client::shared::Client;

/// Maximum number of parts that are looked up or read at a time.
const CONCURRENT_PARTS: usize = 16;

/// A committed blob that [`Client::compose`] uses as a part of a larger one.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Part {
    /// The part's key.
    pub key: Key,
    /// The blob that the key must point at.
    pub blob: BlobId,
    /// An offset in the larger blob, and the sum of the part's row digests at that offset. A row's digest depends on
    /// its position, so a part that starts at any other offset except 0 is read to compute the sum.
    pub digest_at: Option<(u64, Digest)>,
}

impl Part {
    /// Describes any committed blob as a part. [`super::BlobWriter::commit_part`] returns a part that need not be read.
    pub const fn new(key: Key, blob: BlobId) -> Self {
        Self { key, blob, digest_at: None }
    }
}

impl Client {
    /// Commits the concatenation of `parts` under `key`. The new blob shares the parts' chunks, and stays readable if
    /// the parts are deleted.
    ///
    /// All parts must have the same layout, and each except the last must consist of whole rows. Together they may have
    /// 16,384 extents; a part that was written in one piece has one.
    ///
    /// # Errors
    /// Fails with [`ClientError::KeyNotFound`] or [`ClientError::KeyChanged`] if a part was deleted or replaced, and
    /// with [`ClientError::InvalidRequest`] if the parts do not meet these conditions.
    pub async fn compose(
        &self,
        key: Key,
        precondition: Precondition,
        parts: &[Part],
        attributes: Attributes,
    ) -> Result<KeyEntry, ClientError> {
        check_count("parts", parts.len())?;
        let (mut found, mut extent_count) = (Vec::with_capacity(parts.len()), 0);
        let mut lookups =
            stream::iter(0..parts.len()).map(|index| self.find_part(&parts[index])).buffered(CONCURRENT_PARTS);
        while let Some(part) = lookups.try_next().await? {
            extent_count += part.blob().extents.len();
            check_count("extents", extent_count)?;
            found.push(part);
        }
        let (extents, offsets) = concatenate(parts, &found)?;
        let digest_of = |index: usize| self.digest_of_part(&parts[index], &found[index], offsets[index]);
        let mut digests = stream::iter(0..parts.len()).map(digest_of).buffer_unordered(CONCURRENT_PARTS);
        let mut digest = Digest::ZERO;
        while let Some(summand) = digests.try_next().await? {
            digest.add(&summand);
        }
        let commit = BlobCommit {
            key,
            precondition,
            blob: BlobId::generate(),
            extents,
            sealed: None,
            size_bytes: offsets[parts.len()],
            digest,
            attributes,
            writer_killed_by_signal: 0,
        };
        // `found` protects the parts from garbage collection until the commit has ended.
        let blobs: Vec<BlobId> = found.iter().map(|part| part.blob().id).collect();
        Ok(self.connection.commit(&[], commit, FileChange::default(), Origin::Composed(&blobs), None).await?.0)
    }

    async fn find_part(&self, part: &Part) -> Result<Arc<FoundBlob>, ClientError> {
        match self.look_up(&part.key).await? {
            Some(found) if found.blob().id == part.blob => Ok(Arc::new(found)),
            Some(_) => Err(ClientError::KeyChanged { key: part.key.to_string() }),
            None => Err(ClientError::KeyNotFound { key: part.key.to_string() }),
        }
    }

    /// Returns the sum of the row digests of a part that starts at `offset`.
    async fn digest_of_part(&self, part: &Part, found: &Arc<FoundBlob>, offset: u64) -> Result<Digest, ClientError> {
        let Some(layout) = found.layout().filter(|_| offset > 0) else {
            return Ok(Digest::from_bytes(found.blob().digest));
        };
        if let Some((_, digest)) = part.digest_at.filter(|(expected, _)| *expected == offset) {
            return Ok(digest);
        }
        let reader = self.reader(Arc::clone(found));
        let (mut rows, mut position, mut digest) = (reader.verified_rows(), offset, Digest::ZERO);
        loop {
            position += rows.skip_hole();
            let Some(row) = rows.next().await? else { return Ok(digest) };
            digest.add(&row_digest(position / layout.row_size_bytes() as u64, &row));
            position += row.len() as u64;
        }
    }
}

/// Returns the extents of the whole, and the offset of each part followed by the total size.
fn concatenate(parts: &[Part], found: &[Arc<FoundBlob>]) -> Result<(Vec<Extent>, Vec<u64>), ClientError> {
    let layout = found.iter().find_map(|part| part.layout().copied());
    let (mut extents, mut offsets, mut size) = (Vec::<Extent>::new(), vec![0], 0_u64);
    for (Part { key, .. }, part) in parts.iter().zip(found) {
        let length_bytes = part.blob().size_bytes;
        if let Some(layout) = layout.filter(|_| length_bytes > 0) {
            check_fit(key, part.layout(), &layout, size)?;
            let hole = part.layout().is_none().then(|| Extent::hole(layout.row_count(length_bytes), length_bytes));
            for extent in part.blob().extents.iter().chain(&hole) {
                match extents.last_mut().filter(|last| last.is_hole() && extent.is_hole()) {
                    Some(last) => {
                        *last = Extent::hole(last.rows + extent.rows, last.length_bytes + extent.length_bytes);
                    }
                    None => extents.push(*extent),
                }
            }
        }
        size = size.checked_add(length_bytes).ok_or_else(|| invalid("the total size overflows"))?;
        offsets.push(size);
    }
    Ok((extents, offsets))
}

fn check_fit(key: &Key, own: Option<&Layout>, layout: &Layout, offset: u64) -> Result<(), ClientError> {
    let (key, row_size) = (key.as_str(), layout.row_size_bytes());
    if own.is_some_and(|own| own != layout) {
        return Err(invalid(&format!(
            "part {key:?} has another layout than the parts before it; write all in one layout"
        )));
    }
    if !offset.is_multiple_of(row_size as u64) {
        return Err(invalid(&format!(
            "part {key:?} would start at {offset}; the size of each earlier part must be a multiple of {row_size}"
        )));
    }
    Ok(())
}

fn check_count(what: &str, count: usize) -> Result<(), ClientError> {
    if count > PAGED_EXTENTS_LIMIT {
        return Err(invalid(&format!("more than {PAGED_EXTENTS_LIMIT} {what}; use fewer and larger parts")));
    }
    Ok(())
}

fn invalid(why: &str) -> ClientError {
    ClientError::InvalidRequest { why: format!("cannot compose the blob: {why}") }
}
