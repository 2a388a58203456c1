//! Assembles a blob from committed parts without copying their data.

use std::ops::Range;
use std::sync::Arc;

use cairn_codec::{Digest, Layout, row_digest};
use cairn_proto::ids::BlobId;
use cairn_proto::records::{Attributes, Extent, Key, KeyEntry, PAGED_EXTENTS_LIMIT, Precondition};
use futures_util::{StreamExt, TryStreamExt, stream};

use crate::client::Client;
use crate::commit::{BlobCommit, CommitCopy, CommitOptions, CommitTarget, Committed, FileChange, Origin};
use crate::error::ClientError;
use crate::reading::FoundBlob;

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

/// The contents of a future blob that consists of the extents of existing ones.
#[derive(Debug)]
pub struct Composition {
    extents: Vec<Extent>,
    size_bytes: u64,
    digest: Digest,
    /// Protects the extents from garbage collection until the commit has ended.
    sources: Vec<Arc<FoundBlob>>,
    /// The arguments of [`Self::adoptable`].
    transaction: Option<(Key, Precondition)>,
}

impl Composition {
    /// Returns the contents of a copy of `source`.
    pub fn of_blob(source: Arc<FoundBlob>) -> Self {
        let blob = source.blob();
        let (extents, size_bytes, digest) = (blob.extents.clone(), blob.size_bytes, Digest::from_bytes(blob.digest));
        Self { extents, size_bytes, digest, sources: vec![source], transaction: None }
    }

    /// Returns the contents of a copy of `range`, which must consist of whole rows in `layout`, the layout of `source`.
    /// `digest` covers those rows, numbered from 0.
    pub fn of_rows(source: Arc<FoundBlob>, layout: &Layout, range: &Range<u64>, digest: Digest) -> Self {
        let extents = slice(&source.blob().extents, layout, range);
        Self { extents, size_bytes: range.end - range.start, digest, sources: vec![source], transaction: None }
    }

    /// Makes the commit write the last row again, because nodes keep a copy of a commit only with a segment that it
    /// seals. The composition must consist of whole sources. The arguments only serve to open the transaction.
    #[must_use]
    pub fn adoptable(self, key: Key, precondition: Precondition) -> Self {
        Self { transaction: Some((key, precondition)), ..self }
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
        let target = CommitTarget { key, precondition, attributes, options: CommitOptions::default() };
        Ok(self.commit_composition(self.concatenation(parts, &found).await?, target).await?.entry)
    }

    /// Returns the concatenation of `parts`, whose blobs are `found`. Fails with [`ClientError::InvalidRequest`] if
    /// they do not meet the conditions of [`Self::compose`].
    #[doc(hidden)]
    pub async fn concatenation(&self, parts: &[Part], found: &[Arc<FoundBlob>]) -> Result<Composition, ClientError> {
        check_count("extents", found.iter().map(|part| part.blob().extents.len()).sum())?;
        let (extents, offsets) = concatenate(parts, found)?;
        let digest_of = |index: usize| self.digest_of_part(&parts[index], &found[index], offsets[index]);
        let mut digests = stream::iter(0..parts.len()).map(digest_of).buffer_unordered(CONCURRENT_PARTS);
        let mut digest = Digest::ZERO;
        while let Some(summand) = digests.try_next().await? {
            digest.add(&summand);
        }
        Ok(Composition {
            extents,
            size_bytes: offsets[parts.len()],
            digest,
            sources: found.to_vec(),
            transaction: None,
        })
    }

    /// Commits a blob that shares its chunks with other blobs.
    #[doc(hidden)]
    pub async fn commit_composition(
        &self,
        Composition { extents, size_bytes, digest, sources, transaction }: Composition,
        CommitTarget { key, precondition, attributes, options }: CommitTarget,
    ) -> Result<Committed, ClientError> {
        let mut commit =
            BlobCommit { precondition, extents, size_bytes, digest, ..BlobCommit::of_new_empty_key(key, attributes) };
        if let Some(transaction) = transaction {
            match Box::pin(self.seal_last_row(commit.clone(), &options, &sources, transaction)).await {
                Ok(sealed) => commit = sealed,
                // The blob itself needs no space, so it is also committed while the nodes accept no writes.
                Err(
                    error @ (ClientError::NoSpace { .. }
                    | ClientError::TooFewNodes { .. }
                    | ClientError::InvalidRequest { .. }),
                ) => tracing::warn!(%error, key = %commit.key, "nodes cannot record this commit; back up the masters"),
                Err(error) => return Err(error),
            }
        }
        let blobs: Vec<BlobId> = sources.iter().map(|source| source.blob().id).collect();
        Ok(self.connection.commit(commit, FileChange::default(), Origin::Composed(&blobs), &options).await?.0)
    }

