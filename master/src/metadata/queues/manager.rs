//! Handles the requests on queues.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use cairn_proto::ids::SessionId;
use cairn_proto::records::{KEY_LIMIT_BYTES, QUEUE_BATCH_LIMIT};
use cairn_proto::security::Peer;
use cairn_proto::{Refusal, wire};
use parking_lot::Mutex;
use tokio::time::Instant;

use super::claims::{ClaimTable, WRITTEN_POSITIONS_LIMIT};
use super::definitions::{check_worker, existing, plan_create, plan_delete};
use super::job::{QueueJob, is_filling};
use super::open_files::plan_end_write;
use super::results::{bounded_error, plan_finish, plan_retry};
use crate::clock::WallClock;
use crate::cluster::context::Context;
use crate::cluster::sessions::Sessions;
use crate::state::cluster_clock::arrival_at;
use crate::state::failure::{Failure, StateError};
use crate::state::ledger::{RequestId, stopping};
use crate::state::queues::{FileRecord, NEVER, QueueCounter, QueueRecord};
use crate::state::{State, keys};
use crate::store::StoreSession;

/// Time after an election in which workers restore their claims, and get no new ones.
pub(super) const RESTORE_PERIOD: Duration = Duration::from_secs(3);
/// Number of queues in one page of their list.
const QUEUES_PER_PAGE: usize = 256;
/// Maximum number of failed files that one command retries.
const RETRIES_PER_COMMAND: usize = 1024;
/// Maximum number of queues whose texts the cluster's status includes.
const DESCRIBED_QUEUES_LIMIT: usize = 100;
/// Number of a queue's next files among which the status finds the oldest. A file that is retried is not due first.
const OLDEST_CANDIDATES: usize = 32;

/// Handles the requests on queues during one election.
#[derive(Clone)]
pub(crate) struct QueueManager {
    context: Context,
    sessions: Arc<Sessions>,
    claims: Arc<Mutex<ClaimTable>>,
    claims_begin: Instant,
}

impl QueueManager {
    pub(crate) fn new(context: Context, sessions: Arc<Sessions>) -> Result<Self, Failure> {
        let written = context.ledger.changes().watches.subscribe(keys::QUEUE_POSITIONS, WRITTEN_POSITIONS_LIMIT);
        let has_queues = !State(context.ledger.view()?.as_ref()).page(keys::QUEUES, &[], 1)?.is_empty();
        let claims_begin = Instant::now() + if has_queues { RESTORE_PERIOD } else { Duration::ZERO };
        Ok(Self { context, sessions, claims: Arc::new(Mutex::new(ClaimTable::new(written))), claims_begin })
    }

    pub(crate) fn job(&self) -> QueueJob {
        QueueJob::new(self.context.clone())
    }

    pub(crate) async fn create(&self, request: wire::CreateQueueRequest) -> Result<wire::QueueChangeResponse, Failure> {
        let (id, queue) = (RequestId::try_from(request.request)?, request.queue.unwrap_or_default());
        let plan = |session: &mut StoreSession| {
            plan_create(session, &queue, request.adds_existing)?;
            self.context.ledger.check_free_space()?;
            Ok(wire::QueueChangeResponse::default())
        };
        self.context.ledger.transact_once(id, plan).await
    }

    pub(crate) async fn delete(&self, request: wire::DeleteQueueRequest) -> Result<wire::QueueChangeResponse, Failure> {
        let id = RequestId::try_from(request.request)?;
        let found = State(self.context.ledger.view()?.as_ref()).queue(&request.name)?;
        let plan = |session: &mut _| plan_delete(session, &request.name).map(|()| wire::QueueChangeResponse::default());
        let response = self.context.ledger.transact_once(id, plan).await?;
        if let Some(queue) = found {
            self.claims.lock().forget_queue(queue.id());
        }
        Ok(response)
    }

    /// Returns a page of the queues that `peer` may see.
    pub(crate) async fn list(
        &self,
        peer: Peer,
        request: wire::ListQueuesRequest,
    ) -> Result<wire::ListQueuesResponse, Failure> {
        let date_ms = self.context.clock.unix_ms();
        self.with_claims(move |claims, state, now_ms| {
            let mut queues =
                if request.name.is_empty() { state.queues()? } else { vec![worked_queue(state, &request.name, peer)?] };
            queues.retain(|QueueRecord { definition, .. }| {
                definition.name > request.start_after && check_worker(state, definition, peer).is_ok()
            });
            let has_more = queues.len() > QUEUES_PER_PAGE;
            let page =
                queues.into_iter().take(QUEUES_PER_PAGE).map(|queue| status_of(claims, state, queue, now_ms, date_ms));
            Ok(wire::ListQueuesResponse { queues: page.collect::<Result<_, _>>()?, has_more })
        })
        .await
    }

