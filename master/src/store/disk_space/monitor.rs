use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use cairn_proto::spawn_blocking;
use cairn_proto::wire::DiskRoom;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::super::raft::{DiskFullRetry, LogTables};
use super::super::{Group, LeaderStatus};
use super::reserve::StartReserve;
use super::shortage::{ShortageContext, shortage};
use super::thresholds::{is_exhausted, measure};
use crate::store::disk::durable_files::free_bytes;
use crate::store::state::state_store::StateStore;

/// Interval between free space measurements. The data written in one interval must be small compared with the floor.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// Maximum interval while the disk has space and no entry is applied. Each extension of the lease is an entry.
const IDLE_INTERVAL: Duration = Duration::from_secs(1);
/// Minimum pause between reclamation passes.
const MIN_PAUSE: Duration = Duration::from_millis(500);
/// The pause after a reclamation pass, as a multiple of the pass's duration.
const PAUSE_FACTOR: u32 = 4;
const MAX_PAUSE: Duration = Duration::from_mins(1);
/// If a pass frees less than this, the next pass waits for a state change.
const MIN_RECLAIMED_BYTES: u64 = 1 << 20;
/// Number of tombstones that noticeably slows a scan over them.
const MANY_TOMBSTONES: u64 = 512;
/// Interval between counts of the tombstones in the state's memtable.
const TOMBSTONE_INTERVAL: Duration = Duration::from_secs(5);

/// The task that monitors the data disk and reclaims space when it runs low, by purging the log and compacting tables.
pub(crate) struct DiskSpaceMonitor {
    pub(crate) dir: PathBuf,
    pub(crate) min_free_bytes: Option<u64>,
    pub(crate) group: Group,
    pub(crate) state: Arc<StateStore>,
    pub(crate) log: LogTables,
    /// Updated when the disk is so full that writes may block.
    pub(crate) full_disk: DiskFullRetry,
    pub(crate) leader_status: watch::Receiver<LeaderStatus>,
    /// Time within which a member must have responded to count as active.
    pub(crate) active_window: Duration,
    /// Publishes the reason, if any, for refusing commands that grow the state.
    pub(crate) shortage: watch::Sender<Option<String>>,
}

impl DiskSpaceMonitor {
    /// Monitors and reclaims space until the future is dropped.
    pub(crate) async fn run(self) {
        let room = watch::Sender::new(DiskRoom::default());
        tokio::join!(self.watch(&room), self.run_reclamation(room.subscribe()), self.flush_tombstones(&room));
    }

    /// Flushes the state after a burst of deletions. Only a compaction drops tombstones, and the memtable of an idle
    /// master would keep them for hours.
    async fn flush_tombstones(&self, room: &watch::Sender<DiskRoom>) {
        let mut before = 0;
        loop {
            sleep(TOMBSTONE_INTERVAL).await;
            let state = self.state.current();
            let (now, entries) = state.tables().unflushed_tombstones().unwrap_or_else(|error| {
                tracing::warn!(%error, "cannot count the state's tombstones");
                (0, 0)
            });
            if has_burst_ended(before, now, entries) && !self.is_low_on_space(&room.borrow()) {
                let flush = move || state.tables().flush().map_err(rocksdb::Error::into_string);
                log_compaction_error(spawn_blocking(flush).await);
            }
            before = now;
        }
    }

    async fn watch(&self, latest: &watch::Sender<DiskRoom>) {
        let (mut leads_since, mut warned, mut unreadable) = (None, false, false);
        let mut reserve = StartReserve::new(&self.dir);
        let (mut applied, mut due, mut has_space) = (self.state.applied(), Instant::now(), false);
        loop {
            if has_space {
                // The end of the interval is no error.
                let _ = timeout(IDLE_INTERVAL, applied.changed()).await;
            }
            if Instant::now() < due {
                sleep_until(due).await;
            }
            due = Instant::now() + CHECK_INTERVAL;
            let room = match self.measure_and_update_reserve(&mut reserve) {
                Ok(room) => room,
                Err(error) => {
                    if !std::mem::replace(&mut unreadable, true) {
                        tracing::warn!(%error, dir = %self.dir.display(), "cannot measure free space");
                    }
                    continue;
                }
            };
            unreadable = false;
            warned = log_space_transition(&room, warned);
            self.full_disk.set(is_exhausted(&room));
            self.group.record_disk_space(room.clone());
            has_space = room.free_bytes >= room.warning_bytes.saturating_add(room.floor_bytes);
            latest.send_replace(room);
            let leads = *self.group.leads().borrow();
            leads_since = leads.then(|| leads_since.unwrap_or_else(Instant::now));
            self.update_shortage(
                leads_since.is_some_and(|since| since.elapsed() > self.group.extend_timeout(self.active_window)),
            );
            has_space &= self.shortage.borrow().is_none();
        }
    }

