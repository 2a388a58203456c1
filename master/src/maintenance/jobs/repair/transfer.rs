//! Sends planned rebuilds to their target nodes: small chunks in shared calls, and the others one by one.

use std::collections::HashMap;
use std::sync::atomic::{AtomicU64, Ordering};

use cairn_proto::records::{Chunk, ChunkPlace, Node, Trim};
use cairn_proto::{BATCH_LIMIT_BYTES, MESSAGE_LIMIT_BYTES, Refusal, WireRefusal, wire};
use futures_util::future::join_all;
use prost::Message;

use super::places::Places;
use super::plan::Rebuild;
use super::{RebuildProgress, Repair};
use crate::clock::Clock;
use crate::cluster::nodes::{Member, PlaceState};
use crate::maintenance::inventory::stored_commit;

/// A planned rebuild on its way to the target node.
pub(super) struct Transfer {
    pub(super) rebuild: Rebuild,
    /// The log index of the plan.
    pub(super) planned_at: u64,
    pub(super) trim: Option<Trim>,
    pub(super) outcome: Outcome,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Outcome {
    /// The target has not confirmed the chunk.
    Unconfirmed,
    Stored {
        read_bytes: u64,
    },
    /// The chunk's original node returned.
    Cancelled,
}

impl Transfer {
    /// Records the target's response. Fails unless it matches the segment record.
    fn confirm(&mut self, stored: wire::Chunk, read_bytes: u64) -> Result<(), WireRefusal> {
        let Rebuild { segment, chunk, target, .. } = &self.rebuild;
        if Chunk::try_from(stored)? != (Chunk { place: Some(*target), ..segment.chunks[*chunk].clone() }) {
            let why = "the rebuilt chunk does not match the segment record".to_owned();
            return Err(Refusal::RebuildFailed { why }.into());
        }
        self.outcome = Outcome::Stored { read_bytes };
        Ok(())
    }
}

impl Repair {
    /// Runs the transfers of one batch, and sets their outcomes.
    pub(super) async fn transfer(&self, transfers: &mut [Transfer]) {
        let mut by_target: HashMap<ChunkPlace, Vec<&mut Transfer>> = HashMap::new();
        for transfer in transfers {
            by_target.entry(transfer.rebuild.target).or_default().push(transfer);
        }
        // Each batch in flight gets an equal share, so the last ones of a backlog run faster.
        let shares = (self.queue.lock().batches() * by_target.len()).max(1);
        let bytes_per_second = self.settings.bytes_per_second.div_ceil(shares as u64);
        let mut sending = Vec::new();
        for (target, transfers) in by_target {
            let Some(Member { node, .. }) = self.context.nodes.table().get(target.node) else { continue };
            sending.push(async move {
                if let Err(error) = self.send_all(&node, transfers, bytes_per_second).await {
                    tracing::warn!(node = %node.name, %error, "cannot rebuild chunks on a node; will retry");
                }
            });
        }
        join_all(sending).await;
    }

    /// Runs the transfers to one node. Stops if the node does not respond.
    async fn send_all(
        &self,
        node: &Node,
        mut all: Vec<&mut Transfer>,
        bytes_per_second: u64,
    ) -> Result<(), WireRefusal> {
        let mut next = 0;
        while next < all.len() {
            next += self.send_together(node, &mut all[next..], bytes_per_second).await?;
        }
        all.retain(|transfer| transfer.outcome == Outcome::Unconfirmed);
        for transfer in all {
            let (segment, chunk) = (transfer.rebuild.segment.id, transfer.rebuild.chunk);
            let sent = tokio::select! {
                sent = self.send_alone(node, transfer, bytes_per_second) => Some(sent),
                // Dropping the response stream stops the rebuild on the node.
                () = self.wait_for_return(&transfer.rebuild) => None,
            };
            match sent.map(|sent| sent.and_then(|(stored, read_bytes)| transfer.confirm(stored, read_bytes))) {
                None => {
                    tracing::info!(%segment, chunk, "cancelled a rebuild because the original node returned");
                    transfer.outcome = Outcome::Cancelled;
                }
                Some(Err(WireRefusal::Refused(why))) => {
                    tracing::warn!(%segment, chunk, node = %node.name, %why, "cannot rebuild a chunk; will retry");
                }
                Some(sent) => sent?,
            }
        }
        Ok(())
    }

    /// Sends those of the first `transfers` that can share a call. Returns the number of transfers considered.
    async fn send_together(
        &self,
        node: &Node,
        transfers: &mut [&mut Transfer],
        bytes_per_second: u64,
    ) -> Result<usize, WireRefusal> {
        let (indexes, chunks): (Vec<usize>, Vec<_>) = self.shared_requests(transfers).into_iter().unzip();
        let considered = indexes.last().map_or(transfers.len(), |last| last + 1);
        let [first, _, ..] = indexes[..] else { return Ok(considered) };
        let _listed = self.status.begin(self.progress(node, transfers[first]), self.context.clock.now());
        let request = wire::RebuildChunksRequest { order: None, chunks, bytes_per_second };
        let results = self.context.nodes.commands().rebuild_batch(node, request, transfers[first].planned_at).await?;
        for (index, result) in indexes.into_iter().zip(results) {
            if let Some(stored) = result.chunk {
                self.status.count_written(stored.length_bytes, self.context.clock.now());
                if let Err(error) = transfers[index].confirm(stored, result.read_bytes) {
                    tracing::debug!(%error, "a chunk of a batch is requested again alone");
                }
            }
        }
        Ok(considered)
    }

