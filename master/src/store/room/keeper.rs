use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use cairn_proto::wire::DiskRoom;
use tokio::sync::watch;
use tokio::task::spawn_blocking;
use tokio::time::{Instant, MissedTickBehavior, interval, sleep};

use super::super::raft::{FullDisk, LogTables};
use super::super::{Group, LeaderStatus};
use super::disk_room::{is_exhausted, measure};
use super::reserve::StartReserve;
use super::shortage::{Standpoint, shortage};
use crate::store::disk::durable_files::free_bytes;
use crate::store::state::state_store::StateStore;

/// How often the disk is looked at. What comes in between must be little beside the floor.
const LOOK_EVERY: Duration = Duration::from_millis(100);
/// Time between two attempts to have room again.
const LEAST_PAUSE: Duration = Duration::from_millis(500);
/// It is so many times as long as the one before took, and no longer than this.
const PAUSE_FACTOR: u32 = 4;
const LONGEST_PAUSE: Duration = Duration::from_mins(1);
/// One that brings less is not worth another, unless something has changed since.
const WORTHWHILE_BYTES: u64 = 1 << 20;

/// Watches the disk of a master's data, and makes room there when little is left: the log gives up what the state has on
/// disk, and deleted records leave the tables.
pub(crate) struct RoomKeeper {
    pub(crate) dir: PathBuf,
    pub(crate) min_free_bytes: Option<u64>,
    pub(crate) group: Group,
    pub(crate) state: Arc<StateStore>,
    pub(crate) log: LogTables,
    /// Told when writes may have to wait for room.
    pub(crate) full_disk: FullDisk,
    pub(crate) leader_status: watch::Receiver<LeaderStatus>,
    /// How long ago a master that answers has answered at most.
    pub(crate) fresh: Duration,
    /// Why nothing is taken that makes the state grow.
    pub(crate) shortage: watch::Sender<Option<String>>,
}

impl RoomKeeper {
    /// Runs until it is dropped.
    pub(crate) async fn run(self) {
        let room = watch::Sender::new(DiskRoom::default());
        tokio::join!(self.watch(&room), self.make_room(room.subscribe()));
    }

    async fn watch(&self, latest: &watch::Sender<DiskRoom>) {
        let (mut leads_since, mut warned, mut unreadable) = (None, false, false);
        let mut reserve = StartReserve::new(&self.dir);
        let mut looks = interval(LOOK_EVERY);
        looks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            looks.tick().await;
            let room = match self.look(&mut reserve) {
                Ok(room) => room,
                Err(error) => {
                    if !std::mem::replace(&mut unreadable, true) {
                        tracing::warn!(%error, dir = %self.dir.display(), "cannot tell how much room there is");
                    }
                    continue;
                }
            };
            unreadable = false;
            warned = warn(&room, warned);
            self.full_disk.set(is_exhausted(&room));
            self.group.note_room(room.clone());
            latest.send_replace(room);
            let leads = *self.group.leads().borrow();
            leads_since = leads.then(|| leads_since.unwrap_or_else(Instant::now));
            self.decide(leads_since.is_some_and(|since| since.elapsed() > self.fresh));
        }
    }

    fn look(&self, reserve: &mut StartReserve) -> io::Result<DiskRoom> {
        let room = measure(&self.dir, self.min_free_bytes)?;
        match reserve.follow(&room) {
            Ok(false) => Ok(room),
            Ok(true) => measure(&self.dir, self.min_free_bytes),
            Err(error) => {
                tracing::debug!(%error, "there is no room kept for a start");
                Ok(room)
            }
        }
    }

    fn decide(&self, settled: bool) {
        let refusing = self.shortage.borrow().is_some();
        let from = Standpoint { me: self.group.me(), settled, refusing };
        let found = shortage(from, &self.group.members(self.fresh));
        if found.is_some() != refusing && matches!(*self.leader_status.borrow(), LeaderStatus::Elected { .. }) {
            if let Some(why) = &found {
                tracing::warn!("{why}: what makes the state grow is refused until there is room again");
            } else {
                tracing::info!("the masters have room again, and take what makes the state grow");
            }
        }
        self.shortage.send_if_modified(|known| std::mem::replace(known, found.clone()) != found);
    }

    async fn make_room(&self, mut room: watch::Receiver<DiskRoom>) {
        // Nothing is known before the first look.
        let mut watched = room.changed().await.is_ok();
        while watched {
            if !self.is_tight(&room.borrow()) {
                self.merge_unasked(true).await;
                watched = room.wait_for(|room| self.is_tight(room)).await.is_ok();
                self.merge_unasked(false).await;
            }
            watched &= room.wait_for(|room| !is_exhausted(room)).await.is_ok();
            self.make_some_room(&mut room).await;
        }
    }

    /// Once, and then waits until it may be worth another time.
    async fn make_some_room(&self, room: &mut watch::Receiver<DiskRoom>) {
        let (begun, free_before, change) = (Instant::now(), self.free_bytes(), self.state.last_change());
        let (log, state, spare) = (self.log.clone(), self.state.current(), self.spare(&room.borrow()));
        let merge = move || {
            // Out of memory first: a merge may take nearly all that is left.
            log.flush()?;
            state.merge_tables(|| spare.bytes()).map_err(|error| error.to_string())
        };
        told(spawn_blocking(merge).await);
        // The next snapshot lets go of the tables that were merged.
        if let Err(why) = self.group.trim_log(self.fresh).await {
            tracing::warn!(why, "the log is not trimmed now, although its disk is nearly full");
        }
        let (log, spare) = (self.log.clone(), self.spare(&room.borrow()));
        told(spawn_blocking(move || log.drop_purged(|| spare.bytes())).await);
        let took = begun.elapsed();
        sleep((took * PAUSE_FACTOR).clamp(LEAST_PAUSE, LONGEST_PAUSE)).await;
        let gained = self.free_bytes().saturating_sub(free_before);
        tracing::debug!(gained, ?took, "made room");
        if gained < WORTHWHILE_BYTES {
            let mut applied = self.state.applied();
            let changed = async { applied.wait_for(|_| self.state.last_change() != change).await.is_ok() };
            let has_room = async { room.wait_for(|room| !self.is_tight(room)).await.is_ok() };
            tokio::select! {
                _ = changed => {}
                _ = has_room => {}
            }
        }
    }

    /// Whether a merge, and as much again that is new meanwhile, could take what is to stay free. Or people are warned.
    fn is_tight(&self, room: &DiskRoom) -> bool {
        let merge_bytes = match (self.state.current().merge_bytes(), self.log.merge_bytes()) {
            (Ok(state), Ok(log)) => state.saturating_add(log),
            _ => u64::MAX,
        };
        room.free_bytes < room.warning_bytes.max(room.floor_bytes.saturating_add(merge_bytes.saturating_mul(2)))
    }

    async fn merge_unasked(&self, allowed: bool) {
        let (state, log) = (Arc::clone(&self.state), self.log.clone());
        let set = move || {
            log.merge_unasked(allowed)?;
            state.merge_unasked(allowed).map_err(|error| error.to_string())
        };
        told(spawn_blocking(set).await);
    }

    fn spare(&self, room: &DiskRoom) -> Spare {
        Spare { dir: self.dir.clone(), floor_bytes: room.floor_bytes, grows: self.shortage.borrow().is_none() }
    }

    /// Now; nothing where it cannot be told.
    fn free_bytes(&self) -> u64 {
        free_bytes(&self.dir).unwrap_or(0)
    }
}