    fn measure_and_update_reserve(&self, reserve: &mut StartReserve) -> io::Result<DiskRoom> {
        let room = measure(&self.dir, self.min_free_bytes)?;
        match reserve.update(&room) {
            Ok(false) => Ok(room),
            Ok(true) => measure(&self.dir, self.min_free_bytes),
            Err(error) => {
                tracing::debug!(%error, "cannot update the startup space reserve");
                Ok(room)
            }
        }
    }

    fn update_shortage(&self, settled: bool) {
        let refusing = self.shortage.borrow().is_some();
        let from = ShortageContext { me: self.group.me(), settled, refusing };
        let found = shortage(from, &self.group.members(self.active_window));
        if found.is_some() != refusing && matches!(*self.leader_status.borrow(), LeaderStatus::Elected { .. }) {
            if let Some(why) = &found {
                tracing::warn!("{why}; refusing requests that add metadata until space is freed");
            } else {
                tracing::info!("the masters have enough free space again; accepting requests that add metadata");
            }
        }
        self.shortage.send_if_modified(|known| std::mem::replace(known, found.clone()) != found);
    }

    async fn run_reclamation(&self, mut room: watch::Receiver<DiskRoom>) {
        // Wait for the first measurement.
        let mut watched = room.changed().await.is_ok();
        while watched {
            if !self.is_low_on_space(&room.borrow()) {
                self.set_auto_compaction(true).await;
                watched = room.wait_for(|room| self.is_low_on_space(room)).await.is_ok();
                self.set_auto_compaction(false).await;
            }
            watched &= room.wait_for(|room| !is_exhausted(room)).await.is_ok();
            self.reclaim_once(&mut room).await;
        }
    }

    /// Runs one reclamation pass, then waits until another may be useful.
    async fn reclaim_once(&self, room: &mut watch::Receiver<DiskRoom>) {
        let (begun, free_before, change) = (Instant::now(), self.free_bytes(), self.state.last_change());
        let (log, state, compaction_budget) =
            (self.log.clone(), self.state.current(), self.compaction_budget(&room.borrow()));
        let is_damaged = self.state.damage().is_known();
        let compact_state = move || {
            // Flush the log first, because the compaction may use nearly all remaining space.
            log.flush()?;
            if is_damaged {
                return Ok(());
            }
            state.tables().compact(|| compaction_budget.bytes()).map_err(|error| error.to_string())
        };
        log_compaction_error(spawn_blocking(compact_state).await);
        // The new snapshot replaces the old one, whose hard links still pin the compacted tables.
        if let Err(why) = self.group.compact_log(self.active_window).await {
            tracing::warn!(why, "cannot compact the Raft log to free disk space");
        }
        let (log, compaction_budget) = (self.log.clone(), self.compaction_budget(&room.borrow()));
        log_compaction_error(spawn_blocking(move || log.drop_purged(|| compaction_budget.bytes())).await);
        let took = begun.elapsed();
        sleep((took * PAUSE_FACTOR).clamp(MIN_PAUSE, MAX_PAUSE)).await;
        let gained = self.free_bytes().saturating_sub(free_before);
        tracing::debug!(gained, ?took, "reclaimed disk space");
        if gained < MIN_RECLAIMED_BYTES {
            let mut applied = self.state.applied();
            let changed = async { applied.wait_for(|_| self.state.last_change() != change).await.is_ok() };
            let has_space = async { room.wait_for(|room| !self.is_low_on_space(room)).await.is_ok() };
            tokio::select! {
                _ = changed => {}
                _ = has_space => {}
            }
        }
    }

