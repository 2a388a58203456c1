//! Has the nodes measure and write the parts of one recoding.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use cairn_codec::{Digest, Layout};
use cairn_proto::ids::{NodeId, SessionId, TransactionId};
use cairn_proto::records::{Chunk, ChunkPlace, Extent, Node, RowSet, Segment, wire_layout};
use cairn_proto::{Refusal, WireRefusal, wire};
use futures_util::future::try_join_all;
use parking_lot::Mutex;
use prost::Message;
use tokio::time::{Instant, sleep};

use super::floor::Floor;
use super::old_blob::OldBlob;
use super::plan::Part;
use crate::cluster::context::Context;
use crate::cluster::scheduler::{
    PlacementError, Score, check_nodes, is_late, place, placeable_bytes, spread_stored_chunks,
};
use crate::maintenance::supply::digest_of_intact_data;
use crate::state::State;
use crate::state::failure::{Failure, StateError};
use crate::state::recoding::stage_segment;
use crate::state::totals::Counter;
use crate::store::StoreSession;

/// The transaction in the record of a recoded segment. No client has its session.
pub(super) const NO_TRANSACTION: TransactionId = TransactionId { session: SessionId(0), sequence: 0 };
/// Pause before a refused command is sent once more, and between checks for free space.
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// Time beyond the grace period for which a recoding waits for the space of deleted blobs.
const COLLECTION_MARGIN: Duration = Duration::from_secs(10);
/// Time for which a recoding waits for a late node that its layout needs.
const LATE_NODE_TIMEOUT: Duration = Duration::from_secs(10);

/// The commands of one attempt to recode a blob.
pub(super) struct Transfer<'a> {
    pub context: &'a Context,
    pub old: &'a OldBlob,
    pub layout: Layout,
    pub score: Score,
    /// Limit on the rate at which the nodes read, or 0.
    pub bytes_per_second: u64,
    /// The bytes of the blob that have been measured, plus those that have been written.
    pub worked_bytes: &'a AtomicU64,
    /// The nodes whose commands have failed, also in earlier attempts.
    pub failed: &'a Mutex<Vec<NodeId>>,
}

