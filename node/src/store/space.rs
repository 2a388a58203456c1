//! The device's space: its usage and limit, the shares of writers and background work, and its reclamation.

mod grants;
pub(super) mod reclaim;
pub(super) mod reservation;
pub(super) mod reserve;

use std::sync::Arc;
use std::time::{Duration, Instant};

use cairn_disk::Inodes;
use parking_lot::Mutex;

use super::database::Database;
use super::error::StoreError;
use reservation::{Reservation, Reservations};
use reserve::{RESERVE_INODES, Reserve, device_space};

/// Maximum age of the cached disk statistics.
const REFRESH_INTERVAL: Duration = Duration::from_millis(250);
/// Number of admitted bytes after which the disk statistics are refreshed regardless of their age.
const REFRESH_AFTER_BYTES: u64 = 16 << 20;
/// A store that lacks space for a write of this size reports that it refuses writes.
const SMALL_WRITE_BYTES: u64 = 1 << 20;
/// Beyond its need, a segment is granted at most 1/`GRANT_DIVISOR` of the space that is left.
const GRANT_DIVISOR: u64 = 8;

/// The used space and storage limit of a store.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Usage {
    /// The maximum number of bytes that the store can hold.
    pub limit_bytes: u64,
    /// The number of bytes in use.
    pub used_bytes: u64,
}

/// A snapshot of the disk's space statistics.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct DiskStats {
    used_bytes: u64,
    free_bytes: u64,
    device_bytes: u64,
    inodes: Inodes,
}

/// Admission control for disk space, based on briefly cached disk statistics.
pub(crate) struct SpaceTracker {
    database: Arc<Database>,
    configured_limit: Option<u64>,
    headroom_bytes: u64,
    state: Mutex<SpaceAccount>,
}

struct SpaceAccount {
    disk: DiskStats,
    refreshed_at: Instant,
    admitted_bytes: u64,
    /// Whether `disk` was read during a write that has ended since, and may lack its bytes.
    is_outdated: bool,
}

/// A guard for a write that was admitted and has not ended.
pub(crate) struct AdmittedWrite<'a> {
    tracker: &'a SpaceTracker,
    refreshed_at: Instant,
}

impl Drop for AdmittedWrite<'_> {
    fn drop(&mut self) {
        let mut state = self.tracker.state.lock();
        state.is_outdated |= state.refreshed_at != self.refreshed_at;
    }
}

impl SpaceTracker {
    pub(crate) fn open(database: Arc<Database>, limit: Option<u64>, headroom_bytes: u64) -> Result<Self, StoreError> {
        let state = SpaceAccount {
            disk: read_disk_stats(&database, 0)?,
            refreshed_at: Instant::now(),
            admitted_bytes: 0,
            // The first use adds the tables that a crash has left in the staging directory.
            is_outdated: true,
        };
        Ok(Self { database, configured_limit: limit, headroom_bytes, state: Mutex::new(state) })
    }

    /// Fails if there is not enough free space for a small write.
    pub(crate) fn require_free_space(&self, staged_bytes: u64) -> Result<(), StoreError> {
        let mut state = self.state.lock();
        self.refresh(&mut state, 0, staged_bytes)?;
        check_space(&state.disk, self.configured_limit, self.headroom_bytes, state.admitted_bytes + SMALL_WRITE_BYTES)
    }

