//! Restores deleted files and unfinished versions. Only the latter can replace a file, and only on request.

use std::collections::{HashMap, HashSet};

use cairn_client::{Client, ClientError, FormerKeys, Key, KeyVersion, Point, Scope};
use cairn_proto::records::{StampedEntry, literal_start};
use cairn_report::{ExitStatus, Failure, Reporter, plural};
use futures_util::{StreamExt, TryStreamExt};
use serde::Serialize;

use crate::action::{Action, Operation, Outcome, Phase};
use crate::decision::{Conflict, Extent, KeyCase, LONE_JOURNAL, Obstacles, decide};
use crate::deleted_files::DeletedFiles;
use crate::exactness::Exactness;
use crate::executor::Executor;
use crate::journals::{database_versions, is_stale_journal};
use crate::key_streams::{Keys, concurrently, former_keys, is_marker, parents_first};
use crate::namesakes::{find_taken_names, namesake_of};
use crate::parents::{Span, span_at, span_of};
use crate::settings::SettingCounts;
use crate::states::{Comparison, HeldState};

const NEWER_FILE: Conflict = "has changed since its unfinished version was saved; see cairn versions and cairn revert";
const DATABASE: Conflict =
    "is a SQLite database, whose unfinished version may end within a transaction; see cairn versions and cairn revert";

/// The wanted state of a key.
struct Deleted {
    span: Span,
    entry: Option<StampedEntry>,
    /// The number of the unfinished version that has this state.
    unfinished: Option<u64>,
    /// The file that the unfinished version replaces. Otherwise the key is missing.
    replaced: Option<StampedEntry>,
}

impl From<KeyVersion> for Deleted {
    fn from(version: KeyVersion) -> Self {
        let (entry, details) = (Some(version.entry), version.unfinished.as_ref());
        let span = if details.is_some() { version.uncommitted_span() } else { span_of(&version) };
        Self { span, entry, unfinished: details.map(|_| version.since_index), replaced: details.and_then(|it| it.file) }
    }
}

impl Deleted {
    /// Returns the action for `key`. `databases` has the replaced files that are SQLite databases.
    fn plan(self, key: &Key, obstacles: &Obstacles, databases: &HashSet<Key>) -> Result<Option<Action>, Conflict> {
        let Self { span, entry, unfinished, replaced } = self;
        let action = match entry.zip(replaced) {
            None => decide(&KeyCase::new(key, span, [entry, None], Extent::MissingKeys), obstacles)?,
            Some(_) if obstacles.lone_journals.contains(key) => return Err(LONE_JOURNAL),
            Some(_) if databases.contains(key) => return Err(DATABASE),
            Some((saved, file)) if is_newer(&file, &saved) => return Err(NEWER_FILE),
            Some((_, file)) => {
                let restore = Operation::Restore(Some(file.entry));
                Some(Action::new(key.clone(), span, Phase::of(key, entry, replaced), restore))
            }
        };
        Ok(action.map(|action| Action { unfinished, ..action }))
    }
}

/// Returns whether `file` may have later work than `saved`. A version from a backup has a new serial, but its old time.
pub(crate) fn is_newer(file: &StampedEntry, saved: &StampedEntry) -> bool {
    let mtime = |it: &StampedEntry| (it.entry.attributes.mtime_seconds, it.entry.attributes.mtime_nanoseconds);
    file.entry.serial > saved.entry.serial || mtime(file) > mtime(saved)
}

/// The output of `undelete --json`.
#[derive(Debug, Default, Serialize)]
pub struct UndeleteReport {
    pub restored_files: u64,
    pub restored_bytes: u64,
    /// Keys that were created or restored by another client after they were listed.
    pub existing_files: u64,
    pub failed_files: u64,
    /// Journals that would have damaged their SQLite databases.
    pub skipped_journals: u64,
    #[serde(flatten)]
    pub settings: SettingCounts,
}

/// One run of `cairn undelete`. Each method returns the report and the exit code.
pub struct Undelete<'a> {
    pub client: &'a Client,
    pub reporter: &'a dyn Reporter,
    /// The user's argument. A journal with exactly this key returns even if it is outdated.
    pub named: &'a str,
}

