//! A linearizability checker for histories of gets, puts and appends.
//!
//! A history is linearizable if each operation can take effect atomically at some point between its request and its
//! response, such that every get returns the current value. An operation without a response may take effect at any time
//! after its request, or never.
//!
//! Keys are independent, so each key is checked separately, using the algorithm of Wing and Gong with Lowe's cache of
//! visited states.

mod key_search;
#[cfg(test)]
mod model_tests;
#[cfg(test)]
mod tests;
mod values;
mod write_position;

use std::collections::BTreeMap;

use crate::history::{Action, Operation};
use key_search::KeySearch;

/// The step budget per key that tests use. Exhausting it takes a few seconds.
pub const STEPS_LIMIT: u64 = 20_000_000;

/// The reason why a history failed the linearizability check.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum NotLinearizable {
    /// No order of the operations on a key is consistent with the responses.
    #[error("key {key:?} is not linearizable: ordered {explained} of {total} operations, but cannot place {stuck}")]
    Violation {
        /// The key with the violation.
        key: String,
        /// The length of the longest consistent order that was found.
        explained: usize,
        /// The number of operations in the search.
        total: usize,
        /// The operation that had to come next but could not be placed.
        stuck: String,
    },
    /// The search exhausted its step budget, so the result is inconclusive.
    #[error("key {key:?}: gave up the search over {total} operations after {steps} steps")]
    OutOfSteps {
        /// The key that was being checked.
        key: String,
        /// The number of operations in the search.
        total: usize,
        /// The number of steps taken.
        steps: u64,
    },
}

/// Checks that a history is linearizable, using at most `steps_limit` search steps per key.
pub fn check(operations: &[Operation], steps_limit: u64) -> Result<(), NotLinearizable> {
    let mut keys: BTreeMap<&str, Vec<&Operation>> = BTreeMap::new();
    for operation in operations {
        keys.entry(&operation.key).or_default().push(operation);
    }
    keys.into_iter().try_for_each(|(key, operations)| KeySearch::new(key, relevant(&operations)).run(steps_limit))
}

/// Filters out operations that cannot affect the result: gets without a response, and writes without a response that no
/// get observed. A valid order remains valid without such writes.
fn relevant<'h>(operations: &[&'h Operation]) -> Vec<&'h Operation> {
    let seen: Vec<&[u8]> = operations
        .iter()
        .filter_map(|operation| operation.response.as_ref())
        .map(|response| &*response.value)
        .collect();
    let was_seen = |written: &[u8]| seen.iter().any(|value| contains(value, written));
    let matters = |operation: &&Operation| match (&operation.response, &operation.action) {
        (Some(_), _) => true,
        (None, Action::Get) => false,
        (None, Action::Put(written)) => written.is_empty() || was_seen(written),
        (None, Action::Append(written)) => was_seen(written),
    };
    let mut relevant: Vec<&Operation> = operations.iter().copied().filter(|operation| matters(operation)).collect();
    relevant.sort_by_key(|operation| operation.invoked_at);
    relevant
}

fn contains(value: &[u8], part: &[u8]) -> bool {
    memchr::memmem::find(value, part).is_some()
}