    /// Accounts for a write of `bytes`, or fails if there is not enough free space. A write within the grant of `own`
    /// is admitted even if the store's overhead has grown since, or another program has used a part of the reserve.
    pub(crate) fn admit_write(
        &self,
        bytes: u64,
        staged_bytes: u64,
        all: &Reservations,
        own: Option<&Reservation>,
    ) -> Result<AdmittedWrite<'_>, StoreError> {
        let mut state = self.state.lock();
        self.refresh(&mut state, bytes, staged_bytes)?;
        let (granted, more) = (own.map_or(0, Reservation::granted_bytes), state.admitted_bytes + bytes);
        let is_reserve_low =
            state.disk.free_bytes < self.headroom_bytes / 2 + more || state.disk.inodes.are_below(RESERVE_INODES / 2);
        if granted < bytes.max(1) || is_reserve_low {
            check_space(&state.disk, self.configured_limit, self.headroom_bytes, more + all.granted_to_others(own))?;
        }
        if let Some(own) = own {
            own.set_grant(granted.saturating_sub(bytes));
        }
        state.admitted_bytes += bytes;
        Ok(AdmittedWrite { tracker: self, refreshed_at: state.refreshed_at })
    }

    /// Sets the grant of `own` to a size from `needed` to `wanted`. If less than `needed` is left, the earlier grant
    /// stays, unless another program has taken its space.
    pub(crate) fn grant(
        &self,
        (needed, wanted): (u64, u64),
        staged_bytes: u64,
        all: &Reservations,
        own: &Reservation,
    ) -> Result<(), StoreError> {
        let mut state = self.state.lock();
        self.refresh(&mut state, 0, staged_bytes)?;
        let taken = state.disk.used_bytes + state.admitted_bytes + all.granted_to_others(Some(own));
        let left = limit(&state.disk, self.configured_limit, self.headroom_bytes).saturating_sub(taken);
        if left >= needed && !state.disk.inodes.are_below(RESERVE_INODES) {
            own.set_grant(wanted.min(left / GRANT_DIVISOR).max(needed));
        } else if state.disk.free_bytes < self.headroom_bytes / 2 + state.admitted_bytes + all.granted_to_others(None)
            || state.disk.inodes.are_below(RESERVE_INODES / 2)
        {
            own.set_grant(0);
        }
        Ok(())
    }

    /// Returns the space for the copies of a trim or a rewrite. Both free more than they write, so they may exceed the
    /// storage limit and use the reserve, except for what the write buffers need.
    pub(crate) fn copy_bytes(&self) -> Result<u64, StoreError> {
        Ok(device_space(self.database.dir())?.0.saturating_sub(self.headroom_bytes / 2))
    }

    /// Returns true if the disk has the bytes and inodes with which a start turns the log into tables.
    pub(crate) fn allows_reopening(&self) -> Result<bool, StoreError> {
        let (free_bytes, _, inodes) = device_space(self.database.dir())?;
        Ok(free_bytes >= self.headroom_bytes && !inodes.are_below(RESERVE_INODES / 2))
    }

    /// Fails unless a trim may write `bytes` more.
    pub(crate) fn admit_trim(&self, bytes: u64) -> Result<(), StoreError> {
        check_usable(self.copy_bytes()?, bytes)
    }

    /// Fails unless a repair may write `bytes` more. It may exceed the storage limit and use most of the reserve.
    pub(crate) fn admit_repair(&self, bytes: u64) -> Result<(), StoreError> {
        let (free_bytes, ..) = device_space(self.database.dir())?;
        check_usable(free_bytes.saturating_sub(self.database.reserve().repair_floor_bytes()), bytes)
    }

    pub(crate) fn usage(&self, staged_bytes: u64) -> Result<Usage, StoreError> {
        let mut state = self.state.lock();
        self.refresh(&mut state, 0, staged_bytes)?;
        let used_bytes = state.disk.used_bytes + state.admitted_bytes;
        Ok(Usage { limit_bytes: limit(&state.disk, self.configured_limit, self.headroom_bytes), used_bytes })
    }

    /// Returns true if the latest statistics show too few free inodes for new segments, but enough bytes. XFS and
    /// ZFS derive their free inodes from the free bytes.
    pub(crate) fn lacks_inodes(&self) -> bool {
        let disk = self.state.lock().disk;
        disk.inodes.are_below(RESERVE_INODES) && disk.free_bytes >= reserve(&disk, self.headroom_bytes)
    }

    fn refresh(&self, state: &mut SpaceAccount, bytes: u64, staged_bytes: u64) -> Result<(), StoreError> {
        if state.refreshed_at.elapsed() >= REFRESH_INTERVAL || state.admitted_bytes + bytes >= REFRESH_AFTER_BYTES {
            let disk = read_disk_stats(&self.database, staged_bytes)?;
            *state = SpaceAccount { disk, refreshed_at: Instant::now(), admitted_bytes: 0, is_outdated: false };
        } else if std::mem::take(&mut state.is_outdated) {
            // `refreshed_at` stays, because overlapping writes would otherwise outdate the statistics endlessly.
            (state.disk, state.admitted_bytes) = (read_disk_stats(&self.database, staged_bytes)?, 0);
        }
        Ok(())
    }
}

