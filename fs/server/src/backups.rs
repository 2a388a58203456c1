//! Keeps backups of the metadata on this host's disks, and reports them to the elected master.

mod download;
mod placement;
mod stored;

use std::fs;
use std::time::Duration;

use cairn_master::BackupConfig;
use cairn_master::clock::{SystemClock, WallClock};
use cairn_proto::Backoff;
use cairn_proto::ids::ClusterId;
use cairn_proto::wire::{Encryption, GetStatusResponse, HostBackups};
use cairn_report::Failure;
use futures_util::future::join;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use crate::disk::Disk;
use crate::generation::generation_of;
use crate::state::ServerState;

pub(crate) use download::space;
pub(crate) use stored::{Position, list};

/// Bounds of the interval between checks. It is short after a start, while the nodes register.
const FIRST_CHECK_INTERVAL: Duration = Duration::from_secs(1);
const MAX_CHECK_INTERVAL: Duration = Duration::from_secs(15);
/// Bounds of the delay after a failed backup. Each attempt makes the elected master read all its records.
const FIRST_RETRY_DELAY: Duration = Duration::from_secs(2);
const MAX_RETRY_DELAY: Duration = Duration::from_mins(5);
/// Number of consecutive failures that the status shows. An election can cause a single one.
const REPORTED_FAILURES: u32 = 2;
/// Interval between reports. A newly elected master lists no backups until the next one.
const REPORT_INTERVAL: Duration = Duration::from_secs(10);
/// Number of keys for each hour of the default interval. One backup of as many takes the elected master about 90 s.
const KEYS_PER_HOUR: u64 = 5_000_000;

/// The backups on those disks of this host that should hold them.
#[derive(Default)]
struct Inventory<'a> {
    /// The time of the newest backup of each disk that has one, in seconds since 1970.
    times: Vec<u64>,
    /// The disks without a backup of the current interval and generation.
    due: Vec<&'a Disk>,
    interval_s: u64,
    /// The error, if the attempts keep failing.
    error: String,
}

/// The consecutive failed attempts.
struct Failures {
    count: u32,
    error: String,
    backoff: Backoff,
    retry_at: Instant,
}

/// Writes and reports backups. Never returns.
pub(crate) async fn run(state: &ServerState) {
    let settings = state.host.config.master.get("backup");
    let is_interval_fixed = settings.is_some_and(|settings| settings.get("every").is_some());
    let settings = settings.cloned().map(toml::Value::try_into).transpose();
    let config: BackupConfig = settings.expect("the start has checked the master's settings").unwrap_or_default();
    let (inventory, reported) = watch::channel(Inventory::default());
    let interval_s = config.every.as_secs().max(1);
    let schedule = Schedule { state, interval_s, is_interval_fixed, keep: config.keep, inventory, failures: None };
    join(schedule.run(), report(state, reported)).await;
}

async fn report(state: &ServerState, mut inventory: watch::Receiver<Inventory<'_>>) {
    let mut is_listed = false;
    loop {
        tokio::select! {
            _ = inventory.changed() => {}
            () = sleep(REPORT_INTERVAL) => {}
        }
        let backups = {
            let Inventory { times, due, interval_s, error } = &*inventory.borrow_and_update();
            // One more report withdraws the backups of a host that no longer holds any.
            let is_holder = !(times.is_empty() && due.is_empty());
            if !(std::mem::replace(&mut is_listed, is_holder) || is_holder) {
                continue;
            }
            HostBackups {
                host: state.host.name.clone(),
                disks: times.len().try_into().expect("the configuration limits the number of disks"),
                age_s: times.iter().min().map_or(0, |oldest| unix_seconds().saturating_sub(*oldest)),
                interval_s: *interval_s,
                error: error.clone(),
            }
        };
        if let Err(error) = state.client.report_backups(backups).await {
            tracing::debug!(%error, "cannot report the backups");
        }
    }
}

pub(crate) fn unix_seconds() -> u64 {
    SystemClock.unix_ms() / 1000
}

struct Schedule<'a> {
    state: &'a ServerState,
    interval_s: u64,
    is_interval_fixed: bool,
    keep: usize,
    inventory: watch::Sender<Inventory<'a>>,
    failures: Option<Failures>,
}

