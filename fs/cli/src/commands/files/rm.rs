//! `cairn rm`: deletes keys, trees and their history.

mod purge;
mod tree;
mod version;

use std::cmp::Reverse;

use cairn_client::{Client, ClientError, NameChange, NameChangeKind};
use cairn_proto::records::{Key, VersionId, parent_markers};
use cairn_report::{ExitStatus, Failure};
use cairn_undo::key_streams::{CONCURRENT_KEYS, is_marker};
use clap::{ArgGroup, Args};
use futures_util::{StreamExt, stream};

use crate::connection::ClusterArguments;
use crate::keys::directory_note::{Contents, note_contents};
use crate::keys::read_file::ReadFile;
use crate::names::{Name, Role, resolve_all};
use crate::output::console;
use purge::purge;
use tree::TreeRemoval;
use version::VersionRemoval;

/// Arguments of `cairn rm`.
#[derive(Debug, Args)]
#[command(
    after_help = "Examples:\n  cairn rm photo.jpg notes.txt\n  cairn rm -r photos/2020\n  cairn rm --purge --yes passwords.txt"
)]
#[command(group(ArgGroup::new("confirmable").args(["purge", "recursive", "version_id"]).multiple(true)))]
#[expect(clippy::struct_excessive_bools, reason = "each is a command-line flag")]
pub(crate) struct RmArguments {
    /// Files to delete
    #[arg(required = true, value_name = "KEY")]
    keys: Vec<String>,

    /// Also delete the directory KEY/ with all its keys
    #[arg(short, long)]
    recursive: bool,

    /// Ignore keys that do not exist
    #[arg(short)]
    force: bool,

    /// Also delete the keys' history and versions permanently, except what snapshots and locks hold;
    /// needs an administrator
    #[arg(long)]
    purge: bool,

    /// Permanently delete only this version or delete marker of one key; `cairn versions` lists the ids
    #[arg(long, value_name = "ID", conflicts_with_all = ["purge", "recursive"])]
    version_id: Option<VersionId>,

    /// Delete the version despite its governance retention
    #[arg(long, requires = "version_id", conflicts_with_all = ["purge", "recursive"])]
    bypass_governance: bool,

    /// Confirm a permanent deletion: --purge, --version-id, or -r while the history is off
    #[arg(long, requires = "confirmable")]
    yes: bool,

    #[command(flatten)]
    cluster: ClusterArguments,
}

impl RmArguments {
    /// Deletes the keys, continuing after failures. The last failure determines the exit code.
    pub(crate) async fn run(mut self) -> Result<ExitStatus, Failure> {
        let mut names = resolve_all(&mut self.cluster, &self.keys, Role::Changed).await?;
        if let Some(id) = self.version_id {
            return Box::pin(self.remove_version(&names, id)).await;
        }
        let mut status = Box::pin(self.remove_read_file(&mut names)).await?;
        if names.is_empty() {
            return Ok(status);
        }
        let client = self.cluster.connect("rm").await?;
        let keys: Vec<_> = names.iter().map(Name::file).collect();
        let single_keys = keys.iter().flatten().filter(|_| !self.recursive);
        let mut results = self.remove(&client, single_keys).await.into_iter();
        let contents = if self.purge { Contents::CurrentAndFormer } else { Contents::Current };
        for (name, key) in names.iter().zip(keys) {
            let (text, is_key) = (name.given(), key.is_ok());
            let result = match key {
                _ if self.recursive => TreeRemoval { client: &client, name, purges: self.purge }.run(self.yes).await,
                Ok(_) => results.next().unwrap_or(Ok(())).map(|()| ExitStatus::Done),
                Err(refusal) => Err(refusal),
            };
            let is_missing = matches!(result, Err(Failure::Client(ClientError::KeyNotFound { .. })));
            let is_done = result.is_ok() || is_missing;
            match result {
                Ok(ExitStatus::Done) => {}
                Ok(failed) => status = failed,
                Err(_) if is_missing && self.force => {}
                Err(failure) => status = console::key_failure("rm", text, &failure),
            }
            if !self.recursive && is_key && is_done {
                note_contents(&client, "rm", name, !is_missing, contents).await;
            }
        }
        client.close().await;
        Ok(status)
    }

    /// Deletes the file that a queue's worker has read, if it is among `names`, and takes it out of them. A purge and
    /// the deletion of a tree have no precondition, so for those it only checks the file.
    async fn remove_read_file(&self, names: &mut Vec<Name>) -> Result<ExitStatus, Failure> {
        let Some(read) = ReadFile::among(names.iter().map(Name::text), &self.cluster)? else {
            return Ok(ExitStatus::Done);
        };
        let remove = async |client: &Client| {
            if self.purge || (self.recursive && read.has_directory(client).await?) {
                return read.check(client).await.map(|_| true);
            }
            names.retain(|name| name.text() != read.key.as_str());
            read.delete(client).await
        };
        if self.cluster.with_client("rm", remove).await? || self.force {
            return Ok(ExitStatus::Done);
        }
        let missing = ClientError::KeyNotFound { key: read.key.to_string() };
        Ok(console::key_failure("rm", read.key.as_str(), &Failure::Client(missing)))
    }

    async fn remove_version(&self, names: &[Name], id: VersionId) -> Result<ExitStatus, Failure> {
        let [name] = names else { return Err(Failure::usage("--version-id needs exactly one key")) };
        let (key, bypasses_governance) = (&name.key()?, self.bypass_governance);
        let remove =
            async |client: &Client| VersionRemoval { client, key, id, bypasses_governance }.run(self.yes).await;
        Ok(match self.cluster.with_client("rm", remove).await {
            Err(failure) if !self.force || !matches!(failure, Failure::NotFound(_)) => {
                console::key_failure("rm", name.given(), &failure)
            }
            _ => ExitStatus::Done,
        })
    }

    /// Returns the result for each key, in order. A marker can go only after the keys below it, so markers come last.
    async fn remove(&self, client: &Client, keys: impl Iterator<Item = &Key>) -> Vec<Result<(), Failure>> {
        let mut steps: Vec<(usize, &Key)> = keys.enumerate().collect();
        let rank = |key: &Key| is_marker(key).then(|| Reverse(parent_markers(key.as_str()).count()));
        steps.sort_by_key(|(_, key)| rank(key));
        let mut results = Vec::with_capacity(steps.len());
        for level in steps.chunk_by(|one, other| rank(one.1) == rank(other.1)) {
            let keys: Vec<&Key> = level.iter().map(|(_, key)| *key).collect();
            let removed = self.remove_all(client, keys.into_iter()).await;
            results.extend(level.iter().map(|(position, _)| *position).zip(removed));
        }
        results.sort_by_key(|(position, _)| *position);
        results.into_iter().map(|(_, result)| result).collect()
    }

    /// Deletes keys that do not depend on each other, and returns the result for each, in order.
    async fn remove_all(&self, client: &Client, keys: impl Iterator<Item = &Key>) -> Vec<Result<(), Failure>> {
        if self.purge {
            let purges = stream::iter(keys).map(|key| purge(client, key, self.yes)).buffered(CONCURRENT_KEYS);
            return client.in_batches(purges.collect()).await;
        }
        let deletion = |key: &Key| NameChange { kind: NameChangeKind::Delete(key.clone()), file: 0, serial: 0 };
        let results = client.change_names(&keys.map(deletion).collect::<Vec<_>>()).await;
        results.into_iter().map(|result| Ok(result?)).collect()
    }
}
