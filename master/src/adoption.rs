//! Files whose chunks nodes keep although no record names them: told to an administrator, and had back.
//!
//! Nodes keep with each chunk the commit that its writer was about to send. It is repeated here, with the places where the
//! chunks are found.

use std::collections::BTreeMap;
use std::sync::Arc;

use cairn_codec::Layout;
use cairn_proto::ids::{SegmentId, SessionId, TransactionId};
use cairn_proto::records::{Chunk, ChunkPlace, Node};
use cairn_proto::{Refusal, wire};
use futures_util::future::join_all;
use prost::Message;

use crate::blobs::{CommitContext, CommitRequest, Origin, Retired, plan_commit};
use crate::clock::Clock;
use crate::failure::{Failure, StateError};
use crate::garbage::garbage_of;
use crate::inventory::before;
use crate::jobs::rebuilt_at;
use crate::keys;
use crate::ledger::Ledger;
use crate::nodes::Nodes;
use crate::serials::Serials;
use crate::state::State;
use crate::store::StoreSession;
use crate::transactions::TransactionTable;

/// Chunks asked of each node for one page.
const CHUNKS_PER_PAGE: u32 = 1024;

/// Finds such files and commits them again.
pub struct Adoption {
    ledger: Ledger,
    clock: Arc<dyn Clock>,
    serials: Arc<Serials>,
    transactions: Arc<TransactionTable>,
    nodes: Arc<Nodes>,
}

/// The chunks of one segment, as nodes list them.
#[derive(Debug, Default)]
struct SegmentChunks {
    transaction: Option<TransactionId>,
    /// By their place in every row.
    chunks: BTreeMap<usize, Chunk>,
    /// Empty where no node knows it.
    commit: bytes::Bytes,
}

/// What nodes list, as far as each of them that answers has told.
#[derive(Debug, Default)]
struct ListedSegments {
    found: BTreeMap<SegmentId, SegmentChunks>,
    continue_after: Option<SegmentId>,
}

impl Adoption {
    /// For the state of one election.
    pub(crate) fn new(
        ledger: Ledger,
        clock: Arc<dyn Clock>,
        serials: Arc<Serials>,
        transactions: Arc<TransactionTable>,
        nodes: Arc<Nodes>,
    ) -> Self {
        Self { ledger, clock, serials, transactions, nodes }
    }

    /// Segments behind one that nodes keep and no record names, in order of their ids: one page.
    pub async fn list(&self, start_after: Option<SegmentId>) -> Result<wire::ListOrphansResponse, Failure> {
        self.nodes.first_round().await;
        let page = self.look(start_after, CHUNKS_PER_PAGE).await?;
        let view = self.ledger.view()?;
        let state = State(view.as_ref());
        let mut orphans = Vec::new();
        for (segment, found) in page.found {
            if self.is_unknown(&state, segment, &found)? {
                orphans.push(found.tell(segment));
            }
        }
        let continue_after = page.continue_after.map(SegmentId::to_wire).unwrap_or_default();
        Ok(wire::ListOrphansResponse { orphans, continue_after })
    }

    /// Commits a segment as its writer was about to. Refused if its key has been written since.
    pub async fn adopt(&self, segment: SegmentId) -> Result<wire::AdoptOrphanResponse, Failure> {
        self.nodes.first_round().await;
        let found = self.look(before(segment), 1).await?.found.remove(&segment).unwrap_or_default();
        let request = found.request(segment)?;
        let context = CommitContext {
            origin: Origin::default(),
            client: found.transaction.map_or(SessionId(0), |transaction| transaction.session),
            serial: self.serials.next().await?,
            now_ms: self.clock.unix_ms(),
            written_to: Vec::new(),
            allowed_holes: Layout::code,
        };
        let plan = |session: &mut StoreSession| {
            self.ledger.check_room()?;
            check_order(&State(session), &request)?;
            Retired::by(session, context.now_ms, |session, retired| plan_commit(session, &request, &context, retired))
        };
        self.ledger.transact(plan).await?;
        tracing::info!(key = %request.key, %segment, "a file that no record named is back");
        Ok(wire::AdoptOrphanResponse { key: request.key.to_string() })
    }

    /// At most `limit` chunks of each node that answers, by segment.
    async fn look(&self, start_after: Option<SegmentId>, limit: u32) -> Result<ListedSegments, Failure> {
        let nodes = self.nodes.answering();
        let lists = nodes.iter().map(|node| self.nodes.orders().list_with_commits(node, start_after, limit));
        let (mut page, mut listed) = (ListedSegments::default(), Vec::new());
        for (node, list) in nodes.iter().zip(join_all(lists).await) {
            let list = match list {
                Ok(list) => list,
                Err(error) => {
                    tracing::warn!(node = %node.name, %error, "what the node keeps is left out");
                    continue;
                }
            };
            let end = list
                .chunks
                .last()
                .map(|chunk| SegmentId::from_wire(&chunk.segment))
                .transpose()
                .map_err(Refusal::from)?;
            if let Some(end) = end.filter(|_| list.more) {
                page.continue_after = Some(page.continue_after.map_or(end, |through| through.min(end)));
            }
            listed.extend(list.chunks.into_iter().map(|chunk| (node, chunk)));
        }
        for (node, chunk) in listed {
            let segment = SegmentId::from_wire(&chunk.segment).map_err(Refusal::from)?;
            if page.continue_after.is_none_or(|through| segment <= through) {
                page.found.entry(segment).or_default().add(node, chunk)?;
            }
        }
        Ok(page)
    }