fn check_usable(usable_bytes: u64, bytes: u64) -> Result<(), StoreError> {
    if usable_bytes <= bytes {
        return Err(StoreError::NoSpace { why: format!("the disk is full: {usable_bytes} bytes are usable") });
    }
    Ok(())
}

fn read_disk_stats(database: &Database, staged_bytes: u64) -> Result<DiskStats, StoreError> {
    let (free_bytes, device_bytes, inodes) = device_space(database.dir())?;
    // An evacuation borrows from the reserve. Otherwise writers would be refused, and the masters would give up the
    // history, for space that is about to return.
    let lendable = database.reserve().evacuation_bytes().min(free_bytes);
    let borrowed = database.surplus_bytes()?.min(lendable);
    let used_bytes = (database.used_bytes()? + staged_bytes).saturating_sub(borrowed);
    Ok(DiskStats { used_bytes, free_bytes: free_bytes + borrowed, device_bytes, inodes })
}

/// Returns the free space reserve. Writes that would use the reserve are refused.
fn reserve(disk: &DiskStats, headroom_bytes: u64) -> u64 {
    Reserve::of(disk.device_bytes, headroom_bytes).bytes
}

fn limit(disk: &DiskStats, configured: Option<u64>, headroom_bytes: u64) -> u64 {
    let reachable = (disk.used_bytes + disk.free_bytes).saturating_sub(reserve(disk, headroom_bytes));
    configured.map_or(reachable, |configured| configured.min(reachable))
}

fn check_space(disk: &DiskStats, configured: Option<u64>, headroom_bytes: u64, more: u64) -> Result<(), StoreError> {
    let reserve = reserve(disk, headroom_bytes);
    if let Some(limit) = configured
        && disk.used_bytes + more > limit
    {
        let why = format!("storage limit reached: {} of {limit} bytes are used", disk.used_bytes);
        return Err(StoreError::NoSpace { why });
    }
    if disk.free_bytes < reserve + more {
        let why = format!("the disk is nearly full: {} bytes are free and {reserve} are reserved", disk.free_bytes);
        return Err(StoreError::NoSpace { why });
    }
    if disk.inodes.are_below(RESERVE_INODES) {
        return Err(StoreError::NoSpace { why: "the disk has too few free inodes".to_owned() });
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::{DiskStats, Inodes, check_space, limit};

    const HEADROOM: u64 = 100;
    const STATS: DiskStats =
        DiskStats { used_bytes: 500, free_bytes: 1_000, device_bytes: 10_000, inodes: Inodes::UNLIMITED };

    #[test]
    fn write_beyond_configured_limit_is_refused() {
        assert!(check_space(&STATS, Some(600), HEADROOM, 100).is_ok());
        assert!(check_space(&STATS, Some(600), HEADROOM, 101).unwrap_err().to_string().contains("500 of 600"));
    }

    #[test]
    fn write_into_reserve_is_refused() {
        assert!(check_space(&STATS, Some(u64::MAX), HEADROOM, 500).is_ok());
        assert!(check_space(&STATS, None, HEADROOM, 501).unwrap_err().to_string().contains("500 are reserved"));
    }

    #[test]
    fn reserve_is_at_least_the_headroom() {
        let small = DiskStats { device_bytes: 400, ..STATS };
        assert!(check_space(&small, None, HEADROOM, 901).is_err());
    }

    #[test]
    fn limit_is_capped_by_disk_capacity() {
        assert_eq!(limit(&STATS, Some(u64::MAX), HEADROOM), 1_000);
        assert_eq!(limit(&STATS, Some(700), HEADROOM), 700);
        assert_eq!(limit(&STATS, None, HEADROOM), 1_000);
    }
}