    /// Replaces `found` under `key` with a blob that differs only in its digest.
    #[doc(hidden)]
    pub async fn replace_digest(&self, key: &Key, found: &FoundBlob, digest: Digest) -> Result<(), ClientError> {
        let old = found.blob();
        let commit = BlobCommit {
            key: key.clone(),
            precondition: Precondition::Blob(old.id),
            blob: BlobId::generate(),
            extents: old.extents.clone(),
            sealed: None,
            size_bytes: old.size_bytes,
            digest,
            attributes: found.entry().attributes,
            writer_killed_by_signal: old.writer_killed_by_signal,
        };
        let options = CommitOptions::default();
        self.connection.commit(commit, FileChange::default(), Origin::Recoded, &options).await.map(drop)
    }

    /// Returns `commit` with its last row of data in a new, sealed segment. Fails with
    /// [`ClientError::InvalidRequest`] if that needs too many extents.
    async fn seal_last_row(
        &self,
        mut commit: BlobCommit,
        options: &CommitOptions,
        sources: &[Arc<FoundBlob>],
        (key, precondition): (Key, Precondition),
    ) -> Result<BlobCommit, ClientError> {
        let last_data = sources.iter().rev().find_map(|it| Some((it, *it.layout()?, it.data_ranges().last()?.end)));
        let index = commit.extents.iter().rposition(|extent| !extent.is_hole());
        let Some(((source, layout, end), index)) = last_data.zip(index) else { return Ok(commit) };
        let last = commit.extents[index];
        let rows = last.rows - 1;
        let shared = Extent { rows, length_bytes: rows * layout.row_size_bytes() as u64, ..last };
        let length_bytes = last.length_bytes - shared.length_bytes;
        check_count("extents", commit.extents.len() + usize::from(rows > 0))?;
        let mut writer = self.begin(&key, precondition, Some(layout)).await?;
        let reader = self.reader_until(Arc::clone(source), end);
        writer.write_row(0, reader.read(end - length_bytes, layout.row_size_bytes()).await?).await?;
        let own = Extent { segment: writer.segment(), first_row: 0, rows: 1, length_bytes };
        commit.extents.splice(index..=index, [shared, own].into_iter().filter(|extent| extent.rows > 0));
        let attributes =
            self.expected_attributes((&commit.key, commit.precondition), commit.attributes, options).await?;
        let recorded = BlobCommit { attributes, ..commit.clone() };
        let copy = CommitCopy { commit: &recorded, options: Some(options), is_composed: true };
        commit.sealed = Some(writer.seal_and_finish(Some(copy)).await?);
        Ok(commit)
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

/// Returns the extents of `range`, which starts at a row. A range that is one hole has none.
fn slice(extents: &[Extent], layout: &Layout, range: &Range<u64>) -> Vec<Extent> {
    let (mut sliced, mut offset) = (Vec::new(), 0);
    for extent in extents {
        let (start, end) = (range.start.max(offset), range.end.min(offset + extent.length_bytes));
        if start < end {
            let skipped_rows = if extent.is_hole() { 0 } else { layout.row_count(start - offset) };
            let (first_row, length_bytes) = (extent.first_row + skipped_rows, end - start);
            sliced.push(Extent { first_row, rows: layout.row_count(length_bytes), length_bytes, ..*extent });
        }
        offset += extent.length_bytes;
    }
    if sliced.iter().all(Extent::is_hole) { Vec::new() } else { sliced }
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

#[cfg(test)]
mod tests {
    use cairn_codec::Layout;
    use cairn_proto::ids::SegmentId;
    use cairn_proto::records::Extent;

    use super::slice;

    #[test]
    fn slice_cuts_extents_at_rows() {
        let (row, segment) = (Layout::DEFAULT.row_size_bytes() as u64, SegmentId::generate());
        let data = |first_row, rows, length_bytes| Extent { segment, first_row, rows, length_bytes };
        let extents = [data(5, 3, 3 * row), Extent::hole(2, 2 * row), data(0, 2, row + 1)];
        let sliced = |range| slice(&extents, &Layout::DEFAULT, &range);
        assert_eq!(sliced(0..6 * row + 1), extents);
        assert_eq!(sliced(row..4 * row), [data(6, 2, 2 * row), Extent::hole(1, row)]);
        assert_eq!(sliced(6 * row..6 * row + 1), [data(1, 1, 1)]);
        assert_eq!(sliced(3 * row..5 * row), []);
    }
}
