//! A write that continues in a new segment when a node of its current one is full, or after a refused commit.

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
use super::unsealed_segment::SpaceNeed;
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
/// Only the last segment accepts rows. The others stay unsealed until a commit is tried, so their lost chunks are still
/// restored and each gets a copy of the commit. Dropping the chain aborts the segments that were not committed.
#[derive(Debug)]
pub struct SegmentChain {
    /// Each segment with the number of its first row. Never empty.
    links: Vec<(u64, SegmentWriter)>,
    /// The number after the highest row written.
    next_row: u64,
    paused_until: Option<Instant>,
}

/// The nodes of the last segment that lack space, and the reason why the write cannot continue on others.
struct Shortage {
    full: Vec<NodeId>,
    cause: ClientError,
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

    /// Returns whether the chain can neither take a row nor continue in a further segment.
    pub fn is_exhausted(&self) -> bool {
        self.is_lost() || (self.links.len() == Self::SEGMENTS_LIMIT && self.is_sealed())
    }

    /// Returns whether the written rows can be committed, or else are all in memory.
    pub async fn has_rows_intact(&self) -> bool {
        !self.is_lost()
            || join_all(self.links.iter().map(|(_, writer)| writer.has_copies())).await.iter().all(|has| *has)
    }

    fn is_lost(&self) -> bool {
        self.links.iter().any(|(_, writer)| writer.is_lost())
    }

    /// Returns whether a commit was tried. It has sealed the segments that it used.
    fn is_sealed(&self) -> bool {
        self.links.last().is_some_and(|(_, writer)| writer.is_sealed)
    }

    /// Prepares for a row of `length` bytes, in a new segment if a node lacks space for it. If no other nodes are
    /// found, the segment stays, and the write itself waits or fails.
    pub async fn make_room(&mut self, length: usize) -> Result<(), ClientError> {
        if self.has_low_nodes() && self.paused_until < Some(Instant::now()) {
            Box::pin(self.find_room(SpaceNeed { length, promised_rows: None, least_bytes: 0 })).await?;
        }
        Ok(())
    }

    /// Like [`Self::make_room`], but fails if the row would be refused. The earlier rows then stay intact.
    pub async fn require_room(&mut self, length: usize) -> Result<(), ClientError> {
        self.require(SpaceNeed { length, promised_rows: None, least_bytes: 0 }).await
    }

    /// Has the nodes keep space for `length` bytes of rows, which are all that the writer has yet to send. After a
    /// refusal, they still keep what they did before.
    pub async fn reserve(&mut self, length: usize) -> Result<(), ClientError> {
        let layout = *self.first().layout();
        let (rows, length) = (layout.row_count(length as u64), length.min(layout.row_size_bytes()));
        self.require(SpaceNeed { length, promised_rows: Some(rows), least_bytes: 0 }).await?;
        self.last().promise(rows).await;
        Ok(())
    }

    async fn require(&mut self, need: SpaceNeed) -> Result<(), ClientError> {
        if !self.has_low_nodes() && !self.is_sealed() {
            return Ok(());
        }
        let Some(Shortage { full, cause }) = Box::pin(self.find_room(need)).await? else { return Ok(()) };
        if !self.is_sealed() && self.last().can_omit(&full).await { Ok(()) } else { Err(cause) }
    }

    fn has_low_nodes(&self) -> bool {
        self.first().connection.nodes.space.has_low_nodes()
    }

    /// Obtains the space in the last segment or in a further one.
    async fn find_room(&mut self, need: SpaceNeed) -> Result<Option<Shortage>, ClientError> {
        let (mut backoff, now) = (Backoff::for_request(), Instant::now());
        let may_wait = self.paused_until < Some(now);
        loop {
            let full = if self.is_sealed() { Vec::new() } else { self.last().obtain_space(need).await? };
            if full.is_empty() && !self.is_sealed() {
                return Ok(None);
            }
            let (cause, pause) = match self.open_next(need).await {
                Ok(Some(next)) => return self.continue_in(next).await.map(|()| None),
                Ok(None) if may_wait && backoff.wait(now + SPACE_WAIT_LIMIT).await => continue,
                Ok(None) => {
                    let why = "the nodes are still full after a wait for deleted data".to_owned();
                    (ClientError::NoSpace { why }, may_wait.then_some(PAUSE_AFTER_WAIT))
                }
                Err(ClientError::NoSpace { why }) => {
                    *self.last().transaction.full_pool.lock() =
                        RefusalCause::PoolIsFull.labels(&why).then(|| why.clone());
                    (ClientError::NoSpace { why }, None)
                }
                Err(error) => {
                    tracing::warn!(%error, "the write cannot continue on other nodes");
                    (error, Some(PAUSE_AFTER_FAILURE))
                }
            };
            self.paused_until = pause.map(|pause| Instant::now() + pause).or(self.paused_until);
            return Ok(Some(Shortage { full, cause }));
        }
    }

    /// Opens a segment whose nodes have granted space. Returns `None` if the masters are about to free some.
    async fn open_next(&mut self, need: SpaceNeed) -> Result<Option<SegmentWriter>, ClientError> {
        if self.links.len() == Self::SEGMENTS_LIMIT {
            let why = format!("the write has filled {} sets of nodes; sync the file", Self::SEGMENTS_LIMIT);
            return Err(ClientError::NoSpace { why });
        }
        // The new segment takes over the rows that the last one was to keep space for.
        let promised_rows = Some(need.promised_rows.unwrap_or(self.last().promised_rows().await).max(1));
        let need = SpaceNeed { promised_rows, least_bytes: LEAST_GRANT_BYTES, ..need };
        // A node of the last segment is not excluded, because it may have another device.
        let mut full: Vec<NodeId> = Vec::new();
        let room_bytes = 2 * LEAST_GRANT_BYTES.max(self.first().layout().cell_size_bytes() as u64);
        while full.len() <= FULL_NODES_LIMIT {
            let Some(mut next) = self.first().begin_continuation(room_bytes, &full).await? else { return Ok(None) };
            let refusing = next.obtain_space(need).await?;
            if refusing.is_empty() {
                next.promise(self.last().promised_rows().await).await;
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
        tracing::info!(key = %next.transaction.key, segment = %next.segment(), "continuing a write in a further segment");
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

    /// Like [`Self::write_row`], but succeeds if the row has reached the copies in memory. The next call then fails
    /// instead, so an error means that the row is unchanged.
    pub async fn accept_row(&mut self, row: u64, data: Bytes) -> Result<(), ClientError> {
        let Err(error) = self.write_row(row, data.clone()).await else { return Ok(()) };
        let Some(own_row) = row.checked_sub(self.first_writable_row()) else { return Err(error) };
        self.last().copy_of(own_row).await.filter(|copy| copy.starts_with(&data)).ok_or(error)?;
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
