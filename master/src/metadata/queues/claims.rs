//! The claims of workers on the files of queues. They are in memory, and workers restore them after an election.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use bytes::Bytes;
use cairn_proto::ids::SessionId;
use cairn_proto::wire;

use crate::state::failure::StateError;
use crate::state::queues::{FileRecord, NEVER, Position, QueueId};
use crate::state::{State, keys};
use crate::store::WriteWatch;

/// Maximum number of written positions that are remembered. After more, each queue is searched from its start.
pub(crate) const WRITTEN_POSITIONS_LIMIT: usize = if cfg!(test) { 16 } else { 4096 };
/// Maximum number of claims in one queue.
const CLAIMS_LIMIT: usize = 16_384;
/// Number of positions that one read returns.
const PAGE: usize = 64;
/// Maximum number of positions that one request examines, while it holds the claims of all queues.
const EXAMINED_LIMIT: usize = 16_384;
/// Maximum number of positions that are remembered for one key. The search returns for the others.
const PASSED_PER_KEY_LIMIT: usize = if cfg!(test) { 64 } else { 8192 };

/// The claims in all queues.
pub(crate) struct ClaimTable {
    written: WriteWatch,
    queues: BTreeMap<QueueId, QueueClaims>,
}

/// The claims in one queue. `passed` accounts for each position before `cursor`.
pub(crate) struct QueueClaims {
    id: QueueId,
    /// The start of the next search. It spares a search the tombstones of the finished files.
    cursor: Bytes,
    claims: HashMap<String, SessionId>,
    /// The positions that the search has passed, by key. The versions of a key run one at a time, and would otherwise
    /// be searched again after each.
    passed: HashMap<String, PassedPositions>,
    /// The first passed position of each key without a claim. Other entries are outdated, and are skipped.
    ready: BTreeSet<Bytes>,
    /// The sessions that have asked for files, each with its problem.
    workers: BTreeMap<SessionId, String>,
}

/// The position of a file among those of its key.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Turn {
    due_ms: u64,
    version_id: u64,
}

impl Turn {
    fn position(self, queue: QueueId, key: &str) -> Bytes {
        Position { queue, due_ms: self.due_ms, key, version_id: self.version_id }.store_key()
    }
}

/// The earliest passed positions of one key. There is at least one. Their files may have left since.
#[derive(Default)]
struct PassedPositions {
    turns: BTreeSet<Turn>,
    /// The first that did not fit. It is later than all `turns`.
    omitted_from: Option<Turn>,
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
        self.queues.entry(id).or_insert_with(|| QueueClaims::new(id))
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
    fn new(id: QueueId) -> Self {
        let (claims, passed, ready, workers) = Default::default();
        Self { id, cursor: id.due_at(0), claims, passed, ready, workers }
    }

    /// Makes `held` the claims of `session`, except for the keys that other sessions have claimed.
    pub(crate) fn renew(&mut self, session: SessionId, held: &BTreeSet<&str>, problem: String) {
        self.workers.insert(session, problem);
        self.release(session, held);
        for key in held.iter().take(CLAIMS_LIMIT.saturating_sub(self.claims.len())) {
            self.claims.entry((*key).to_owned()).or_insert(session);
        }
    }

    fn release(&mut self, session: SessionId, kept: &BTreeSet<&str>) {
        let released = self.claims.extract_if(|key, holder| *holder == session && !kept.contains(key.as_str()));
        let first = |key: &str| Some(self.passed.get(key)?.turns.first()?.position(self.id, key));
        self.ready.extend(released.filter_map(|(key, _)| first(&key)));
    }

    /// Claims up to `limit` files that are due at the running time `now_ms`.
    pub(crate) fn claim(
        &mut self,
        state: &State<'_>,
        session: SessionId,
        now_ms: u64,
        limit: usize,
    ) -> Result<Vec<wire::QueuedFile>, StateError> {
        let (end, mut files, mut examined) = (self.id.due_at(now_ms + 1), Vec::new(), 0);
        let limit = limit.min(CLAIMS_LIMIT.saturating_sub(self.claims.len()));
        while files.len() < limit && examined < EXAMINED_LIMIT {
            if let Some(at) = self.ready.first().filter(|at| **at < self.cursor).cloned() {
                files.extend(self.claim_at(state, session, Position::parse(&at)?)?);
                self.ready.remove(&at);
                examined += 1;
            } else if self.cursor < end {
                let wanted = PAGE.min((limit - files.len()).max(examined));
                let page = state.0.scan(&self.cursor, &end, wanted)?;
                for (at, _) in &page {
                    self.pass(Position::parse(at)?);
                }
                self.cursor = page.get(wanted - 1).map_or_else(|| end.clone(), |(last, _)| keys::successor(last));
                examined += page.len();
            } else {
                break;
            }
        }
        Ok(files)
    }

