//! A write that continues in a new segment when a node of its current one is full.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use cairn_codec::Layout;
use cairn_proto::ids::{NodeId, SegmentId};
use cairn_proto::records::{Extent, Segment};
use cairn_proto::{Backoff, RefusalCause, SPACE_WAIT_LIMIT};
use futures_util::future::{join_all, try_join_all};
use tokio::time::Instant;

use super::segment_writer::SegmentWriter;
use super::unsealed_segment::read_back::Caching;
use crate::commit::{BlobCommit, CommitCopy};
use crate::error::ClientError;

/// The space that each node of a further segment must grant, so that the segment is worth its records.
const LEAST_GRANT_BYTES: u64 = 1 << 20;
/// Maximum number of nodes that may refuse a further segment before the search ends. The masters accept no more.
const FULL_NODES_LIMIT: usize = 255;
/// Time without a further search after one that failed for a reason other than space, and after one that waited in vain.
const PAUSE_AFTER_FAILURE: Duration = Duration::from_secs(5);
const PAUSE_AFTER_WAIT: Duration = Duration::from_mins(5);

/// Segments that are written like one, with consecutive row numbers, and that one commit seals.
///
/// Only the last segment accepts rows. The others stay unsealed, so their lost chunks are still restored and each gets
/// a copy of the commit. Dropping the chain aborts the segments that were not committed.
#[derive(Debug)]
pub struct SegmentChain {
    /// Each segment with the number of its first row. Never empty.
    links: Vec<(u64, SegmentWriter)>,
    /// The number after the highest row written.
    next_row: u64,
    paused_until: Option<Instant>,
}

impl From<SegmentWriter> for SegmentChain {
    fn from(first: SegmentWriter) -> Self {
        Self { links: vec![(0, first)], next_row: 0, paused_until: None }
    }
}

impl SegmentChain {
    /// Maximum number of segments that the masters accept in one commit.
    pub const SEGMENTS_LIMIT: usize = 256;

    /// Returns the first segment, whose id stands for the whole chain until [`Self::locate`].
    pub fn first(&self) -> &SegmentWriter {
        &self.links[0].1
    }

    /// Returns the segment that accepts rows.
    pub fn last(&mut self) -> &mut SegmentWriter {
        &mut self.links.last_mut().expect("a chain is never empty").1
    }

    /// Returns the lowest row that may still be written.
    pub fn first_writable_row(&self) -> u64 {
        self.links.last().map_or(0, |(first_row, _)| *first_row)
    }

    /// Prepares for a row of `length` bytes, in a new segment if a node lacks space for it. If no other nodes are
    /// found, the segment stays, and the write itself waits or fails.
    pub async fn make_room(&mut self, length: usize) -> Result<(), ClientError> {
        let connection = &self.first().connection;
        if connection.nodes.space.has_low_nodes()
            && self.links.len() < Self::SEGMENTS_LIMIT
            && self.paused_until < Some(Instant::now())
        {
            Box::pin(self.find_room(length)).await?;
        }
        Ok(())
    }

    async fn find_room(&mut self, length: usize) -> Result<(), ClientError> {
        let (mut backoff, deadline) = (Backoff::for_request(), Instant::now() + SPACE_WAIT_LIMIT);
        while !self.last().obtain_space(length, 0).await?.is_empty() {
            let pause = match self.open_next(length).await {
                Ok(Some(next)) => return self.continue_in(next).await,
                Ok(None) if backoff.wait(deadline).await => continue,
                Ok(None) => PAUSE_AFTER_WAIT,
                Err(ClientError::NoSpace { why }) => {
                    *self.last().transaction.full_pool.lock() = RefusalCause::PoolIsFull.labels(&why).then_some(why);
                    break;
                }
                Err(error) => {
                    tracing::warn!(%error, "a node is full, but the write cannot continue on others");
                    PAUSE_AFTER_FAILURE
                }
            };
            self.paused_until = Some(Instant::now() + pause);
            break;
        }
        Ok(())
    }

    /// Opens a segment whose nodes have granted space. Returns `None` if the masters are about to free some.
    async fn open_next(&self, length: usize) -> Result<Option<SegmentWriter>, ClientError> {
        // A node of the last segment is not excluded, because it may have another device.
        let mut full: Vec<NodeId> = Vec::new();
        let room_bytes = 2 * LEAST_GRANT_BYTES.max(self.first().layout().cell_size_bytes() as u64);
        while full.len() <= FULL_NODES_LIMIT {
            let Some(mut next) = self.first().begin_continuation(room_bytes, &full).await? else { return Ok(None) };
            let refusing = next.obtain_space(length, LEAST_GRANT_BYTES).await?;
            if refusing.is_empty() {
                return Ok(Some(next));
            }
            full.extend(refusing);
            next.stop_growing().await?;
        }
        Err(ClientError::NoSpace { why: format!("{} nodes are full", full.len()) })
    }

    async fn continue_in(&mut self, mut next: SegmentWriter) -> Result<(), ClientError> {
        let unsent = self.last().stop_growing().await?;
        let first_row = if unsent.is_some() { 0 } else { self.next_row };
        next.count_after(self.last(), first_row);
        tracing::info!(key = %next.transaction.key, segment = %next.segment(), "a node is full; continuing on others");
        // Even an empty first segment stays, because its transaction may lock the key.
        self.links.push((first_row, next));
        if let Some(row) = unsent { self.write_row(0, row).await } else { Ok(()) }
    }

