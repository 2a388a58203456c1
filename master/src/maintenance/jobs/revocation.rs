use std::collections::{HashMap, HashSet};
use std::time::Duration;

use bytes::Bytes;
use cairn_proto::ids::{NodeId, SegmentId, SessionId};
use cairn_proto::records::Node;
use futures_util::StreamExt;
use futures_util::stream;
use tonic::async_trait;

use crate::cluster::context::Context;
use crate::cluster::nodes::{NodeCommandError, Nodes};
use crate::metadata::queues::fail_open_files;
use crate::state::failure::{Failure, StateError};
use crate::state::job::{Job, JobSpec};
use crate::state::keys;
use crate::state::ledger::Ledger;
use crate::state::locks::delete_locks_of;
use crate::state::{State, Stored, damaged};
use crate::store::{StoreSession, WriteWatch};

/// Maximum number of ended sessions processed per round.
const SESSIONS_PER_ROUND: usize = 64;
/// Maximum number of nodes contacted concurrently.
const MAX_CONCURRENT_NODES: usize = 16;
/// Interval between rounds.
const ROUND_INTERVAL: Duration = Duration::from_millis(500);
/// Maximum number of segments per list or delete request.
const SEGMENTS_PER_PAGE: u32 = 1024;
/// Maximum number of records of each kind that one command deletes.
const MARKS_PER_COMMAND: usize = 1024;

/// Revokes ended sessions on the nodes, and deletes the chunks that those sessions sealed but never committed. It
/// stores one log index per node, regardless of how many sessions wait for a dead node.
pub(crate) struct Revocation {
    context: Context,
    /// For each node, the log index up to which all ended sessions are revoked. Held only in memory, so a new master
    /// repeats the revocations.
    done_through: HashMap<NodeId, u64>,
    pass: RevocationPass,
    /// The start of the next page, during a pass.
    next: Option<Bytes>,
    changed: WriteWatch,
    /// The nodes for which a session of the last pass waits.
    awaited: HashSet<NodeId>,
}

/// A pass over all ended sessions.
#[derive(Debug, Default)]
struct RevocationPass {
    /// The log index at the start of the pass. The pass visits every session that had ended by then.
    begun_at: u64,
    /// The nodes that have revoked every session visited so far.
    done: HashSet<NodeId>,
}

/// One page of ended sessions, read at log index `read_at`. Each session comes with the log index of its end.
struct EndedSessions {
    sessions: Vec<(SessionId, u64)>,
    next: Option<Bytes>,
    read_at: u64,
}

