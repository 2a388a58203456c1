//! Results and exit codes of the backup commands.

use serde::Serialize;

use crate::cli::output::{ExitStatus, Failure, console};
use crate::client::ClientError;

/// Most keys in one array of the JSON output. Standard error names all of them.
const LISTED_KEYS_LIMIT: usize = 10_000;

/// Adds a key to an array of the JSON output, unless the array is full.
pub(super) fn list_key(keys: &mut Vec<String>, key: &str) {
    if keys.len() < LISTED_KEYS_LIMIT {
        keys.push(key.to_owned());
    }
}

/// Prints the result and returns `status`. A closed pipe does not turn a failure into exit code 0.
pub(super) fn finish(
    as_json: bool,
    result: &impl Serialize,
    text: impl FnOnce() -> String,
    status: ExitStatus,
) -> Result<ExitStatus, Failure> {
    match console::answer(as_json, result, text) {
        Err(failure) if !failure.is_closed_pipe() => Err(failure),
        _ => Ok(status),
    }
}

/// Returns true if the error ends a run, because every further key would wait for the same failure.
pub(super) fn affects_every_key(error: &ClientError) -> bool {
    matches!(
        error,
        ClientError::Unreachable { .. } | ClientError::Unavailable { .. } | ClientError::NotAuthenticated { .. }
    )
}

/// Returns the more serious of two statuses. "Exists" ranks lowest, so that it never hides a file that is missing.
pub(super) fn more_serious(one: ExitStatus, other: ExitStatus) -> ExitStatus {
    let rank = |status: &ExitStatus| match status {
        ExitStatus::Done => 0,
        ExitStatus::Exists => 1,
        ExitStatus::NotFound => 2,
        ExitStatus::NotReady => 3,
        ExitStatus::Usage => 4,
        ExitStatus::Failed => 5,
        ExitStatus::Unreachable => 6,
    };
    std::cmp::max_by_key(one, other, rank)
}
