use cairn_client::{Client, ClientError, Key, KeyVersion, Point, Precondition};
use clap::Args;
use futures_util::{StreamExt, TryStreamExt, stream};
use serde::Serialize;

use super::journals::is_stale_journal;
use super::parents::{ParentRestorer, Span, restore_key, span_at, span_of};
use super::preview::ask;
use super::settings::SettingCounts;
use super::states::{Comparison, HeldState};
use crate::connection::ClusterArguments;
use crate::files::deleted_files::{DeletedFiles, nothing_deleted};
use crate::files::directory_note::{Contents, note_contents, warn_if_other_path};
use crate::files::key_loop::KeyLoop;
use crate::files::key_streams::{CONCURRENT_KEYS, Keys, directory_prefix, is_marker, parents_first};
use crate::history_point::{POINT_FORMS, parse_point};
use crate::output::{ExitStatus, Failure, Progress, console, plural, precise_time, size};

/// Deletions that are further apart than this cause a warning.
const SAME_TIME_MS: u64 = 1000;

/// Arguments of `cairn undelete`.
#[derive(Debug, Args)]
#[command(
    after_help = "Examples:\n  cairn undelete notes.txt\n  cairn undelete '*.jpg' --at 10m\n  cairn undelete -r photos --at 14:05"
)]
pub(crate) struct UndeleteArguments {
    /// Glob pattern matched against the whole key, as in `cairn ls --deleted`
    #[arg(value_parser = clap::builder::NonEmptyStringValueParser::new())]
    pub(crate) pattern: String,

    /// Restore the directory PATTERN/ with all its keys
    #[arg(short, long)]
    recursive: bool,

    #[arg(long, value_name = "POINT", value_parser = parse_point, conflicts_with = "since")]
    #[arg(help = format!("Restore only the keys that existed at POINT, as they were then: {POINT_FORMS}"))]
    at: Option<Point>,

    /// Restore only the files that were deleted after POINT, such as 10m or 14:05
    #[arg(long, value_name = "POINT", value_parser = parse_point)]
    since: Option<Point>,

    /// Restore the files even if they were deleted at different times, or if the history no longer has the exact state
    /// at POINT
    #[arg(long)]
    yes: bool,

    /// Print the result as JSON
    #[arg(long)]
    json: bool,

    #[command(flatten)]
    cluster: ClusterArguments,
}

/// The output of `undelete --json`.
#[derive(Debug, Default, Serialize)]
struct UndeleteReport {
    restored_files: u64,
    restored_bytes: u64,
    /// Keys that were created or restored by another client after they were listed.
    existing_files: u64,
    failed_files: u64,
    /// Journals that would have damaged their SQLite databases.
    skipped_journals: u64,
    #[serde(flatten)]
    settings: SettingCounts,
}

impl UndeleteArguments {
    pub(crate) fn subject(&self) -> String {
        format!("undelete {}", console::name_in_message(&self.pattern))
    }

    pub(crate) async fn run(self) -> Result<ExitStatus, Failure> {
        self.cluster.with_client("undelete", async |client| Box::pin(self.undelete(client)).await).await
    }

    async fn undelete(&self, client: &Client) -> Result<ExitStatus, Failure> {
        let pattern = if self.recursive { directory_prefix(&self.pattern) + "*" } else { self.pattern.clone() };
        if self.recursive {
            warn_if_other_path(&self.pattern);
        }
        let (report, status) = if let Some(point) = &self.at {
            self.restore_state(client, &pattern, point).await?
        } else {
            let deleted = DeletedFiles::new(client, &pattern, self.since.as_ref()).await?;
            self.confirm_times(deleted.stream()).await?;
            self.restore_all(client, deleted.stream().map_ok(|(key, last)| (key, span_of(&last))).boxed_local()).await?
        };
        let was_found =
            report.restored_files + report.existing_files + report.failed_files + report.skipped_journals > 0;
        if !self.recursive {
            note_contents(client, "undelete", &pattern, was_found, Contents::CurrentAndFormer).await;
        }
        if !was_found {
            return Err(self.explain_no_match(client, &pattern).await?);
        }
        console::print_result(self.json, &report, || report.text()).map(|_| status)
    }

