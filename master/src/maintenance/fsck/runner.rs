use std::collections::HashMap;
use std::sync::Arc;

use bytes::Bytes;
use cairn_proto::ids::{BlobId, NodeId};
use cairn_proto::wire::FsckProblemKind;
use cairn_proto::{Refusal, wire};
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore, mpsc};
use tonic::Status;

use super::extent_pages::PageUseCounts;
use super::history::{VersionCounts, check_usage, check_versions};
use super::inventories::Inventories;
use super::keys_and_blobs::{CheckedPage, check_blobs, check_file_numbers, check_keys, remove_referenced};
use super::reporter::{FsckError, Problem, Reporter, run_blocking, run_step};
use super::segments::SegmentPass;
use crate::clock::Clock;
use crate::cluster::nodes::Nodes;
use crate::maintenance::jobs::Repair;
use crate::state::failure::StateError;
use crate::state::garbage::garbage_places;
use crate::state::keys;
use crate::state::ledger::Ledger;
use crate::state::records::GarbageRecord;
use crate::state::totals::Recount;
use crate::state::{State, damaged, decode, decode_deleted};
use crate::store::View;

/// Maximum number of concurrent checks. Each check reads every record and lists every node.
const MAX_CONCURRENT_RUNS: usize = 1;
/// Capacity of the channel that carries fsck responses to the client.
pub(crate) const FSCK_CHANNEL_CAPACITY: usize = 4;
/// Maximum number of blobs to look for in one scan of all keys. The scan is needed for blobs that are no longer under
/// the key they were committed under.
const MAX_MOVED_BLOBS: usize = 1 << 18;
/// Number of extent pages or blobs whose counts are verified together.
const COUNTS_PER_BATCH: usize = 1 << 18;

/// Starts consistency checks, one at a time.
pub(crate) struct FsckRunner {
    ledger: Ledger,
    clock: Arc<dyn Clock>,
    nodes: Arc<Nodes>,
    reconstruction: Arc<Repair>,
    /// Notified after a check, so that the orphan sweep deletes orphans promptly.
    sweep_wanted: Arc<Notify>,
    permits: Arc<Semaphore>,
}

/// One run of the consistency check.
pub(crate) struct FsckRun {
    fsck_runner: Arc<FsckRunner>,
    _permit: OwnedSemaphorePermit,
}

impl FsckRunner {
    /// Creates the fsck runner for one election.
    pub(crate) fn new(
        ledger: Ledger,
        clock: Arc<dyn Clock>,
        nodes: Arc<Nodes>,
        reconstruction: Arc<Repair>,
        sweep_wanted: Arc<Notify>,
    ) -> Self {
        let permits = Arc::new(Semaphore::new(MAX_CONCURRENT_RUNS));
        Self { ledger, clock, nodes, reconstruction, sweep_wanted, permits }
    }

    /// Starts a check. Fails with `NotReady` if another check is running.
    pub(crate) fn begin(self: &Arc<Self>) -> Result<FsckRun, Refusal> {
        let place = Arc::clone(&self.permits).try_acquire_owned();
        let place = place
            .map_err(|_| Refusal::NotReady { why: "another fsck is running; wait for it to finish".to_owned() })?;
        Ok(FsckRun { fsck_runner: Arc::clone(self), _permit: place })
    }
}

