//! Compares the totals and indexes with the records of one view, and plans their correction.
//!
//! Commands add their changes even to incomplete totals. So the difference in one view is the difference in all later
//! ones, and writers need not pause.

use bytes::Bytes;

use super::derivation::{COUNTED, DECODED, Derivation};
use super::{Totals, unless_damaged};
use crate::state::failure::StateError;
use crate::state::records::NumberRecord;
use crate::state::{State, encode, keys};
use crate::store::{Epoch, StoreSession};

/// Number of records that one step reads.
const STEP_RECORDS: usize = 1024;

/// A comparison in progress. All its steps must get the same view.
#[derive(Debug, Default)]
pub(crate) struct Recount {
    phase: usize,
    next: Bytes,
    actual: Totals,
    /// The number of entries that follow from a record and exist, and the number of all entries.
    confirmed_entries: u64,
    stored_entries: u64,
    /// The number of records that have been read.
    pub records: u64,
}

/// The result of a comparison of the totals.
#[derive(Debug, Clone)]
pub(crate) struct Finding {
    /// What the recorded totals lack.
    pub difference: Totals,
    state_version: Option<u64>,
    relabelled_version: Option<u64>,
}

#[derive(Clone, Copy)]
enum Phase {
    Records(&'static [u8]),
    CountEntries,
    FindStaleEntries,
}

fn source_prefixes() -> impl Iterator<Item = &'static [u8]> {
    DECODED.into_iter().chain(COUNTED.map(|(prefix, _)| prefix))
}

impl Recount {
    /// Returns whether a difference would be a fault, and not the work of a pending build.
    pub(crate) fn must_agree(state: &State<'_>) -> Result<bool, StateError> {
        Ok(state.has_totals()? && !state.exists(keys::RELABELLED)?)
    }

    /// Reads the next records, and returns the index entries that are missing or stale. Returns `None` at the end.
    pub(crate) fn step(&mut self, state: &State<'_>) -> Result<Option<Vec<Bytes>>, StateError> {
        let search = (self.stored_entries > self.confirmed_entries).then_some(Phase::FindStaleEntries);
        let mut phases = source_prefixes().map(Phase::Records).chain([Phase::CountEntries]).chain(search);
        let Some(phase) = phases.nth(self.phase) else { return Ok(None) };
        let prefix = if let Phase::Records(prefix) = phase { prefix } else { keys::INDEXES };
        let page = state.page(prefix, &self.next, STEP_RECORDS)?;
        let (mut derivation, mut wrong) = (Derivation::new(*state, *state), Vec::new());
        match phase {
            Phase::Records(_) => {
                derivation.totals = std::mem::take(&mut self.actual);
                page.iter().try_for_each(|(at, found)| derivation.add(at, &found.record))?;
                self.actual = derivation.totals;
                for entry in derivation.entries {
                    if state.exists(&entry)? {
                        self.confirmed_entries += 1;
                    } else {
                        wrong.push(entry);
                    }
                }
                // One command then has all entries of a record, and reads the record once.
                wrong.sort_by_key(|entry| entry.last_chunk::<16>().copied());
            }
            Phase::CountEntries => self.stored_entries += page.len() as u64,
            Phase::FindStaleEntries => {
                for (entry, _) in &page {
                    if !derivation.implies(entry)? {
                        wrong.push(entry.clone());
                    }
                }
            }
        }
        self.records += page.len() as u64;
        self.next = page.get(STEP_RECORDS - 1).map(|(last, _)| keys::successor(last)).unwrap_or_default();
        self.phase += usize::from(self.next.is_empty());
        Ok(Some(wrong))
    }

    /// Compares the totals, after the last step.
    pub(crate) fn finish(self, state: &State<'_>) -> Result<Finding, StateError> {
        Ok(Finding {
            difference: self.actual.minus(state.recorded_totals()?),
            state_version: state.version(keys::TOTALS_STATE)?,
            relabelled_version: state.version(keys::RELABELLED)?,
        })
    }
}

/// Writes or deletes each of the index `entries`, according to the current records.
pub(crate) fn plan_entries(session: &mut StoreSession, entries: &[Bytes]) -> Result<(), StateError> {
    let mut derivation = Derivation::new(State(session), State(session.view()));
    let implied = entries.iter().map(|entry| derivation.implies(entry)).collect::<Result<Vec<_>, _>>()?;
    for (entry, is_implied) in entries.iter().zip(implied) {
        if is_implied {
            session.put(entry.clone(), Bytes::new());
        } else {
            session.delete(entry.clone());
        }
    }
    Ok(())
}

/// Corrects the totals and marks them as complete, unless another correction has applied since the finding's view.
pub(crate) fn plan_correction(session: &mut StoreSession, finding: &Finding, epoch: Epoch) -> Result<(), StateError> {
    if State(session).version(keys::TOTALS_STATE)? == finding.state_version {
        finding.difference.clone().plan_addition(session);
        session.put(keys::TOTALS_STATE, encode(&NumberRecord { value: epoch.0 }));
        if State(session).version(keys::RELABELLED)? == finding.relabelled_version {
            session.delete(keys::RELABELLED);
        }
    }
    Ok(())
}

/// Records that the master of `epoch` maintains the totals, if they are complete or there is nothing to count.
pub(crate) fn plan_election(session: &mut StoreSession, epoch: Epoch) -> Result<(), StateError> {
    let recorded = unless_damaged(State(session).number(keys::TOTALS_STATE))?.flatten().map(|found| found.record);
    let state = State(session.view());
    if recorded != Some(epoch.0) && (state.has_totals()? || is_empty(state)?) {
        session.put(keys::TOTALS_STATE, encode(&NumberRecord { value: epoch.0 }));
    }
    Ok(())
}

fn is_empty(state: State<'_>) -> Result<bool, StateError> {
    for prefix in source_prefixes().chain([keys::INDEXES]) {
        if !state.page(prefix, prefix, 1)?.is_empty() {
            return Ok(false);
        }
    }
    Ok(state.recorded_totals()? == Totals::default())
}
