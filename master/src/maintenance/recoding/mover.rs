//! The worker of the internal queues. It has the recoder move each misplaced blob to its pool.

use std::collections::BTreeSet;
use std::future::pending;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use bytes::Bytes;
use cairn_proto::ids::{BlobId, SessionId};
use cairn_proto::wire;
use parking_lot::Mutex;
use tokio::task::{JoinError, JoinSet};
use tokio::time::{Instant, sleep};
use tonic::async_trait;

use super::misplaced::{Misplaced, MoveProblems};
use super::recoder::{Outcome, Recoder};
use super::review::{Verdict, plan_review};
use super::target::{Order, Origin};
use crate::metadata::queues::{ClaimTable, WRITTEN_POSITIONS_LIMIT, plan_finish};
use crate::state::failure::{Failure, StateError};
use crate::state::job::{Job, JobSpec};
use crate::state::ledger::stopping;
use crate::state::moves::TIMERS;
use crate::state::queues::{NEVER, QueueId, QueueRecord};
use crate::state::{State, damaged, keys};
use crate::store::{StoreSession, WriteWatch};

/// Maximum number of blobs that move at once. They share the limit on the rate.
const CONCURRENT_BLOBS: usize = 4;
/// Maximum number of due timers, and of blobs that cannot move, that one command examines.
const REVIEWS_PER_COMMAND: usize = 128;
/// Interval between readings of the counters and of the pools' space.
const ROUND_INTERVAL: Duration = Duration::from_secs(1);
/// Pause after a failed round, and after a pass over the blobs that cannot move. A failed blob waits twice as long after
/// each further failure.
const RETRY_DELAY: Duration = Duration::from_secs(5);
/// Time for which a failed move keeps its slot, which limits the commands if all fail.
const FAILURE_PAUSE: Duration = Duration::from_secs(1);
/// The session of the claims. No client has it.
const WORKER: SessionId = SessionId(0);

/// A blob in a queue.
type Queued = (QueueId, wire::QueuedFile);
/// A move that has ended, with its error unless it has succeeded.
type Ended = (Queued, Option<String>);

pub(crate) struct Mover {
    recoder: Arc<Recoder>,
    problems: Arc<MoveProblems>,
    /// The limit of repairs, or 0.
    bytes_per_second: u64,
    claims: Arc<Mutex<ClaimTable>>,
    written: WriteWatch,
    /// The latest reading of the queues, and its time.
    misplaced: Misplaced,
    read_at: Option<Instant>,
    moves: JoinSet<Ended>,
    /// The ids of the blobs in `moves` and `ended`.
    held: BTreeSet<String>,
    ended: Vec<Result<Ended, JoinError>>,
    /// The queue from which a blob was claimed last. The queues take turns.
    last_queue: QueueId,
    /// The position and the time at which the pass over the blobs that cannot move continues.
    pass: (Bytes, Instant),
}

impl Mover {
    pub(crate) fn new(recoder: Arc<Recoder>, problems: Arc<MoveProblems>, bytes_per_second: u64) -> Self {
        let ledger = &recoder.context.ledger;
        let positions = ledger.changes().watches.subscribe(keys::MOVE_POSITIONS, WRITTEN_POSITIONS_LIMIT);
        Self {
            claims: Arc::new(Mutex::new(ClaimTable::new(positions))),
            written: ledger.watch(keys::MOVE_POSITIONS),
            recoder,
            problems,
            bytes_per_second,
            misplaced: Misplaced::default(),
            read_at: None,
            moves: JoinSet::new(),
            held: BTreeSet::new(),
            ended: Vec::new(),
            last_queue: TIMERS,
            pass: (Bytes::new(), Instant::now()),
        }
    }

    /// Returns true if no queue has a blob.
    fn is_idle(&self) -> bool {
        let is_empty = self.misplaced.queues.values().all(|queue| queue.is_current && queue.figures.files == 0);
        is_empty && !self.misplaced.has_timers && self.held.is_empty()
    }

    /// Postpones the blobs whose moves have failed. The command of a successful move has removed its blob.
    async fn record_failures(&mut self) -> Result<(), Failure> {
        self.ended.extend(std::iter::from_fn(|| self.moves.try_join_next()));
        while let Some(ended) = self.ended.pop() {
            let (queued, error) = ended.map_err(|_| stopping())?;
            self.held.remove(&queued.1.key);
            if let Some(error) = error {
                self.postpone(queued, error).await?;
            }
        }
        Ok(())
    }

