//! Builds derived records after an older master was elected, and corrects them on request.
//!
//! Every command keeps correct records correct, so writers need not pause. An interrupted build reads all records
//! again, but corrects only what is still wrong.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tokio::sync::watch;
use tonic::async_trait;

use super::{file_index, totals};
use crate::cluster::context::Context;
use crate::state::derived::Derived;
use crate::state::failure::Failure;
use crate::state::job::{Job, JobSpec};
use crate::state::totals::plan_election;
use crate::store::StoreSession;

/// Interval between checks for work.
const ROUND_INTERVAL: Duration = Duration::from_millis(500);
/// Delay before a failed build is repeated.
const RETRY_DELAY: Duration = Duration::from_secs(2);

/// The records of one builder. The status waits for the totals, and locks wait for the file index, so neither build may
/// delay the other.
#[derive(Clone, Copy)]
pub(crate) enum BuildTarget {
    /// The totals, the indexes of segments and the partial uses, which need one pass.
    Totals,
    /// The file index, which needs passes until no files share a number.
    FileIndex,
}

/// The job that keeps derived records complete.
pub(crate) struct Builder {
    context: Context,
    target: BuildTarget,
    is_check_wanted: AtomicBool,
    has_logged_completion: AtomicBool,
    records: watch::Sender<u64>,
}

impl Builder {
    /// Creates the job for one election.
    pub(crate) fn new(context: Context, target: BuildTarget) -> Self {
        let (is_check_wanted, has_logged_completion) = Default::default();
        Self { context, target, is_check_wanted, has_logged_completion, records: watch::Sender::new(0) }
    }

    /// Subscribes to the number of records that a build of the totals has read, and to the end of each round.
    pub(crate) fn progress(&self) -> watch::Receiver<u64> {
        self.records.subscribe()
    }

    /// Has the records corrected, although they count as complete.
    pub(crate) fn request_check(&self) {
        self.is_check_wanted.store(true, Ordering::Relaxed);
    }

    /// Completes the records, and records that for this election.
    pub(crate) async fn round(&self) -> Result<(), Failure> {
        let ledger = &self.context.ledger;
        let renew = |session: &mut StoreSession| match self.target {
            BuildTarget::Totals => Ok(plan_election(session, ledger.epoch())?),
            BuildTarget::FileIndex => Ok(Derived::FileIndex.plan_renewal(session, ledger.epoch())?),
        };
        let is_complete = ledger.transact(renew).await?.result;
        if self.is_check_wanted.swap(false, Ordering::Relaxed) || !is_complete {
            let built = match self.target {
                BuildTarget::Totals => totals::build(ledger, &self.records).await,
                BuildTarget::FileIndex if is_complete => file_index::correct(&self.context).await,
                BuildTarget::FileIndex => file_index::build(&self.context).await,
            };
            built.inspect_err(|_| self.request_check())?;
        }
        // Each election logs this, because a master can lose its lease while the last command of its build applies.
        if !self.has_logged_completion.swap(true, Ordering::Relaxed) {
            match self.target {
                BuildTarget::Totals => tracing::info!("the totals and the indexes of segments are complete"),
                BuildTarget::FileIndex => tracing::info!("the file index is complete"),
            }
        }
        self.records.send_replace(0);
        Ok(())
    }
}

#[async_trait]
impl Job for Arc<Builder> {
    fn spec(&self) -> JobSpec {
        let name = match self.target {
            BuildTarget::Totals => "count of the totals",
            BuildTarget::FileIndex => "file index",
        };
        JobSpec::new(name, RETRY_DELAY)
    }

    async fn work(&mut self) -> Result<Duration, Failure> {
        self.round().await.map(|()| ROUND_INTERVAL)
    }
}
