//! Resolves times and snapshot names to log indexes, and lists the versions of a key.

use cairn_proto::records::{Key, VersionedPoint};
use cairn_proto::wire::resolve_point_request::Point;
use cairn_proto::{Refusal, wire};

use super::times::{HistoryTimes, check_not_future};
use crate::state::cluster_clock::ClusterTime;
use crate::state::failure::{Failure, StateError};
use crate::state::history::{LostSpan, Snapshot, Snapshots, TimelineRecord, Version, history_period};
use crate::state::key_rules::KeyRules;
use crate::state::{State, keys};

/// Maximum number of former versions in one response.
const VERSIONS_PER_PAGE: usize = 1000;

/// Returns the earliest time that can be read, or `None` if the history is off.
pub(crate) fn oldest_time(state: &State<'_>, time: &ClusterTime) -> Result<Option<u64>, StateError> {
    let is_on = KeyRules::read(state)?.keeps_history && history_period(state)?.is_some_and(|period| !period.is_zero());
    Ok(if is_on { Some(HistoryTimes::read(state, time)?.oldest_ms()) } else { None })
}

/// Returns the log index of `point`, or 0 if the history does not include it.
pub(super) fn resolve(
    state: &State<'_>,
    point: &Point,
    time: &ClusterTime,
    client_ms: Option<u64>,
) -> Result<wire::ResolvePointResponse, Failure> {
    let oldest_ms = oldest_time(state, time)?;
    let index = match point {
        Point::AtMs(_) | Point::AgoMs(_) if oldest_ms.is_none() => 0,
        Point::AtMs(at_ms) => HistoryTimes::read(state, time)?.index_at(*at_ms, client_ms)?,
        Point::AgoMs(ago_ms) => HistoryTimes::read(state, time)?.index_ago(*ago_ms)?,
        Point::Snapshot(name) if name.starts_with('\0') => 0,
        Point::Snapshot(name) => Snapshot::read(state, &keys::snapshot(name))?.map_or(0, |snapshot| snapshot.index),
        // Each read checks an index itself, because single keys may be known at an index before the horizon.
        Point::Index(index) if KeyRules::read(state)?.keeps_history => {
            LostSpan::check(state, |lost| lost.includes_index(*index))?;
            *index
        }
        Point::Index(_) => 0,
    };
    Ok(wire::ResolvePointResponse { index, oldest_ms })
}

/// Returns the state of the object versions at `point`, or 0 if the keys that begin with `start` have none.
pub(super) fn resolve_in_versions(
    state: &State<'_>,
    point: &Point,
    time: &ClusterTime,
    start: &str,
) -> Result<wire::ResolvePointResponse, Failure> {
    let at_ms = match point {
        Point::AtMs(at_ms) => check_not_future(*at_ms, time).map(|()| time.date_ms.min(*at_ms))?,
        Point::AgoMs(ago_ms) => time.date_ms.saturating_sub(*ago_ms),
        Point::Snapshot(_) | Point::Index(_) => return Err(Refusal::invalid("only a time selects versions").into()),
    };
    let index = if state.has_versions_under(start)? { VersionedPoint { at_ms }.index() } else { 0 };
    Ok(wire::ResolvePointResponse { index, oldest_ms: oldest_time(state, time)? })
}

/// Returns the other key that the file of a renamed version has now, or had last.
fn renamed_to(state: &State<'_>, version: &Version) -> Result<Option<Key>, StateError> {
    if version.end != wire::VersionEnd::Renamed {
        return Ok(None);
    }
    let latest = match state.latest_key_of_file(version.entry.entry.file)? {
        None => state.blob(version.entry.entry.blob)?.and_then(|found| found.record.renamed_to),
        known => known,
    };
    Ok(latest.filter(|key| *key != version.key))
}

/// Returns the origin of the change of `key` at log `index`, unless its command has left the timeline or had no client.
fn origin_at(state: &State<'_>, key: &Key, index: u64) -> Result<Option<wire::Origin>, StateError> {
    let record = state.message::<TimelineRecord>(&keys::timeline(index))?.map(|found| found.record);
    let origin = record.map(|record| record.origin_of(record.part_of(key.as_str())));
    Ok(origin.filter(|origin| !origin.program.is_empty()))
}

/// Lists one page of the versions of `key` that began before log index `before`, newest first.
pub(super) fn list_versions(
    state: &State<'_>,
    key: &Key,
    before: Option<u64>,
    with_origins: bool,
) -> Result<wire::ListVersionsResponse, StateError> {
    let former = state.versions(key.as_str(), before.map_or(u64::MAX, |before| before - 1), VERSIONS_PER_PAGE)?;
    let continue_before = former.last().filter(|_| former.len() == VERSIONS_PER_PAGE).map_or(0, |last| last.since);
    let current = state.message::<wire::KeyEntry>(&keys::key(key))?.filter(|_| before.is_none());
    let current = current.zip(state.current_since(&keys::key(key))?).map(|(found, since_index)| wire::KeyVersion {
        key: key.to_string(),
        entry: Some(wire::KeyEntry { user_attributes: bytes::Bytes::new(), ..found.record }),
        since_index,
        ..wire::KeyVersion::default()
    });
    let snapshots = Snapshots::read(state)?;
    let with_snapshots = |version: wire::KeyVersion| {
        let until = if version.until_index == 0 { u64::MAX } else { version.until_index };
        wire::KeyVersion { snapshots: snapshots.names_holding(key.as_str(), version.since_index..until), ..version }
    };
    let with_target = |version: Version| {
        let renamed_to = renamed_to(state, &version)?.as_ref().map_or_default(Key::to_string);
        Ok(wire::KeyVersion { renamed_to, ..version.into() })
    };
    let former = former.into_iter().map(with_target).collect::<Result<Vec<_>, StateError>>()?;
    let mut versions: Vec<_> = current.into_iter().chain(former).map(with_snapshots).collect();
    for version in versions.iter_mut().filter(|_| with_origins) {
        version.begun_by = origin_at(state, key, version.since_index)?;
        version.ended_by = origin_at(state, key, version.until_index)?;
    }
    Ok(wire::ListVersionsResponse { versions, continue_before })
}
