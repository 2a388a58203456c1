//! Limits the versions of a key that changes often.
//!
//! The span of a dropped version goes to the version before it. So a read in that span gets an earlier state of the
//! file, never a later one, and reads at the ticks of the clock stay exact for all keys. A [`Gap`] records the
//! span, so that the reader can be warned. The timeline keeps the first and the last change around the dropped versions
//! of each origin, so that an undo of that origin names the key.

use std::time::Duration;

use cairn_proto::wire::{GapCause, VersionEnd};

use crate::state::cluster_clock::ClusterTime;
use crate::state::failure::StateError;
use crate::state::history::{Gap, Snapshots, ThinnedKey, TimelineRecord, VERSIONS_KEPT_WHOLE, Version};
use crate::state::settings_record::whole_ms;
use crate::state::{State, decode, encode, keys};
use crate::store::{StoreSession, View};

/// A version that ended less than this long ago is kept, if it is among the newest [`RECENT_VERSIONS_LIMIT`].
pub(super) const RECENT_PERIOD: Duration = Duration::from_mins(10);
pub(super) const RECENT_VERSIONS_LIMIT: usize = 1000;
/// Of the other versions, one that ended less than the first duration ago is kept if it was current at a multiple of
/// the second. Each tick is a multiple of the one before, so thinning never needs a version that it dropped earlier.
const TICKS: [(Duration, Duration); 2] =
    [(Duration::from_hours(1), Duration::from_mins(1)), (Duration::from_hours(48), Duration::from_hours(1))];
/// The tick for all older versions.
const OLDEST_TICK: Duration = Duration::from_hours(24);
/// Maximum number of a key's newest versions that one command examines.
const EXAMINED_LIMIT: usize = 4096;
/// Maximum number of versions that one command drops.
pub(super) const DROPS_PER_COMMAND: usize = 256;
/// Maximum size of a timeline record that thinning rewrites, so that all rewrites fit in one command.
const REWRITTEN_LIMIT_BYTES: usize = 16 << 10;
/// The size of the records with newly thinned changes at which a command drops no further version.
const LISTED_LIMIT_BYTES: usize = 256 << 10;

/// Returns whether a version that was current from `start_ms` until just before `end_ms` is kept at `age`.
fn spans_tick(start_ms: u64, end_ms: u64, age: Duration) -> bool {
    let tick = whole_ms(TICKS.iter().find(|(below, _)| age < *below).map_or(OLDEST_TICK, |(_, tick)| *tick));
    start_ms.div_ceil(tick) < end_ms.div_ceil(tick)
}

/// Drops up to `limit` versions of `key`, but never its oldest. Returns true if more may be left to do.
pub(super) fn plan_thinning(
    session: &mut StoreSession,
    key: &str,
    time: &ClusterTime,
    limit: usize,
) -> Result<bool, StateError> {
    let snapshots = Snapshots::read(&State(session))?;
    let versions = State(session).versions(key, u64::MAX, EXAMINED_LIMIT)?;
    let is_complete = versions.len() < EXAMINED_LIMIT;
    let age = |version: &Version| time.age(version.listed_at, version.ended_at_ms);
    let is_recent = |version: &Version| age(version) < RECENT_PERIOD;
    let recent = versions.iter().take(RECENT_VERSIONS_LIMIT).rposition(is_recent).map_or(0, |oldest| oldest + 1);
    let mut older = versions.into_iter().skip(recent.max(VERSIONS_KEPT_WHOLE)).rev();
    let Some(mut kept) = older.next() else { return Ok(false) };
    let (mut previous_end_ms, mut dropped, mut listed_bytes) = (kept.ended_at_ms, 0, 0);
    for version in older {
        let start_ms = std::mem::replace(&mut previous_end_ms, version.ended_at_ms);
        if snapshots.hold(&version) || spans_tick(start_ms, version.ended_at_ms, age(&version)) {
            kept = version;
            continue;
        }
        version.plan_drop(session)?;
        let listed = list_lost_changes(session, (kept.until == version.since).then_some(kept.end), &version)?;
        // One gap also covers the absences between the dropped versions, except for those that a snapshot shows.
        let snapshot = snapshots.holding(key, kept.since..version.since).last();
        let joined_after = snapshot.map_or(kept.since, |one| one.index);
        let gap = Gap::record(session, &version, GapCause::Thinned, joined_after, listed > 0)?;
        if kept.until == version.since {
            // Both ends of a gap stay in the timeline, so that exactly the times within it resolve to its indexes.
            if gap.since < version.since {
                remove_end(session, key, kept.listed_at)?;
            }
            kept = extend(session, kept, &version)?;
        }
        (dropped, listed_bytes) = (dropped + 1, listed_bytes + listed);
        if dropped == limit || listed_bytes >= LISTED_LIMIT_BYTES {
            return Ok(true);
        }
    }
    Ok(dropped > 0 && !is_complete)
}

