//! Deletes the history's obsolete links and gaps.

use std::time::Duration;

use bytes::Bytes;
use tonic::async_trait;

use super::walk::delete_all;
use crate::state::derived::Derived;
use crate::state::failure::{Failure, StateError};
use crate::state::history::{FormerKey, Gap};
use crate::state::job::{Job, JobSpec};
use crate::state::ledger::Ledger;
use crate::state::{State, keys};
use crate::store::WriteWatch;

/// Interval between rounds.
const ROUND_INTERVAL: Duration = Duration::from_mins(10);
/// Delay before a round that failed, or that waits for the file index, is repeated.
const RETRY_DELAY: Duration = Duration::from_secs(10);

/// The job that deletes obsolete links and gaps.
pub(crate) struct LinkCleanup {
    ledger: Ledger,
    /// Only a change of these records makes a gap or a link obsolete.
    watches: [WriteWatch; 4],
    is_due: bool,
}

impl LinkCleanup {
    pub(crate) fn new(ledger: Ledger) -> Self {
        let watches = [keys::HISTORY, keys::HORIZON, keys::KEY_RULES, keys::FORMER_KEYS].map(|at| ledger.watch(at));
        Self { ledger, watches, is_due: false }
    }
}

#[async_trait]
impl Job for LinkCleanup {
    fn spec(&self) -> JobSpec {
        JobSpec::new("cleanup of history links", RETRY_DELAY)
    }

    async fn work(&mut self) -> Result<Duration, Failure> {
        if !Derived::FileIndex.is_complete(&State(self.ledger.view()?.as_ref()))? {
            return Ok(RETRY_DELAY);
        }
        for watch in &self.watches {
            self.is_due |= watch.take_change();
        }
        if self.is_due {
            delete_all(&self.ledger, keys::GAPS, expired_gap).await?;
            delete_all(&self.ledger, keys::FORMER_KEYS, obsolete_link).await?;
            self.is_due = false;
        }
        Ok(ROUND_INTERVAL)
    }
}

fn expired_gap(state: &State<'_>, at: &Bytes, value: &[u8]) -> Result<Option<Bytes>, StateError> {
    Ok(Gap::has_expired(state, at, value)?.then(|| at.clone()))
}

fn obsolete_link(state: &State<'_>, at: &Bytes, _: &[u8]) -> Result<Option<Bytes>, StateError> {
    Ok(state.latest_trace(&FormerKey::decode(at)?)?.is_none().then(|| at.clone()))
}
