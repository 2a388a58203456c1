//! `cairn snapshot`: names a state of all keys and keeps it.

mod lock;
mod open_files;
mod schedule;

use cairn_client::{Client, HistoryError};
use cairn_proto::wire::{LockSnapshotRequest, Snapshot};
use cairn_report::{ExitStatus, Failure, precise_time};
use clap::{Args, Subcommand};
use serde::Serialize;

use self::lock::{lock, parse_period};
use self::open_files::CreatedSnapshot;
use self::schedule::{ScheduleArguments, ScheduleList, unschedule};
use crate::connection::{ClusterArguments, QueryArguments};
use crate::invocation::Invocation;
use crate::names::{Name, prefix_text, resolve_scope};
use crate::output::{console, plain_table};

/// Arguments of `cairn snapshot`.
#[derive(Debug, Args)]
#[command(
    after_help = "Examples:\n  cairn snapshot create before-upgrade\n  cairn snapshot schedule hourly --every 1h --keep 48\n  cairn snapshot list"
)]
pub(crate) struct SnapshotArguments {
    #[command(subcommand)]
    command: SnapshotCommand,
}

#[derive(Debug, Subcommand)]
enum SnapshotCommand {
    /// Keep the current state of all files under a name, which `--at` accepts
    #[command(after_help = "Example:\n  cairn snapshot create daily-2026-01-31")]
    Create(CreateArguments),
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
    /// Lock a snapshot or extend its lock; not even an administrator can delete it before the lock ends
    #[command(after_help = "Example:\n  cairn snapshot lock daily-2026-01-31 --for 90d --yes")]
    Lock(LockArguments),
    /// Take snapshots at an interval, and delete the oldest ones
    #[command(after_help = "Examples:\n  cairn snapshot schedule hourly --every 1h --keep 48\n  \
                            cairn snapshot schedule daily --every 1d --keep 30 --lock 30d --yes")]
    Schedule(ScheduleArguments),
    /// List the schedules
    #[command(after_help = "Example:\n  cairn snapshot schedules --json")]
    Schedules(QueryArguments),
    /// Remove a schedule; its snapshots stay
    #[command(after_help = "Example:\n  cairn snapshot unschedule hourly")]
    Unschedule {
        /// Name of the schedule
        name: String,

        #[command(flatten)]
        cluster: ClusterArguments,
    },
}

#[derive(Debug, Args)]
struct CreateArguments {
    /// Name of the snapshot: a letter, followed by up to 63 letters, digits, dots, hyphens and underscores
    name: String,

    /// Keep only this directory, or with TEXT* the keys that begin with TEXT
    #[arg(long)]
    prefix: Option<String>,

    /// Lock the snapshot for this long, such as 30d; not even an administrator can delete it earlier
    #[arg(long, value_name = "DURATION", value_parser = parse_period)]
    lock: Option<u64>,

    /// Confirm the lock
    #[arg(long)]
    yes: bool,

    /// Print the result as JSON
    #[arg(long)]
    json: bool,

    #[command(flatten)]
    cluster: ClusterArguments,
}

#[derive(Debug, Args)]
struct LockArguments {
    /// Name of the snapshot
    name: String,

    /// Time from now until the lock ends, up to 400d; an existing lock is never shortened
    #[arg(long = "for", value_name = "DURATION", value_parser = parse_period)]
    period: u64,

    /// Confirm the lock
    #[arg(long)]
    yes: bool,

    #[command(flatten)]
    cluster: ClusterArguments,
}

/// The output of `snapshot list --json`.
#[derive(Debug, Serialize)]
struct SnapshotList {
    snapshots: Vec<SnapshotLine>,
    /// The number of temporary snapshots, which mounts of a past state and commands such as backups hold.
    temporary: usize,
}

#[derive(Debug, Serialize)]
struct SnapshotLine {
    name: String,
    created_at: String,
    /// Null unless the snapshot is locked now.
    locked_until: Option<String>,
    /// Empty for all keys; null if the access key may not list the prefix.
    prefix: Option<String>,
    schedule: Option<String>,
}

