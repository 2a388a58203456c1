//! The tests of the KVRaft lab and of 6.824, under their original names. They run on real Raft, gRPC and disks, over a
//! simulated network with the same faults as the originals. `DESIGN.md` lists the additional checks.
//!
//! The twelve tests of the lab always run. Any other whose faults are a subset of another test's runs only at full
//! size.

#![allow(clippy::unwrap_used, reason = "this whole binary is test code, including its helper functions")]
#![allow(clippy::print_stdout, reason = "the seed is needed to reproduce a failure")]

mod basic;
mod generic;
mod in_flight;
mod isolated_follower;
mod linearizable;
mod load;
mod nemesis;
mod partitions;
mod persistence;
mod shared_keys;
mod short_logs;
mod snapshots;
mod timing;

use cairn_master::store::LogLimits;

/// The production log limits, with which these short runs take no snapshot.
const LONG_LOG: LogLimits = LogLimits { snapshot_every: 20_000, kept_log: 50_000, purge_batch: 4096 };

/// Limits that keep a log within [`SHORT_LOG_ENTRIES`], so that lagging followers need snapshots.
const SHORT_LOG: LogLimits = LogLimits { snapshot_every: 500, kept_log: 1000, purge_batch: 100 };
const SHORT_LOG_ENTRIES: u64 = 2000;

/// Limits that force snapshots even if a few clients write for only seconds.
const SHORTEST_LOG: LogLimits = LogLimits { snapshot_every: 50, kept_log: 20, purge_batch: 7 };
const SHORTEST_LOG_ENTRIES: u64 = 200;