/// An error in revoking a session on a node.
#[derive(Debug, thiserror::Error)]
enum RevocationError {
    #[error(transparent)]
    Request(#[from] NodeCommandError),
    #[error(transparent)]
    State(#[from] StateError),
    #[error("the node returned an invalid segment listing")]
    InvalidListing,
}

impl From<crate::store::ReadError> for RevocationError {
    fn from(error: crate::store::ReadError) -> Self {
        Self::State(error.into())
    }
}

impl Revocation {
    pub(crate) fn new(context: Context) -> Self {
        let (done_through, pass, awaited) = Default::default();
        Self { done_through, pass, next: None, changed: context.ledger.watch(keys::REVOCATIONS), awaited, context }
    }

    /// Continues the pass. Starts one if a session has ended, or if an awaited node responds or was removed.
    pub(super) async fn round(&mut self) -> Result<(), Failure> {
        let nodes = &self.context.nodes;
        if nodes.jobs_are_paused() {
            return Ok(());
        }
        let is_settled = |node: &NodeId| nodes.is_responsive(*node) || !nodes.is_registered(*node);
        if self.next.is_none() && (self.changed.take_change() || self.awaited.iter().any(is_settled)) {
            self.awaited.clear();
            self.next = Some(Bytes::from_static(keys::REVOCATIONS));
        }
        if let Some(start) = self.next.clone() {
            self.next = self.revoke_page(&start).await?;
        }
        Ok(())
    }

    /// Processes one page of ended sessions, beginning at `start`. Returns the cursor for the next page, or `None` at
    /// the end.
    async fn revoke_page(&mut self, start: &Bytes) -> Result<Option<Bytes>, Failure> {
        let Context { ledger, nodes, .. } = &self.context;
        let EndedSessions { sessions, next, read_at } = read_ended_sessions(ledger, start)?;
        if start == keys::REVOCATIONS {
            self.pass =
                RevocationPass { begun_at: read_at, done: nodes.table().filter_map(|member| Some(member.node.id)) };
        }
        let mut failed = HashSet::new();
        for (session, ended_at) in sessions {
            fail_open_files(ledger, session).await?;
            let is_done = |(node, through): (&NodeId, &u64)| (*through >= ended_at).then_some(*node);
            let mut done: HashSet<NodeId> = self.done_through.iter().filter_map(is_done).collect();
            revoke_on_all_nodes(ledger, nodes, session, &mut done, &mut failed).await;
            self.pass.done.retain(|node| done.contains(node));
            let mut waiting: Vec<NodeId> = nodes.table().filter_map(|member| Some(member.node.id));
            waiting.retain(|node| !done.contains(node) && nodes.is_registered(*node));
            if waiting.is_empty() {
                delete_session_records(ledger, session).await?;
            }
            self.awaited.extend(waiting);
        }
        if next.is_none() {
            let RevocationPass { begun_at, done } = std::mem::take(&mut self.pass);
            self.done_through.extend(done.into_iter().map(|node| (node, begun_at)));
        }
        Ok(next)
    }
}

#[async_trait]
impl Job for Revocation {
    fn spec(&self) -> JobSpec {
        JobSpec::new("session revocation", ROUND_INTERVAL).delayed(ROUND_INTERVAL)
    }

    async fn work(&mut self) -> Result<Duration, Failure> {
        self.round().await.map(|()| ROUND_INTERVAL)
    }
}

fn read_ended_sessions(ledger: &Ledger, start: &Bytes) -> Result<EndedSessions, StateError> {
    let view = ledger.view()?;
    let page = State(view.as_ref()).page(keys::REVOCATIONS, start, SESSIONS_PER_ROUND)?;
    let session = |(key, found): &(Bytes, Stored<Bytes>)| {
        let number =
            keys::parse_number(keys::REVOCATIONS, key).ok_or_else(|| damaged(key, &"invalid session id in the key"))?;
        Ok((SessionId(number), found.version))
    };
    let sessions = page.iter().map(session).collect::<Result<_, StateError>>()?;
    let next = (page.len() == SESSIONS_PER_ROUND).then(|| page.last().map(|(last, _)| keys::successor(last))).flatten();
    Ok(EndedSessions { sessions, next, read_at: view.applied_index() })
}

/// Revokes a session on every responsive node that is not in `done`. A node that fails is added to `failed` and skipped
/// for the rest of the round.
async fn revoke_on_all_nodes(
    ledger: &Ledger,
    nodes: &Nodes,
    session: SessionId,
    done: &mut HashSet<NodeId>,
    failed: &mut HashSet<NodeId>,
) {
    let waiting: Vec<Node> = nodes
        .table()
        .all()
        .into_iter()
        .map(|member| member.node)
        .filter(|node| !done.contains(&node.id) && !failed.contains(&node.id) && nodes.is_responsive(node.id))
        .collect();
    let orders = waiting.into_iter().map(|node| async move {
        match revoke_on_node(ledger, nodes, &node, session).await {
            Ok(()) => Ok(node.id),
            Err(error) => {
                tracing::warn!(node = %node.name, %session, %error, "cannot revoke a session on a node; will retry");
                Err(node.id)
            }
        }
    });
    let results: Vec<_> = stream::iter(orders).buffer_unordered(MAX_CONCURRENT_NODES).collect().await;
    for node in results {
        match node {
            Ok(node) => done.insert(node),
            Err(node) => failed.insert(node),
        };
    }
}

/// Revokes the session on one node and deletes its uncommitted chunks there. The records are read after the listing:
/// the session has ended, so a segment without a record by then will never get one.
async fn revoke_on_node(
    ledger: &Ledger,
    nodes: &Nodes,
    node: &Node,
    session: SessionId,
) -> Result<(), RevocationError> {
    nodes.commands().revoke(node, session).await?;
    let mut start_after: Option<SegmentId> = None;
    loop {
        let page = nodes.commands().list(node, session, start_after, SEGMENTS_PER_PAGE).await?;
        let listed =
            page.chunks.iter().map(|chunk| SegmentId::from_wire(&chunk.segment)).collect::<Result<Vec<_>, _>>();
        let listed = listed.map_err(|_| RevocationError::InvalidListing)?;
        let (orphans, read_at) = unrecorded_segments(ledger, nodes, &listed)?;
        if !orphans.is_empty() {
            nodes.commands().delete(node, &orphans, read_at).await?;
        }
        match listed.last() {
            Some(last) if page.more && start_after.is_none_or(|before| before < *last) => start_after = Some(*last),
            _ if page.more => return Err(RevocationError::InvalidListing),
            _ => return Ok(()),
        }
    }
}

/// Returns the `listed` segments that have no record, and the log index of the view. Returns no segments while orphans
/// are retained, because a restored session may have committed them after the backup. The orphan sweep deletes them
/// later.
fn unrecorded_segments(
    ledger: &Ledger,
    nodes: &Nodes,
    listed: &[SegmentId],
) -> Result<(Vec<SegmentId>, u64), StateError> {
    let view = ledger.view()?;
    let state = State(view.as_ref());
    let mut orphans = Vec::new();
    for segment in listed {
        if !state.exists(&keys::segment(*segment))? {
            orphans.push(*segment);
        }
    }
    if !orphans.is_empty() && nodes.retains_orphans(&state)? {
        orphans.clear();
    }
    Ok((orphans, view.applied_index()))
}

/// Deletes the remaining records of a session that every node has revoked.
async fn delete_session_records(ledger: &Ledger, session: SessionId) -> Result<(), Failure> {
    delete_locks_of(ledger, session).await?;
    let plan = |changes: &mut StoreSession, limit: usize| {
        let mut is_last = true;
        for prefix in [keys::aborted_prefix(session), keys::used_numbers_of(session)] {
            let records = State(changes.view()).page(&prefix, &prefix, limit)?;
            is_last &= records.len() < limit;
            for (key, _) in records {
                changes.delete(key);
            }
        }
        if is_last {
            changes.delete(keys::revocation(session));
        }
        Ok(is_last)
    };
    while !ledger.transact_bounded(MARKS_PER_COMMAND, plan).await?.result {}
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::{Revocation, SESSIONS_PER_ROUND};
    use crate::fakes::TestCluster;
    use crate::state::keys;

    /// Runs one complete pass over the ended sessions.
    async fn pass(revocation: &mut Revocation) {
        revocation.round().await.unwrap();
        while revocation.next.is_some() {
            revocation.round().await.unwrap();
        }
    }

    #[tokio::test(start_paused = true)]
    async fn dead_node_causes_no_memory_growth_or_repeated_revocations() {
        let world = TestCluster::new(3).await;
        world.nodes.with(2, |node| node.up = false);
        let ended = SESSIONS_PER_ROUND + 1;
        for _ in 0..ended {
            let session = world.session().await;
            world.leader.sessions.table().note_writer(session).unwrap();
            world.leader.close_session(session).await.unwrap();
        }
        let mut revocation = Revocation::new(world.leader.context.clone());
        pass(&mut revocation).await;
        assert_eq!(world.nodes.with(3, |node| std::mem::take(&mut node.revoked).len()), ended);
        pass(&mut revocation).await;
        assert_eq!((world.nodes.with(3, |node| node.revoked.len()), world.count(keys::REVOCATIONS)), (0, ended));
        assert_eq!(revocation.done_through.len(), 2, "expected one entry per responsive node");
        world.nodes.with(2, |node| node.up = true);
        pass(&mut revocation).await;
        assert_eq!((world.nodes.with(2, |node| node.revoked.len()), world.count(keys::REVOCATIONS)), (ended, 0));
    }
}
