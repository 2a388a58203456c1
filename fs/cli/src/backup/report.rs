//! Results and exit codes of the backup commands.

use cairn_client::ClientError;
use serde::Serialize;

use crate::output::{ExitStatus, Failure, console};

/// Maximum number of keys in one array of the JSON output. All keys are still reported on standard error.
const LISTED_KEYS_LIMIT: usize = 10_000;

/// Adds a key to an array of the JSON output, unless the array is full.
pub(super) fn push_key_bounded(keys: &mut Vec<String>, key: &str) {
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
    match console::print_result(as_json, result, text) {
        Err(failure) if !failure.is_closed_pipe() => Err(failure),
        _ => Ok(status),
    }
}

/// Returns true if the error would recur for every remaining key, so the command should stop.
pub(super) fn affects_every_key(error: &ClientError) -> bool {
    matches!(
        error,
        ClientError::Unreachable { .. } | ClientError::Unavailable { .. } | ClientError::NotAuthenticated { .. }
    )
}

/// Returns the more serious of two statuses. `Exists` is the least serious failure, so it never hides a missing file.
pub(super) fn worst_status(one: ExitStatus, other: ExitStatus) -> ExitStatus {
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