    async fn postpone(&self, (queue, file): Queued, error: String) -> Result<(), Failure> {
        let retry_delay_ms = RETRY_DELAY.as_secs() * 1000;
        let definition = wire::Queue { attempts: u32::MAX, retry_delay_ms, ..Default::default() };
        let (queue, context) = (QueueRecord { number: queue.0, definition }, &self.recoder.context);
        let results = [wire::FileResult { key: file.key, version_id: 0, revision: file.revision, error }];
        let plan = |session: &mut StoreSession| {
            let now_ms = context.clock.read(&State(session.view()))?.deadline_after(Duration::ZERO).run_ms;
            Ok(plan_finish(session, &queue, &results, now_ms)?)
        };
        context.ledger.transact(plan).await.map(drop)
    }

    /// Reads the queues again, and deletes the counters of the empty ones whose rules were removed.
    async fn refresh(&mut self) -> Result<(), Failure> {
        self.written.take_change();
        let (context, problems) = (self.recoder.context.clone(), Arc::clone(&self.problems));
        let plan = move |session: &mut StoreSession| {
            let misplaced = Misplaced::read(State(session.view()), &context.nodes, &problems)?;
            for (id, _) in misplaced.queues.iter().filter(|(_, it)| !it.is_current && it.figures.files == 0) {
                for (at, _) in State(session.view()).page(&id.under(keys::QUEUE_COUNTERS), &[], usize::MAX)? {
                    session.committed_version(&at)?;
                    session.delete(at);
                }
            }
            Ok(misplaced)
        };
        let misplaced = self.recoder.context.ledger.transact_blocking(plan).await?;
        let gone = self.misplaced.queues.keys().filter(|id| !misplaced.queues.contains_key(id));
        for id in gone {
            self.claims.lock().forget_queue(*id);
            self.problems.0.lock().remove(id);
        }
        (self.misplaced, self.read_at) = (misplaced, Some(Instant::now()));
        Ok(())
    }

