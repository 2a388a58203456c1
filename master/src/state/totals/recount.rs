//! Compares the totals and indexes with the records of one view, and plans their correction.
//!
//! Commands add their changes even to incomplete totals. So the difference in one view is the difference in all later
//! ones, and writers need not pause.

use bytes::Bytes;

use super::Totals;
use super::derivation::{COUNTED, DECODED, Derivation};
use crate::state::derived::Derived;
use crate::state::failure::StateError;
use crate::state::trim::{partly_used_segment, request_trim};
use crate::state::{State, keys};
use crate::store::{Epoch, StoreSession};

/// Number of records that one step reads.
const STEP_RECORDS: usize = 1024;
/// The prefixes of the index entries.
const ENTRIES: [&[u8]; 2] = [keys::INDEXES, keys::PARTIAL_USES];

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
    Records,
    CountEntries,
    FindStaleEntries,
}

fn source_prefixes() -> impl Iterator<Item = &'static [u8]> {
    DECODED.into_iter().chain(COUNTED.map(|(prefix, _)| prefix))
}

impl Recount {
    /// Returns whether a difference would be a fault, and not the work of a pending build.
    pub(crate) fn must_agree(state: &State<'_>) -> Result<bool, StateError> {
        Ok(state.has_totals()? && Derived::PartialUses.is_complete(state)? && !state.exists(keys::RELABELLED)?)
    }

    /// Reads the next records, and returns the index entries that are missing or stale. Returns `None` at the end.
    pub(crate) fn step(&mut self, state: &State<'_>) -> Result<Option<Vec<Bytes>>, StateError> {
        let search = (self.stored_entries > self.confirmed_entries).then_some(Phase::FindStaleEntries);
        let of_entries =
            [Phase::CountEntries].into_iter().chain(search).flat_map(|phase| ENTRIES.map(|at| (phase, at)));
        let mut phases = source_prefixes().map(|at| (Phase::Records, at)).chain(of_entries);
        let Some((phase, prefix)) = phases.nth(self.phase) else { return Ok(None) };
        let page = state.page(prefix, &self.next, STEP_RECORDS)?;
        let (mut derivation, mut wrong) = (Derivation::new(*state, *state), Vec::new());
        match phase {
            Phase::Records => {
                // An older master has requested no trims, so even the partial uses that exist are written again.
                let lacks_requests = !Derived::PartialUses.is_complete(state)?;
                derivation.totals = std::mem::take(&mut self.actual);
                page.iter().try_for_each(|(at, found)| derivation.add(at, &found.record))?;
                self.actual = derivation.totals;
                for entry in derivation.entries {
                    let exists = state.exists(&entry)?;
                    self.confirmed_entries += u64::from(exists);
                    if !exists || (lacks_requests && entry.starts_with(keys::PARTIAL_USES)) {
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
        self.next = page.get(STEP_RECORDS - 1).map_or_default(|(last, _)| keys::successor(last));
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

/// Writes or deletes each of the index `entries`, according to the current records. A partial use also gets a
/// request for a trim.
pub(crate) fn plan_entries(session: &mut StoreSession, entries: &[Bytes]) -> Result<(), StateError> {
    let mut derivation = Derivation::new(State(session), State(session.view()));
    let implied = entries.iter().map(|entry| derivation.implies(entry)).collect::<Result<Vec<_>, _>>()?;
    for (entry, is_implied) in entries.iter().zip(implied) {
        if is_implied {
            session.put(entry.clone(), Bytes::new());
            if let Some(segment) = partly_used_segment(entry) {
                request_trim(session, segment);
            }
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
        mark_complete(session, epoch);
        if State(session).version(keys::RELABELLED)? == finding.relabelled_version {
            session.delete(keys::RELABELLED);
        }
    }
    Ok(())
}

/// Records that the master of `epoch` maintains the totals and indexes, if they are complete or there is nothing to
/// count. Returns false if they need a build.
pub(crate) fn plan_election(session: &mut StoreSession, epoch: Epoch) -> Result<bool, StateError> {
    let mut is_complete = true;
    for kind in [Derived::Totals, Derived::PartialUses] {
        is_complete &= kind.plan_renewal(session, epoch)?;
    }
    if !is_complete && is_empty(State(session.view()))? {
        mark_complete(session, epoch);
        is_complete = true;
    }
    Ok(is_complete && !State(session.view()).exists(keys::RELABELLED)?)
}

fn mark_complete(session: &mut StoreSession, epoch: Epoch) {
    Derived::Totals.mark_complete(session, epoch);
    Derived::PartialUses.mark_complete(session, epoch);
}

fn is_empty(state: State<'_>) -> Result<bool, StateError> {
    for prefix in source_prefixes().chain(ENTRIES) {
        if !state.page(prefix, prefix, 1)?.is_empty() {
            return Ok(false);
        }
    }
    Ok(state.recorded_totals()? == Totals::default())
}
