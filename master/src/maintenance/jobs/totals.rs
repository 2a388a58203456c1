//! Merges the changes of the totals, and builds the totals and their indexes for records that older masters wrote.
//!
//! An interrupted build reads the records again, but writes only what is still missing.

#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use tokio::sync::watch;
use tokio::task::spawn_blocking;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use crate::state::failure::Failure;
use crate::state::ledger::{Ledger, stopping};
use crate::state::totals::{MERGE_THRESHOLD, Recount, plan_correction, plan_election, plan_entries, plan_merge};
use crate::state::{State, keys};
use crate::store::StoreSession;

/// Interval between checks for work.
const ROUND_INTERVAL: Duration = Duration::from_millis(500);
/// Delay before a failed build or command is repeated.
const RETRY_DELAY: Duration = Duration::from_secs(2);
/// Maximum number of index entries that one command corrects.
const ENTRIES_PER_COMMAND: usize = 1024;
/// Maximum number of such commands in flight.
const CONCURRENT_COMMANDS: usize = 4;
/// Maximum number of attempts of one command before the build starts again.
const COMMAND_ATTEMPTS: usize = 30;

/// The job that keeps the totals complete and cheap to read.
pub(crate) struct TotalsUpkeep {
    ledger: Ledger,
    is_check_wanted: AtomicBool,
    records: watch::Sender<u64>,
}

impl TotalsUpkeep {
    /// Creates the job for one election.
    pub(crate) fn new(ledger: Ledger) -> Self {
        Self { ledger, is_check_wanted: AtomicBool::new(false), records: watch::Sender::new(0) }
    }

    /// Subscribes to the number of records that the build has read, and to the end of each round.
    pub(crate) fn progress(&self) -> watch::Receiver<u64> {
        self.records.subscribe()
    }

    /// Has the totals and indexes corrected, although they count as complete.
    pub(crate) fn request_check(&self) {
        self.is_check_wanted.store(true, Ordering::Relaxed);
    }

    /// Runs until `stop` is cancelled. Merges continue during a build.
    pub(crate) async fn run(self: Arc<Self>, stop: CancellationToken) {
        stop.run_until_cancelled(async { tokio::join!(self.run_builds(), self.run_merges()) }).await;
    }

    async fn run_builds(&self) {
        loop {
            let outcome = self.round().await;
            self.ledger.jobs().record("count of the totals", &outcome);
            sleep(if outcome.is_ok() { ROUND_INTERVAL } else { RETRY_DELAY }).await;
        }
    }

    async fn run_merges(&self) {
        let mut due_at = 0;
        loop {
            sleep(ROUND_INTERVAL).await;
            let index = self.ledger.latest_index();
            if index >= due_at {
                due_at = index + MERGE_THRESHOLD as u64;
                let outcome = self.merge().await.inspect_err(|_| due_at = 0);
                self.ledger.jobs().record("merge of the totals", &outcome);
            }
        }
    }

    async fn merge(&self) -> Result<(), Failure> {
        while self.ledger.transact_blocking(|session| Ok(plan_merge(session)?)).await? {}
        Ok(())
    }

    /// Completes the totals and indexes, and records that for this election.
    pub(crate) async fn round(&self) -> Result<(), Failure> {
        let plan = |session: &mut StoreSession| {
            plan_election(session, self.ledger.epoch())?;
            Ok(State(session.view()).exists(keys::RELABELLED)?)
        };
        let is_relabelled = self.ledger.transact(plan).await?.result;
        let is_complete = State(self.ledger.view()?.as_ref()).has_totals()?;
        if self.is_check_wanted.swap(false, Ordering::Relaxed) || is_relabelled || !is_complete {
            self.build().await.inspect_err(|_| self.request_check())?;
        }
        self.records.send_replace(0);
        Ok(())
    }

    /// Corrects index entries. A failed commit is repeated here, because a new build would read all records again.
    async fn correct(&self, entries: &[Bytes]) -> Result<(), Failure> {
        let mut attempts = 1;
        loop {
            self.ledger.check_free_space()?;
            let plan = |session: &mut StoreSession, batch: &[Bytes]| Ok(plan_entries(session, batch)?);
            match self.ledger.transact_batches(entries, ENTRIES_PER_COMMAND, plan).await {
                Err(error @ (Failure::Commit(_) | Failure::Refused(_))) if attempts < COMMAND_ATTEMPTS => {
                    tracing::warn!(%error, "cannot write index entries; retrying");
                }
                outcome => return outcome.map(drop),
            }
            attempts += 1;
            sleep(RETRY_DELAY).await;
        }
    }

    async fn build(&self) -> Result<(), Failure> {
        let (mut view, mut recount, mut entries) = (self.ledger.view()?, Recount::default(), 0);
        loop {
            let step = spawn_blocking(move || (recount.step(&State(view.as_ref())), view, recount));
            let wrong;
            (wrong, view, recount) = step.await.map_err(|_| stopping())?;
            let Some(wrong) = wrong? else { break };
            self.records.send_replace(recount.records);
            for group in wrong.chunks(CONCURRENT_COMMANDS * ENTRIES_PER_COMMAND) {
                let commands: Vec<_> = group.chunks(ENTRIES_PER_COMMAND).map(|part| self.correct(part)).collect();
                join_all(commands).await.into_iter().collect::<Result<(), _>>()?;
            }
            entries += wrong.len();
        }
        let finding = recount.finish(&State(view.as_ref()))?;
        self.ledger.transact(|session| Ok(plan_correction(session, &finding, self.ledger.epoch())?)).await?;
        tracing::info!(corrected_entries = entries, "the totals and the indexes of segments are complete");
        Ok(())
    }
}