impl<'a> Schedule<'a> {
    async fn run(mut self) {
        let mut pauses = Backoff::new(FIRST_CHECK_INTERVAL, MAX_CHECK_INTERVAL);
        loop {
            sleep(pauses.next_delay().min(Duration::from_secs(self.interval_s))).await;
            // `upkeep` reports an unreachable cluster.
            let Ok(status) = self.state.status().await else { continue };
            let Ok(cluster) = ClusterId::from_wire(&status.cluster) else { continue };
            if !self.is_interval_fixed {
                self.interval_s = Duration::from_hours(1 + status.keys / KEYS_PER_HOUR).as_secs();
            }
            let due = self.update_inventory(&status, cluster).await;
            let must_wait = self.failures.as_ref().is_some_and(|failures| Instant::now() < failures.retry_at);
            // Backups of outdated metadata must not displace those that contain the missing changes.
            if due.is_empty() || must_wait || status.older_state.is_some() {
                continue;
            }
            match download::download(&self.state.client, &due, cluster, SystemClock.unix_ms(), self.keep).await {
                Ok(()) => self.failures = None,
                Err(failure) => self.record_failure(&failure),
            }
            self.update_inventory(&status, cluster).await;
            pauses.reset();
        }
    }

    fn record_failure(&mut self, failure: &Failure) {
        tracing::warn!("cannot back up the metadata: {failure}");
        let first = (0, Backoff::new(FIRST_RETRY_DELAY, MAX_RETRY_DELAY));
        let (count, mut backoff) = self.failures.take().map_or(first, |earlier| (earlier.count, earlier.backoff));
        let retry_at = Instant::now() + backoff.next_delay().min(Duration::from_secs(self.interval_s));
        self.failures =
            Some(Failures { count: count.saturating_add(1), error: failure.to_string(), backoff, retry_at });
    }

    /// Lists the backups for the report, and returns the disks that need a new one.
    async fn update_inventory(&mut self, status: &GetStatusResponse, cluster: ClusterId) -> Vec<&'a Disk> {
        let (state, holders) = (self.state, placement::holders(status));
        let mut inventory = Inventory { interval_s: self.interval_s, ..Inventory::default() };
        let generation = status.masters.first().map(|master| generation_of(master.id));
        for number in state.disks.keys() {
            // The node's supervisor reports an unusable disk, and another disk is chosen once that node is dead.
            let Ok(disk) = state.usable_disk(*number).await else { continue };
            if !holders.contains(&state.record.borrow().node_name(*number).as_str()) {
                self.delete_surplus(disk, status, cluster).await;
                continue;
            }
            // The status may still list the encrypted disk that this one has replaced.
            let is_encrypted = disk.access("read", |path| Ok(Encryption::of_directory(path).is_encrypted()));
            if status.requires_encryption && is_encrypted.await != Ok(true) {
                continue;
            }
            // If the listing fails, so does the next backup, which reports the error.
            let mut backups = disk.access("read", move |path| list(path, cluster)).await.unwrap_or_default();
            backups.retain(|backup| backup.position.is_some());
            inventory.times.extend(backups.first().map(|newest| newest.unix_seconds));
            // All hosts use the same intervals, so that each has a backup as recent as the others'.
            if !backups.iter().any(|backup| {
                backup.unix_seconds / self.interval_s == unix_seconds() / self.interval_s
                    && backup.position.map(|position| position.generation) == generation
            }) {
                inventory.due.push(disk);
            }
        }
        self.failures.take_if(|_| inventory.due.is_empty());
        if let Some(failures) = self.failures.as_ref().filter(|failures| failures.count >= REPORTED_FAILURES) {
            inventory.error.clone_from(&failures.error);
        }
        let due = inventory.due.clone();
        self.inventory.send_replace(inventory);
        due
    }

    /// Deletes the expired backups of a disk that is no longer chosen, once all chosen disks have current ones.
    async fn delete_surplus(&self, disk: &Disk, status: &GetStatusResponse, cluster: ClusterId) {
        let current = status.backups.iter().filter(|host| host.age_s <= host.interval_s);
        let copies: usize = current.map(|host| host.disks as usize).sum();
        if status.older_state.is_some() || copies < placement::holders(status).len().max(1) {
            return;
        }
        let oldest_kept = unix_seconds().saturating_sub(self.interval_s.saturating_mul(self.keep as u64));
        let deleted = disk.access("delete old backups from", move |path| {
            let mut expired = list(path, cluster)?.into_iter().filter(|backup| backup.unix_seconds < oldest_kept);
            expired.try_for_each(|backup| fs::remove_file(backup.path))
        });
        if let Err(failure) = deleted.await {
            tracing::warn!("{failure}");
        }
    }
}
