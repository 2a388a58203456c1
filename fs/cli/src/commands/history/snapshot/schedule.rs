//! `cairn snapshot schedule`, `schedules` and `unschedule`.

use cairn_client::Client;
use cairn_proto::wire::{ListedSnapshotSchedule, Snapshot, SnapshotSchedule};
use cairn_report::{ExitStatus, Failure, plural, precise_time};
use clap::Args;
use serde::Serialize;

use super::lock::{CONSEQUENCE, parse_ms, parse_period, period_in_words, period_text};
use crate::connection::ClusterArguments;
use crate::names::{Name, prefix_text, resolve_scope};
use crate::output::{console, plain_table};

/// Arguments of `cairn snapshot schedule`.
#[derive(Debug, Args)]
pub(super) struct ScheduleArguments {
    /// Name of the schedule, up to 32 characters; its snapshots are named NAME-TIME
    pub(super) name: String,

    /// Interval between snapshots, such as 1h or 1d
    #[arg(long, value_name = "DURATION", value_parser = parse_ms)]
    every: u64,

    /// Number of snapshots to keep; older ones are permanently deleted once they are not locked
    #[arg(long, value_name = "COUNT")]
    keep: u32,

    /// Keep only this directory, or with TEXT* the keys that begin with TEXT
    #[arg(long)]
    prefix: Option<String>,

    /// Lock each snapshot for this long, such as 30d; not even an administrator can delete it earlier
    #[arg(long, value_name = "DURATION", value_parser = parse_period)]
    lock: Option<u64>,

    /// Confirm the locks, or the change of an existing schedule
    #[arg(long)]
    yes: bool,

    #[command(flatten)]
    cluster: ClusterArguments,
}

impl ScheduleArguments {
    pub(super) async fn run(mut self) -> Result<ExitStatus, Failure> {
        let scope = resolve_scope(&mut self.cluster, self.prefix.as_deref()).await?;
        let prefix = scope.prefix().to_owned();
        let rule = SnapshotSchedule { every_ms: self.every, keep: self.keep, prefix, lock_ms: self.lock.unwrap_or(0) };
        rule.check(&self.name).map_err(Failure::usage)?;
        self.cluster.with_client("snapshot schedule", async |client| self.set(client, &scope, &rule).await).await
    }

    async fn set(&self, client: &Client, scope: &Name, rule: &SnapshotSchedule) -> Result<ExitStatus, Failure> {
        scope.check_has_file(client).await?;
        if !self.yes {
            let old = client.snapshot_schedules().await?.into_iter().find(|one| one.name == self.name);
            let old = old.and_then(|old| old.schedule);
            let effects = effects(&self.name, old.as_ref(), rule, &client.snapshots().await?);
            if !effects.is_empty() {
                return Err(Failure::Unconfirmed(format!("this would {}", effects.join(", and "))));
            }
        }
        client.set_snapshot_schedule(&self.name, Some(rule)).await?;
        console::message(format_args!("Scheduled {}", describe(rule)));
        Ok(ExitStatus::Done)
    }
}

/// Returns the effects of setting a schedule that need a confirmation.
fn effects(name: &str, old: Option<&SnapshotSchedule>, new: &SnapshotSchedule, snapshots: &[Snapshot]) -> Vec<String> {
    if old == Some(new) {
        return Vec::new();
    }
    // The first run adds a snapshot immediately.
    let own = snapshots.iter().filter(|one| one.schedule == name && one.prefix == new.prefix).count() as u64 + 1;
    let surplus = own.saturating_sub(new.keep.into());
    let effects = [
        old.map(|old| format!("replace the existing schedule ({})", describe(old))),
        (surplus > 0)
            .then(|| format!("permanently delete {} as soon as no lock prevents it", plural(surplus, "snapshot"))),
        (new.lock_ms > 0).then(|| format!("take {}; {CONSEQUENCE}", describe(new))),
    ];
    effects.into_iter().flatten().collect()
}

fn describe(rule: &SnapshotSchedule) -> String {
    let prefix = prefix_text(&rule.prefix);
    let scope = if prefix.is_empty() { "all files".into() } else { console::name_in_message(&prefix) };
    let lock =
        if rule.lock_ms == 0 { String::new() } else { format!(", locked for {}", period_in_words(rule.lock_ms)) };
    let cause = if rule.held_snapshots() > u64::from(rule.keep) { " because of the locks" } else { "" };
    format!(
        "a snapshot of {scope} every {}{lock}, keeping {}{cause}",
        period_in_words(rule.every_ms),
        rule.held_snapshots()
    )
}

/// Removes the schedule `name`.
pub(super) async fn unschedule(client: &Client, name: &str) -> Result<ExitStatus, Failure> {
    if !client.set_snapshot_schedule(name, None).await? {
        return Err(Failure::NotFound("schedule not found (see cairn snapshot schedules)".to_owned()));
    }
    console::message("Removed the schedule; its snapshots stay until you delete them (see cairn snapshot list)");
    Ok(ExitStatus::Done)
}

/// The output of `snapshot schedules --json`.
#[derive(Debug, Serialize)]
pub(super) struct ScheduleList {
    schedules: Vec<ScheduleLine>,
}

#[derive(Debug, Serialize)]
struct ScheduleLine {
    name: String,
    every_ms: u64,
    keep: u32,
    prefix: String,
    /// 0 if the snapshots are not locked.
    lock_ms: u64,
    next_at: String,
    snapshots: u64,
    skipped_runs: u64,
    /// Why the snapshot that is due has not been taken; otherwise null.
    missed: Option<String>,
}

impl From<Vec<ListedSnapshotSchedule>> for ScheduleList {
    fn from(all: Vec<ListedSnapshotSchedule>) -> Self {
        let line = |listed: ListedSnapshotSchedule| {
            let ListedSnapshotSchedule { name, schedule, due_ms, snapshots, skipped_runs, missed } = listed;
            let SnapshotSchedule { every_ms, keep, prefix, lock_ms } = schedule.unwrap_or_default();
            let next_at = precise_time(due_ms);
            ScheduleLine { name, every_ms, keep, prefix, lock_ms, next_at, snapshots, skipped_runs, missed }
        };
        Self { schedules: all.into_iter().map(line).collect() }
    }
}

impl ScheduleList {
    pub(super) fn text(&self) -> String {
        let mut table = plain_table(&["SCHEDULE", "EVERY", "KEEP", "LOCK", "PREFIX", "SNAPSHOTS", "SKIPPED", "NEXT"]);
        for line in &self.schedules {
            table.add_row([
                line.name.clone(),
                period_text(line.every_ms),
                line.keep.to_string(),
                if line.lock_ms == 0 { "-".to_owned() } else { period_text(line.lock_ms) },
                if line.prefix.is_empty() {
                    "-".to_owned()
                } else {
                    console::name(&prefix_text(&line.prefix)).into_owned()
                },
                line.snapshots.to_string(),
                line.skipped_runs.to_string(),
                line.missed.as_ref().map_or_else(|| line.next_at.clone(), |why| format!("missed: {why}")),
            ]);
        }
        if self.schedules.is_empty() { "No schedules".to_owned() } else { table.trim_fmt() }
    }
}
