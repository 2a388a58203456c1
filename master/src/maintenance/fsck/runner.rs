use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use cairn_proto::ids::NodeId;
use cairn_proto::wire::FsckProblemKind;
use cairn_proto::{Refusal, wire};
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore, mpsc};
use tonic::Status;

use super::checked_page::CheckedPage;
use super::extent_pages::check_pages;
use super::history::{check_usage, check_versions};
use super::keys_and_blobs::{check_blobs, check_file_numbers, check_keys};
use super::objects::{check_heads, check_objects};
use super::references::check_references;
use super::reporter::{FsckError, Problem, Reporter, run_blocking, run_step};
use super::segments::SegmentPass;
use crate::clock::Clock;
use crate::cluster::context::Context;
use crate::maintenance::jobs::Repair;
use crate::state::derived::Derived;
use crate::state::failure::StateError;
use crate::state::garbage::garbage_places;
use crate::state::keys;
use crate::state::records::GarbageRecord;
use crate::state::totals::Recount;
use crate::state::{State, damaged, decode, decode_deleted};
use crate::store::View;

/// Maximum number of concurrent checks. Each check reads every record and lists every node.
const MAX_CONCURRENT_RUNS: usize = 1;
/// Capacity of the channel that carries fsck responses to the client.
pub(crate) const FSCK_CHANNEL_CAPACITY: usize = 4;
/// Interval and maximum number of the polls for the nodes' findings before a check.
const FINDINGS_POLL_INTERVAL: Duration = Duration::from_millis(250);
const FINDINGS_POLLS: u32 = 160;

/// Starts consistency checks, one at a time.
pub(crate) struct FsckRunner {
    context: Context,
    reconstruction: Arc<Repair>,
    /// Notified after a check, so that the orphan sweep deletes orphans promptly.
    sweep_wanted: Arc<Notify>,
    permits: Arc<Semaphore>,
}

/// One run of the consistency check.
pub(crate) struct FsckRun {
    fsck_runner: Arc<FsckRunner>,
    known: Vec<Problem>,
    _permit: OwnedSemaphorePermit,
}

impl FsckRunner {
    /// Creates the fsck runner for one election.
    pub(crate) fn new(context: Context, reconstruction: Arc<Repair>, sweep_wanted: Arc<Notify>) -> Self {
        let permits = Arc::new(Semaphore::new(MAX_CONCURRENT_RUNS));
        Self { context, reconstruction, sweep_wanted, permits }
    }

    /// Starts a check. Fails with `NotReady` if another check is running.
    pub(crate) fn begin(self: &Arc<Self>) -> Result<FsckRun, Refusal> {
        let place = Arc::clone(&self.permits).try_acquire_owned();
        let place = place
            .map_err(|_| Refusal::NotReady { why: "another fsck is running; wait for it to finish".to_owned() })?;
        Ok(FsckRun { fsck_runner: Arc::clone(self), known: Vec::new(), _permit: place })
    }
}

impl FsckRun {
    /// Also reports the damaged `masters`. The check itself may not read their bad blocks.
    pub(crate) fn with_masters(self, masters: &[wire::MasterStatus]) -> Self {
        let known = masters.iter().filter(|master| master.damaged).map(|master| {
            let why = format!("the metadata on {} is damaged; see cairn status", master.name);
            Problem::new(FsckProblemKind::Incomplete, why)
        });
        Self { known: known.collect(), ..self }
    }

    /// Checks all records and nodes, and streams problems and progress to `messages`. Stops early if the client
    /// disconnects.
    pub(crate) async fn run(mut self, messages: mpsc::Sender<Result<wire::FsckResponse, Status>>) {
        let mut reporter = Reporter::new(messages);
        match self.run_checks(&mut reporter).await {
            Ok(()) => {
                self.fsck_runner.sweep_wanted.notify_one();
                // A client that disconnects now misses only the final message.
                let _ = reporter.finish().await;
            }
            Err(FsckError::Disconnected(_)) => tracing::debug!("fsck cancelled because the client disconnected"),
            Err(FsckError::Failed(failure)) => reporter.fail(failure.into_status(None)).await,
        }
    }

    async fn run_checks(&mut self, reporter: &mut Reporter) -> Result<(), FsckError> {
        reporter.report(std::mem::take(&mut self.known)).await?;
        let FsckRunner { context: Context { ledger, clock, nodes, .. }, reconstruction, .. } = &*self.fsck_runner;
        nodes.wait_for_first_round().await;
        self.await_findings(reporter).await?;
        let view: Arc<dyn View> = Arc::from(ledger.view()?);
        check_all(&view, keys::KEYS, check_keys, reporter, |progress, keys| progress.keys += keys).await?;
        check_all(&view, keys::BLOBS, check_blobs, reporter, |progress, blobs| progress.blobs += blobs).await?;
        if Derived::FileIndex.is_complete(&State(view.as_ref()))? {
            check_all(&view, keys::KEYS, check_file_numbers, reporter, |_, _| ()).await?;
        }
        check_all(&view, keys::PAGES, check_pages, reporter, |_, _| ()).await?;
        check_all(&view, keys::HISTORY, check_versions, reporter, |_, _| ()).await?;
        for table in keys::UNCOMMITTED {
            check_all(&view, table, check_versions, reporter, |_, _| ()).await?;
        }
        check_all(&view, keys::OBJECTS, check_objects, reporter, |progress, count| progress.object_versions += count)
            .await?;
        check_all(&view, keys::OBJECT_HEADS, check_heads, reporter, |_, _| ()).await?;
        check_references(&view, reporter).await?;
        check_quotas(&view, reporter).await?;
        let has_indexes = check_totals(&view, reporter).await?;
        let pass = SegmentPass::new(ledger, nodes, reconstruction, Arc::clone(&view), has_indexes);
        let unresponsive = pass.run(reporter).await?;
        count_pending_garbage(&view, &unresponsive, reporter).await?;
        reporter.progress.pending_repairs = reconstruction.pending();
        ledger.require_leader(clock.now()).map_err(|refusal| FsckError::Failed(refusal.into()))
    }

