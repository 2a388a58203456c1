use bytes::Bytes;

use super::reporter::Problem;
use crate::state::failure::StateError;
use crate::state::{Stored, keys};

/// Number of records read at a time.
pub(super) const RECORDS_PER_PAGE: usize = 1_024;

/// The result of checking one page of records.
#[derive(Debug, Default)]
pub(super) struct CheckedPage {
    pub(super) problems: Vec<Problem>,
    pub(super) records: u64,
    /// The start key of the next page, or `None` after the last page.
    pub(super) next: Option<Bytes>,
}

impl CheckedPage {
    pub(super) fn of(page: &[(Bytes, Stored<Bytes>)]) -> Self {
        let last = page.last().filter(|_| page.len() == RECORDS_PER_PAGE);
        Self { records: page.len() as u64, next: last.map(|(last, _)| keys::successor(last)), ..Self::default() }
    }

    /// Records a damaged record as a problem, so that the check continues. Propagates other errors.
    pub(super) fn record_damage(&mut self, outcome: Result<(), StateError>) -> Result<(), StateError> {
        match outcome {
            Err(StateError::Damaged(damaged)) => self.problems.push(damaged.into()),
            other => other?,
        }
        Ok(())
    }
}
