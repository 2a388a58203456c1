//! Writes the rows of a blob's lost segments again, from a copy that an administrator has.

use std::collections::HashSet;
use std::ops::Range;

use cairn_codec::{Digest, Layout};
use cairn_proto::ids::{BlobId, SegmentId};
use cairn_proto::records::{Attributes, Extent, Key, SUPPLIED_KEY_PREFIX};

use super::segment_chain::SegmentChain;
use crate::client::Client;
use crate::commit::{BlobCommit, CommitCopy};
use crate::error::ClientError;
use crate::reading::FoundBlob;

/// The writer of the lost rows of one blob. Dropping it aborts the write.
#[derive(Debug)]
#[doc(hidden)]
pub struct SupplyWriter {
    client: Client,
    blob: BlobId,
    layout: Layout,
    chain: SegmentChain,
    /// The blob with the rows of `chain` in place of the lost ones.
    commit: BlobCommit,
    lost: Vec<Range<u64>>,
    written_rows: u64,
}

impl Client {
    /// Opens a write that replaces the rows of `found` in the `lost` segments. Fails before it writes anything if this
    /// client is no administrator.
    #[doc(hidden)]
    pub async fn begin_supply(
        &self,
        found: &FoundBlob,
        lost: &HashSet<SegmentId>,
    ) -> Result<SupplyWriter, ClientError> {
        let (blob, layout) = (found.blob(), found.layout().copied().unwrap_or_default());
        self.send_supply(blob.id, None).await?;
        // No key changes, so the quotas and locks of the blob's keys do not apply. Only adoption would create this one.
        let key = Key::try_from(format!("{SUPPLIED_KEY_PREFIX}{}", blob.id).as_str())?;
        let chain = SegmentChain::from(self.begin_unprepared(&key, layout).await?);
        let (extents, lost) = replace(&blob.extents, lost, chain.first().segment());
        let commit = BlobCommit {
            extents,
            size_bytes: blob.size_bytes,
            digest: Digest::from_bytes(blob.digest),
            ..BlobCommit::of_new_empty_key(key, Attributes { mode: 0o600, ..found.entry().attributes })
        };
        Ok(SupplyWriter { client: self.clone(), blob: blob.id, layout, chain, commit, lost, written_rows: 0 })
    }
}

impl SupplyWriter {
    /// Returns the byte range of each row that must be written, in order.
    pub fn lost_rows(&self) -> impl Iterator<Item = Range<u64>> + use<> {
        let row_size = self.layout.row_size_bytes();
        self.lost.clone().into_iter().flat_map(move |Range { start, end }| {
            (start..end).step_by(row_size).map(move |start| start..end.min(start + row_size as u64))
        })
    }

    /// Writes the next of [`Self::lost_rows`].
    pub async fn write_row(&mut self, row: Vec<u8>) -> Result<(), ClientError> {
        self.chain.make_room(row.len()).await?;
        self.chain.write_row(self.written_rows, row.into()).await?;
        self.written_rows += 1;
        Ok(())
    }

    /// Seals the rows, and waits until the masters have verified and recorded them. Fails with
    /// [`ClientError::KeyChanged`] if the blob's lost segments are no longer the same.
    pub async fn finish(self) -> Result<(), ClientError> {
        let Self { client, blob, mut chain, mut commit, .. } = self;
        commit.extents = chain.locate(commit.extents);
        commit.sealed = Some(chain.seal(CommitCopy::of(&commit)).await?);
        let supplied = client.send_supply(blob, Some(&commit)).await;
        if supplied.is_err() {
            chain.abort().await;
        }
        supplied
    }
}

/// Moves the extents in the `lost` segments to consecutive rows of `segment`. Also returns their byte ranges in the blob.
fn replace(extents: &[Extent], lost: &HashSet<SegmentId>, segment: SegmentId) -> (Vec<Extent>, Vec<Range<u64>>) {
    let (mut replaced, mut ranges) = (Vec::<Extent>::new(), Vec::new());
    let (mut offset, mut first_row) = (0, 0);
    for &extent in extents {
        let range = offset..offset + extent.length_bytes;
        offset = range.end;
        if !lost.contains(&extent.segment) {
            replaced.push(extent);
            continue;
        }
        match replaced.last_mut().filter(|previous| previous.segment == segment) {
            Some(previous) => {
                previous.rows += extent.rows;
                previous.length_bytes += extent.length_bytes;
            }
            None => replaced.push(Extent { segment, first_row, ..extent }),
        }
        ranges.push(range);
        first_row += extent.rows;
    }
    (replaced, ranges)
}
