//! Builds the file index for keys that older masters wrote, and deletes the history's obsolete links and gaps.
//!
//! Every command keeps a correct index correct. So the build corrects what it finds in one view after another, until a
//! view has no fault. After an election it reads the keys again, but writes only what is still missing.

mod correction;
#[cfg(test)]
mod tests;

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use cairn_proto::ids::SessionId;
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

use self::correction::{FaultyFile, plan_indexing, plan_renumbering};
use super::walk::{RECORDS_PER_COMMAND, Selector, Walk};
use crate::clock::Clock;
use crate::state::failure::{Failure, StateError};
use crate::state::file_index::forget_deleted_file;
use crate::state::history::{FormerKey, Gap};
use crate::state::ledger::Ledger;
use crate::state::records::NumberRecord;
use crate::state::serials::Serials;
use crate::state::{State, damaged, encode, keys};
use crate::store::StoreSession;

/// Interval between rounds.
const ROUND_INTERVAL: Duration = Duration::from_mins(10);
/// Delay before a failed round is repeated.
const RETRY_DELAY: Duration = Duration::from_secs(10);

/// The job that builds the file index.
pub(crate) struct FileIndexUpkeep {
    ledger: Ledger,
    clock: Arc<dyn Clock>,
    serials: Arc<Serials>,
    check_wanted: Notify,
}

impl FileIndexUpkeep {
    /// Creates the job for one election.
    pub(crate) fn new(ledger: Ledger, clock: Arc<dyn Clock>, serials: Arc<Serials>) -> Self {
        Self { ledger, clock, serials, check_wanted: Notify::new() }
    }

    /// Has the index compared with the keys and corrected, although it counts as complete.
    pub(crate) fn request_check(&self) {
        self.check_wanted.notify_one();
    }

    /// Runs rounds until `stop` is cancelled.
    pub(crate) async fn run(self: Arc<Self>, stop: CancellationToken) {
        let mut checks = false;
        // Only a change of these records makes a gap or a link obsolete.
        let watches =
            [keys::HISTORY, keys::HORIZON, keys::KEY_RULES, keys::FORMER_KEYS].map(|at| self.ledger.watch(at));
        let mut outcome = Ok(());
        loop {
            let changes = watches.iter().filter(|watch| watch.take_change()).count();
            if changes > 0 || checks || outcome.is_err() {
                let Some(result) = stop.run_until_cancelled(self.round(checks)).await else { return };
                outcome = result;
                checks &= outcome.is_err();
                self.ledger.jobs().record("file index", &outcome);
            }
            tokio::select! {
                () = stop.cancelled() => return,
                () = self.check_wanted.notified() => checks = true,
                () = tokio::time::sleep(if outcome.is_ok() { ROUND_INTERVAL } else { RETRY_DELAY }) => {}
            }
        }
    }

    /// Completes the index, and records that for this election. If `checks` is set, also corrects a complete index.
    pub(crate) async fn round(&self, checks: bool) -> Result<(), Failure> {
        let epoch = self.ledger.epoch();
        let is_complete = State(self.ledger.view()?.as_ref()).is_file_index_complete(epoch)?;
        if !is_complete {
            // An older master leaves these behind.
            self.sweep(keys::FILES, deleted_file, |session, file| forget_deleted_file(session, *file)).await?;
            self.delete_all(keys::USED_NUMBERS, list_of_ended_session).await?;
        }
        if checks || !is_complete {
            let mut shared = HashSet::new();
            while self.correct_keys(&mut shared).await? {}
        }
        let plan = |session: &mut StoreSession| {
            if State(session).number(keys::FILE_INDEX)?.is_none_or(|found| found.record != epoch.0) {
                session.put(keys::FILE_INDEX, encode(&NumberRecord { value: epoch.0 }));
            }
            Ok(())
        };
        self.ledger.transact(plan).await?;
        if !is_complete {
            tracing::info!("the file index is complete");
        }
        self.delete_all(keys::GAPS, expired_gap).await?;
        self.delete_all(keys::FORMER_KEYS, obsolete_link).await
    }

    /// Corrects the faults of one view, and returns whether it had any. `shared` collects the numbers that several keys
    /// had. Nothing shows which of them is the rightful one, so none keeps the number.
    async fn correct_keys(&self, shared: &mut HashSet<u64>) -> Result<bool, Failure> {
        let (mut walk, mut has_faults) = (Walk::new(&self.ledger, keys::KEYS, FaultyFile::select)?, false);
        while let Some(faulty) = walk.next_batch().await? {
            has_faults = true;
            self.ledger.check_free_space()?;
            let plan = |session: &mut StoreSession, batch: &[FaultyFile]| Ok(plan_indexing(session, batch, shared)?);
            let indexed = self.ledger.transact_batches(&faulty, RECORDS_PER_COMMAND, plan).await?;
            let twins: Vec<_> = indexed.into_iter().flat_map(|done| done.result).collect();
            for twin in twins {
                shared.insert(twin.file);
                let number = self.serials.next().await?;
                let plan = |session: &mut StoreSession| plan_renumbering(session, &twin, number, self.clock.unix_ms());
                if self.ledger.transact(plan).await?.result {
                    let (key, old) = (twin.key.as_str(), twin.file);
                    tracing::warn!(key, old, number, "gave a new number to a file that shared its number with another");
                }
            }
        }
        Ok(has_faults)
    }

    /// Deletes the records under `prefix` whose store keys `select` returns.
    async fn delete_all(&self, prefix: &'static [u8], select: Selector<Bytes>) -> Result<(), Failure> {
        self.sweep(prefix, select, |session, at| {
            session.delete(at.clone());
            Ok(())
        })
        .await
    }

    /// Runs `plan` for all that `select` returns for the records under `prefix`.
    async fn sweep<T: Send + Sync + 'static>(
        &self,
        prefix: &'static [u8],
        select: Selector<T>,
        plan: fn(&mut StoreSession, &T) -> Result<(), StateError>,
    ) -> Result<(), Failure> {
        let mut walk = Walk::new(&self.ledger, prefix, select)?;
        while let Some(batch) = walk.next_batch().await? {
            let all =
                |session: &mut StoreSession, part: &[T]| Ok(part.iter().try_for_each(|one| plan(session, one))?);
            self.ledger.transact_batches(&batch, RECORDS_PER_COMMAND, all).await?;
        }
        Ok(())
    }
}

fn deleted_file(state: &State<'_>, at: &Bytes, _: &[u8]) -> Result<Option<u64>, StateError> {
    let file = keys::parse_number(keys::FILES, at).ok_or_else(|| damaged(at, &"invalid file number in the key"))?;
    Ok(state.key_of_file(file)?.is_none().then_some(file))
}

fn list_of_ended_session(state: &State<'_>, at: &Bytes, _: &[u8]) -> Result<Option<Bytes>, StateError> {
    let session = at[keys::USED_NUMBERS.len()..].first_chunk().ok_or_else(|| damaged(at, &"the key has no session"))?;
    Ok((!state.exists(&keys::session(SessionId(u64::from_be_bytes(*session))))?).then(|| at.clone()))
}

fn expired_gap(state: &State<'_>, at: &Bytes, value: &[u8]) -> Result<Option<Bytes>, StateError> {
    Ok(Gap::has_expired(state, at, value)?.then(|| at.clone()))
}

fn obsolete_link(state: &State<'_>, at: &Bytes, _: &[u8]) -> Result<Option<Bytes>, StateError> {
    Ok(state.latest_trace(&FormerKey::decode(at)?)?.is_none().then(|| at.clone()))
}
