//! `cairn snapshot`: names a state of all keys and keeps it.

use cairn_client::{Client, HistoryError};
use cairn_proto::wire::Snapshot;
use clap::{Args, Subcommand};
use serde::Serialize;

use crate::connection::{ClusterArguments, QueryArguments};
use crate::invocation::Invocation;
use crate::output::{ExitStatus, Failure, console, plain_table, precise_time};

/// Arguments of `cairn snapshot`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  cairn snapshot create before-upgrade\n  cairn snapshot list")]
pub(crate) struct SnapshotArguments {
    #[command(subcommand)]
    command: SnapshotCommand,
}

#[derive(Debug, Subcommand)]
enum SnapshotCommand {
    /// Keep the current state of all files under a name, which `--at` accepts
    #[command(after_help = "Example:\n  cairn snapshot create daily-2026-01-31")]
    Create {
        /// Name of the snapshot: a letter, followed by up to 63 letters, digits, dots, hyphens and underscores
        name: String,

        #[command(flatten)]
        cluster: ClusterArguments,
    },
    /// List the snapshots, oldest first
    #[command(after_help = "Example:\n  cairn snapshot list --json")]
    List(QueryArguments),
    /// Permanently delete a snapshot and the versions that only it holds
    #[command(after_help = "Example:\n  cairn snapshot delete daily-2026-01-31 --yes")]
    Delete {
        /// Name of the snapshot
        name: String,

        /// Confirm the deletion
        #[arg(long)]
        yes: bool,

        #[command(flatten)]
        cluster: ClusterArguments,
    },
}

/// The output of `snapshot list --json`.
#[derive(Debug, Serialize)]
struct SnapshotList {
    snapshots: Vec<SnapshotLine>,
    /// The number of temporary snapshots, which running backups and mounts of a past state hold.
    temporary: usize,
}

#[derive(Debug, Serialize)]
struct SnapshotLine {
    name: String,
    created_at: String,
}

impl SnapshotArguments {
    pub(crate) fn invocation(self) -> Invocation {
        let subject = |verb: &str, name: &str| format!("snapshot {verb} {}", console::name_in_message(name));
        match self.command {
            SnapshotCommand::Create { name, cluster } => Invocation::new(subject("create", &name), async move {
                if cluster.with_client("snapshot create", async |client| client.create_snapshot(&name).await).await? {
                    return Ok(ExitStatus::Done);
                }
                Err(Failure::Exists("the snapshot already exists; choose another name".to_owned()))
            }),
            SnapshotCommand::List(query) => query.invocation("snapshot list", Client::snapshots, SnapshotList::text),
            SnapshotCommand::Delete { name, yes, cluster } => Invocation::new(subject("delete", &name), async move {
                cluster.with_client("snapshot delete", async |client| delete(client, &name, yes).await).await
            }),
        }
    }
}

async fn delete(client: &Client, name: &str, is_confirmed: bool) -> Result<ExitStatus, Failure> {
    let missing = || HistoryError::NoSnapshot(name.to_owned()).into();
    if is_confirmed {
        return client.delete_snapshot(name).await?.then_some(ExitStatus::Done).ok_or_else(missing);
    }
    let found = client.snapshots().await?.into_iter().find(|snapshot| !name.is_empty() && snapshot.name == name);
    let time = precise_time(found.ok_or_else(missing)?.created_at_ms);
    Err(Failure::Unconfirmed(format!(
        "this would permanently delete the versions of {time} that only this snapshot holds"
    )))
}

impl From<Vec<Snapshot>> for SnapshotList {
    fn from(all: Vec<Snapshot>) -> Self {
        let (temporary, named): (Vec<_>, Vec<_>) = all.into_iter().partition(|snapshot| snapshot.name.is_empty());
        let line =
            |snapshot: Snapshot| SnapshotLine { created_at: precise_time(snapshot.created_at_ms), name: snapshot.name };
        Self { snapshots: named.into_iter().map(line).collect(), temporary: temporary.len() }
    }
}

impl SnapshotList {
    fn text(&self) -> String {
        let mut table = plain_table(&["SNAPSHOT", "CREATED"]);
        for line in &self.snapshots {
            table.add_row([&line.name, &line.created_at]);
        }
        let named = if self.snapshots.is_empty() { "No snapshots".to_owned() } else { table.trim_fmt() };
        match self.temporary {
            0 => named,
            count => format!("{named}\nTemporary snapshots of running backups and of mounts with --at: {count}"),
        }
    }
}