    /// Whether no record names, or is about to name, any chunk of a segment, and nobody gave it up.
    fn is_unknown(&self, state: &State<'_>, segment: SegmentId, found: &SegmentChunks) -> Result<bool, StateError> {
        let Some(transaction) = found.transaction else { return Ok(false) };
        let is_claimed = state.exists(&keys::segment(segment))?
            || state.exists(&keys::aborted(transaction.session, segment))?
            || rebuilt_at(state, segment)?.is_some()
            || !garbage_of(state, segment)?.is_empty();
        Ok(!is_claimed && self.transactions.get(transaction).is_none())
    }
}

impl SegmentChunks {
    fn add(&mut self, node: &Node, listed: wire::ListedChunk) -> Result<(), Refusal> {
        let missing = || Refusal::InvalidRequest { why: "transaction of a listed chunk is missing".to_owned() };
        let transaction = TransactionId::from(listed.transaction.ok_or_else(missing)?);
        let place = ChunkPlace { node: node.id, incarnation: node.incarnation };
        let chunk = wire::Chunk {
            node: place.node.to_wire(),
            incarnation: place.incarnation.to_wire(),
            cells: listed.cells,
            length_bytes: listed.length_bytes,
            digest: listed.digest,
        };
        self.chunks.insert(listed.chunk_index as usize, chunk.try_into()?);
        if !listed.commit.is_empty() {
            // What a rebuilt chunk says of its writer is not the writer's.
            (self.transaction, self.commit) = (Some(transaction), listed.commit);
        }
        self.transaction.get_or_insert(transaction);
        Ok(())
    }

    /// The commit as its writer would have sent it, with the places where its chunks are now.
    fn request(&self, segment: SegmentId) -> Result<CommitRequest, Refusal> {
        if self.chunks.is_empty() {
            return Err(Refusal::ChunkNotFound { segment: segment.to_string() });
        }
        let unknown = || refused(format!("what segment {segment} was written for is not known"));
        if self.commit.is_empty() {
            return Err(unknown());
        }
        let commit = wire::CommitBlobRequest::decode(self.commit.clone()).map_err(|_| unknown())?;
        let mut request = CommitRequest::try_from(commit)?;
        let (sealed, _) = request.sealed.as_mut().filter(|(sealed, _)| sealed.id == segment).ok_or_else(unknown)?;
        for (index, chunk) in sealed.chunks.iter_mut().enumerate() {
            let is_same = |found: &&Chunk| (found.cells, found.digest) == (chunk.cells, chunk.digest);
            chunk.place = self.chunks.get(&index).filter(is_same).and_then(|found| found.place);
        }
        Ok(request)
    }

    fn tell(&self, segment: SegmentId) -> wire::Orphan {
        let request = self.request(segment).ok();
        let sealed = request.as_ref().and_then(|request| request.sealed.as_ref());
        wire::Orphan {
            segment: segment.to_wire(),
            key: request.as_ref().map(|request| request.key.to_string()).unwrap_or_default(),
            size_bytes: request.as_ref().map_or(0, |request| request.size_bytes),
            modified_at_s: request.as_ref().map_or(0, |request| request.attributes.mtime_seconds),
            chunks: self.chunks.len() as u64,
            needed_chunks: sealed.map_or(0, |(_, layout)| layout.data() as u64),
            stored_bytes: self.chunks.values().map(|chunk| chunk.length_bytes).sum(),
        }
    }
}

/// Refuses what is older than the file that its key leads to, and what rests on a segment that is not on record.
fn check_order(state: &State<'_>, request: &CommitRequest) -> Result<(), Failure> {
    let own = request.sealed.as_ref().map(|(sealed, _)| sealed.id);
    for segment in request.segments() {
        if Some(segment) != own && !state.exists(&keys::segment(segment))? {
            return Err(refused(format!("a part of {:?} is not there: segment {segment}", request.key.as_str())).into());
        }
    }
    let Some(entry) = state.entry(&request.key)?.filter(|entry| entry.record.blob != request.blob) else {
        return Ok(());
    };
    let current = state.blob(entry.record.blob)?.map(|found| found.record);
    let latest = current.and_then(|blob| blob.extents.iter().map(|extent| extent.segment).max());
    if latest > own { Err(Refusal::KeyExists { key: request.key.to_string() }.into()) } else { Ok(()) }
}

fn refused(why: String) -> Refusal {
    Refusal::NodeRefused { why }
}
