//! `cairn cp`: copies a file or a tree within the cluster.

use cairn_client::{Client, ClientError, KeyView, Point};
use cairn_report::{ExitStatus, Failure, plural, quote};
use cairn_undo::{CopyReport, Exactness, TreeCopy, copy_file, exact_point};
use clap::Args;

use crate::arguments::history_point::SourceArguments;
use crate::connection::ClusterArguments;
use crate::keys::directory_note::suggest_recursive;
use crate::names::{Name, Role, resolve, resolve_pair};
use crate::output::console;

/// Arguments of `cairn cp`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  cairn cp disk.img disk-2.img\n  cairn cp -r datasets/2026 work/trial\n  \
    cairn cp -r project project-before --at 2h")]
pub(crate) struct CpArguments {
    /// File to copy; with -r, a directory
    source: String,

    /// Name of the copy, which is replaced if it exists, or a directory to copy the file into
    target: String,

    /// Copy the keys under SOURCE/ to TARGET/, whether or not that directory exists; its other keys stay
    #[arg(short, long, conflicts_with = "version_id")]
    recursive: bool,

    #[command(flatten)]
    version: SourceArguments,

    /// Print the totals as JSON
    #[arg(long)]
    json: bool,

    #[command(flatten)]
    cluster: ClusterArguments,
}

impl CpArguments {
    pub(crate) fn subject(&self) -> String {
        format!("cp {} {}", console::name_in_message(&self.source), console::name_in_message(&self.target))
    }

    pub(crate) async fn run(mut self) -> Result<ExitStatus, Failure> {
        // A present link says nothing about a past version.
        let follows = !self.recursive && !self.version.selects_past();
        let roles = if follows { [Role::Contents, Role::FileTarget] } else { [Role::Source, Role::Target] };
        let pair = [(self.source.as_str(), roles[0]), (self.target.as_str(), roles[1])];
        let (source, target) = resolve_pair(&mut self.cluster, pair).await?;
        // In a directory, the copy of a link has the name of the link.
        let named = resolve(&mut self.cluster, &self.source, Role::Source).await?;
        let copy = async |client: &Client| Box::pin(self.copy(client, (&source, named.text()), &target)).await;
        let (report, status) = self.cluster.with_client("cp", copy).await?;
        if report.failed > 0 {
            let (failed, copied) = (plural(report.failed, "key"), report.copied());
            console::message(format_args!("cairn: cp: {failed} failed and {copied} succeeded"));
        }
        if self.json {
            console::json(&report)?;
        }
        Ok(status)
    }

    async fn copy(
        &self,
        client: &Client,
        (source, named): (&Name, &str),
        target: &Name,
    ) -> Result<(CopyReport, ExitStatus), Failure> {
        if self.recursive && (source.may_be_directory() || self.version.at.point().is_some()) {
            let view = self.version.at.view(client, source.prefix()).await?;
            let exactness = self.version.at.exactness();
            if let Some(tree) = TreeCopy::new(&view, source.prefix(), target.prefix(), exactness, target).await? {
                self.print_how_to_resume(&view);
                return tree.run().await;
            }
            if source.has_directory_form() {
                return Err(ClientError::KeyNotFound { key: source.prefix().to_owned() }.into());
            }
        } else if source.has_directory_form() {
            return Err(Failure::usage("the source is a directory; add -r"));
        }
        let from = self.version.key_of(source)?;
        let is_exact = self.recursive && !target.has_directory_form();
        let to = if is_exact { target.key()? } else { target.key_for(client, named).await? };
        if from == to {
            let why = "cannot copy a file onto itself; choose another target, or restore it with cairn revert";
            return Err(Failure::usage(why));
        }
        let view = self.version.at.view_of_file(client, from.as_str()).await?;
        let found = suggest_recursive(&view, from.as_str(), self.version.find(&view, &from).await).await?;
        Ok((copy_file(client, found, &to).await?, ExitStatus::Done))
    }

    /// Prints the command with the exact point, if the given one would select another state later.
    fn print_how_to_resume(&self, view: &KeyView) {
        let is_fixed = matches!(self.version.at.point(), Some(Point::Snapshot(_) | Point::State(_) | Point::Index(_)));
        if let Some(index) = view.index().filter(|_| !is_fixed) {
            let (point, source, target) = (exact_point(index), quote(&self.source), quote(&self.target));
            let separator = if self.source.starts_with('-') || self.target.starts_with('-') { "-- " } else { "" };
            let inexact = if self.version.at.exactness() == Exactness::Waived { "--inexact " } else { "" };
            console::message(format_args!("to resume: cairn cp -r --at {point} {inexact}{separator}{source} {target}"));
        }
    }
}
