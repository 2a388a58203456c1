//! Lists and recovers files whose chunks are on the nodes although the metadata has lost them.
//!
//! Nodes store a copy of the writer's commit request with each chunk. Adoption replays that request with the current
//! locations of the chunks.

mod found_segment;
mod locked_orphans;
mod parents;
mod plan;
mod recoded;
mod recovery_key;
#[cfg(test)]
mod tests;
mod uploads;
mod versions;

use std::collections::{BTreeMap, BTreeSet, HashSet};

use cairn_codec::{Digest, Layout};
use cairn_proto::ids::{BlobId, NodeId, SegmentId};
use cairn_proto::records::{Attributes, ChunkPlace, Key, Node, Precondition, Trim, parent_markers};
use cairn_proto::{Refusal, wire};
use futures_util::future::join_all;
use futures_util::{StreamExt, TryStreamExt, stream};
use parking_lot::Mutex;

use found_segment::FoundSegment;
pub(crate) use locked_orphans::OrphanRisk;
use locked_orphans::{LockSearch, RemovalSearch};
use plan::{AdoptedFile, plan_adoption, plan_held_segments};

use crate::clock::WallClock;
use crate::cluster::context::Context;
use crate::maintenance::inventory::{ListedChunk, cursor_before, may_be_lost_commit};
use crate::metadata::blobs::{CommitContext, CommitPermissions, CommitRequest};
use crate::state::failure::{Failure, StateError};
use crate::state::{State, keys};
use crate::store::StoreSession;

/// Chunks requested from each node for one page.
const CHUNKS_PER_PAGE: u32 = 1024;
/// Maximum number of segments that one adoption searches for at a time.
const CONCURRENT_FINDS: usize = 16;
/// Maximum number of earlier segments that one command records.
const SEGMENTS_PER_COMMAND: usize = 256;

/// The orphans that an adoption accepts. Each mode includes the one before it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum AdoptionMode {
    /// Fails with `KeyExists` if the key has a newer file.
    OwnKey,
    /// An orphan whose key has a newer file gets a recovery key.
    KeepBoth,
    /// An orphan that lacks trimmed rows gets a recovery key.
    Salvage,
}

impl From<&wire::AdoptOrphanRequest> for AdoptionMode {
    fn from(request: &wire::AdoptOrphanRequest) -> Self {
        match (request.salvage, request.keep_both) {
            (true, _) => Self::Salvage,
            (false, true) => Self::KeepBoth,
            (false, false) => Self::OwnKey,
        }
    }
}

/// Finds orphaned files and commits them again.
pub(crate) struct Adoption {
    context: Context,
    /// The nodes that responded to the previous listing in this election.
    last_listed: Mutex<Option<HashSet<NodeId>>>,
    lock_search: Mutex<LockSearch>,
    removal_search: tokio::sync::Mutex<RemovalSearch>,
    /// Held during an adoption, so that the retry of a request that timed out waits instead of repeating the search.
    turn: tokio::sync::Mutex<()>,
}

/// The chunks of a range of segments on all nodes that responded.
#[derive(Debug, Default)]
struct InventoryPage {
    segments: BTreeMap<SegmentId, FoundSegment>,
    continue_after: Option<SegmentId>,
    listed: Vec<Node>,
}

impl Adoption {
    /// Creates the adoption manager for one election.
    pub(crate) fn new(context: Context) -> Self {
        Self {
            context,
            last_listed: Mutex::default(),
            lock_search: Mutex::default(),
            removal_search: tokio::sync::Mutex::default(),
            turn: tokio::sync::Mutex::default(),
        }
    }

