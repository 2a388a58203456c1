//! `cairn cp`: copies a file or a tree within the cluster.

use cairn_client::{Client, ClientError, KeyView, Point};
use cairn_proto::records::{DELIMITER, Key};
use cairn_report::{ExitStatus, Failure, plural, quote};
use cairn_undo::key_streams::directory_prefix;
use cairn_undo::{CopyReport, TreeCopy, copy_file, exact_point};
use clap::Args;

use super::tree_copy::given_prefix;
use crate::arguments::history_point::SourceArguments;
use crate::arguments::mount_path::resolve_key;
use crate::connection::ClusterArguments;
use crate::keys::directory_note::suggest_recursive;
use crate::mount_description::locate;
use crate::output::{ConsoleReporter, console};

/// Arguments of `cairn cp`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  cairn cp disk.img disk-2.img\n  cairn cp -r datasets/2026 work/trial\n  \
    cairn cp -r project project-before --at 2h")]
pub(crate) struct CpArguments {
    /// Key to copy, or its absolute path in a mount; with -r, a directory
    source: String,

    /// Key of the copy, which is replaced if it exists; DIR/ copies a file into that directory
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
        for argument in [&mut self.source, &mut self.target] {
            // `DIR/.` is the usual way to name the contents of a directory.
            if argument.ends_with("/.") {
                argument.pop();
            }
        }
        self.resolve_paths().await?;
        check_target(&self.target)?;
        let (report, status) = self.cluster.with_client("cp", async |client| Box::pin(self.copy(client)).await).await?;
        if report.failed > 0 {
            let (failed, copied) = (plural(report.failed, "key"), report.copied());
            console::message(format_args!("cairn: cp: {failed} failed and {copied} succeeded"));
        }
        if self.json {
            console::json(&report)?;
        }
        Ok(status)
    }

    /// Replaces paths in a mount with their keys.
    async fn resolve_paths(&mut self) -> Result<(), Failure> {
        let mounts =
            [&self.source, &self.target].map(|path| path.starts_with(DELIMITER).then(|| locate(path)).flatten());
        if let [Some((source, _)), Some((target, _))] = &mounts
            && source.masters != target.masters
        {
            return Err(Failure::usage("the two mounts have different masters; use cp -a, which copies the data"));
        }
        resolve_key(&mut self.cluster, &mut self.source).await?;
        resolve_key(&mut self.cluster, &mut self.target).await
    }

    async fn copy(&self, client: &Client) -> Result<(CopyReport, ExitStatus), Failure> {
        let (from, to) = (directory_prefix(&self.source), given_prefix(&self.target));
        let names_directory = from == self.source;
        if self.recursive {
            let view = self.version.at.view(client, &from).await?;
            if let Some(tree) = TreeCopy::new(&view, &from, &to, &ConsoleReporter).await? {
                self.print_how_to_resume(&view);
                return tree.run().await;
            }
            if names_directory {
                return Err(ClientError::KeyNotFound { key: from }.into());
            }
        } else if names_directory {
            return Err(Failure::usage("the source is a directory; add -r"));
        }
        let (from, to) =
            (Key::try_from(self.source.as_str())?, Key::try_from(file_target(&self.source, &self.target))?);
        if from == to {
            let why = "cannot copy a file onto itself; choose another target, or restore it with cairn revert";
            return Err(Failure::usage(why));
        }
        let view = self.version.at.view(client, from.as_str()).await?;
        let source = suggest_recursive(&view, from.as_str(), self.version.find(&view, &from).await).await?;
        Ok((copy_file(client, source, &to).await?, ExitStatus::Done))
    }

    /// Prints the command with the exact point, if the given one would select another state later.
    fn print_how_to_resume(&self, view: &KeyView) {
        let is_fixed = matches!(self.version.at.point(), Some(Point::Snapshot(_) | Point::State(_) | Point::Index(_)));
        if let Some(index) = view.index().filter(|_| !is_fixed) {
            let (point, source, target) = (exact_point(index), quote(&self.source), quote(&self.target));
            let separator = if self.source.starts_with('-') || self.target.starts_with('-') { "-- " } else { "" };
            console::message(format_args!("to resume: cairn cp -r --at {point} {separator}{source} {target}"));
        }
    }
}

/// Refuses a target whose copy no mount would show at that path.
fn check_target(target: &str) -> Result<(), Failure> {
    if given_prefix(target).split_terminator(DELIMITER).any(|part| matches!(part, "" | "." | "..")) {
        return Err(Failure::usage(format!(
            "the target {} is no path in a mount, and as a key it has an empty part, . or ..; write a key such as \
             work/copy, or copy to a local path with cairn get",
            quote(target)
        )));
    }
    Ok(())
}

/// Returns the key of the copy of one file. It depends only on the arguments, so a repeated command has the same one.
fn file_target(source: &str, target: &str) -> String {
    if target.is_empty() || target == "." || target.ends_with(DELIMITER) {
        given_prefix(target) + source.rsplit(DELIMITER).next().unwrap_or(source)
    } else {
        target.trim_start_matches("./").to_owned()
    }
}

#[cfg(test)]
mod tests {
    use super::file_target;

    #[test]
    fn only_the_form_of_the_target_selects_a_directory() {
        let targets = ["b", "b/c", "b/", "", ".", "./"].map(|target| file_target("a/f", target));
        assert_eq!(targets, ["b", "b/c", "b/f", "f", "f", "f"]);
    }
}
