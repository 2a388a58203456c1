//! Messages, and the errors that end an operation or concern only one key.

use std::fmt;
use std::path::PathBuf;

use cairn_client::ClientError;
use cairn_report::Failure;

/// Maximum number of keys in one array of a report. Every key still gets its own message.
const LISTED_KEYS_LIMIT: usize = 10_000;

/// Receives each message that does not end an operation, such as `backup verify: ...`.
pub(crate) type Notify = fn(fmt::Arguments<'_>);

/// Returns the error for a target, a list, a copy or a configuration that is missing, damaged or wrong.
pub(crate) fn unusable(path: impl Into<PathBuf>, why: impl Into<String>) -> Failure {
    Failure::Backup { path: path.into(), why: why.into() }
}

/// Returns true if the error would recur for every remaining key, so the command should stop.
pub(crate) fn affects_every_key(error: &ClientError) -> bool {
    matches!(
        error,
        ClientError::Unreachable { .. } | ClientError::Unavailable { .. } | ClientError::NotAuthenticated { .. }
    )
}

/// Returns whether a restore must stop instead of reporting `error` for one key.
pub(crate) fn ends_restore(error: &Failure) -> bool {
    match error {
        Failure::Client(error) => affects_every_key(error),
        other => matches!(other, Failure::NotReady(_) | Failure::Command { .. }),
    }
}

/// Adds a failed key to an array of a report, unless the array is full.
pub(crate) fn push_key_bounded(keys: &mut Vec<String>, key: &str) {
    if keys.len() < LISTED_KEYS_LIMIT {
        keys.push(key.to_owned());
    }
}