    /// Lists one page of orphaned segments after `start_after`, in order of their ids.
    pub(crate) async fn list(&self, start_after: Option<SegmentId>) -> Result<wire::ListOrphansResponse, Failure> {
        self.context.nodes.wait_for_first_round().await;
        let page = self.inventory(start_after, CHUNKS_PER_PAGE).await?;
        let orphans = self.orphans_in(&page, 0)?;
        let is_recovering = self.context.nodes.retains_orphans(&State(self.context.ledger.view()?.as_ref()))?;
        if is_recovering && !orphans.iter().any(|orphan| orphan.is_locked) {
            self.lock_search.lock().advance(start_after, &page);
        } else {
            self.lock_search.lock().restart();
        }
        let ids: HashSet<NodeId> = page.listed.iter().map(|node| node.id).collect();
        let silent = self.context.nodes.expected_nodes().into_iter().filter(|node| !ids.contains(&node.id));
        let silent_nodes = silent.map(|node| node.name).collect();
        let previous = if start_after.is_none() { self.last_listed.lock().replace(ids) } else { None };
        let is_new = |node: &&Node| previous.as_ref().is_some_and(|previous| !previous.contains(&node.id));
        Ok(wire::ListOrphansResponse {
            orphans,
            continue_after: page.continue_after.map_or_default(SegmentId::to_wire),
            listed_nodes: page.listed.iter().map(|node| node.id.to_wire()).collect(),
            silent_nodes,
            new_nodes: page.listed.iter().filter(is_new).map(|node| node.name.clone()).collect(),
        })
    }

    /// Describes the orphans of `page`. Only one that lacks at most `unseen_chunks` to be readable counts as locked.
    fn orphans_in(&self, page: &InventoryPage, unseen_chunks: u64) -> Result<Vec<wire::Orphan>, Failure> {
        let view = self.context.ledger.view()?;
        let (state, mut orphans) = (State(view.as_ref()), Vec::new());
        let now = self.context.clock.read(&state)?;
        for found in page.segments.values() {
            for (place, chunk) in found.chunks() {
                if may_be_lost_commit(&state, &self.context.nodes, *place, chunk)? {
                    let mut orphan = found.describe();
                    if orphan.chunks + unseen_chunks >= orphan.needed_chunks
                        && let Ok(commit) = found.commit()
                    {
                        orphan.is_locked = versions::is_active(versions::lock_of(&state, &commit, &now)?, &now)
                            || (found.is_recoded() && recoded::replaces_locked_blob(state, &commit, &now)?);
                    }
                    orphans.push(orphan);
                    break;
                }
            }
        }
        Ok(orphans)
    }

    /// Recovers a file by replaying the commit of its segment.
    pub(crate) async fn adopt(
        &self,
        segment: SegmentId,
        mode: AdoptionMode,
    ) -> Result<wire::AdoptOrphanResponse, Failure> {
        self.context.nodes.wait_for_first_round().await;
        let _turn = self.turn.lock().await;
        // A restored state may be in the middle of a rename.
        self.context.ledger.check_no_rename(&State(self.context.ledger.view()?.as_ref()))?;
        let (file, context) = self.prepare(segment, mode).await?;
        self.hold_excess_segments(&file, &context).await?;
        let plan = |session: &mut StoreSession| {
            self.context.ledger.check_free_space()?;
            let context = CommitContext { now_ms: self.context.clock.unix_ms(), ..context.clone() };
            plan_adoption(session, &file, &context, &self.context.clock)
        };
        let adopted = self.context.ledger.transact(plan).await?.result;
        self.context.nodes.count_relocation();
        tracing::info!(key = adopted.key, %segment, displaced_to = adopted.displaced_to, "adopted an orphaned file");
        Ok(adopted)
    }

    /// Finds the commit of `segment` and its data on the nodes, and reserves its serials.
    async fn prepare(&self, segment: SegmentId, mode: AdoptionMode) -> Result<(AdoptedFile, CommitContext), Failure> {
        let (own, _) = self.find(segment).await?;
        let mut commit = CommitRequest { may_lack_rows: mode == AdoptionMode::Salvage, ..own.commit()? };
        let earlier = self.find_earlier_segments(&mut commit, segment).await?;
        let unreadable = self.unreadable_blob(&commit).await?;
        if own.is_recoded() {
            self.check_recoding_is_needed(&commit, earlier.iter().chain([&own]).collect()).await?;
        }
        let context = CommitContext {
            origin: CommitPermissions::default(),
            client: own.writer()?,
            serial: self.context.serials.range(1 + parent_markers(commit.key.as_str()).count() as u64).await?.start,
            now_ms: self.context.clock.unix_ms(),
            assigned_places: Vec::new(),
            allowed_holes: Layout::code,
        };
        Ok((AdoptedFile { commit, own, earlier, unreadable, keep_both: mode != AdoptionMode::OwnKey }, context))
    }

