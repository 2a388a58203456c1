//! `cairn revert`: returns a file or a tree to an earlier state.

mod tree;

use cairn_client::{Client, Point};
use cairn_proto::records::{VersionId, bucket_of};
use cairn_report::{ExitStatus, Failure, Reporter, size};
use cairn_undo::{Replaceable, RevertReport, TreeRevert, revert_file, revert_to_version};
use clap::Args;

use crate::arguments::history_point::{InexactArgument, POINT_FORMS, parse_point};
use crate::connection::ClusterArguments;
use crate::keys::directory_note::{Contents, note_contents};
use crate::names::{Name, Role, resolve};
use crate::output::console;

/// Arguments of `cairn revert`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  cairn revert notes.txt --at 10m\n  cairn revert -r project --at 14:05\n  \
    cairn revert -r s3:// --at before-upgrade --yes")]
#[expect(clippy::struct_excessive_bools, reason = "each is a command-line flag")]
pub(crate) struct RevertArguments {
    /// File to revert; with -r, a directory, or s3:// for all keys
    key: String,

    /// Make the directory KEY/ exactly what it was, which also deletes the keys that were created since
    #[arg(short, long)]
    recursive: bool,

    #[arg(long, value_name = "POINT", value_parser = parse_point, required_unless_present = "version_id")]
    #[arg(help = format!("The state to restore: {POINT_FORMS}"))]
    at: Option<Point>,

    /// In a bucket with versioning, store this version again as the current one; `cairn versions` lists the ids
    #[arg(long, value_name = "ID", conflicts_with_all = ["at", "recursive"])]
    version_id: Option<VersionId>,

    /// Confirm the revert. Needed with -r, or if the current file or the version null would be lost
    #[arg(long)]
    yes: bool,

    #[command(flatten)]
    inexact: InexactArgument,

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
        if !matches!(self.at, None | Some(Point::Versioned(_))) {
            self.cluster.allow_route_through_mount();
        }
        let name = &resolve(&mut self.cluster, &self.key, Role::Changed).await?;
        let Some(at) = &self.at else { return Box::pin(self.run_with_id(name)).await };
        if self.recursive {
            return self
                .cluster
                .with_client("revert", async |client| Box::pin(self.revert_tree(client, name, at)).await)
                .await;
        }
        let key = name.key()?;
        let revert = async |client: &Client| {
            let result =
                Box::pin(revert_file(client, name, &key, at, self.inexact.exactness(), Replaceable::any_if(self.yes)))
                    .await;
            let was_found = !matches!(result, Err(Failure::NotFound(_)));
            note_contents(client, "revert", name, was_found, Contents::CurrentAndFormer).await;
            result
        };
        let report = self.cluster.with_client("revert", revert).await?;
        console::print_result(self.json, &report, || report_text(&report, name) + &report.settings.suffix())
            .map(|status| report.settings.exit_status(status))
    }

    async fn run_with_id(&self, name: &Name) -> Result<ExitStatus, Failure> {
        let (key, id) = (name.key()?, self.version_id.expect("clap requires it without --at"));
        let revert = async |client: &Client| {
            Box::pin(revert_to_version(client, name, &key, id, Replaceable::any_if(self.yes))).await
        };
        let (entry, changed) = self.cluster.with_client("revert", revert).await?;
        let report = RevertReport::new(&key, &entry, changed);
        console::print_result(self.json, &report, || report_text(&report, name))
    }

    async fn revert_tree(&self, client: &Client, name: &Name, at: &Point) -> Result<ExitStatus, Failure> {
        let prefix = name.prefix();
        let target = client.view_under(prefix, at).await?;
        if target.versioned_point().is_some() && bucket_of(prefix) == Some(prefix) {
            let bucket = name.name(prefix);
            console::warning(format_args!("the directory {bucket} itself has no versions; check its mode and owner"));
        }
        let revert = async |second: &Client| {
            let exactness = self.inexact.exactness();
            let revert = Box::pin(TreeRevert::new(&target, second, prefix, self.ignore_moves, exactness, name)).await?;
            Box::pin(tree::run(&revert, name, self.yes, self.no_undo, self.json)).await
        };
        self.cluster.with_client("revert", revert).await
    }
}

fn report_text(report: &RevertReport, name: &Name) -> String {
    let key = name.printed(&report.key);
    match &report.replaced {
        _ if !report.changed => format!("{key} has not changed since that point"),
        Some(replaced) => format!("{key} reverted ({}); the file that it replaced is {replaced}", size(report.size)),
        None => format!("{key} reverted ({})", size(report.size)),
    }
}