    /// Returns true if free space is below the warning threshold, or if a compaction plus as much new data could take
    /// it below the floor.
    fn is_low_on_space(&self, room: &DiskRoom) -> bool {
        let compaction_bytes = match (self.state.current().tables().compaction_bytes(), self.log.compaction_bytes()) {
            (Ok(state), Ok(log)) => state.saturating_add(log),
            _ => u64::MAX,
        };
        room.free_bytes < room.warning_bytes.max(room.floor_bytes.saturating_add(compaction_bytes.saturating_mul(2)))
    }

    async fn set_auto_compaction(&self, allowed: bool) {
        let (state, log) = (Arc::clone(&self.state), self.log.clone());
        let set = move || {
            log.set_auto_compaction(allowed)?;
            state.set_auto_compaction(allowed).map_err(|error| error.to_string())
        };
        log_compaction_error(spawn_blocking(set).await);
    }

    fn compaction_budget(&self, room: &DiskRoom) -> CompactionBudget {
        CompactionBudget {
            dir: self.dir.clone(),
            floor_bytes: room.floor_bytes,
            grows: self.shortage.borrow().is_none(),
        }
    }

    /// Returns the current free space, or 0 if it cannot be measured.
    fn free_bytes(&self) -> u64 {
        free_bytes(&self.dir).unwrap_or(0)
    }
}

/// The temporary disk space that a compaction may use.
struct CompactionBudget {
    dir: PathBuf,
    floor_bytes: u64,
    /// Whether commands that grow the state are still accepted.
    grows: bool,
}

impl CompactionBudget {
    /// Returns half of the free space above the floor, leaving the rest for new data. While growth is refused, returns
    /// all free space above half the floor.
    fn bytes(&self) -> u64 {
        let free_bytes = free_bytes(&self.dir).unwrap_or(0);
        if self.grows {
            free_bytes.saturating_sub(self.floor_bytes) / 2
        } else {
            free_bytes.saturating_sub(self.floor_bytes / 2)
        }
    }
}

/// Returns whether two successive counts show many tombstones among the `entries`, and almost no new ones.
fn has_burst_ended(before: u64, now: u64, entries: u64) -> bool {
    now >= MANY_TOMBSTONES.max(entries / 8) && now.abs_diff(before) < now / 100
}

fn log_compaction_error(compacted: Result<Result<(), String>, tokio::task::JoinError>) {
    let compacted = compacted.map_err(|error| error.to_string()).flatten();
    if let Err(why) = compacted {
        tracing::warn!(why, "cannot compact tables or change the compaction setting");
    }
}

/// Logs when free space becomes low or recovers, with hysteresis. Returns true while it is low.
fn log_space_transition(room: &DiskRoom, warned: bool) -> bool {
    let DiskRoom { dir, free_bytes, floor_bytes, warning_bytes, lacks_inodes } = room;
    let is_short = *free_bytes < warning_bytes.saturating_add(if warned { floor_bytes / 4 } else { 0 });
    match (warned, is_short) {
        (false, true) => {
            tracing::warn!(dir, free_bytes, floor_bytes, lacks_inodes, "the master's data disk is nearly full");
        }
        (true, false) => tracing::info!(dir, free_bytes, "the master's data disk has enough free space again"),
        _ => {}
    }
    is_short
}

impl Drop for DiskSpaceMonitor {
    fn drop(&mut self) {
        self.full_disk.stop_waiting();
    }
}

#[cfg(test)]
mod tests {
    use cairn_proto::wire::DiskRoom;

    use super::log_space_transition;

    #[test]
    fn low_space_warning_has_hysteresis() {
        let room = |free_bytes| DiskRoom { free_bytes, floor_bytes: 100, warning_bytes: 200, ..DiskRoom::default() };
        assert!(!log_space_transition(&room(200), false));
        assert!(log_space_transition(&room(199), false));
        assert!(log_space_transition(&room(224), true));
        assert!(!log_space_transition(&room(225), true));
    }
}