impl FsckRun {
    /// Checks all records and nodes, and streams problems and progress to `messages`. Stops early if the client
    /// disconnects.
    pub(crate) async fn run(self, messages: mpsc::Sender<Result<wire::FsckResponse, Status>>) {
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

    async fn run_checks(&self, reporter: &mut Reporter) -> Result<(), FsckError> {
        let FsckRunner { ledger, clock, nodes, reconstruction, .. } = &*self.fsck_runner;
        nodes.wait_for_first_round().await;
        let view: Arc<dyn View> = Arc::from(ledger.view()?);
        check_all(&view, keys::KEYS, check_keys, reporter, |progress, keys| progress.keys += keys).await?;
        let moved_blobs =
            check_all(&view, keys::BLOBS, check_blobs, reporter, |progress, blobs| progress.blobs += blobs).await?;
        report_unreferenced(&view, moved_blobs, reporter).await?;
        if State(view.as_ref()).is_file_index_complete(ledger.epoch())? {
            check_all(&view, keys::KEYS, check_file_numbers, reporter, |_, _| ()).await?;
        }
        check_extent_pages(&view, reporter).await?;
        check_history(&view, reporter).await?;
        check_quotas(&view, reporter).await?;
        check_totals(&view, reporter).await?;
        let repair_grace = reconstruction.grace();
        let place_state = |place| nodes.place_state(place, repair_grace);
        let pass = SegmentPass::new(ledger, reconstruction, Arc::clone(&view), place_state, Inventories::begin(nodes));
        let unresponsive = pass.run(reporter).await?;
        count_pending_garbage(&view, &unresponsive, reporter).await?;
        reporter.progress.pending_repairs = reconstruction.pending();
        ledger.require_leader(clock.now()).map_err(|refusal| FsckError::Failed(refusal.into()))
    }
}

/// Runs `check` on every page of records under `prefix`. Returns the live blobs that are no longer under their original
/// key, with that key.
async fn check_all(
    view: &Arc<dyn View>,
    prefix: &'static [u8],
    check: fn(&State<'_>, &[u8]) -> Result<CheckedPage, StateError>,
    reporter: &mut Reporter,
    count: fn(&mut wire::FsckProgress, u64),
) -> Result<HashMap<BlobId, String>, FsckError> {
    let mut moved_blobs = HashMap::new();
    let mut next = Some(Bytes::from_static(prefix));
    while let Some(start) = next {
        let page = {
            let view = Arc::clone(view);
            run_blocking(move || check(&State(view.as_ref()), &start)).await??
        };
        count(&mut reporter.progress, page.records);
        reporter.report(page.problems).await?;
        moved_blobs.extend(page.moved_blobs);
        if moved_blobs.len() >= MAX_MOVED_BLOBS {
            report_unreferenced(view, std::mem::take(&mut moved_blobs), reporter).await?;
        }
        next = page.next;
    }
    Ok(moved_blobs)
}

/// Scans all keys, and reports each of `blobs` that no key points at.
async fn report_unreferenced(
    view: &Arc<dyn View>,
    mut blobs: HashMap<BlobId, String>,
    reporter: &mut Reporter,
) -> Result<(), FsckError> {
    let mut next = Some(Bytes::from_static(keys::KEYS)).filter(|_| !blobs.is_empty());
    while let Some(start) = next {
        (blobs, next) = run_step(view, blobs, move |blobs, state| remove_referenced(state, &start, blobs)).await?;
        reporter.report([]).await?;
    }
    let problem = |(blob, key): (BlobId, String)| {
        let why = format!("no key points at this live blob, which was committed as {key:?}");
        Problem::of_blob(FsckProblemKind::BlobWithoutKey, blob, None, why)
    };
    Ok(reporter.report(blobs.into_iter().map(problem)).await?)
}

/// Checks all extent pages. Their use counts are verified in batches, each with a scan of all blobs.
async fn check_extent_pages(view: &Arc<dyn View>, reporter: &mut Reporter) -> Result<(), FsckError> {
    let mut next = Some(Bytes::from_static(keys::PAGES));
    while next.is_some() {
        let mut counts = PageUseCounts::default();
        while let Some(start) = next.take_if(|_| counts.len() < COUNTS_PER_BATCH) {
            let checked;
            (counts, checked) = run_step(view, counts, move |counts, state| counts.check_pages(state, &start)).await?;
            reporter.report(checked.problems).await?;
            next = checked.next;
        }
        let mut blobs = Some(Bytes::from_static(keys::BLOBS)).filter(|_| counts.len() > 0);
        while let Some(start) = blobs {
            (counts, blobs) = run_step(view, counts, move |counts, state| counts.count_uses(state, &start)).await?;
            reporter.report([]).await?;
        }
        reporter.report(counts.wrong_counts()).await?;
    }
    Ok(())
}

/// Checks all former versions. The blobs' counts are verified in batches, each with a scan of all versions.
async fn check_history(view: &Arc<dyn View>, reporter: &mut Reporter) -> Result<(), FsckError> {
    check_all(view, keys::HISTORY, check_versions, reporter, |_, _| ()).await?;
    check_all(view, keys::REFUSED, check_versions, reporter, |_, _| ()).await?;
    let mut next = Some(Bytes::from_static(keys::BLOBS));
    while next.is_some() {
        let mut counts = VersionCounts::default();
        while let Some(start) = next.take_if(|_| counts.len() < COUNTS_PER_BATCH) {
            (counts, next) = run_step(view, counts, move |counts, state| counts.add_blobs(state, &start)).await?;
            reporter.report([]).await?;
        }
        for table in [keys::HISTORY, keys::REFUSED] {
            let mut versions = Some(Bytes::from_static(table)).filter(|_| counts.len() > 0);
            while let Some(start) = versions {
                (counts, versions) = run_step(view, counts, move |counts, state| counts.count(state, &start)).await?;
                reporter.report([]).await?;
            }
        }
        reporter.report(counts.wrong_counts()).await?;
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

/// Compares the totals and their indexes with the records, unless they are being built.
async fn check_totals(view: &Arc<dyn View>, reporter: &mut Reporter) -> Result<(), FsckError> {
    if !Recount::must_agree(&State(view.as_ref()))? {
        return Ok(());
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
    Ok(reporter.report(problems).await?)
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