    /// Claims the due timers, and a due blob for each free slot.
    async fn claim(&mut self) -> Result<Vec<Queued>, Failure> {
        let open = self.misplaced.queues.iter().filter(|(_, it)| it.figures.files > 0 && !it.figures.waits_for_pool);
        let mut open: Vec<QueueId> = open.map(|(id, _)| *id).collect();
        open.sort_by_key(|id| *id <= self.last_queue);
        let (claims, held, context) = (Arc::clone(&self.claims), self.held.clone(), self.recoder.context.clone());
        claims.lock().catch_up();
        let claim = move |state: &State<'_>| {
            let now_ms = context.clock.read(state)?.deadline_after(Duration::ZERO).run_ms;
            let (mut claims, held) = (claims.lock(), held.iter().map(String::as_str).collect::<BTreeSet<_>>());
            let mut take = |id, limit| -> Result<Vec<Queued>, StateError> {
                claims.of(id).renew(WORKER, &held, String::new());
                Ok(claims.of(id).claim(state, WORKER, now_ms, limit)?.into_iter().map(|file| (id, file)).collect())
            };
            let mut claimed = Vec::new();
            for id in open {
                claimed.extend(take(id, CONCURRENT_BLOBS - held.len() - claimed.len())?);
            }
            Ok((claimed, take(TIMERS, REVIEWS_PER_COMMAND)?))
        };
        let (claimed, timers) = self.recoder.context.ledger.scan(0, claim).await?;
        self.last_queue = claimed.last().map_or(self.last_queue, |(id, _)| *id);
        Ok([claimed, timers].concat())
    }

    /// Returns the next blobs that are locked or wait for their pool. No command tells when a lock or a period ends, or
    /// a version is dropped, so a slow pass examines them again. It writes nothing unless it finds a change.
    async fn next_of_pass(&mut self) -> Result<Vec<Queued>, Failure> {
        let stuck =
            self.misplaced.queues.iter().filter(|(_, it)| it.figures.waits_for_pool || it.figures.locked_files > 0);
        let ranges = stuck.map(|(id, queue)| {
            (*id, if queue.figures.waits_for_pool { id.under(keys::QUEUE_POSITIONS) } else { id.due_at(NEVER) })
        });
        let (ranges, start): (Vec<_>, _) = (ranges.collect(), self.pass.0.clone());
        if ranges.is_empty() || Instant::now() < self.pass.1 {
            return Ok(Vec::new());
        }
        let read = move |state: &State<'_>| {
            let (mut found, mut next) = (Vec::new(), Bytes::new());
            for (id, prefix) in ranges.into_iter().filter(|(_, prefix)| start < keys::end_of(prefix)) {
                for (at, _) in state.page(&prefix, &start, REVIEWS_PER_COMMAND - found.len())? {
                    found.push((id, state.file_at(&at)?.file));
                    next = keys::successor(&at);
                }
                if found.len() == REVIEWS_PER_COMMAND {
                    return Ok((found, next));
                }
            }
            Ok((found, Bytes::new()))
        };
        let (found, next) = self.recoder.context.ledger.scan(0, read).await?;
        let pause = if next.is_empty() { RETRY_DELAY } else { Duration::ZERO };
        self.pass = (next, Instant::now() + pause);
        Ok(found)
    }

    /// Brings the records of `files` up to date, and returns those that are misplaced and not locked.
    async fn review(&self, files: Vec<Queued>) -> Result<Vec<(Queued, BlobId, String)>, Failure> {
        if files.is_empty() {
            return Ok(Vec::new());
        }
        let id_of = |(_, file): &Queued| file.key.parse().map_err(|error| damaged(file.key.as_bytes(), &error));
        let ids: Vec<BlobId> = files.iter().map(id_of).collect::<Result<_, _>>().map_err(StateError::from)?;
        let (context, blobs) = (self.recoder.context.clone(), ids.clone());
        let plan = move |session: &mut StoreSession| plan_review(session, &context, &blobs);
        let (verdicts, mut movable) = (self.recoder.context.ledger.transact_blocking(plan).await?, Vec::new());
        for ((queued, id), verdict) in files.into_iter().zip(ids).zip(verdicts) {
            match verdict {
                Verdict::Move(key) => movable.push((queued, id, key)),
                Verdict::Locked(why) => drop(self.problems.0.lock().insert(queued.0, why)),
                Verdict::Unreadable(why) => {
                    self.problems.0.lock().insert(queued.0, why.clone());
                    self.postpone(queued, why).await?;
                }
                Verdict::Requeued => {}
            }
        }
        Ok(movable)
    }

    /// Starts the move of the blob `id`, which belongs to `key`.
    fn start(&mut self, queued: Queued, id: BlobId, key: String, order: Order) {
        let (recoder, problems) = (Arc::clone(&self.recoder), Arc::clone(&self.problems));
        self.held.insert(queued.1.key.clone());
        self.moves.spawn(async move {
            let error = match recoder.recode(id, &order, &AtomicU64::new(0)).await {
                Ok(Outcome::Current | Outcome::Former) => return (queued, None),
                // The record has usually changed with the blob, and then ignores this result.
                Ok(Outcome::Unchanged) => return (queued, Some("the file has changed".to_owned())),
                Err(error) => format!("cannot move {key:?}: {error}"),
            };
            tracing::warn!(blob = %id, error, "cannot move a file to its pool; retrying");
            problems.0.lock().insert(queued.0, error.clone());
            sleep(FAILURE_PAUSE).await;
            (queued, Some(error))
        });
    }

    /// Returns the order for all moves, or `None` while no recoding can succeed.
    fn order(&self) -> Result<Option<Order>, StateError> {
        let (context, view) = (&self.recoder.context, self.recoder.context.ledger.view()?);
        let state = State(view.as_ref());
        let is_paused = context.nodes.jobs_are_paused()
            || context.nodes.retains_orphans(&state)?
            || context.ledger.check_free_space().is_err()
            || state.exists(keys::PENDING_RENAME)?;
        Ok((!is_paused).then_some(Order {
            pool: None,
            layout: state.cluster_settings()?.layout,
            prefers_pool_layout: true,
            origin: Origin::Rule,
            bytes_per_second: self.bytes_per_second.div_ceil(CONCURRENT_BLOBS as u64),
        }))
    }
}

#[async_trait]
impl Job for Mover {
    fn spec(&self) -> JobSpec {
        JobSpec::new("moves between pools", RETRY_DELAY)
    }

    async fn work(&mut self) -> Result<Duration, Failure> {
        self.record_failures().await?;
        let is_refreshed = self.is_idle() || self.read_at.is_none_or(|at| at.elapsed() >= ROUND_INTERVAL / 2);
        if is_refreshed {
            self.refresh().await?;
        }
        if self.is_idle() {
            return Ok(Duration::MAX);
        }
        let Some(order) = self.order()? else { return Ok(ROUND_INTERVAL) };
        if is_refreshed {
            let stuck = self.next_of_pass().await?;
            self.review(stuck).await?;
        }
        let claimed = self.claim().await?;
        let pause = if claimed.is_empty() { ROUND_INTERVAL } else { Duration::ZERO };
        for (queued, id, key) in self.review(claimed).await? {
            if !self.held.contains(&queued.1.key) && self.held.len() < CONCURRENT_BLOBS {
                self.start(queued, id, key, order.clone());
            }
        }
        Ok(pause)
    }

    async fn wake(&mut self) {
        if self.is_idle() {
            self.written.changed().await;
        } else if let Some(ended) = self.moves.join_next().await {
            self.ended.push(ended);
        } else {
            pending::<()>().await;
        }
    }
}