    /// Records the earlier segments of `file` that do not fit into the command that adopts it.
    async fn hold_excess_segments(&self, file: &AdoptedFile, context: &CommitContext) -> Result<(), Failure> {
        // Recorded segments are no longer listed, so record none for a file that cannot be adopted.
        if file.earlier.len() > SEGMENTS_PER_COMMAND {
            plan_adoption(&mut StoreSession::new(self.context.ledger.view()?), file, context, &self.context.clock)?;
        }
        for batch in file.earlier.chunks(SEGMENTS_PER_COMMAND).skip(1) {
            let serial = self.context.serials.range(batch.len() as u64).await?.start;
            let plan = |session: &mut StoreSession| {
                self.context.ledger.check_free_space()?;
                let context = CommitContext { serial, now_ms: self.context.clock.unix_ms(), ..context.clone() };
                plan_held_segments(session, &file.commit, batch, &context, &self.context.clock)
            };
            self.context.ledger.transact(plan).await?;
        }
        Ok(())
    }

    /// Returns the segments of `commit`, except `own`, that have no record. Also adds the extent pages that the nodes'
    /// copy of `commit` omits, from the metadata or from the copies of earlier commits.
    async fn find_earlier_segments(
        &self,
        commit: &mut CommitRequest,
        own: SegmentId,
    ) -> Result<Vec<FoundSegment>, Failure> {
        add_recorded_pages(&State(self.context.ledger.view()?.as_ref()), commit)?;
        let mut found: BTreeMap<SegmentId, FoundSegment> = BTreeMap::new();
        loop {
            let unrecorded = unrecorded_segments(&State(self.context.ledger.view()?.as_ref()), commit, own)?;
            let is_complete = commit.omitted_pages().next().is_none();
            let further = commit.newest_segments.iter().filter(|_| !is_complete);
            let wanted: BTreeSet<SegmentId> =
                unrecorded.iter().chain(further).copied().filter(|id| !found.contains_key(id)).collect();
            if wanted.is_empty() && is_complete {
                return Ok(unrecorded.iter().filter_map(|id| found.remove(id)).collect());
            }
            if wanted.is_empty() {
                let key = commit.key.as_str();
                return Err(refused(format!("no responding node has all extents of {key:?}; start all nodes")).into());
            }
            let mut finds = stream::iter(wanted).map(|id| self.find(id)).buffered(CONCURRENT_FINDS);
            while let Some((segment, _)) = finds.try_next().await? {
                match segment.commit() {
                    Ok(earlier) => add_pages_of(earlier, commit),
                    Err(_) if unrecorded.binary_search(&segment.id()).is_ok() => {
                        return Err(lacking_segment(segment.id(), &commit.key).into());
                    }
                    // The segment has a record, and another copy may contain its page.
                    Err(_) => {}
                }
                found.insert(segment.id(), segment);
            }
        }
    }

    /// Returns the blob that the key of `commit` points at, if the nodes' listings prove that too few chunks are left
    /// to read it. Skips the check if `commit` replaces that blob anyway.
    async fn unreadable_blob(&self, commit: &CommitRequest) -> Result<Option<BlobId>, Failure> {
        let (blob, extents, segments) = {
            let view = self.context.ledger.view()?;
            let state = State(view.as_ref());
            let entry = state.entry(&commit.key)?;
            let Some(entry) = entry.filter(|entry| commit.precondition != Precondition::Blob(entry.record.blob)) else {
                return Ok(None);
            };
            let Some(blob) = state.blob(entry.record.blob)? else { return Ok(None) };
            let segments = blob.record.segments(&state)?.into_iter().filter_map(|id| state.segment(id).transpose());
            (entry.record.blob, blob.record.extents(&state)?, segments.collect::<Result<Vec<_>, _>>()?)
        };
        for segment in segments.into_iter().map(|found| found.record).filter(|segment| segment.contents.is_none()) {
            let (found, listed) = self.find(segment.id).await?;
            let is_unresponsive = |place: ChunkPlace| {
                self.context.nodes.is_registered(place.node) && listed.iter().all(|node| node.id != place.node)
            };
            if !found.may_be_readable(&segment, is_unresponsive) || found.lacks_rows(&extents) {
                return Ok(Some(blob));
            }
        }
        Ok(None)
    }

