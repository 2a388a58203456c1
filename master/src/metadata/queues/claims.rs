//! The claims of workers on the files of queues. They are in memory, and workers restore them after an election.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use bytes::Bytes;
use cairn_proto::ids::SessionId;
use cairn_proto::wire;

use crate::state::failure::StateError;
use crate::state::queues::{NEVER, Position, QueueId};
use crate::state::{State, keys};
use crate::store::WriteWatch;

/// Maximum number of written positions that are remembered. After more, each queue is searched from its start.
pub(crate) const WRITTEN_POSITIONS_LIMIT: usize = if cfg!(test) { 16 } else { 4096 };
/// Maximum number of claims in one queue.
const CLAIMS_LIMIT: usize = 16_384;
/// Number of positions that one read returns.
const PAGE: usize = 64;

/// The claims in all queues.
pub(crate) struct ClaimTable {
    written: WriteWatch,
    queues: BTreeMap<QueueId, QueueClaims>,
}

/// The claims in one queue. Each position before `cursor` belongs to a claimed key, and is not before its claim's.
pub(crate) struct QueueClaims {
    id: QueueId,
    /// The start of the next search. It spares a search the tombstones of the finished files.
    cursor: Bytes,
    claims: HashMap<String, Claim>,
    /// The sessions that have asked for files, each with its problem.
    workers: BTreeMap<SessionId, String>,
}

struct Claim {
    session: SessionId,
    /// The first position of the key that a search has passed.
    position: Option<Bytes>,
}

impl ClaimTable {
    /// Creates an empty table. `written` must watch the positions.
    pub(crate) const fn new(written: WriteWatch) -> Self {
        Self { written, queues: BTreeMap::new() }
    }

    /// Moves the cursors back to the positions that were written meanwhile. A search must use a view from after this.
    pub(crate) fn catch_up(&mut self) {
        let (written, has_overflowed) = self.written.take_keys(&keys::end_of(keys::QUEUE_POSITIONS), usize::MAX);
        if has_overflowed {
            self.queues.values_mut().for_each(|queue| queue.cursor = queue.id.due_at(0));
        }
        for at in written {
            if let Some(queue) = Position::parse(&at).ok().and_then(|position| self.queues.get_mut(&position.queue)) {
                queue.cursor = at.min(queue.cursor.clone());
            }
        }
    }

    pub(crate) fn of(&mut self, id: QueueId) -> &mut QueueClaims {
        let new = || QueueClaims { id, cursor: id.due_at(0), claims: HashMap::new(), workers: BTreeMap::new() };
        self.queues.entry(id).or_insert_with(new)
    }

    pub(crate) fn forget_queue(&mut self, id: QueueId) {
        self.queues.remove(&id);
    }

    /// Returns the files of an ended session to their queues.
    pub(super) fn forget_session(&mut self, session: SessionId) {
        for queue in self.queues.values_mut() {
            if queue.workers.remove(&session).is_some() {
                queue.release(session, &BTreeSet::new());
            }
        }
    }
}

impl QueueClaims {
    /// Makes `held` the claims of `session`, except for the keys that other sessions have claimed.
    pub(crate) fn renew(&mut self, session: SessionId, held: &BTreeSet<&str>, problem: String) {
        self.workers.insert(session, problem);
        self.release(session, held);
        for key in held.iter().take(CLAIMS_LIMIT.saturating_sub(self.claims.len())) {
            self.claims.entry((*key).to_owned()).or_insert(Claim { session, position: None });
        }
    }

    fn release(&mut self, session: SessionId, kept: &BTreeSet<&str>) {
        let released = self.claims.extract_if(|key, claim| claim.session == session && !kept.contains(key.as_str()));
        self.cursor = released.filter_map(|(_, claim)| claim.position).fold(self.cursor.clone(), Ord::min);
    }

    /// Claims up to `limit` files that are due at the running time `now_ms`.
    pub(crate) fn claim(
        &mut self,
        state: &State<'_>,
        session: SessionId,
        now_ms: u64,
        limit: usize,
    ) -> Result<Vec<wire::QueuedFile>, StateError> {
        let (end, mut files) = (self.id.due_at(now_ms + 1), Vec::new());
        let limit = limit.min(CLAIMS_LIMIT.saturating_sub(self.claims.len()));
        while files.len() < limit && self.cursor < end {
            let wanted = PAGE.min(limit - files.len());
            let page = state.0.scan(&self.cursor, &end, wanted)?;
            for (at, _) in &page {
                let key = Position::parse(at)?.key;
                if !self.claims.contains_key(key) {
                    files.push(state.file_at(at)?.file);
                }
                let claim = self.claims.entry(key.to_owned()).or_insert(Claim { session, position: None });
                claim.position = claim.position.take().into_iter().chain([at.clone()]).min();
                self.cursor = keys::successor(at);
            }
            if page.len() < wanted {
                self.cursor = end.clone();
            }
        }
        Ok(files)
    }

    /// Returns a store key that no position of a waiting file precedes.
    pub(super) fn start(&self) -> Bytes {
        self.claims.values().filter_map(|claim| claim.position.as_ref()).fold(&self.cursor, Ord::min).clone()
    }

    /// Returns the position of the waiting file that is due first.
    pub(super) fn first(&mut self, state: &State<'_>) -> Result<Option<Bytes>, StateError> {
        let (start, end) = (self.start(), self.id.due_at(NEVER));
        let found = if start < end { state.0.scan(&start, &end, 1)?.pop().map(|(at, _)| at) } else { None };
        self.cursor = self.cursor.clone().max(found.clone().unwrap_or(end));
        Ok(found)
    }

    pub(super) fn is_claimed(&self, key: &str) -> bool {
        self.claims.contains_key(key)
    }

    /// Returns the part of the status that is in memory.
    pub(super) fn status(&self) -> wire::QueueStatus {
        wire::QueueStatus {
            running: self.claims.len() as u64,
            workers: u32::try_from(self.workers.len()).unwrap_or(u32::MAX),
            problem: self.workers.values().find(|problem| !problem.is_empty()).cloned().unwrap_or_default(),
            ..Default::default()
        }
    }
}
