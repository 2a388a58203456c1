//! Runs the recodings that clients request. One outlasts a request, so the client polls it.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use cairn_proto::Refusal;
use cairn_proto::ids::{BlobId, CommandId};
use cairn_proto::records::{Key, Pool, checked_layout};
use cairn_proto::wire::{self, RecodeOutcome, recode_request};
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout};

use super::recoder::{Outcome, Recoder};
use super::target::{Order, Origin};
use crate::state::failure::Failure;
use crate::state::ledger::stopping;

/// Time for which one request waits for the outcome.
const REQUEST_WAIT: Duration = Duration::from_secs(1);
/// Time without a request after which a recoding is cancelled.
const POLL_TIMEOUT: Duration = Duration::from_secs(30);
/// The lowest rate limit that applies. A recoding delays those of the blobs that share its data.
const MIN_BYTES_PER_SECOND: u64 = 64 << 10;
/// Maximum number of recodings that run, wait, or have an outcome to deliver.
const RUNS_LIMIT: usize = 1024;

/// The recodings that clients have requested in this election. Dropping it cancels them.
pub(crate) struct RecodeRequests {
    recoder: Arc<Recoder>,
    runs: Mutex<HashMap<CommandId, (Instant, Arc<Run>)>>,
}

struct Run {
    task: tokio::sync::Mutex<JoinSet<Result<RecodeOutcome, Failure>>>,
    worked_bytes: Arc<AtomicU64>,
    polled: Arc<Notify>,
}

impl RecodeRequests {
    pub(crate) fn new(recoder: Arc<Recoder>) -> Self {
        Self { recoder, runs: Mutex::default() }
    }

    /// Returns whether a client is waiting for a recoding.
    pub(crate) fn are_running(&self) -> bool {
        self.runs.lock().values().any(|(polled, _)| polled.elapsed() < POLL_TIMEOUT)
    }

    /// Starts the recoding unless it runs, and waits briefly for its outcome. `rights` are the sender's.
    pub(crate) async fn poll(
        &self,
        request: wire::RecodeRequest,
        rights: Option<wire::Rights>,
    ) -> Result<wire::RecodeResponse, Failure> {
        let id = CommandId::from_wire(&request.id).map_err(Refusal::from)?;
        let run = self.find_or_start(id, request, rights)?;
        let ended = timeout(REQUEST_WAIT, async { run.task.lock().await.join_next().await }).await;
        let done_bytes = run.worked_bytes.load(Ordering::Relaxed) / 2;
        let Ok(ended) = ended else { return Ok(wire::RecodeResponse { done_bytes, ..Default::default() }) };
        self.runs.lock().remove(&id);
        // If a duplicate of the request has taken the outcome, the client starts again.
        let outcome = ended.map_or(Ok(RecodeOutcome::Running), |ended| ended.map_err(|_| stopping())?)?;
        Ok(wire::RecodeResponse { outcome: outcome.into(), done_bytes })
    }

    fn find_or_start(
        &self,
        id: CommandId,
        request: wire::RecodeRequest,
        rights: Option<wire::Rights>,
    ) -> Result<Arc<Run>, Refusal> {
        let mut runs = self.runs.lock();
        if let Some((polled, run)) = runs.get_mut(&id) {
            *polled = Instant::now();
            run.polled.notify_one();
            return Ok(Arc::clone(run));
        }
        runs.retain(|_, (polled, _)| polled.elapsed() < POLL_TIMEOUT);
        if runs.len() >= RUNS_LIMIT {
            return Err(Refusal::NotReady { why: format!("{RUNS_LIMIT} files are being recoded; try again later") });
        }
        let target =
            request.target.ok_or_else(|| Refusal::invalid("the request specifies neither a key nor a blob"))?;
        let order = Order {
            pool: self.requested_pool(&request.pool, rights.is_none())?,
            prefers_pool_layout: request.prefers_pool_layout,
            layout: checked_layout(&request.layout.unwrap_or_default())?,
            origin: rights.map_or(Origin::Administrator, Origin::AccessKey),
            bytes_per_second: match request.bytes_per_second {
                0 => 0,
                limit => limit.max(MIN_BYTES_PER_SECOND),
            },
        };
        let (mut task, worked_bytes) = (JoinSet::new(), Arc::default());
        let (work, polled) =
            (recode(Arc::clone(&self.recoder), target, order, Arc::clone(&worked_bytes)), Arc::default());
        let abandoned = until_abandoned(Arc::clone(&polled));
        task.spawn(async move {
            tokio::select! {
                outcome = work => outcome,
                // A client that polls after all starts again.
                () = abandoned => Ok(RecodeOutcome::Running),
            }
        });
        let run = Arc::new(Run { task: task.into(), worked_bytes, polled });
        runs.insert(id, (Instant::now(), Arc::clone(&run)));
        Ok(run)
    }

    fn requested_pool(&self, name: &str, is_administrator: bool) -> Result<Option<Pool>, Refusal> {
        if name.is_empty() {
            return Ok(None);
        }
        if !is_administrator {
            return Err(Refusal::AccessDenied { why: "only an administrator may choose a pool".to_owned() });
        }
        let (pool, pools) = (name.parse()?, self.recoder.context.nodes.pools());
        if !pools.contains(&pool) {
            let names: Vec<String> = pools.iter().map(Pool::to_string).collect();
            let why = format!("the pool {pool} does not exist; choose one of {}", names.join(", "));
            return Err(Refusal::GroupRefused { why });
        }
        Ok(Some(pool))
    }
}

async fn until_abandoned(polled: Arc<Notify>) {
    while timeout(POLL_TIMEOUT, polled.notified()).await.is_ok() {}
}

async fn recode(
    recoder: Arc<Recoder>,
    target: recode_request::Target,
    order: Order,
    worked_bytes: Arc<AtomicU64>,
) -> Result<RecodeOutcome, Failure> {
    let context = &recoder.context;
    context.nodes.wait_for_first_round().await;
    let blob_of = |key: &Key| -> Result<BlobId, Failure> {
        let entry = context.ledger.read_keys(context.ledger.view()?, |state| Ok(state.entry(key)?))?;
        Ok(entry.ok_or_else(|| Refusal::KeyNotFound { key: key.to_string() })?.record.blob)
    };
    let (blob, key) = match target {
        recode_request::Target::Blob(id) => (BlobId::from_wire(&id).map_err(Refusal::from)?, None),
        recode_request::Target::Key(key) => {
            let key = Key::try_from(key).map_err(Refusal::from)?;
            (blob_of(&key)?, Some(key))
        }
    };
    match (recoder.recode(blob, &order, &worked_bytes).await?, key) {
        (Outcome::Current, _) | (Outcome::Former, None) => Ok(RecodeOutcome::Rewritten),
        (_, Some(key)) if blob_of(&key)? != blob => Err(Refusal::KeyChanged { key: key.to_string() }.into()),
        _ => Ok(RecodeOutcome::Unchanged),
    }
}