    /// Returns all queues for the cluster's status. Only the first ones have more than their names and counts.
    pub(crate) async fn status(&self) -> Result<Vec<wire::QueueStatus>, Failure> {
        if State(self.context.ledger.view()?.as_ref()).page(keys::QUEUES, &[], 1)?.is_empty() {
            return Ok(Vec::new());
        }
        let date_ms = self.context.clock.unix_ms();
        self.with_claims(move |claims, state, now_ms| {
            let all = state.queues()?.into_iter().map(|queue| status_of(claims, state, queue, now_ms, date_ms));
            let mut all = all.collect::<Result<Vec<_>, _>>()?;
            all.iter_mut().skip(DESCRIBED_QUEUES_LIMIT).for_each(Self::redact);
            Ok(all)
        })
        .await
    }

    /// Removes all that could reveal a key from the status of a queue.
    pub(crate) fn redact(status: &mut wire::QueueStatus) {
        status.queue = status.queue.take().map(|queue| wire::Queue { name: queue.name, ..Default::default() });
        status.oldest_key.clear();
        status.problem.clear();
    }

    pub(crate) async fn list_files(
        &self,
        peer: Peer,
        request: wire::ListQueuedFilesRequest,
    ) -> Result<wire::ListQueuedFilesResponse, Failure> {
        self.with_claims(move |claims, state, _| {
            let id = worked_queue(state, &request.name, peer)?.id();
            let (claims, failed) = (claims.of(id), id.due_at(NEVER));
            let (first, end) =
                if request.is_failed { (failed.clone(), keys::end_of(&failed)) } else { (claims.start(), failed) };
            let (start, limit) = (first.max(request.start), (request.limit as usize).clamp(1, QUEUE_BATCH_LIMIT));
            let page = if start < end { state.0.scan(&start, &end, limit)? } else { Vec::new() };
            let mut files = Vec::new();
            for (at, _) in &page {
                let file = state.file_at(at)?.file;
                files.push(wire::QueuedFile { is_running: !request.is_failed && claims.is_claimed(&file.key), ..file });
            }
            let next = page.get(limit - 1).map_or_else(Bytes::new, |(last, _)| keys::successor(last));
            Ok(wire::ListQueuedFilesResponse { files, next })
        })
        .await
    }

    pub(crate) async fn retry(
        &self,
        peer: Peer,
        request: wire::RetryFilesRequest,
    ) -> Result<wire::RetryFilesResponse, Failure> {
        let plan = |session: &mut StoreSession, limit| {
            let queue = worked_queue(&State(session), &request.name, peer)?;
            let now_ms = self.now_ms(&State(session.view()))?;
            Ok(plan_retry(session, &queue, &request, (limit, now_ms))?)
        };
        Ok(self.context.ledger.transact_bounded(RETRIES_PER_COMMAND, plan).await?.result)
    }

    pub(crate) async fn claim(
        &self,
        peer: Peer,
        request: wire::ClaimFilesRequest,
    ) -> Result<wire::ClaimFilesResponse, Failure> {
        check_batch(request.held_keys.iter())?;
        let (session, sessions) = (SessionId(request.session), Arc::clone(&self.sessions));
        let room = if Instant::now() < self.claims_begin { 0 } else { QUEUE_BATCH_LIMIT - request.held_keys.len() };
        self.with_claims(move |claims, state, now_ms| {
            // This check holds the table, so the end of the session follows the claims.
            sessions.table().check(session)?;
            let id = worked_queue(state, &request.name, peer)?.id();
            let (claims, held) = (claims.of(id), request.held_keys.iter().map(String::as_str).collect());
            claims.renew(session, &held, bounded_error(&request.problem));
            Ok(wire::ClaimFilesResponse {
                files: claims.claim(state, session, now_ms, room.min(request.limit as usize))?,
                applied_index: state.0.applied_index(),
                is_empty: state.queue_count(id, QueueCounter::Waiting)? == 0 && !is_filling(state, id)?,
            })
        })
        .await
    }

