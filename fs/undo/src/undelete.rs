//! Restores deleted files. It changes no key that exists.

use cairn_client::{Client, ClientError, Key, Point, Precondition};
use cairn_report::{ExitStatus, Failure, KeyLoop, Reporter};
use futures_util::{StreamExt, TryStreamExt, stream};
use serde::Serialize;

use crate::deleted_files::DeletedFiles;
use crate::journals::is_stale_journal;
use crate::key_streams::{CONCURRENT_KEYS, Keys, parents_first};
use crate::parents::{ParentRestorer, Span, restore_key, span_at, span_of};
use crate::settings::SettingCounts;
use crate::states::{Comparison, HeldState};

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
        self.restore_all(deleted.stream().map_ok(|(key, last)| (key, span_of(&last))).boxed_local(), false).await
    }

    /// Restores the matching keys that existed at `point` and are missing now.
    /// Fails if the history no longer has that exact state, unless `is_confirmed`.
    pub async fn restore_state(
        &self,
        pattern: &str,
        point: &Point,
        is_confirmed: bool,
    ) -> Result<(UndeleteReport, ExitStatus), Failure> {
        let (past, present) = (HeldState::new(&self.client.view_at(point).await?, pattern).await?, self.client.view());
        if !past.check_exact(pattern, self.reporter).await? && !is_confirmed {
            return Err(Failure::Unconfirmed("this may restore files in an earlier state".to_owned()));
        }
        let comparison = Comparison { wanted: &past.view, current: &present };
        let missing = comparison.differences(pattern, |_, difference| difference.current.is_none());
        let result =
            self.restore_all(missing.map_ok(|(key, _)| (key, span_at(past.index))).boxed_local(), true).await?;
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

    /// Restores the keys, continuing after a failure of one. The last failure determines the exit code.
    async fn restore_all(
        &self,
        keys: Keys<'_, Span>,
        is_one_state: bool,
    ) -> Result<(UndeleteReport, ExitStatus), Failure> {
        let (mut report, mut key_loop) =
            (UndeleteReport::default(), KeyLoop::new(self.reporter, "undelete", CONCURRENT_KEYS));
        let (mut batches, parents) = (parents_first(keys), ParentRestorer::new(self.client, self.reporter));
        let mut progress = self.reporter.counter("files restored");
        while let Some(listed) = batches.try_next().await? {
            let (mut batch, mut returned) = (Vec::new(), Vec::new());
            for (key, span) in listed {
                if self.skips_journal(&key, &span, is_one_state).await? {
                    report.skipped_journals += 1;
                } else {
                    batch.push((key, span));
                }
            }
            let failed_parents = parents.restore(&batch).await;
            let restore = async |key: &Key, span: Span| {
                failed_parents.check(key)?;
                restore_key(self.client, self.reporter, key, span.start, Precondition::Absent)
                    .await
                    .map(|entry| (entry.size_bytes, span.start))
            };
            let count = |key: &Key, restored: Result<(u64, u64), ClientError>| {
                match restored {
                    Ok((size_bytes, index)) => {
                        returned.push((key.clone(), index));
                        report.restored_files += 1;
                        report.restored_bytes += size_bytes;
                        progress.set(report.restored_files);
                    }
                    Err(ClientError::KeyExists { .. }) => report.existing_files += 1,
                    Err(error) => return Err(error.into()),
                }
                Ok(())
            };
            key_loop.run(stream::iter(batch), restore, count).await?;
            parents.settings.restore(&returned).await?;
        }
        (report.failed_files, report.settings) = (key_loop.failed_keys(), parents.settings.counts());
        Ok((report, key_loop.status()))
    }
}
