use clap::Args;
use futures_util::{StreamExt, stream};
use serde::Serialize;

use super::deleted_files::{DeletedFiles, nothing_deleted};
use crate::cli::cluster::ClusterArguments;
use crate::cli::output::{ExitStatus, Failure, Progress, console, plural, size};
use crate::cli::point::parse_point;
use crate::client::{Client, ClientError, Point, Precondition};

/// Number of files restored concurrently.
const CONCURRENT_FILES: usize = 32;

/// Arguments of `cairn undelete`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  cairn undelete notes.txt\n  cairn undelete 'photos/*' --since 10m")]
pub(crate) struct UndeleteArguments {
    /// Glob pattern matched against the whole key, as in `cairn ls --deleted`
    #[arg(value_parser = clap::builder::NonEmptyStringValueParser::new())]
    pattern: String,

    /// Only the files that were deleted after POINT, such as 10m or 14:05
    #[arg(long, value_name = "POINT", value_parser = parse_point)]
    since: Option<Point>,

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
}

impl UndeleteArguments {
    pub(crate) fn subject(&self) -> String {
        format!("undelete {}", console::name_in_message(&self.pattern))
    }

    pub(crate) async fn run(self) -> Result<ExitStatus, Failure> {
        self.cluster.with_client("undelete", async |client| self.restore_all(client).await).await
    }

    /// Restores the files, continuing after a failure of one. The last failure determines the exit code.
    async fn restore_all(&self, client: &Client) -> Result<ExitStatus, Failure> {
        let mut deleted = DeletedFiles::new(client, &self.pattern, self.since.as_ref()).await?;
        let (mut report, mut status) = (UndeleteReport::default(), ExitStatus::Done);
        let mut progress = Progress::counter("files restored");
        while let Some(page) = deleted.next_page().await? {
            let restores = stream::iter(page).map(|version| async move {
                (client.restore(&version.key, version.since_index, Precondition::Absent).await, version.key)
            });
            let mut restores = restores.buffer_unordered(CONCURRENT_FILES);
            while let Some((restored, key)) = restores.next().await {
                match restored {
                    Ok(entry) => {
                        report.restored_files += 1;
                        report.restored_bytes += entry.size_bytes;
                        progress.set(report.restored_files);
                    }
                    Err(ClientError::KeyExists { .. }) => report.existing_files += 1,
                    Err(error) if error.is_no_answer() => return Err(error.into()),
                    Err(error) => {
                        status = Failure::from(error).print_for("undelete", key.as_str());
                        report.failed_files += 1;
                    }
                }
            }
        }
        drop(progress);
        if report.restored_files + report.existing_files + report.failed_files == 0 {
            return Err(self.explain_no_match(client).await?);
        }
        console::print_result(self.json, &report, || report.text()).map(|_| status)
    }

    async fn explain_no_match(&self, client: &Client) -> Result<Failure, Failure> {
        let existing = client.list(&self.pattern, None, 1).await?.keys;
        if existing.iter().any(|(key, _)| key.as_str() == self.pattern) {
            let why =
                "the key exists and was left unchanged; for an earlier version, see cairn versions and cairn revert";
            return Ok(Failure::Exists(why.to_owned()));
        }
        Ok(nothing_deleted(client).await)
    }
}

impl UndeleteReport {
    fn text(&self) -> String {
        let restored = format!("{} restored ({})", plural(self.restored_files, "file"), size(self.restored_bytes));
        match self.existing_files {
            0 => restored,
            existing => format!("{restored}; {existing} had returned meanwhile and were left unchanged"),
        }
    }
}