    /// Remembers a position that the search has found.
    fn pass(&mut self, position: Position<'_>) {
        let Position { key, due_ms, version_id, .. } = position;
        let (turn, passed) = (Turn { due_ms, version_id }, self.passed.entry(key.to_owned()).or_default());
        if passed.omitted_from.is_none_or(|omitted| turn < omitted) {
            passed.turns.insert(turn);
        }
        if passed.turns.len() > PASSED_PER_KEY_LIMIT {
            passed.omitted_from = passed.turns.pop_last();
        }
        if passed.turns.first() == Some(&turn) && !self.claims.contains_key(key) {
            self.ready.insert(position.store_key());
        }
    }

    /// Claims the file at a position from `ready`. If the file has left, the key's next position becomes ready instead.
    fn claim_at(
        &mut self,
        state: &State<'_>,
        session: SessionId,
        Position { key, due_ms, version_id, .. }: Position<'_>,
    ) -> Result<Option<wire::QueuedFile>, StateError> {
        let is_next = |passed: &&mut PassedPositions| passed.turns.first() == Some(&Turn { due_ms, version_id });
        let Some(passed) = self.passed.get_mut(key).filter(is_next).filter(|_| !self.claims.contains_key(key)) else {
            return Ok(None);
        };
        if let Some(found) = state.queued_file(self.id, key, version_id)?.filter(|found| found.due_ms == due_ms) {
            self.claims.insert(key.to_owned(), session);
            return Ok(Some(found.file));
        }
        passed.turns.pop_first();
        if let Some(next) = passed.turns.first() {
            self.ready.insert(next.position(self.id, key));
        } else if let Some(omitted) = self.passed.remove(key).and_then(|passed| passed.omitted_from) {
            self.cursor = omitted.position(self.id, key).min(self.cursor.clone());
        }
        Ok(None)
    }

    /// Returns a store key that no position of a waiting file precedes.
    pub(super) fn start(&self) -> Bytes {
        let passed = self.passed.iter().filter_map(|(key, passed)| Some(passed.turns.first()?.position(self.id, key)));
        passed.fold(self.cursor.clone(), Ord::min)
    }

    /// Returns up to `limit` of the waiting files that are due first.
    pub(super) fn first(&mut self, state: &State<'_>, limit: usize) -> Result<Vec<FileRecord>, StateError> {
        let (start, end) = (self.start(), self.id.due_at(NEVER));
        let found = if start < end { state.0.scan(&start, &end, limit)? } else { Vec::new() };
        self.cursor = self.cursor.clone().max(found.first().map_or(end, |(at, _)| at.clone()));
        found.iter().map(|(at, _)| state.file_at(at)).collect()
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

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::sync::atomic::{AtomicUsize, Ordering};

    use bytes::Bytes;

    use super::{FileRecord, PASSED_PER_KEY_LIMIT, QueueClaims, QueueId, SessionId, State, wire};
    use crate::state::queues::QueueEdit;
    use crate::store::{ReadError, StoreSession, Versioned, View};

    /// Counts the records that are read.
    struct CountingView<'a>(&'a StoreSession, &'a AtomicUsize);

    impl View for CountingView<'_> {
        fn applied_index(&self) -> u64 {
            self.0.applied_index()
        }

        fn get(&self, key: &[u8]) -> Result<Option<Versioned>, ReadError> {
            self.1.fetch_add(1, Ordering::Relaxed);
            self.0.get(key)
        }

        fn scan(&self, start: &[u8], end: &[u8], limit: usize) -> Result<Vec<(Bytes, Versioned)>, ReadError> {
            let found = self.0.scan(start, end, limit)?;
            self.1.fetch_add(found.len(), Ordering::Relaxed);
            Ok(found)
        }
    }

    #[tokio::test]
    async fn versions_of_a_key_run_in_order_for_a_few_reads_each() {
        let (id, session, versions) = (QueueId(1), SessionId(1), 3 * PASSED_PER_KEY_LIMIT);
        let (mut store, mut edit) = (StoreSession::new(crate::fakes::ledger().view().unwrap()), QueueEdit::default());
        let record = |key: &str, version_id| {
            let file = wire::QueuedFile { key: key.to_owned(), version_id, ..Default::default() };
            FileRecord::of_change(file, version_id, 0)
        };
        for version_id in 1..=versions as u64 {
            edit.insert(&mut store, id, record("a", version_id));
            edit.insert(&mut store, id, record("b", version_id));
        }
        let (mut claims, reads) = (QueueClaims::new(id), AtomicUsize::new(0));
        for version_id in 1..=versions as u64 {
            claims.renew(session, &BTreeSet::new(), String::new());
            let files = claims.claim(&State(&CountingView(&store, &reads)), session, 1000, 16).unwrap();
            let files: Vec<_> = files.iter().map(|file| (file.key.as_str(), file.version_id)).collect();
            assert_eq!(files, [("a", version_id), ("b", version_id)]);
            edit.remove(&mut store, id, &record("a", version_id));
            edit.remove(&mut store, id, &record("b", version_id));
        }
        assert!(reads.load(Ordering::Relaxed) < 6 * 2 * versions, "{reads:?}");
        claims.renew(session, &BTreeSet::new(), String::new());
        assert_eq!(claims.claim(&State(&store), session, 1000, 16).unwrap(), []);
        assert!(claims.passed.is_empty() && claims.ready.is_empty());
    }
}