/// Lists the changes that began and ended a `dropped` version as thinned, unless they have one origin, so that the later
/// stands for both. `previous_end` is the end of the version that takes over the span, and keeps the later change.
/// Returns the number of bytes written.
fn list_lost_changes(
    session: &mut StoreSession,
    previous_end: Option<VersionEnd>,
    dropped: &Version,
) -> Result<usize, StateError> {
    let key = dropped.key.as_str();
    let read = |index| State(session).message::<TimelineRecord>(&keys::timeline(index));
    let [first, last] = [read(dropped.since)?, read(dropped.listed_at)?].map(|found| Some(found?.record));
    let author = |record: &Option<TimelineRecord>| {
        let origin = record.as_ref().map(|record| record.origin_of(record.part_of(key)));
        // Updates of directory times and changes of earlier releases have no user.
        let origin = origin.filter(|origin| !origin.user.is_empty())?;
        Some((origin.host, origin.user, origin.command))
    };
    let (writer, ender) = (author(&first), author(&last));
    if writer == ender {
        return Ok(0);
    }
    let changes = [
        (dropped.since, writer.and(first), previous_end),
        (dropped.listed_at, ender.and(last).filter(|_| previous_end.is_none()), Some(dropped.end)),
    ];
    let mut bytes = 0;
    for (index, record, end) in changes {
        let Some(mut record) = record else { continue };
        if !record.thinned.iter().any(|listed| listed.key == key) {
            let is_destructive = end.is_some_and(|end| end != VersionEnd::Appended);
            record.thinned.push(ThinnedKey { key: key.to_owned(), is_destructive });
            let value = encode(&record);
            bytes += value.len();
            session.put(keys::timeline(index), value);
        }
    }
    Ok(bytes)
}

/// Extends the span of `kept` over that of `dropped`, which follows it directly.
fn extend(session: &mut StoreSession, kept: Version, dropped: &Version) -> Result<Version, StateError> {
    // A concurrent purge must not be undone by this write.
    session.committed_version(&kept.store_key())?;
    let extended = Version {
        until: dropped.until,
        listed_at: dropped.listed_at,
        ended_at_ms: dropped.ended_at_ms,
        end: dropped.end,
        bucket_settings: dropped.bucket_settings.clone(),
        ..kept
    };
    extended.write(session);
    Ok(extended)
}

/// Records in the timeline that no version of `key` ends at log `index` any more, unless it lists that change as thinned.
fn remove_end(session: &mut StoreSession, key: &str, index: u64) -> Result<(), StateError> {
    let at = keys::timeline(index);
    // A larger record, such as that of a directory's rename, keeps the key. Expiry ignores a key without a version.
    let Some(found) = session.get(&at)?.filter(|found| found.value.len() <= REWRITTEN_LIMIT_BYTES) else {
        return Ok(());
    };
    let mut record: TimelineRecord = decode(&at, &found.value)?;
    if !record.ends_unfinished && record.thinned.iter().all(|listed| listed.key != key) {
        record.ended.retain(|other| other != key);
        record.rewrite(session, index);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::{Duration, spans_tick};

    const MINUTE: u64 = 60_000;
    const HOUR: u64 = 60 * MINUTE;

    #[test]
    fn ticks_grow_with_the_age_of_a_version() {
        let around = |tick: u64, age: u64| spans_tick(tick, tick + 1, Duration::from_millis(age));
        assert!(around(MINUTE, HOUR - 1) && !around(MINUTE, HOUR + 1));
        assert!(around(HOUR, 47 * HOUR) && !around(HOUR, 49 * HOUR));
        assert!(around(24 * HOUR, 1000 * HOUR));
        assert!(!spans_tick(MINUTE - 5, MINUTE, Duration::ZERO), "the version ended at the tick");
    }

    #[test]
    fn a_day_of_changes_every_100_ms_keeps_83_versions() {
        let day = 24 * HOUR;
        assert_eq!(
            (0..day)
                .step_by(100)
                .filter(|start| spans_tick(*start, start + 100, Duration::from_millis(day - start - 100)))
                .count(),
            60 + 23
        );
    }
}
