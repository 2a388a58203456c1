use std::time::Duration;

use cairn_proto::ids::{BootId, InvalidId, MasterId};
use cairn_proto::wire;
use tokio::time::Instant;

use crate::store::Epoch;

/// Identity of one run of a master process.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Incarnation {
    /// UUID of the master's data directory.
    pub(crate) master: MasterId,
    /// Id generated at process start.
    pub(crate) boot: BootId,
}

/// The leader lease as stored under `LEASE_KEY`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct LeaseRecord {
    /// UUID of the holder's data directory.
    pub(crate) leader: MasterId,
    /// Boot id of the holder. An epoch belongs to a single process.
    pub(crate) boot: BootId,
    /// Number of acquisitions so far. A new holder, a restart and an expiry each start a new epoch.
    pub(crate) epoch: Epoch,
    /// Start time in Unix milliseconds on the holder's clock.
    pub(crate) start_at_ms: u64,
    /// End time in Unix milliseconds. A value not above `start_at_ms` marks the lease as released.
    pub(crate) end_at_ms: u64,
    /// Number of writes of the record so far.
    pub(crate) version: u64,
    /// Raft id of the holder.
    pub(crate) master: u64,
    /// The holder's `host:port`.
    pub(crate) address: String,
    /// The period that the holder has chosen, or zero if the writer did not record it.
    pub(crate) period: Duration,
}

/// Error for a stored lease that contains an invalid id.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(transparent)]
pub(crate) struct InvalidLease(#[from] InvalidId);

impl LeaseRecord {
    /// Returns true if the given process wrote this record.
    pub(crate) fn is_held_by(&self, incarnation: Incarnation) -> bool {
        self.leader == incarnation.master && self.boot == incarnation.boot
    }

    /// Returns true if the holder has released the lease.
    pub(crate) fn is_released(&self) -> bool {
        self.end_at_ms <= self.start_at_ms
    }

    pub(crate) fn from_wire(lease: wire::LeaderLease) -> Result<Self, InvalidLease> {
        Ok(Self {
            leader: MasterId::from_wire(&lease.leader)?,
            boot: BootId::from_wire(&lease.boot)?,
            epoch: Epoch(lease.epoch),
            start_at_ms: lease.start_at_ms,
            end_at_ms: lease.end_at_ms,
            version: lease.version,
            master: lease.master,
            address: lease.address,
            period: Duration::from_millis(lease.period_ms),
        })
    }

    pub(crate) fn to_wire(&self) -> wire::LeaderLease {
        wire::LeaderLease {
            leader: self.leader.to_wire(),
            boot: self.boot.to_wire(),
            epoch: self.epoch.0,
            start_at_ms: self.start_at_ms,
            end_at_ms: self.end_at_ms,
            version: self.version,
            master: self.master,
            address: self.address.clone(),
            period_ms: u64::try_from(self.period.as_millis()).unwrap_or(u64::MAX),
        }
    }
}

/// A lease record that this master has applied.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct AppliedLease {
    pub(crate) record: LeaseRecord,
    /// Log index of the command that wrote it.
    pub(crate) version: u64,
    /// A local monotonic time after the record's proposal: when it was applied, or when it was received.
    pub(crate) seen_at: Instant,
}
