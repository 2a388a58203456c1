use std::collections::VecDeque;

use cairn_client::ClientError;
use cairn_proto::records::Key;

use super::change::describe_failure;

/// The maximum number of failures kept in memory. Every failure is also logged.
const FAILURE_LIMIT: usize = 1000;

/// Acknowledged changes that the masters did not apply. Each failure is reported once by `fsync` of the file and once
/// by `fsync` of the directory. Unmounting lists all failures.
#[derive(Debug, Default)]
pub(super) struct Failures {
    latest: VecDeque<Failure>,
    /// The first failure since the last `fsync` of the directory.
    for_directory: Option<ClientError>,
}

#[derive(Debug)]
struct Failure {
    key: Key,
    error: ClientError,
    /// The key whose next `fsync` reports the failure.
    report_to: Option<Key>,
}

impl Failures {
    pub(super) fn add(&mut self, key: Key, error: ClientError) {
        if self.latest.len() == FAILURE_LIMIT {
            self.latest.pop_front();
        }
        self.for_directory.get_or_insert_with(|| error.clone());
        self.latest.push_back(Failure { report_to: Some(key.clone()), key, error });
    }

    /// Returns the first failure that `fsync` of the directory has not reported.
    pub(super) fn take_for_directory(&mut self) -> Option<ClientError> {
        self.for_directory.take()
    }

    /// Returns the first failed attribute change that `fsync` of `key` has not reported, and marks all as reported.
    pub(super) fn take_for_key(&mut self, key: &Key) -> Option<ClientError> {
        let mut first = None;
        for failure in &mut self.latest {
            if failure.report_to.take_if(|report_to| report_to == key).is_some() {
                first.get_or_insert_with(|| failure.error.clone());
            }
        }
        first
    }

    /// Moves unreported failures from `from` to `to`, and drops the failures of the replaced file.
    pub(super) fn rename(&mut self, from: &Key, to: &Key) {
        for failure in &mut self.latest {
            match &failure.report_to {
                Some(key) if key == from => failure.report_to = Some(to.clone()),
                Some(key) if key == to => failure.report_to = None,
                _ => {}
            }
        }
    }

    /// Moves the unreported failures of the keys that start with `from` to the same keys below `to`.
    pub(super) fn rename_directory(&mut self, from: &Key, to: &Key) {
        for failure in &mut self.latest {
            if let Some(rest) = failure.report_to.as_ref().and_then(|key| key.as_str().strip_prefix(from.as_str())) {
                failure.report_to = Key::try_from(format!("{to}{rest}")).ok();
            }
        }
    }

    /// Lists the recorded failures, oldest first.
    pub(super) fn list(&self) -> impl Iterator<Item = (Key, ClientError)> {
        self.latest.iter().map(|failure| (failure.key.clone(), describe_failure(failure.error.to_string())))
    }
}