impl SnapshotArguments {
    pub(crate) fn invocation(self) -> Invocation {
        let subject = |verb: &str, name: &str| format!("snapshot {verb} {}", console::name_in_message(name));
        match self.command {
            SnapshotCommand::Create(mut create) => Invocation::new(subject("create", &create.name), async move {
                let scope = resolve_scope(&mut create.cluster, create.prefix.as_deref()).await?;
                create.cluster.with_client("snapshot create", async |client| create.run(client, &scope).await).await
            }),
            SnapshotCommand::List(query) => query.invocation("snapshot list", Client::snapshots, SnapshotList::text),
            SnapshotCommand::Delete { name, yes, cluster } => Invocation::new(subject("delete", &name), async move {
                cluster.with_client("snapshot delete", async |client| delete(client, &name, yes).await).await
            }),
            SnapshotCommand::Lock(lock) => Invocation::new(subject("lock", &lock.name), async move {
                lock.cluster.with_client("snapshot lock", async |client| lock.run(client).await).await
            }),
            SnapshotCommand::Schedule(schedule) => Invocation::new(subject("schedule", &schedule.name), schedule.run()),
            SnapshotCommand::Schedules(query) => {
                query.invocation("snapshot schedules", Client::snapshot_schedules, ScheduleList::text)
            }
            SnapshotCommand::Unschedule { name, cluster } => {
                Invocation::new(subject("unschedule", &name), async move {
                    cluster.with_client("snapshot unschedule", async |client| unschedule(client, &name).await).await
                })
            }
        }
    }
}

impl CreateArguments {
    async fn run(&self, client: &Client, scope: &Name) -> Result<ExitStatus, Failure> {
        scope.check_has_file(client).await?;
        let (name, prefix) = (self.name.clone(), scope.prefix().to_owned());
        let is_created = if let Some(period_ms) = self.lock {
            lock(client, LockSnapshotRequest { request: None, name, period_ms, create: true, prefix }, self.yes).await?
        } else {
            client.create_snapshot_of(&name, &prefix).await?
        };
        if !is_created {
            return Err(Failure::Exists("the snapshot already exists; choose another name".to_owned()));
        }
        let created = CreatedSnapshot::read(client, &self.name, scope.prefix()).await?;
        if self.json {
            console::json(&created)?;
        }
        Ok(ExitStatus::Done)
    }
}

impl LockArguments {
    async fn run(&self, client: &Client) -> Result<ExitStatus, Failure> {
        let request = LockSnapshotRequest { name: self.name.clone(), period_ms: self.period, ..Default::default() };
        let missing = || HistoryError::NoSnapshot(self.name.clone()).into();
        lock(client, request, self.yes).await?.then_some(ExitStatus::Done).ok_or_else(missing)
    }
}

async fn delete(client: &Client, name: &str, is_confirmed: bool) -> Result<ExitStatus, Failure> {
    let missing = || HistoryError::NoSnapshot(name.to_owned()).into();
    if is_confirmed {
        return client.delete_snapshot(name).await?.then_some(ExitStatus::Done).ok_or_else(missing);
    }
    let found = client.snapshots().await?.into_iter().find(|snapshot| !name.is_empty() && snapshot.name == name);
    let found = found.ok_or_else(missing)?;
    if let Some(end) = found.locked_until_ms.map(precise_time) {
        let why = format!("the snapshot is locked until {end}; delete it afterwards");
        return Err(Failure::new(ExitStatus::Failed, why));
    }
    let time = precise_time(found.created_at_ms);
    Err(Failure::Unconfirmed(format!(
        "this would permanently delete the versions of {time} that only this snapshot holds"
    )))
}

impl From<Vec<Snapshot>> for SnapshotList {
    fn from(all: Vec<Snapshot>) -> Self {
        let (temporary, named): (Vec<_>, Vec<_>) = all.into_iter().partition(|snapshot| snapshot.name.is_empty());
        let line = |snapshot: Snapshot| SnapshotLine {
            created_at: precise_time(snapshot.created_at_ms),
            name: snapshot.name,
            locked_until: snapshot.locked_until_ms.map(precise_time),
            prefix: (!snapshot.prefix_hidden).then_some(snapshot.prefix),
            schedule: Some(snapshot.schedule).filter(|name| !name.is_empty()),
        };
        Self { snapshots: named.into_iter().map(line).collect(), temporary: temporary.len() }
    }
}

impl SnapshotList {
    fn text(&self) -> String {
        let mut table = plain_table(&["SNAPSHOT", "CREATED", "LOCKED UNTIL", "PREFIX"]);
        for line in &self.snapshots {
            let prefix = match line.prefix.as_deref() {
                None => "(hidden)".into(),
                Some("") => "-".into(),
                Some(prefix) => console::name(&prefix_text(prefix)).into_owned(),
            };
            table.add_row([line.name.as_str(), &line.created_at, line.locked_until.as_deref().unwrap_or("-"), &prefix]);
        }
        let named = if self.snapshots.is_empty() { "No snapshots".to_owned() } else { table.trim_fmt() };
        match self.temporary {
            0 => named,
            count => format!("{named}\nTemporary snapshots of running commands and of mounts with --at: {count}"),
        }
    }
}