    /// Returns the indexes and requests of the transfers for one call. They have the same log index.
    fn shared_requests(&self, transfers: &[&mut Transfer]) -> Vec<(usize, wire::RebuildChunkRequest)> {
        let (places, mut requests) = (self.places(), Vec::new());
        let (mut segment_bytes, mut message_bytes, mut planned_at) = (0, 0, None);
        for (index, transfer) in transfers.iter().enumerate() {
            let length_bytes = transfer.rebuild.segment.length_bytes;
            if length_bytes > BATCH_LIMIT_BYTES || transfer.trim.is_some() || self.is_corrupt(&transfer.rebuild) {
                continue;
            }
            segment_bytes += length_bytes;
            let is_full = segment_bytes > BATCH_LIMIT_BYTES || message_bytes > MESSAGE_LIMIT_BYTES / 2;
            if is_full || *planned_at.get_or_insert(transfer.planned_at) != transfer.planned_at {
                break;
            }
            let request = self.request(&places, &transfer.rebuild);
            message_bytes += request.encoded_len();
            requests.push((index, request));
        }
        requests
    }

    /// Rebuilds one chunk. Returns it as stored, and the number of bytes that the node read.
    async fn send_alone(
        &self,
        node: &Node,
        transfer: &Transfer,
        bytes_per_second: u64,
    ) -> Result<(wire::Chunk, u64), WireRefusal> {
        let (rebuild, item) = (&transfer.rebuild, self.progress(node, transfer));
        let (total_cells, read) = (item.total_cells, AtomicU64::new(0));
        let listed = self.status.begin(item, self.context.clock.now());
        let progress = |response: wire::RebuildChunkResponse| {
            listed.advance(response.cells, self.context.clock.now());
            read.store(response.read_bytes, Ordering::Relaxed);
        };
        let holders: Vec<Node> = self.places().sources(rebuild).iter().map(|(_, holder)| holder.node.clone()).collect();
        let holders: Vec<&Node> = holders.iter().collect();
        let commit = stored_commit(self.context.nodes.commands(), &holders, rebuild.segment.id).await;
        let (in_place, trim) = (rebuild.is_in_place(), transfer.trim.as_ref().map(wire::Trim::from));
        let request = wire::RebuildChunkRequest {
            bytes_per_second,
            in_place,
            commit,
            trim,
            ..self.request(&self.places(), rebuild)
        };
        let stored = self.context.nodes.commands().rebuild(node, request, transfer.planned_at, &progress).await?;
        listed.advance(total_cells, self.context.clock.now());
        Ok((stored, read.load(Ordering::Relaxed)))
    }

    /// Waits until the chunk is readable at its original place again. Never returns for a move or a repair in place.
    async fn wait_for_return(&self, rebuild: &Rebuild) {
        let mut changes = self.nodes_changed.subscribe();
        let place =
            rebuild.segment.chunks[rebuild.chunk].place.filter(|_| !rebuild.is_move() && !rebuild.is_in_place());
        let is_back =
            |place| self.context.nodes.chunk_state(rebuild.segment.id, place, self.grace()) == PlaceState::Present;
        while !place.is_some_and(is_back) {
            if changes.changed().await.is_err() {
                std::future::pending::<()>().await;
            }
        }
    }

    fn request(&self, places: &Places<'_>, rebuild: &Rebuild) -> wire::RebuildChunkRequest {
        let narrow = |chunk: usize| u32::try_from(chunk).expect("a layout has at most 255 chunks");
        let sources = (places.sources(rebuild).into_iter()).map(|(chunk, holder)| wire::RebuildSource {
            chunk_index: narrow(chunk),
            address: holder.node.address.clone(),
        });
        wire::RebuildChunkRequest {
            segment: Some(wire::Segment::from(&rebuild.segment)),
            chunk_index: narrow(rebuild.chunk),
            sources: sources.collect(),
            token: self.context.nodes.commands().tokens().token(rebuild.segment.id),
            ..wire::RebuildChunkRequest::default()
        }
    }

    /// Returns true if the target has the chunk, with damaged cells.
    fn is_corrupt(&self, rebuild: &Rebuild) -> bool {
        rebuild.is_in_place() && !self.context.nodes.absent_chunks().has(rebuild.segment.id, rebuild.target)
    }

    fn progress(&self, node: &Node, Transfer { rebuild, trim, .. }: &Transfer) -> RebuildProgress {
        let kept = trim.as_ref().and_then(|trim| trim.chunks.get(rebuild.chunk));
        let stored = kept.unwrap_or(&rebuild.segment.chunks[rebuild.chunk]);
        RebuildProgress {
            segment: rebuild.segment.id,
            chunk: rebuild.chunk,
            node: node.name.clone(),
            cells: 0,
            total_cells: stored.cells,
            length_bytes: stored.length_bytes,
            spare: rebuild.damage.spare,
            is_move: rebuild.is_move(),
            corrupt: self.is_corrupt(rebuild),
        }
    }
}
