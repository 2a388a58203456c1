//! Merges the changes of the totals, and builds the totals and their indexes for records that older masters wrote.

#[cfg(test)]
mod tests;

use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use tokio::sync::watch;
use tokio::task::spawn_blocking;
use tokio::time::sleep;
use tonic::async_trait;

use crate::state::State;
use crate::state::failure::Failure;
use crate::state::job::{Job, JobSpec};
use crate::state::ledger::{Ledger, stopping};
use crate::state::totals::{MERGE_THRESHOLD, Recount, plan_correction, plan_entries, plan_merge};
use crate::store::StoreSession;

/// Interval between checks for changes to merge.
const ROUND_INTERVAL: Duration = Duration::from_millis(500);
/// Delay before a failed command is repeated.
const RETRY_DELAY: Duration = Duration::from_secs(2);
/// Maximum number of index entries that one command corrects.
const ENTRIES_PER_COMMAND: usize = 1024;
/// Maximum number of such commands in flight.
const CONCURRENT_COMMANDS: usize = 4;
/// Maximum number of attempts of one command before the build starts again.
const COMMAND_ATTEMPTS: usize = 30;

/// The job that keeps the totals cheap to read. It continues during a build.
pub(crate) struct TotalsMerge {
    ledger: Ledger,
    /// The log index from which enough changes may be waiting.
    due_at: u64,
}

impl TotalsMerge {
    pub(crate) fn new(ledger: Ledger) -> Self {
        Self { ledger, due_at: 0 }
    }
}

#[async_trait]
impl Job for TotalsMerge {
    fn spec(&self) -> JobSpec {
        JobSpec::new("merge of the totals", ROUND_INTERVAL).delayed(ROUND_INTERVAL)
    }

    async fn work(&mut self) -> Result<Duration, Failure> {
        let index = self.ledger.latest_index();
        if index >= self.due_at {
            while self.ledger.transact_blocking(|session| Ok(plan_merge(session)?)).await? {}
            self.due_at = index + MERGE_THRESHOLD as u64;
        }
        Ok(ROUND_INTERVAL)
    }
}

/// Corrects the totals and indexes, and marks them as complete. Sends the number of records read to `records`.
pub(super) async fn build(ledger: &Ledger, records: &watch::Sender<u64>) -> Result<(), Failure> {
    let (mut view, mut recount, mut entries) = (ledger.view()?, Recount::default(), 0);
    loop {
        let step = spawn_blocking(move || (recount.step(&State(view.as_ref())), view, recount));
        let wrong;
        (wrong, view, recount) = step.await.map_err(|_| stopping())?;
        let Some(wrong) = wrong? else { break };
        records.send_replace(recount.records);
        for group in wrong.chunks(CONCURRENT_COMMANDS * ENTRIES_PER_COMMAND) {
            let commands: Vec<_> = group.chunks(ENTRIES_PER_COMMAND).map(|part| correct(ledger, part)).collect();
            join_all(commands).await.into_iter().collect::<Result<(), _>>()?;
        }
        entries += wrong.len();
    }
    let finding = recount.finish(&State(view.as_ref()))?;
    ledger.transact(|session| Ok(plan_correction(session, &finding, ledger.epoch())?)).await?;
    tracing::info!(corrected_entries = entries, "recounted the totals and the indexes of segments");
    Ok(())
}

/// Corrects index entries. A failed commit is repeated here, because a new build would read all records again.
async fn correct(ledger: &Ledger, entries: &[Bytes]) -> Result<(), Failure> {
    let mut attempts = 1;
    loop {
        ledger.check_free_space()?;
        let plan = |session: &mut StoreSession, batch: &[Bytes]| Ok(plan_entries(session, batch)?);
        match ledger.transact_batches(entries, ENTRIES_PER_COMMAND, plan).await {
            Err(error @ (Failure::Commit(_) | Failure::Refused(_))) if attempts < COMMAND_ATTEMPTS => {
                tracing::warn!(%error, "cannot write index entries; retrying");
            }
            outcome => return outcome.map(drop),
        }
        attempts += 1;
        sleep(RETRY_DELAY).await;
    }
}
