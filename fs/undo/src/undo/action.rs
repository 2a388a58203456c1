//! The steps of an undo, and their application. Each step has a precondition, so it never replaces later work.

use std::collections::HashSet;

use cairn_client::{Client, ClientError, DirectoryChange, NameChange, NameChangeKind, StampedChange};
use cairn_proto::records::{AttributeMask, Attributes, ChangeTime, Key, KeyEntry, Precondition, parent_markers};
use cairn_proto::security::Right;
use cairn_report::{ExitStatus, Failure, KeyLoop, Reporter, plural};
use futures_util::stream;

use crate::key_streams::{CONCURRENT_KEYS, is_marker};
use crate::parents::{ParentRestorer, restore_key, span_at};

/// Number of actions whose directories are examined together.
const BATCH_ACTIONS: usize = 1000;

/// The order of actions. Quota is freed before it is used, and a directory protects its files from the start.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Phase {
    Delete,
    Directories,
    Move,
    /// A database must not appear before its journals.
    Journals,
    Files,
    /// Replaces or deletes keys whose files have returned elsewhere as copies.
    Vacate,
    /// Removes or opens directories, innermost first.
    Finish,
}

#[derive(Debug, Clone)]
pub(super) enum Operation {
    /// Restores the former version over this entry, if any.
    Restore(Option<KeyEntry>),
    /// Renames this file or directory to the action's key.
    Move(Key),
    /// Sets attributes of the file with this number, whatever its contents are by then.
    Attributes(u64, Attributes, AttributeMask),
    Delete(KeyEntry),
}

#[derive(Debug, Clone)]
pub struct Action {
    pub key: Key,
    /// The log index of the state that the key gets back.
    pub(super) index: u64,
    pub(super) phase: Phase,
    pub(super) operation: Operation,
    /// The keys whose earlier actions must have succeeded, apart from this key and its directories.
    pub(super) requires: Vec<Key>,
}

impl Action {
    pub(super) fn verb(&self) -> &'static str {
        match self.operation {
            Operation::Restore(None) => "restore",
            Operation::Restore(Some(_)) => "replace",
            Operation::Move(_) => "move",
            Operation::Attributes(..) => "reset",
            Operation::Delete(_) => "delete",
        }
    }

    pub fn source(&self) -> Option<&Key> {
        if let Operation::Move(source) = &self.operation { Some(source) } else { None }
    }

    pub(super) fn removes_contents(&self) -> bool {
        matches!(self.operation, Operation::Restore(Some(old)) | Operation::Delete(old) if old.size_bytes > 0)
    }

    /// Returns the position in the order of actions. Those with the same rank may run concurrently.
    pub(super) fn rank(&self) -> (Phase, usize) {
        let depth = || parent_markers(self.key.as_str()).count();
        match self.phase {
            Phase::Directories => (self.phase, depth()),
            Phase::Finish => (self.phase, usize::MAX - depth()),
            phase => (phase, 0),
        }
    }

    /// Fails if a right or `worm` forbids the action.
    pub(super) async fn check(&self, client: &Client) -> Result<(), ClientError> {
        if let Some(source) = self.source() {
            client.check_rights(source, &[Right::Delete]).await?;
        }
        match self.operation {
            Operation::Restore(Some(_)) => client.check_replace(&self.key, "undo the change").await,
            Operation::Delete(_) => client.check_rights(&self.key, &[Right::Delete]).await,
            _ => client.check_rights(&self.key, &[Right::Write]).await,
        }
    }

    async fn run(&self, client: &Client, reporter: &dyn Reporter) -> Result<(), ClientError> {
        let key = &self.key;
        let is_done = |outcome, why: &str| match outcome {
            DirectoryChange::Done => Ok(()),
            _ => Err(ClientError::Refused { what: "change the directory", why: why.to_owned() }),
        };
        match &self.operation {
            Operation::Restore(old) => {
                let unchanged = old.map_or(Precondition::Absent, |old| Precondition::Blob(old.blob));
                restore_key(client, reporter, key, self.index, unchanged).await.map(drop)
            }
            Operation::Move(source) if is_marker(key) => is_done(
                client.rename_directory_into(source, key, true, None).await?,
                "it is too large; start and upgrade all masters",
            ),
            Operation::Move(source) => client.rename_into(source, key, true, None).await,
            &Operation::Attributes(file, attributes, mask) => {
                let change = NameChange { kind: NameChangeKind::Attributes(key.clone(), attributes), file, serial: 0 };
                client
                    .change_names_masked(&[(StampedChange { change, changed: ChangeTime::default() }, mask)])
                    .await
                    .into_iter()
                    .collect()
            }
            Operation::Delete(_) if is_marker(key) => {
                is_done(client.remove_directory(key).await?, "it has other files, and stays")
            }
            Operation::Delete(old) => client.delete(key, Precondition::Blob(old.blob)).await,
        }
    }
}

/// Applies `actions`, which are sorted by rank, and reports each failure. Returns the failed keys and the exit code.
pub async fn apply<'a>(
    client: &Client,
    parents: &ParentRestorer<'_>,
    actions: &'a [Action],
) -> Result<(HashSet<&'a str>, ExitStatus), Failure> {
    let (mut failed, mut key_loop) = (HashSet::new(), KeyLoop::new(parents.reporter, "undo", CONCURRENT_KEYS));
    let mut progress = parents.reporter.counter(&format!("of {} done", plural(actions.len() as u64, "step")));
    for batch in actions.chunk_by(|one, next| one.rank() == next.rank()).flat_map(|rank| rank.chunks(BATCH_ACTIONS)) {
        let arrivals =
            batch.iter().filter(|action| matches!(action.operation, Operation::Restore(None) | Operation::Move(_)));
        let arrivals: Vec<_> = arrivals.map(|action| (action.key.clone(), span_at(action.index))).collect();
        let failed_parents = parents.restore(&arrivals).await;
        let run = async |_: &&str, action: &Action| {
            let mut required =
                action.requires.iter().chain([&action.key]).map(Key::as_str).chain(parent_markers(action.key.as_str()));
            if let Some(other) = required.find(|other| failed.contains(other)) {
                return Err(ClientError::Refused {
                    what: "undo the change",
                    why: format!("{other:?} must return first"),
                });
            }
            failed_parents.check(&action.key)?;
            action.run(client, parents.reporter).await
        };
        let mut failures = Vec::new();
        let count = |key: &&'a str, result: Result<(), ClientError>| {
            progress.advance(1);
            failures.extend(result.is_err().then_some(*key));
            let why = "the key changed after the preview, and stays as it is; run the command again";
            result.map_err(|error| Failure::of_conditional_change(error, why))
        };
        key_loop.run(stream::iter(batch.iter().map(|action| (action.key.as_str(), action))), run, count).await?;
        failed.extend(failures);
    }
    Ok((failed, key_loop.status()))
}