    /// Returns the chunks of one segment, and the nodes that responded.
    async fn find(&self, segment: SegmentId) -> Result<(FoundSegment, Vec<Node>), Failure> {
        let mut page = self.inventory(cursor_before(segment), 1).await?;
        Ok((page.segments.remove(&segment).unwrap_or_else(|| FoundSegment::new(segment)), page.listed))
    }

    /// Lists at most `limit` chunks from each responding node. The page ends at the lowest segment id at which a node's
    /// list was truncated.
    async fn inventory(&self, start_after: Option<SegmentId>, limit: u32) -> Result<InventoryPage, Failure> {
        let nodes = self.context.nodes.responsive_nodes();
        let lists = nodes.iter().map(|node| self.context.nodes.commands().list_with_commits(node, start_after, limit));
        let lists = join_all(lists).await;
        let mut page = InventoryPage::default();
        for (node, list) in nodes.into_iter().zip(lists) {
            let list = match list {
                Ok(list) => list,
                Err(error) => {
                    tracing::warn!(node = %node.name, %error, "cannot list the chunks of a node");
                    continue;
                }
            };
            let (place, mut end) = (ChunkPlace { node: node.id, incarnation: node.incarnation }, None);
            for mut listed in list.chunks {
                let trim = listed.trim.take().map(Trim::try_from).transpose()?;
                let commit = listed.commit.clone();
                let chunk = ListedChunk::try_from(listed)?;
                end = Some(chunk.segment);
                let found = page.segments.entry(chunk.segment).or_insert_with(|| FoundSegment::new(chunk.segment));
                found.add(place, chunk, commit, trim);
            }
            page.continue_after = page.continue_after.into_iter().chain(end.filter(|_| list.more)).min();
            // A node with an offline device counts as unresponsive, because it may have more chunks.
            if !list.partial {
                page.listed.push(node);
            }
        }
        if let Some(through) = page.continue_after {
            page.segments.retain(|segment, _| *segment <= through);
        }
        self.lock_search.lock().observe(&page);
        Ok(page)
    }
}

/// Adds the omitted pages of `commit` that the metadata has.
fn add_recorded_pages(state: &State<'_>, commit: &mut CommitRequest) -> Result<(), StateError> {
    for id in commit.omitted_pages().collect::<Vec<_>>() {
        if state.page_record(id)?.is_some() {
            commit.sent_pages.insert(id, state.extent_page(id)?);
        }
    }
    Ok(())
}

/// Adds the omitted pages of `commit` that `earlier` contains.
fn add_pages_of(mut earlier: CommitRequest, commit: &mut CommitRequest) {
    let pages: Vec<_> = commit.omitted_pages().filter_map(|id| earlier.sent_pages.remove_entry(&id)).collect();
    commit.sent_pages.extend(pages);
}

/// Returns the known segments of `commit`, except `own`, that have no record, in order of their ids.
fn unrecorded_segments(
    state: &State<'_>,
    commit: &CommitRequest,
    own: SegmentId,
) -> Result<Vec<SegmentId>, StateError> {
    let mut unrecorded = Vec::new();
    for id in commit.segments() {
        if id != own && !state.exists(&keys::segment(id))? {
            unrecorded.push(id);
        }
    }
    Ok(unrecorded)
}

/// Returns the commit of an empty blob under a key that must not exist.
fn empty_commit(key: &Key, attributes: Attributes) -> Result<CommitRequest, Refusal> {
    CommitRequest::try_from(wire::CommitBlobRequest {
        key: key.to_string(),
        precondition: Precondition::Absent.to_wire(),
        blob: BlobId::generate().to_wire(),
        digest: Digest::ZERO.as_bytes().to_vec().into(),
        attributes: Some(attributes.into()),
        ..Default::default()
    })
}

fn lacking_segment(segment: SegmentId, key: &Key) -> Refusal {
    refused(format!("no responding node has segment {segment} of {:?}; start all nodes", key.as_str()))
}

fn refused(why: String) -> Refusal {
    Refusal::NodeRefused { why }
}
