//! Keeps backups of the metadata on the disks of this host that the plan names, and reports them to the elected master.

mod download;
mod stored;

use std::fs;
use std::time::Duration;

use cairn_master::clock::{SystemClock, WallClock};
use cairn_master::{BackupConfig, BackupRotation};
use cairn_proto::Backoff;
use cairn_proto::ids::ClusterId;
use cairn_proto::wire::{Encryption, GetStatusResponse, HostBackups};
use futures_util::future::join;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use crate::disk::Disk;
use crate::generation::generation_of;
use crate::membership::Views;
use crate::state::ServerState;

pub(crate) use download::space;
pub(crate) use stored::{Position, list};

/// Bounds of the interval between checks. It is short after a start, while the nodes register.
const FIRST_CHECK_INTERVAL: Duration = Duration::from_secs(1);
const MAX_CHECK_INTERVAL: Duration = Duration::from_secs(15);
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

/// Writes and reports backups. Never returns.
pub(crate) async fn run(state: &ServerState, views: &Views) {
    let settings = state.host.config.master.get("backup");
    let is_interval_fixed = settings.is_some_and(|settings| settings.get("every").is_some());
    let settings = settings.cloned().map(toml::Value::try_into).transpose();
    let config: BackupConfig = settings.expect("the start has checked the master's settings").unwrap_or_default();
    let (inventory, reported) = watch::channel(Inventory::default());
    let (rotation, keep) = (BackupRotation::new(config.every), config.keep);
    let writer = Writer { state, rotation, is_interval_fixed, keep, inventory, error: String::new() };
    join(writer.run(views), report(state, reported)).await;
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
                ..HostBackups::default()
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

struct Writer<'a> {
    state: &'a ServerState,
    rotation: BackupRotation,
    is_interval_fixed: bool,
    keep: usize,
    inventory: watch::Sender<Inventory<'a>>,
    /// The error of the latest failed attempt.
    error: String,
}

impl<'a> Writer<'a> {
    async fn run(mut self, views: &Views) {
        let mut pauses = Backoff::new(FIRST_CHECK_INTERVAL, MAX_CHECK_INTERVAL);
        loop {
            sleep(pauses.next_delay().min(self.rotation.every)).await;
            let Some(view) = views.borrow().clone() else { continue };
            let status = &view.status;
            let Ok(cluster) = ClusterId::from_wire(&status.cluster) else { continue };
            if !self.is_interval_fixed {
                self.rotation.every = Duration::from_hours(1 + status.keys / KEYS_PER_HOUR);
            }
            let due = self.update_inventory(status, cluster).await;
            if due.is_empty() || !self.rotation.may_try(Instant::now()) {
                continue;
            }
            // Backups of outdated metadata must not displace those that contain the missing changes, and the view may
            // be too old to show that. `upkeep` reports an unreachable cluster.
            if !self.state.status().await.is_ok_and(|current| current.older_state.is_none()) {
                continue;
            }
            match download::download(&self.state.client, &due, cluster, SystemClock.unix_ms(), self.keep).await {
                Ok(()) => self.rotation.record_success(),
                Err(failure) => {
                    tracing::warn!("cannot back up the metadata: {failure}");
                    self.rotation.record_failure(Instant::now());
                    self.error = failure.to_string();
                }
            }
            self.update_inventory(status, cluster).await;
            pauses.reset();
        }
    }

    /// Lists the backups for the report, and returns the disks that need a new one.
    async fn update_inventory(&mut self, status: &GetStatusResponse, cluster: ClusterId) -> Vec<&'a Disk> {
        let (state, holders) = (self.state, status.plan.as_ref().map(|plan| &plan.backup_nodes));
        let mut inventory = Inventory { interval_s: self.rotation.every.as_secs(), ..Inventory::default() };
        let generation = status.masters.first().map(|master| generation_of(master.id));
        for number in state.disks.keys() {
            // The node's supervisor reports an unusable disk, and another disk is chosen once that node is dead.
            let Ok(disk) = state.usable_disk(*number).await else { continue };
            let node = state.record.borrow().node_name(*number);
            if let Some(holders) = holders.filter(|holders| !holders.contains(&node)) {
                self.delete_surplus(disk, status, holders.len(), cluster).await;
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
            // Under a master that publishes no plan, the backups stay on the disks that have them.
            if holders.is_none() && backups.is_empty() {
                continue;
            }
            inventory.times.extend(backups.first().map(|newest| newest.unix_seconds));
            backups.retain(|backup| backup.position.map(|position| position.generation) == generation);
            if self.rotation.until_due(backups.iter().map(|backup| backup.unix_seconds), unix_seconds()).is_zero() {
                inventory.due.push(disk);
            }
        }
        if inventory.due.is_empty() {
            self.rotation.record_success();
        } else if self.rotation.failures() >= REPORTED_FAILURES {
            inventory.error.clone_from(&self.error);
        }
        let due = inventory.due.clone();
        self.inventory.send_replace(inventory);
        due
    }

    /// Deletes the expired backups of a disk that is no longer chosen, once all `holders` have current ones.
    async fn delete_surplus(&self, disk: &Disk, status: &GetStatusResponse, holders: usize, cluster: ClusterId) {
        let current = status.backups.iter().filter(|host| host.age_s <= host.interval_s);
        let copies: usize = current.map(|host| host.disks as usize).sum();
        if status.older_state.is_some() || copies < holders.max(1) {
            return;
        }
        let oldest_kept = unix_seconds().saturating_sub(self.rotation.every.as_secs().saturating_mul(self.keep as u64));
        let deleted = disk.access("delete old backups from", move |path| {
            let mut expired = list(path, cluster)?.into_iter().filter(|backup| backup.unix_seconds < oldest_kept);
            expired.try_for_each(|backup| fs::remove_file(backup.path))
        });
        if let Err(failure) = deleted.await {
            tracing::warn!("{failure}");
        }
    }
}