/// What a merge may take for a moment.
struct Spare {
    dir: PathBuf,
    floor_bytes: u64,
    /// More is taken meanwhile.
    grows: bool,
}

impl Spare {
    /// Of what is free above the floor one half: the other is for what is new. While nothing is, half of the floor as well.
    fn bytes(&self) -> u64 {
        let free_bytes = free_bytes(&self.dir).unwrap_or(0);
        if self.grows {
            free_bytes.saturating_sub(self.floor_bytes) / 2
        } else {
            free_bytes.saturating_sub(self.floor_bytes / 2)
        }
    }
}

fn told(merged: Result<Result<(), String>, tokio::task::JoinError>) {
    let merged = merged.map_err(|error| error.to_string()).flatten();
    if let Err(why) = merged {
        tracing::warn!(why, "tables are not merged now, although their disk is nearly full");
    }
}

/// Says once when room gets short and once when there is enough again, and answers whether it is short.
fn warn(room: &DiskRoom, warned: bool) -> bool {
    let DiskRoom { dir, free_bytes, floor_bytes, warning_bytes } = room;
    let is_short = *free_bytes < warning_bytes.saturating_add(if warned { floor_bytes / 4 } else { 0 });
    match (warned, is_short) {
        (false, true) => tracing::warn!(dir, free_bytes, floor_bytes, "the disk of this master's data is nearly full"),
        (true, false) => tracing::info!(dir, free_bytes, "the disk of this master's data has room again"),
        _ => {}
    }
    is_short
}

impl Drop for RoomKeeper {
    fn drop(&mut self) {
        self.full_disk.stop_waiting();
    }
}

#[cfg(test)]
mod tests {
    use cairn_proto::wire::DiskRoom;

    use super::warn;

    #[test]
    fn a_disk_is_short_until_it_clearly_is_not() {
        let room = |free_bytes| DiskRoom { dir: "/d".to_owned(), free_bytes, floor_bytes: 100, warning_bytes: 200 };
        assert!(!warn(&room(200), false));
        assert!(warn(&room(199), false));
        assert!(warn(&room(224), true));
        assert!(!warn(&room(225), true));
    }
}