    /// Waits a limited time for the nodes' findings, which take several heartbeats after a restart or an election.
    async fn await_findings(&self, reporter: &mut Reporter) -> Result<(), FsckError> {
        for _ in 0..FINDINGS_POLLS {
            if self.fsck_runner.context.nodes.unidentified_damage() == 0 {
                break;
            }
            tokio::time::sleep(FINDINGS_POLL_INTERVAL).await;
            reporter.report([]).await?;
        }
        Ok(())
    }
}

/// Runs `check` on every page of records under `prefix`.
async fn check_all(
    view: &Arc<dyn View>,
    prefix: &'static [u8],
    check: fn(&State<'_>, &[u8]) -> Result<CheckedPage, StateError>,
    reporter: &mut Reporter,
    count: fn(&mut wire::FsckProgress, u64),
) -> Result<(), FsckError> {
    let mut next = Some(Bytes::from_static(prefix));
    while let Some(start) = next {
        let page = {
            let view = Arc::clone(view);
            run_blocking(move || check(&State(view.as_ref()), &start)).await??
        };
        count(&mut reporter.progress, page.records);
        reporter.report(page.problems).await?;
        next = page.next;
    }
    Ok(())
}

/// Checks the usage of each quota whose keys are counted.
async fn check_quotas(view: &Arc<dyn View>, reporter: &mut Reporter) -> Result<(), FsckError> {
    let ((), quotas) = run_step(view, (), |(), state| state.quotas()).await?;
    for quota in quotas.into_iter().filter(|quota| quota.counted) {
        let (_, problems) = run_step(view, quota, |quota, state| check_usage(state, quota)).await?;
        reporter.report(problems).await?;
    }
    Ok(())
}

/// Compares the totals and their indexes with the records, unless they are being built. Returns false if the
/// indexes may lack entries.
async fn check_totals(view: &Arc<dyn View>, reporter: &mut Reporter) -> Result<bool, FsckError> {
    if !Recount::must_agree(&State(view.as_ref()))? {
        return Ok(State(view.as_ref()).has_totals()?);
    }
    let (mut recount, mut step, mut entries) = (Recount::default(), Some(Vec::new()), 0);
    while let Some(wrong) = step {
        entries += wrong.len();
        (recount, step) = run_step(view, recount, Recount::step).await?;
        reporter.report([]).await?;
    }
    let counters = recount.finish(&State(view.as_ref()))?.difference.counters();
    let details = [
        (!counters.is_empty()).then(|| format!("totals that differ from the records: {counters:?}")),
        (entries > 0).then(|| format!("missing or stale entries in the indexes of segments: {entries}")),
    ];
    let problems: Vec<_> =
        details.into_iter().flatten().map(|why| Problem::new(FsckProblemKind::WrongTotals, why)).collect();
    reporter.report(problems).await?;
    Ok(entries == 0)
}

/// Counts the deleted blobs and chunks that await garbage collection, and reports garbage on unresponsive nodes.
async fn count_pending_garbage(
    view: &Arc<dyn View>,
    unresponsive: &HashMap<NodeId, String>,
    reporter: &mut Reporter,
) -> Result<(), FsckError> {
    let view = Arc::clone(view);
    let (deleted, garbage) = run_blocking(move || count_garbage(&State(view.as_ref()))).await??;
    reporter.progress.deleted_blobs = deleted;
    for (node, chunks) in garbage {
        reporter.progress.garbage_chunks += chunks;
        if let Some(name) = unresponsive.get(&node) {
            let why = format!("chunks to delete when the node returns: {chunks}");
            let problem = Problem { node: Some(name.clone()), ..Problem::new(FsckProblemKind::Garbage, why) };
            reporter.report([problem]).await?;
        }
    }
    Ok(())
}

/// Returns the number of deleted blobs that await collection, and the number of garbage chunks on each node.
fn count_garbage(state: &State<'_>) -> Result<(u64, HashMap<NodeId, u64>), StateError> {
    let (mut deleted, mut garbage) = (0, HashMap::new());
    state.each(keys::DELETED, |key, found| {
        deleted += decode_deleted(key, &found.record)?.len() as u64;
        Ok(())
    })?;
    state.each(keys::GARBAGE, |key, found| {
        let record: GarbageRecord = decode(key, &found.record)?;
        for place in garbage_places(&record).map_err(|error| damaged(key, &error))? {
            *garbage.entry(place.node).or_default() += 1;
        }
        Ok(())
    })?;
    Ok((deleted, garbage))
}