impl Undelete<'_> {
    /// Restores the last version of each deleted file.
    pub async fn restore_deleted(&self, deleted: &DeletedFiles<'_>) -> Result<(UndeleteReport, ExitStatus), Failure> {
        let keys = deleted.with_unfinished().map_ok(|(key, last)| (key, last.into()));
        self.client.in_batches(self.restore_all(keys.boxed(), false)).await
    }

    /// Restores the newest abandoned version of each matching key. Unless `replaces`, fails before the first change if
    /// any of the files exists.
    pub async fn restore_abandoned(
        &self,
        pattern: &str,
        replaces: bool,
    ) -> Result<(UndeleteReport, ExitStatus), Failure> {
        let list = || former_keys(self.client, FormerKeys::Abandoned, pattern).map_ok(|(key, it)| (key, it.into()));
        if !replaces {
            let count = |sum, (_, it): (Key, Deleted)| async move { Ok(sum + u64::from(it.replaced.is_some())) };
            if let existing @ 1.. = list().try_fold(0, count).await? {
                let files = plural(existing, "existing file");
                return Err(Failure::Unconfirmed(format!("this would replace {files} (see cairn ls --unfinished)")));
            }
        }
        let confirmed =
            move |(key, it): (Key, Deleted)| (key, Deleted { replaced: it.replaced.filter(|_| replaces), ..it });
        self.client.in_batches(self.restore_all(list().map_ok(confirmed).boxed(), false)).await
    }

    /// Returns the keys in `batch` whose current files are SQLite databases.
    async fn find_databases(&self, batch: &[(Key, Deleted)]) -> Result<HashSet<Key>, ClientError> {
        let replaced: Vec<Key> =
            batch.iter().filter(|(_, it)| it.replaced.is_some()).map(|(key, _)| key.clone()).collect();
        let client = self.client;
        let checks = concurrently(replaced.into_iter().map(|key| async move {
            Ok::<_, ClientError>((!database_versions(client, &key).await?.is_empty()).then_some(key))
        }));
        Ok(checks.try_collect::<Vec<_>>().await?.into_iter().flatten().collect())
    }

    /// Restores the matching keys that existed at `point` and are missing now.
    pub async fn restore_state(
        &self,
        pattern: &str,
        point: &Point,
        exactness: Exactness,
    ) -> Result<(UndeleteReport, ExitStatus), Failure> {
        let view = self.client.view_under(literal_start(pattern), point).await?;
        let (past, present) = (HeldState::new(&view, pattern).await?, self.client.view());
        exactness.check(&past.view, Scope::Pattern(pattern), self.reporter).await?;
        let comparison = Comparison { wanted: &past.view, current: &present };
        let missing = comparison.differences(pattern, |_, difference| difference.current.is_none());
        let deleted = |entry| Deleted { span: span_at(past.index), entry, unfinished: None, replaced: None };
        let keys = missing.map_ok(|(key, found)| (key, deleted(found.wanted)));
        let result = self.client.in_batches(self.restore_all(keys.boxed(), true)).await?;
        past.release().await.map(|()| result)
    }

    /// Returns whether `key` is a journal that stays deleted. One that the user names returns with a warning.
    async fn skips_journal(&self, key: &Key, span: &Span, is_one_state: bool) -> Result<bool, ClientError> {
        if !is_stale_journal(self.client, key, span, is_one_state).await? {
            return Ok(false);
        }
        let (name, skips) = (self.reporter.name(key.as_str()), key.as_str() != self.named);
        let effect = if skips { "it stays deleted" } else { "move it away before you open the database" };
        self.reporter
            .warning(&format_args!("{name} is an outdated journal, and would damage its SQLite database; {effect}"));
        Ok(skips)
    }

    async fn find_obstacles(&self, batch: &[(Key, Deleted)], is_one_state: bool) -> Result<Obstacles, ClientError> {
        let arrivals: Vec<_> = batch.iter().map(|(key, deleted)| (key, deleted.span.clone())).collect();
        let taken_names = find_taken_names(self.client, arrivals).await?;
        let mut obstacles = Obstacles { taken_names, ..Obstacles::default() };
        let spans: HashMap<&str, &Span> = batch.iter().map(|(key, deleted)| (key.as_str(), &deleted.span)).collect();
        for (key, Deleted { span, .. }) in batch {
            // Of a file and a directory that had one name at different times, the directory returns.
            let rival = spans.get(namesake_of(key.as_str()).as_str()).filter(|_| !is_marker(key));
            if rival.is_some_and(|other| other.end <= span.start || span.end <= other.start) {
                obstacles.taken_names.insert(key.to_string());
            }
            if self.skips_journal(key, span, is_one_state).await? {
                obstacles.lone_journals.insert(key.clone());
            }
        }
        Ok(obstacles)
    }

    /// Restores the keys, continuing after a failure of one. The last failure determines the exit code.
    async fn restore_all(
        &self,
        keys: Keys<'_, Deleted>,
        is_one_state: bool,
    ) -> Result<(UndeleteReport, ExitStatus), Failure> {
        let (mut report, mut batches) = (UndeleteReport::default(), parents_first(keys));
        let mut executor = Executor::new(self.client, self.reporter, "undelete", "files restored");
        while let Some(listed) = batches.try_next().await? {
            let obstacles = self.find_obstacles(&listed, is_one_state).await?;
            let (mut actions, mut returned) = (Vec::new(), Vec::new());
            let databases = self.find_databases(&listed).await?;
            for (key, deleted) in listed {
                match deleted.plan(&key, &obstacles, &databases) {
                    Ok(action) => actions.extend(action),
                    Err(LONE_JOURNAL) => report.skipped_journals += 1,
                    Err(conflict) => executor.refuse(&key, conflict)?,
                }
            }
            actions.sort_by_cached_key(Action::rank);
            let batches: Vec<&[Action]> = actions.chunk_by(|one, next| one.rank() == next.rank()).collect();
            for batch in batches {
                let outcomes = executor.run_with_parents(batch).await?;
                for (action, outcome) in batch.iter().zip(outcomes) {
                    match outcome {
                        Outcome::Done { restored } => {
                            returned
                                .extend(action.unfinished.is_none().then(|| (action.key.clone(), action.span.start)));
                            report.restored_files += 1;
                            report.restored_bytes += restored.map_or(0, |entry| entry.size_bytes);
                        }
                        Outcome::Skipped => report.existing_files += 1,
                        Outcome::Failed => {}
                    }
                }
            }
            executor.parents.settings.restore(&returned).await?;
        }
        let applied = executor.applied();
        (report.failed_files, report.settings) = (applied.failed_keys, applied.settings);
        Ok((report, applied.settings.exit_status(applied.status)))
    }
}