impl Transfer<'_> {
    /// Fails unless the pool has space for all `parts`, so that none is read in vain.
    pub(super) fn check_space(&self, parts: &[Part]) -> Result<(), Refusal> {
        let (pool, size_bytes) = (self.old.target.pool, self.old.holders.record.blob.size_bytes);
        let needed: u64 = parts.iter().map(|part| part.stored_rows.bytes(&self.layout, size_bytes)).sum();
        let free: Vec<u64> = self.context.nodes.candidates_in(pool).0.iter().map(|node| node.free_bytes).collect();
        if placeable_bytes(&free, &self.layout) < needed {
            return Err(Refusal::NoSpace {
                what: format!("it does not fit in the pool {pool}; add disks, or delete and purge files"),
            });
        }
        Ok(())
    }

    /// Returns the digest of the new blob, and the segment of each part that has one, without locations.
    ///
    /// Fails if the old blob does not match its digest. Any writer can record a wrong one, which must not block the
    /// maintenance of data that cannot be rewritten. If its chunks are intact, the new digest is wrong by the same amount.
    pub(super) async fn measure<'p>(
        &self,
        parts: &'p [Part],
        can_be_rewritten: bool,
    ) -> Result<(Digest, Vec<(&'p Part, Segment)>), Failure> {
        let (mut old_digest, mut new_digest, mut segments) = (Digest::ZERO, Digest::ZERO, Vec::new());
        for part in parts {
            let length_bytes = part.stored_rows.bytes(&self.layout, self.old.holders.record.blob.size_bytes);
            let nodes = self.place(length_bytes).await?;
            let node = nodes.iter().flatten().next().ok_or_else(|| failed("no node responds".to_owned()))?;
            let measured = self.send(node, part, None, 0).await?;
            old_digest.add(&digest(&measured.old_digest)?);
            new_digest.add(&digest(&measured.new_digest)?);
            let segment = wire::Segment {
                id: part.segment.to_wire(),
                layout: Some(wire_layout(&self.layout)),
                length_bytes,
                chunks: measured.chunks,
                transaction: Some(NO_TRANSACTION.into()),
                ..wire::Segment::default()
            };
            if length_bytes > 0 {
                segments.push((part, Segment::try_from(segment)?));
            }
        }
        let recorded = Digest::from_bytes(self.old.holders.record.blob.digest);
        if old_digest != recorded {
            let (blob, extents) = (&self.old.holders.record.blob, self.old.extents.iter().map(|(_, extent)| *extent));
            let extents: Vec<Extent> = extents.collect();
            if !can_be_rewritten
                && digest_of_intact_data(self.context, &extents, &self.old.layout).await? == Some(old_digest)
            {
                tracing::warn!(key = %blob.key, blob = %blob.id, "recoding data that does not match its recorded digest");
                new_digest.add(&recorded);
                new_digest.remove(&old_digest);
                return Ok((new_digest, segments));
            }
            let why =
                format!("its data has digest {old_digest}, but the metadata has {recorded}; run cairn fsck --deep");
            return Err(failed(format!("blob {} is corrupt: {why}", blob.id)));
        }
        Ok((new_digest, segments))
    }

    /// Stores a measured `segment` together with `commit`, and returns it with its locations. It stays staged.
    pub(super) async fn write(
        &self,
        part: &Part,
        mut segment: Segment,
        commit: &wire::CommitBlobRequest,
        floor: &Floor,
    ) -> Result<Segment, Failure> {
        let commit = wire::CommitBlobRequest { sealed: Some((&segment).into()), ..commit.clone() };
        let (commit, nodes) = (Bytes::from(commit.encode_to_vec()), self.place(segment.length_bytes).await?);
        for (chunk, node) in segment.chunks.iter_mut().zip(&nodes) {
            chunk.place = node.as_ref().map(|it| ChunkPlace { node: it.id, incarnation: it.incarnation });
        }
        let stage = |session: &mut StoreSession| {
            self.context.ledger.check_free_space()?;
            floor.check_segment(State(session.view()), &segment)?;
            let places = segment.chunks.iter().filter(|chunk| chunk.cells > 0).filter_map(|chunk| chunk.place);
            stage_segment(session, segment.id, places);
            Ok(())
        };
        let staged_at = self.context.ledger.transact(stage).await?.index;
        let mut writes = Vec::new();
        for ((chunk_index, chunk), node) in (0..).zip(&segment.chunks).zip(&nodes) {
            if let Some(node) = node.as_ref().filter(|_| chunk.cells > 0) {
                let expected = Some((&Chunk { place: None, ..chunk.clone() }).into());
                let target = wire::RecodeTarget { chunk_index, expected, commit: commit.clone() };
                writes.push(self.send(node, part, Some(target), staged_at));
            }
        }
        try_join_all(writes).await?;
        Ok(segment)
    }

    /// Chooses a node for every chunk of a segment. Waits for late nodes, and while collection may free the space.
    async fn place(&self, length_bytes: u64) -> Result<Vec<Option<Node>>, Failure> {
        let (nodes, start) = (&self.context.nodes, Instant::now());
        let chunk_bytes = self.layout.chunk_size(length_bytes, 0).length_bytes;
        loop {
            let (mut candidates, missing) = nodes.candidates_in(self.old.target.pool);
            let failed = self.failed.lock().clone();
            // A node that has failed gets another attempt if the layout needs it.
            if candidates.iter().filter(|it| !failed.contains(&it.node)).count() >= self.layout.chunks() {
                candidates.retain(|candidate| !failed.contains(&candidate.node));
            }
            let placed = check_nodes(&candidates, &missing, self.layout.chunks(), chunk_bytes)
                .and_then(|()| place(&candidates, &missing, &self.layout, chunk_bytes, self.score, &mut rand::rng()));
            let is_node_late = missing.iter().any(|node| is_late(node)) && start.elapsed() < LATE_NODE_TIMEOUT;
            match placed {
                Err(_) if is_node_late => sleep(RETRY_DELAY).await,
                Err(PlacementError::NoSpace { .. }) if self.may_free_space(start.elapsed())? => {
                    sleep(RETRY_DELAY).await;
                }
                placed => {
                    let node = |id: Option<NodeId>| Some(nodes.table().get(id?)?.node);
                    let mut placed = placed.map_err(Refusal::from)?;
                    spread_stored_chunks(&mut placed, &candidates, &self.layout, length_bytes);
                    return Ok(placed.into_iter().map(node).collect());
                }
            }
        }
    }

    fn may_free_space(&self, waited: Duration) -> Result<bool, StateError> {
        let view = self.context.ledger.view()?;
        let state = State(view.as_ref());
        Ok(waited < state.cluster_settings()?.collection_grace + COLLECTION_MARGIN
            && state.totals()?.is_some_and(|totals| totals.get(Counter::Deletions) + totals.get(Counter::Garbage) > 0))
    }

    /// Sends one command. Repeats it once if the node cannot read, because chunks may have moved and tokens expired.
    async fn send(
        &self,
        node: &Node,
        part: &Part,
        target: Option<wire::RecodeTarget>,
        decided_at: u64,
    ) -> Result<wire::PartMeasurement, Failure> {
        let (is_counted, reported) = (target.as_ref().is_none_or(|it| it.chunk_index == 0), AtomicU64::new(0));
        let progress = |done_bytes: u64| {
            let added = done_bytes.saturating_sub(reported.fetch_max(done_bytes, Ordering::Relaxed));
            self.worked_bytes.fetch_add(if is_counted { added } else { 0 }, Ordering::Relaxed);
        };
        let mut may_repeat = true;
        loop {
            let request = self.request(part, target.clone())?;
            let error = match self.context.nodes.commands().recode(node, request, decided_at, &progress).await {
                Ok(result) => return Ok(result),
                Err(error) => error,
            };
            if !matches!(error, WireRefusal::Refused(Refusal::RebuildFailed { .. })) {
                self.failed.lock().push(node.id);
            } else if std::mem::take(&mut may_repeat) {
                sleep(RETRY_DELAY).await;
                continue;
            }
            return Err(failed(format!("cannot recode the data on {}: {error}; see cairn status", node.name)));
        }
    }

    fn request(&self, part: &Part, target: Option<wire::RecodeTarget>) -> Result<wire::RecodePartRequest, Failure> {
        let (row_bytes, blob) = (self.layout.row_size_bytes() as u64, &self.old.holders.record.blob);
        let start = part.data_rows.ranges().next().map_or(0, |rows| rows.start * row_bytes);
        let end = part.data_rows.ranges().last().map_or(0, |rows| rows.end * row_bytes);
        // An extent has whole rows, so it includes each old row that starts in it.
        let first = self.old.extents.partition_point(|(offset, extent)| offset + extent.length_bytes <= start);
        let extents = &self.old.extents[first..self.old.extents.partition_point(|(offset, _)| *offset < end)];
        let (view, mut sources) = (self.context.ledger.view()?, Vec::new());
        for id in Extent::segments_of(extents.iter().map(|(_, extent)| extent)) {
            let collected = || Refusal::KeyChanged { key: blob.key.to_string() };
            sources.push(self.source(&State(view.as_ref()).segment(id)?.ok_or_else(collected)?.record));
        }
        // Each code chunk needs all bytes, and the data chunks need them once together.
        let readers = if target.is_some() { 1 + self.layout.code() as u64 } else { 1 };
        let bounds = |rows: &RowSet| rows.ranges().flat_map(|rows| [rows.start, rows.end]).collect();
        Ok(wire::RecodePartRequest {
            order: None,
            extents: extents.iter().map(|(_, extent)| extent.into()).collect(),
            extents_start_bytes: extents.first().map_or(0, |(offset, _)| *offset),
            sources,
            size_bytes: blob.size_bytes,
            layout: Some(wire_layout(&self.layout)),
            data_row_bounds: bounds(&part.data_rows),
            segment: part.segment.to_wire(),
            stored_row_bounds: bounds(&part.stored_rows),
            target,
            bytes_per_second: self.bytes_per_second.div_ceil(readers),
        })
    }

    fn source(&self, segment: &Segment) -> wire::RecodeSource {
        let nodes = &self.context.nodes;
        let readable = |(chunk_index, chunk): (u32, &Chunk)| {
            let place =
                chunk.place.filter(|place| chunk.cells > 0 && !nodes.absent_chunks().has(segment.id, *place))?;
            Some(wire::RebuildSource { chunk_index, address: nodes.responsive_node_at(place)?.address })
        };
        let chunks = (0..).zip(&segment.chunks).filter_map(readable).collect();
        wire::RecodeSource { segment: Some(segment.into()), chunks, token: nodes.commands().tokens().token(segment.id) }
    }
}

fn digest(bytes: &[u8]) -> Result<Digest, Failure> {
    Ok(Digest::from_bytes(bytes.try_into().map_err(|_| failed("a node sent an invalid digest".to_owned()))?))
}

fn failed(why: String) -> Failure {
    Refusal::NodeRefused { why }.into()
}