    pub(crate) async fn finish(
        &self,
        peer: Peer,
        request: wire::FinishFilesRequest,
    ) -> Result<wire::QueueChangeResponse, Failure> {
        check_batch(request.results.iter().map(|result| &result.key))?;
        let plan = |session: &mut StoreSession| {
            let queue = worked_queue(&State(session), &request.name, peer)?;
            let now_ms = self.now_ms(&State(session.view()))?;
            Ok(plan_finish(session, &queue, &request.results, now_ms)?)
        };
        Ok(wire::QueueChangeResponse { applied_index: self.context.ledger.transact(plan).await?.index })
    }

    pub(crate) async fn end_write(&self, request: wire::EndWriteRequest) -> Result<wire::QueueChangeResponse, Failure> {
        let plan = |session: &mut StoreSession| {
            let now_ms = self.now_ms(&State(session.view()))?;
            Ok(plan_end_write(session, &request, now_ms)?)
        };
        Ok(wire::QueueChangeResponse { applied_index: self.context.ledger.transact(plan).await?.index })
    }

    /// Ends the claims of an ended session.
    pub(crate) fn forget(&self, session: SessionId) {
        self.claims.lock().forget_session(session);
    }

    fn now_ms(&self, state: &State<'_>) -> Result<u64, StateError> {
        Ok(arrival_at(state, self.context.clock.unix_ms())?.run_ms)
    }

    /// Runs `read` on the blocking thread pool, with the claims, a view that suits them and the running time.
    async fn with_claims<T: Send + 'static>(
        &self,
        read: impl FnOnce(&mut ClaimTable, &State<'_>, u64) -> Result<T, Failure> + Send + 'static,
    ) -> Result<T, Failure> {
        let manager = self.clone();
        let run = move || {
            let mut claims = manager.claims.lock();
            claims.catch_up();
            let view = manager.context.ledger.view()?;
            let state = State(view.as_ref());
            read(&mut claims, &state, manager.now_ms(&state)?)
        };
        cairn_proto::spawn_blocking(run).await.map_err(|_| stopping())?
    }
}

/// Returns the queue called `name` if `peer` may work on it.
fn worked_queue(state: &State<'_>, name: &str, peer: Peer) -> Result<QueueRecord, Failure> {
    let queue = existing(state, name)?;
    check_worker(state, &queue.definition, peer)?;
    Ok(queue)
}

fn check_batch<'a>(mut keys: impl ExactSizeIterator<Item = &'a String>) -> Result<(), Refusal> {
    if keys.len() > QUEUE_BATCH_LIMIT || keys.any(|key| key.len() > KEY_LIMIT_BYTES) {
        return Err(Refusal::invalid(format!("a worker's request must name at most {QUEUE_BATCH_LIMIT} valid keys")));
    }
    Ok(())
}

fn status_of(
    claims: &mut ClaimTable,
    state: &State<'_>,
    queue: QueueRecord,
    now_ms: u64,
    date_ms: u64,
) -> Result<wire::QueueStatus, StateError> {
    let (id, claims) = (queue.id(), claims.of(queue.id()));
    let (first, waiting) = (claims.first(state, OLDEST_CANDIDATES)?, state.queue_count(id, QueueCounter::Waiting)?);
    let with_age = |FileRecord { due_ms, file, .. }| {
        // A failure moves the due time, so only the date of the change shows how long such a file has waited.
        let retried_ms = if file.failures > 0 { date_ms.saturating_sub(file.at_ms) } else { 0 };
        (retried_ms.saturating_sub(queue.definition.settle_ms).max(now_ms.saturating_sub(due_ms)), file.key)
    };
    let (oldest_age_ms, oldest_key) = first.into_iter().rev().map(with_age).max_by_key(|it| it.0).unwrap_or_default();
    let in_memory = claims.status();
    Ok(wire::QueueStatus {
        queue: Some(queue.definition),
        waiting,
        // A claim outlasts its file until the worker's next request.
        running: in_memory.running.min(waiting),
        failed: state.queue_count(id, QueueCounter::Failed)?,
        dropped: state.queue_count(id, QueueCounter::Dropped)?,
        oldest_key,
        oldest_age_ms,
        workers: in_memory.workers,
        adds_existing: is_filling(state, id)?,
        // A worker learns that its problem has ended only from its next file.
        problem: if waiting == 0 { String::new() } else { in_memory.problem },
    })
}
