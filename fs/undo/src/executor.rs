//! Applies the actions of `undo`, `revert -r` and `undelete`, batch by batch.
//!
//! It continues after a key fails, but skips each action that would then expose or lose a file.

use std::collections::BTreeSet;

use cairn_client::{Client, ClientError};
use cairn_proto::records::{Key, parent_markers};
use cairn_report::{Counter, ExitStatus, Failure, KeyLoop, Reporter, stops_every_command};
use futures_util::StreamExt;

use crate::action::{Action, Outcome};
use crate::decision::Conflict;
use crate::key_streams::{CONCURRENT_KEYS, concurrently};
use crate::parents::{FailedParents, ParentRestorer};
use crate::settings::SettingCounts;

/// Number of failed keys at which a command stops, because they are all kept in memory.
const FAILED_KEYS_LIMIT: usize = 10_000;

/// The result of applying all batches.
#[derive(Debug, Clone, Copy)]
pub struct Applied {
    pub failed_keys: u64,
    pub settings: SettingCounts,
    /// The exit code of the last failed key, or success.
    pub status: ExitStatus,
}

/// The state of one command between its batches.
pub(crate) struct Executor<'a> {
    client: &'a Client,
    reporter: &'a dyn Reporter,
    pub(crate) parents: ParentRestorer<'a>,
    /// Called when the first action has changed a key, or has an unknown outcome.
    pub(crate) on_first_change: Option<Box<dyn FnOnce() + Send + Sync + 'a>>,
    key_loop: KeyLoop<'a>,
    progress: Box<dyn Counter>,
    failed: BTreeSet<String>,
    /// The failed keys that exist. Their directories must not become more open.
    remaining: BTreeSet<String>,
}

impl<'a> Executor<'a> {
    /// Starts the work of `command`, whose progress is shown as a number of `subject`.
    pub(crate) fn new(client: &'a Client, reporter: &'a dyn Reporter, command: &'static str, subject: &str) -> Self {
        Self {
            client,
            reporter,
            parents: ParentRestorer::new(client, reporter),
            on_first_change: None,
            key_loop: KeyLoop::new(reporter, command, CONCURRENT_KEYS),
            progress: reporter.counter(subject),
            failed: BTreeSet::new(),
            remaining: BTreeSet::new(),
        }
    }

    /// Like [`Self::run`], but first restores the missing directories above the arriving keys.
    pub(crate) async fn run_with_parents(&mut self, batch: &[Action]) -> Result<Vec<Outcome>, Failure> {
        let arrivals: Vec<_> = batch
            .iter()
            .filter(|action| action.arrives())
            .map(|action| (action.key.clone(), action.span.clone()))
            .collect();
        let failed_parents = self.parents.restore(&arrivals).await;
        self.run_below(batch, &failed_parents).await
    }

    /// Runs actions that do not depend on each other. Reports each failure, and returns the outcomes in their order.
    pub(crate) async fn run(&mut self, batch: &[Action]) -> Result<Vec<Outcome>, Failure> {
        self.run_below(batch, &FailedParents::default()).await
    }

    async fn run_below(&mut self, batch: &[Action], failed_parents: &FailedParents) -> Result<Vec<Outcome>, Failure> {
        let (client, reporter, mut work) = (self.client, self.reporter, Vec::new());
        for (position, action) in batch.iter().enumerate() {
            let checked = failed_parents.check(&action.key).and_then(|()| self.check(action));
            work.push(async move {
                let result = if let Err(error) = checked { Err(error) } else { action.run(client, reporter).await };
                (position, result)
            });
        }
        let (mut results, mut outcomes) = (concurrently(work), vec![Outcome::Failed; batch.len()]);
        while let Some((position, result)) = results.next().await {
            let action = &batch[position];
            let may_have_changed = matches!(result, Ok(Outcome::Done { .. }) | Err(ClientError::OutcomeUnknown { .. }));
            if let Some(announce) = self.on_first_change.take_if(|_| may_have_changed) {
                announce();
            }
            match result {
                Ok(outcome) => {
                    self.progress.advance(usize::from(action.is_final && outcome != Outcome::Skipped));
                    outcomes[position] = outcome;
                }
                Err(error) => self.fail(&action.key, !action.arrives(), error)?,
            }
        }
        Ok(outcomes)
    }

    /// Fails if `action` depends on a key that has failed.
    fn check(&self, action: &Action) -> Result<(), ClientError> {
        let key = action.key.as_str();
        let above = parent_markers(key).filter(|_| !action.deletes());
        let earlier =
            action.requires.iter().map(Key::as_str).chain([key]).chain(above).find(|it| self.failed.contains(*it));
        let below = || {
            let next = self.remaining.range(key.to_owned()..).next().map(String::as_str);
            next.filter(|other| action.opens_directory && other.starts_with(key))
        };
        let Some(other) = earlier.or_else(below) else { return Ok(()) };
        Err(ClientError::Refused { what: "change the key", why: format!("{other:?} must return first") })
    }

    /// Reports the first failure of `key`. Fails if the command must stop.
    pub(crate) fn fail(&mut self, key: &Key, exists: bool, error: ClientError) -> Result<(), Failure> {
        self.remaining.extend(exists.then(|| key.to_string()));
        if self.failed.insert(key.to_string()) || stops_every_command(&error) {
            let why = "another client changed the key meanwhile, so it stays as it is; stop that client and resume";
            self.key_loop.fail(key.as_str(), Failure::of_conditional_change(error, why))?;
        }
        self.check_failed_keys()
    }

    /// Reports a missing key that cannot return. Fails if the command must stop.
    pub(crate) fn refuse(&mut self, key: &Key, conflict: Conflict) -> Result<(), Failure> {
        self.failed.insert(key.to_string());
        self.key_loop.fail(key.as_str(), Failure::Incomplete(format!("the key {conflict}")))?;
        self.check_failed_keys()
    }

    fn check_failed_keys(&self) -> Result<(), Failure> {
        match self.failed.len() {
            ..FAILED_KEYS_LIMIT => Ok(()),
            count => Err(Failure::new(
                self.key_loop.status(),
                format!("stopped after {count} failed keys; see their errors"),
            )),
        }
    }

    /// Returns the result so far.
    pub(crate) fn applied(&self) -> Applied {
        let (failed_keys, status) = (self.key_loop.failed_keys(), self.key_loop.status());
        Applied { failed_keys, settings: self.parents.settings.counts(), status }
    }
}
