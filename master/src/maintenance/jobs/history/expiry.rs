//! Drops the oldest versions, in the order of the timeline.

use std::time::Duration;

use cairn_proto::wire::VersionEnd;

use crate::state::cluster_clock::ClusterTime;
use crate::state::failure::StateError;
use crate::state::history::{Horizon, Snapshots, TimelineRecord};
use crate::state::{State, keys};
use crate::store::StoreSession;

/// Number of versions at which a command accepts no further timeline record.
const VERSIONS_PER_COMMAND: usize = 256;
/// Maximum number of one record's versions that a command drops. Only the rename of a directory ends more.
pub(super) const DROPS_PER_SWEEP: usize = 1024;

/// The point at which a sweep stops.
#[derive(Debug, Clone, Copy)]
pub(super) struct SweepLimit {
    /// Versions that ended less than this long ago are kept.
    pub(super) min_age: Duration,
    /// The sweep stops once it has released this many bytes, or dropped this many versions.
    pub(super) bytes: u64,
    pub(super) versions: u64,
    /// Whether the versions are dropped before the end of their period.
    pub(super) is_early: bool,
}

impl SweepLimit {
    pub(super) fn expired(min_age: Duration) -> Self {
        Self { min_age, bytes: u64::MAX, versions: u64::MAX, is_early: false }
    }

    /// Returns the limit that is left after `swept`.
    pub(super) fn after(self, swept: Swept) -> Self {
        Self {
            bytes: self.bytes.saturating_sub(swept.bytes),
            versions: self.versions.saturating_sub(swept.versions),
            ..self
        }
    }

    fn is_reached(self) -> bool {
        self.bytes == 0 || self.versions == 0
    }
}

/// The result of a sweep.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Swept {
    /// The number of timeline records examined.
    pub(super) records: usize,
    pub(super) versions: u64,
    /// An estimate of the bytes released. It is too high for blobs that share data, other than by an append.
    pub(super) bytes: u64,
}

/// Plans the next part of a sweep, with up to `drops` versions of a record. A version that a snapshot holds stays, and
/// so does its place in the timeline.
pub(super) fn plan_sweep(
    session: &mut StoreSession,
    time: &ClusterTime,
    limit: SweepLimit,
    drops: usize,
) -> Result<Swept, StateError> {
    let (mut horizon, mut swept) = (Horizon::read(&State(session))?, Swept::default());
    let is_due = |index, record: &TimelineRecord| time.age(index, record.at_ms) >= limit.min_age;
    if limit.is_reached()
        || State(session).next_in_timeline(horizon.swept_index)?.is_none_or(|(index, first)| !is_due(index, &first))
    {
        return Ok(swept);
    }
    let snapshots = Snapshots::read(&State(session))?;
    for (index, record) in State(session.view()).timeline_batch(horizon.swept_index, VERSIONS_PER_COMMAND.min(drops))? {
        if !is_due(index, &record) || limit.after(swept).is_reached() {
            break;
        }
        if horizon.skip_after < index && index <= horizon.skip_through {
            (horizon.swept_index, swept.records) = (horizon.skip_through, swept.records + 1);
            break;
        }
        let (mut held, mut remaining) = (Vec::new(), record.ended.iter());
        while record.ended.len() - remaining.len() - held.len() < drops
            && let Some(key) = remaining.next()
        {
            match expire(session, &snapshots, key, (index, &record)) {
                Ok((bytes, is_held)) => {
                    swept.bytes = swept.bytes.saturating_add(bytes);
                    held.extend(is_held.then(|| key.clone()));
                }
                // One damaged record must not stop the expiry of all later versions.
                Err(StateError::Damaged(error)) => {
                    tracing::error!(%error, "cannot safely drop a former version; keeping it");
                    held.push(key.clone());
                }
                Err(error) => return Err(error),
            }
        }
        swept.records += 1;
        swept.versions += (record.ended.len() - remaining.len() - held.len()) as u64;
        if index > horizon.index {
            (horizon.is_early, horizon.has_moved) = (limit.is_early, true);
        }
        let is_complete = remaining.len() == 0;
        let swept_index = if is_complete { index } else { horizon.swept_index };
        horizon = Horizon {
            index: horizon.index.max(index),
            at_ms: time_after(&horizon, index, &record),
            swept_index,
            ..horizon
        };
        held.extend(remaining.cloned());
        if held.is_empty() {
            session.delete(keys::timeline(index));
        } else if held.len() < record.ended.len() {
            TimelineRecord { ended: held, ..record }.rewrite(session, index);
        }
        if !is_complete {
            break;
        }
    }
    horizon.write(session);
    Ok(swept)
}

/// Returns the time of `horizon` once it has passed `record`. An earlier time there means that the date has stepped
/// back, unless the two commands were concurrent.
fn time_after(horizon: &Horizon, index: u64, record: &TimelineRecord) -> u64 {
    if index <= horizon.index {
        horizon.at_ms
    } else if record.planned_on < horizon.index {
        horizon.at_ms.max(record.at_ms)
    } else {
        record.at_ms
    }
}

/// Drops the versions of `key` that the timeline `record` at log `index` lists. Returns the bytes released, and whether
/// a snapshot holds any.
fn expire(
    session: &mut StoreSession,
    snapshots: &Snapshots,
    key: &str,
    (index, record): (u64, &TimelineRecord),
) -> Result<(u64, bool), StateError> {
    let state = State(session.view());
    let found = match state.version_listed_at(key, index)? {
        None => state.stored_version(&keys::uncommitted_version(keys::REFUSED, key, index))?,
        former => former,
    };
    let unfinished = if record.ends_unfinished { state.former_unfinished_versions(key)? } else { Vec::new() };
    let (mut bytes, mut is_held) = (0_u64, false);
    for version in found.into_iter().chain(unfinished.into_iter().filter(|version| version.listed_at == index)) {
        if snapshots.hold(&version) {
            is_held = true;
        } else if version.plan_drop(session)? && version.end != VersionEnd::Appended {
            bytes = bytes.saturating_add(version.entry.stored_bytes());
        }
    }
    Ok((bytes, is_held))
}
