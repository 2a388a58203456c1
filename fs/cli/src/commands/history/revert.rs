//! `cairn revert`: returns a file or a tree to an earlier state.

mod tree;

use cairn_client::{Client, Point};
use cairn_proto::records::{Key, VersionId, bucket_of};
use cairn_report::{ExitStatus, Failure, size};
use cairn_undo::key_streams::directory_prefix;
use cairn_undo::{RevertReport, TreeRevert, revert_file, revert_to_version};
use clap::Args;

use crate::arguments::history_point::{POINT_FORMS, parse_point};
use crate::arguments::mount_path::resolve_key;
use crate::connection::ClusterArguments;
use crate::keys::directory_note::{Contents, note_contents};
use crate::output::{ConsoleReporter, console};

/// Arguments of `cairn revert`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  cairn revert notes.txt --at 10m\n  cairn revert -r project --at 14:05\n  \
    cairn revert -r '' --at before-upgrade --yes")]
#[expect(clippy::struct_excessive_bools, reason = "each is a command-line flag")]
pub(crate) struct RevertArguments {
    /// Key to revert, or its absolute path in a mount; with -r, a directory, or '' for all keys
    pub(crate) key: String,

    /// Make the directory KEY/ exactly what it was, which also deletes the keys that were created since
    #[arg(short, long)]
    recursive: bool,

    #[arg(long, value_name = "POINT", value_parser = parse_point, required_unless_present = "version_id")]
    #[arg(help = format!("The state to restore: {POINT_FORMS}"))]
    at: Option<Point>,

    /// In a bucket with versioning, store this version again as the current one; `cairn versions` lists the ids
    #[arg(long, value_name = "ID", conflicts_with_all = ["at", "recursive"])]
    version_id: Option<VersionId>,

    /// Confirm the revert. Needed with -r, if the history no longer has the exact state at POINT, or if the current file
    /// or the version null would be lost
    #[arg(long)]
    yes: bool,

    /// With -r, continue although a nearly full cluster may permanently drop the replaced files
    #[arg(long, requires = "recursive")]
    no_undo: bool,

    /// With -r, change nothing outside the directory: delete the files that were moved in, and copy those that were
    /// moved out
    #[arg(long, requires = "recursive")]
    ignore_moves: bool,

    /// Print the result as JSON
    #[arg(long)]
    json: bool,

    #[command(flatten)]
    cluster: ClusterArguments,
}

impl RevertArguments {
    pub(crate) fn subject(&self) -> String {
        format!("revert {}", console::name_in_message(&self.key))
    }

    pub(crate) async fn run(mut self) -> Result<ExitStatus, Failure> {
        resolve_key(&mut self.cluster, &mut self.key).await?;
        let Some(at) = &self.at else { return Box::pin(self.run_with_id()).await };
        if self.recursive {
            return self
                .cluster
                .with_client("revert", async |client| Box::pin(self.revert_tree(client, at)).await)
                .await;
        }
        let key = Key::try_from(self.key.as_str())?;
        let revert = async |client: &Client| {
            let result = Box::pin(revert_file(client, &ConsoleReporter, &key, at, self.yes)).await;
            let was_found = !matches!(result, Err(Failure::NotFound(_)));
            note_contents(client, "revert", &self.key, was_found, Contents::CurrentAndFormer).await;
            result
        };
        let report = self.cluster.with_client("revert", revert).await?;
        console::print_result(self.json, &report, || report_text(&report) + &report.settings.suffix())
    }

    async fn run_with_id(&self) -> Result<ExitStatus, Failure> {
        let (key, id) = (Key::try_from(self.key.as_str())?, self.version_id.expect("clap requires it without --at"));
        let revert =
            async |client: &Client| Box::pin(revert_to_version(client, &ConsoleReporter, &key, id, self.yes)).await;
        let (entry, changed) = self.cluster.with_client("revert", revert).await?;
        let report = RevertReport::new(&key, &entry, changed);
        console::print_result(self.json, &report, || report_text(&report))
    }

    async fn revert_tree(&self, client: &Client, at: &Point) -> Result<ExitStatus, Failure> {
        let prefix = directory_prefix(&self.key);
        let target = client.view_under(&prefix, at).await?;
        if target.versioned_point().is_some() && bucket_of(&prefix) == Some(&prefix) {
            let bucket = console::name_in_message(&prefix);
            console::warning(format_args!("the directory {bucket} itself has no versions; check its mode and owner"));
        }
        let revert = async |second: &Client| {
            let revert =
                Box::pin(TreeRevert::new(&target, second, &prefix, self.ignore_moves, &ConsoleReporter)).await?;
            Box::pin(tree::run(&revert, self.yes, self.no_undo, self.json)).await
        };
        self.cluster.with_client("revert", revert).await
    }
}

fn report_text(report: &RevertReport) -> String {
    let key = console::name(&report.key);
    match &report.replaced {
        _ if !report.changed => format!("{key} has not changed since that point"),
        Some(replaced) => format!("{key} reverted ({}); the file that it replaced is {replaced}", size(report.size)),
        None => format!("{key} reverted ({})", size(report.size)),
    }
}