    /// Like [`SegmentWriter::write_row`], for a row from [`Self::first_writable_row`] on.
    pub async fn write_row(&mut self, row: u64, data: Bytes) -> Result<(), ClientError> {
        let too_early =
            || ClientError::InvalidRequest { why: format!("the segment of row {row} accepts no more rows") };
        let own_row = row.checked_sub(self.first_writable_row()).ok_or_else(too_early)?;
        self.last().write_row(own_row, data).await?;
        self.next_row = self.next_row.max(row + 1);
        Ok(())
    }

    /// Reads back `range` of a row written before. Fetches only the cells that it needs, and caches them.
    pub async fn read_range(&mut self, row: u64, range: Range<usize>) -> Result<Bytes, ClientError> {
        let index = self.links.partition_point(|(first_row, _)| *first_row <= row) - 1;
        let (first_row, writer) = &mut self.links[index];
        writer.read_range(row - *first_row, range, Caching::Use).await
    }

    /// Replaces the chain's rows in `extents` with those of its segments. That adds at most one extent per segment.
    pub fn locate(&self, extents: Vec<Extent>) -> Vec<Extent> {
        let starts: Vec<_> = self.links.iter().map(|(first_row, writer)| (*first_row, writer.segment())).collect();
        locate(extents, &starts, self.first().layout())
    }

    /// Like [`SegmentWriter::seal_readable`], for a commit with located extents. Committing the returned segment also
    /// commits the others.
    pub async fn seal_readable(&mut self, commit: &BlobCommit) -> Result<Segment, ClientError> {
        for (_, writer) in &self.links {
            writer.transaction.survives_conflict.store(true, Ordering::Relaxed);
        }
        self.seal(CommitCopy::of(commit)).await
    }

    /// Like [`SegmentWriter::seal_for`], for a chain of one segment.
    pub async fn seal_for(self, commit: &BlobCommit) -> Result<Segment, ClientError> {
        let Ok([(_, only)]) = <[_; 1]>::try_from(self.links) else {
            return Err(ClientError::InvalidRequest { why: "several segments need `seal_readable`".to_owned() });
        };
        only.seal_for(commit).await
    }

    /// Seals the segments that the commit uses. The chain must be kept until the commit has ended.
    pub(super) async fn seal(&mut self, copy: CommitCopy<'_>) -> Result<Segment, ClientError> {
        if let [(_, only)] = self.links.as_mut_slice() {
            return only.seal_rows(Some(copy)).await;
        }
        let used = Extent::segments_of(&copy.commit.extents);
        let (mut seals, mut last) = (Vec::new(), None);
        for (_, writer) in &mut self.links {
            if used.contains(&writer.segment()) {
                last = Some(Arc::clone(&writer.transaction));
                seals.push(writer.seal_rows(Some(copy)));
            }
        }
        let mut sealed = try_join_all(seals).await?;
        let unused = || ClientError::InvalidRequest { why: "the commit uses none of the written rows".to_owned() };
        let (segment, transaction) = sealed.pop().zip(last).ok_or_else(unused)?;
        *transaction.also_sealed.lock() = sealed;
        Ok(segment)
    }

    /// Aborts the segments that were not committed.
    pub async fn abort(self) {
        let aborts: Vec<_> = self.links.into_iter().map(|(_, writer)| writer.abort()).collect();
        join_all(aborts).await;
    }
}

/// Splits the extents of the first segment in `starts` at the rows where the other segments start.
fn locate(extents: Vec<Extent>, starts: &[(u64, SegmentId)], layout: &Layout) -> Vec<Extent> {
    let mut located = Vec::with_capacity(extents.len());
    for mut rest in extents {
        if rest.segment != starts[0].1 {
            located.push(rest);
            continue;
        }
        while rest.rows > 0 {
            let next = starts.partition_point(|(start, _)| *start <= rest.first_row);
            let (start, segment) = starts[next - 1];
            let rows = starts.get(next).map_or(rest.rows, |(end, _)| rest.rows.min(end - rest.first_row));
            let length_bytes = rest.length_bytes.min(rows * layout.row_size_bytes() as u64);
            located.push(Extent { segment, first_row: rest.first_row - start, rows, length_bytes });
            rest.first_row += rows;
            rest.rows -= rows;
            rest.length_bytes -= length_bytes;
        }
    }
    located
}

#[cfg(test)]
mod tests {
    use super::{Extent, Layout, SegmentId, locate};

    #[test]
    fn extents_are_split_where_segments_start() {
        let row = Layout::DEFAULT.row_size_bytes() as u64;
        let [empty, first, second, older] = std::array::from_fn(|_| SegmentId::generate());
        let extent = |segment, first_row, rows, length_bytes| Extent { segment, first_row, rows, length_bytes };
        let (old, hole) = (extent(older, 2, 5, 5 * row), Extent::hole(9, 9 * row));
        let written = vec![extent(empty, 5, 1, row), old, hole, extent(empty, 1, 4, 3 * row + 7)];
        assert_eq!(
            locate(written, &[(0, empty), (0, first), (3, second)], &Layout::DEFAULT),
            [extent(second, 2, 1, row), old, hole, extent(first, 1, 2, 2 * row), extent(second, 0, 2, row + 7)]
        );
    }
}
