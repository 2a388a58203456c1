use cairn_client::{Client, Point};
use cairn_proto::records::escape_pattern;
use cairn_report::{ExitStatus, Failure, plural, precise_time, size};
use cairn_undo::key_streams::directory_prefix;
use cairn_undo::{DeletedFiles, SeparateDeletions, Undelete, UndeleteReport, exact_point};
use clap::Args;

use super::preview::ask;
use crate::arguments::history_point::{InexactArgument, POINT_FORMS, parse_point};
use crate::connection::ClusterArguments;
use crate::keys::directory_note::{Contents, note_contents, nothing_deleted, nothing_unfinished};
use crate::names::{Name, Role, resolve};
use crate::output::console;

/// Arguments of `cairn undelete`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  cairn undelete notes.txt\n  cairn undelete '*.jpg' --at 10m\n  \
    cairn undelete -r photos --at 14:05\n  cairn undelete --unfinished -r jobs --yes")]
#[expect(clippy::struct_excessive_bools, reason = "each is a command-line flag")]
pub(crate) struct UndeleteArguments {
    /// A file or a pattern, as in `cairn ls --deleted`
    #[arg(value_parser = clap::builder::NonEmptyStringValueParser::new())]
    pattern: String,

    /// Restore the directory PATTERN/ with all its keys
    #[arg(short, long)]
    recursive: bool,

    #[arg(long, value_name = "POINT", value_parser = parse_point, conflicts_with = "since")]
    #[arg(help = format!("Restore only the keys that existed at POINT, as they were then: {POINT_FORMS}"))]
    at: Option<Point>,

    /// Restore only the files that were deleted after POINT, such as 10m or 14:05
    #[arg(long, value_name = "POINT", value_parser = parse_point)]
    since: Option<Point>,

    #[command(flatten)]
    inexact: InexactArgument,

    /// Restore only the unfinished versions whose writers have left, also over existing files
    #[arg(long, conflicts_with_all = ["at", "since"])]
    unfinished: bool,

    /// Restore all matching files although they were deleted at different times; with --unfinished, replace files
    #[arg(long)]
    yes: bool,

    /// Print the result as JSON
    #[arg(long)]
    json: bool,

    #[command(flatten)]
    cluster: ClusterArguments,
}

impl UndeleteArguments {
    pub(crate) fn subject(&self) -> String {
        format!("undelete {}", console::name_in_message(&self.pattern))
    }

    pub(crate) async fn run(mut self) -> Result<ExitStatus, Failure> {
        if !matches!(self.at, Some(Point::Versioned(_))) {
            self.cluster.allow_route_through_mount();
        }
        let name = resolve(&mut self.cluster, &self.pattern, Role::Pattern).await?;
        name.check_writable()?;
        self.cluster.with_client("undelete", async |client| Box::pin(self.undelete(client, name)).await).await
    }

    async fn undelete(&self, client: &Client, name: Name) -> Result<ExitStatus, Failure> {
        let name = &name.or_former_path(client).await?;
        let pattern = match (self.recursive, name.has_wildcard()) {
            (true, true) => directory_prefix(&name.pattern()) + "*",
            (true, false) => escape_pattern(name.prefix()) + "*",
            (false, false) if name.is_top() => return Err(Failure::usage("it is a directory; add -r")),
            (false, _) => name.pattern(),
        };
        let undelete = Undelete { client, reporter: name, named: name.text() };
        let (report, status) = if let Some(point) = &self.at {
            undelete.restore_state(&pattern, point, self.inexact.exactness()).await?
        } else if self.unfinished {
            undelete.restore_abandoned(&pattern, self.yes).await?
        } else {
            let deleted = DeletedFiles::new(client, &pattern, self.since.as_ref()).await?;
            if self.since.is_none() && !self.yes {
                confirm_separate_deletions(&deleted).await?;
            }
            undelete.restore_deleted(&deleted).await?
        };
        let was_found =
            report.restored_files + report.existing_files + report.failed_files + report.skipped_journals > 0;
        if !self.recursive {
            note_contents(client, "undelete", name, was_found, Contents::CurrentAndFormer).await;
        }
        if !was_found {
            return Err(self.explain_no_match(client, &pattern).await?);
        }
        console::print_result(self.json, &report, || report_text(&report)).map(|_| status)
    }

    async fn explain_no_match(&self, client: &Client, pattern: &str) -> Result<Failure, Failure> {
        if self.unfinished {
            return Ok(nothing_unfinished());
        }
        let existing = client.list(pattern, None, 1).await?.keys;
        if existing.iter().any(|(key, _)| escape_pattern(key.as_str()) == pattern) {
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
}

/// Fails if the files were deleted at different times, unless the user agrees on a terminal.
async fn confirm_separate_deletions(deleted: &DeletedFiles<'_>) -> Result<(), Failure> {
    let Some(found) = deleted.separate_deletions().await? else { return Ok(()) };
    let SeparateDeletions { count, first_ms, last_ms, before_last_index } = found;
    let [first, last] = [first_ms, last_ms].map(precise_time);
    let fact = format!("these {count} keys were deleted at different times, from {first} to {last}");
    if ask(&format!("Restore all, although {fact}?")).await? == Some(true) {
        return Ok(());
    }
    Err(Failure::usage(format!(
        "{fact}; nothing was changed; add --since {} to restore only the last deletion, or --yes to restore all",
        exact_point(before_last_index)
    )))
}

fn report_text(report: &UndeleteReport) -> String {
    let restored = format!("{} restored ({})", plural(report.restored_files, "file"), size(report.restored_bytes))
        + &report.settings.suffix();
    match report.existing_files {
        0 => restored,
        existing => format!("{restored}; {existing} had returned meanwhile and were left unchanged"),
    }
}