    /// Restores the matching keys that existed at `point` and are missing now.
    async fn restore_state(
        &self,
        client: &Client,
        pattern: &str,
        point: &Point,
    ) -> Result<(UndeleteReport, ExitStatus), Failure> {
        let (past, present) = (HeldState::new(&client.view_at(point).await?, pattern).await?, client.view());
        if !past.check_exact(pattern).await? && !self.yes {
            return Err(Failure::Unconfirmed("this may restore files in an earlier state".to_owned()));
        }
        let comparison = Comparison { wanted: &past.view, current: &present };
        let missing = comparison.differences(pattern, |_, difference| difference.current.is_none());
        let result =
            self.restore_all(client, missing.map_ok(|(key, _)| (key, span_at(past.index))).boxed_local()).await?;
        past.release().await.map(|()| result)
    }

    /// Warns if the files were deleted at different times. On a terminal, fails unless the user then agrees.
    async fn confirm_times(&self, mut deleted: Keys<'_, KeyVersion>) -> Result<(), Failure> {
        let (mut count, mut first_ms, mut last_ms, mut together) = (0_u64, u64::MAX, 0, 0..u64::MAX);
        while let Some((key, version)) = deleted.try_next().await? {
            let (at_ms, span) = (version.ended_at_ms.unwrap_or_default(), span_of(&version));
            (count, first_ms, last_ms) = (count + 1, first_ms.min(at_ms), last_ms.max(at_ms));
            // Deleting a file begins a new version of its directory.
            if !is_marker(&key) {
                together = together.start.max(span.start)..together.end.min(span.end);
            }
        }
        if last_ms.saturating_sub(first_ms) <= SAME_TIME_MS && !together.is_empty() {
            return Ok(());
        }
        let [first, last] = [first_ms, last_ms].map(precise_time);
        console::warning(format_args!(
            "these {count} keys were deleted at different times, from {first} to {last}; an old journal \
             or lock file among them can damage a database; to restore one state, use cairn undo, or --at POINT"
        ));
        let agrees = self.yes || ask("Restore all of them?").await?.unwrap_or(true);
        if agrees { Ok(()) } else { Err(Failure::Unconfirmed("the restore was not confirmed".to_owned())) }
    }

    async fn explain_no_match(&self, client: &Client, pattern: &str) -> Result<Failure, Failure> {
        let existing = client.list(pattern, None, 1).await?.keys;
        if existing.iter().any(|(key, _)| key.as_str() == pattern) {
            let why =
                "the key exists and was left unchanged; for an earlier version, see cairn versions and cairn revert";
            return Ok(Failure::Exists(why.to_owned()));
        }
        if self.at.is_some() {
            return Ok(Failure::NotFound(
                "no matching key existed at that point and is missing now (see cairn changes)".to_owned(),
            ));
        }
        Ok(nothing_deleted(client, pattern).await)
    }

    /// Returns whether `key` is a journal that stays deleted. One that the user names returns with a warning.
    async fn skips_journal(&self, client: &Client, key: &Key, span: &Span) -> Result<bool, ClientError> {
        if !is_stale_journal(client, key, span, self.at.is_some()).await? {
            return Ok(false);
        }
        let (name, skips) = (console::name_in_message(key.as_str()), key.as_str() != self.pattern);
        let effect = if skips { "it stays deleted" } else { "move it away before you open the database" };
        console::warning(format_args!("{name} is an outdated journal, and would damage its SQLite database; {effect}"));
        Ok(skips)
    }

    /// Restores the keys, continuing after a failure of one. The last failure determines the exit code.
    async fn restore_all(
        &self,
        client: &Client,
        keys: Keys<'_, Span>,
    ) -> Result<(UndeleteReport, ExitStatus), Failure> {
        let (mut report, mut key_loop) = (UndeleteReport::default(), KeyLoop::new("undelete", CONCURRENT_KEYS));
        let (mut batches, parents) = (parents_first(keys), ParentRestorer::new(client));
        let mut progress = Progress::counter("files restored");
        while let Some(listed) = batches.try_next().await? {
            let (mut batch, mut returned) = (Vec::new(), Vec::new());
            for (key, span) in listed {
                if self.skips_journal(client, &key, &span).await? {
                    report.skipped_journals += 1;
                } else {
                    batch.push((key, span));
                }
            }
            let failed_parents = parents.restore(&batch).await;
            let restore = async |key: &Key, span: Span| {
                failed_parents.check(key)?;
                restore_key(client, key, span.start, Precondition::Absent)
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

impl UndeleteReport {
    fn text(&self) -> String {
        let restored = format!("{} restored ({})", plural(self.restored_files, "file"), size(self.restored_bytes))
            + &self.settings.suffix();
        match self.existing_files {
            0 => restored,
            existing => format!("{restored}; {existing} had returned meanwhile and were left unchanged"),
        }
    }
}
