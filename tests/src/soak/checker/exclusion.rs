//! Checks of mutual exclusion: locks and races, within a mount and between mounts.

use nix::libc;

use super::timeline::Timeline;
use crate::soak::clock::Span;
use crate::soak::event::{ErrorCode, Event, Failure, Lock, Race};
use crate::soak::finding::{Finding, FindingKind};

pub(super) fn check_locks(mut locks: Vec<&Lock>, timeline: &Timeline) -> Vec<Finding> {
    locks.sort_by_key(|lock| lock.span.start);
    let mut findings = Vec::new();
    for (index, first) in locks.iter().enumerate() {
        for second in locks[index + 1..].iter().take_while(|second| second.span.start < first.span.end) {
            let conflict = first.key == second.key && (first.exclusive || second.exclusive);
            // Locks are released when their mount exits.
            if conflict && !timeline.mount_ended(first.place, first.span) {
                let expected = format!("no other holder during {} (S52)", first.span);
                let seen = format!("a conflicting lock during {}", second.span);
                findings.push(
                    Finding::new(FindingKind::LockNotExclusive, &first.key, second.span, &expected, seen)
                        .on(first.place),
                );
            }
        }
    }
    findings
}

pub(super) fn check_race(race: &Race) -> Option<Finding> {
    let seen = format!("{} winners", race.winners);
    (race.winners > 1 || race.winners + race.errors == 0)
        .then(|| Finding::new(FindingKind::RaceWithoutSingleWinner, &race.key, race.span, "one winner", seen))
}

/// Returns true if `failure` is the `ESTALE` that S52 permits for a reader that takes a lock. This applies if the file
/// was overwritten after the reader opened it, and another handle on that mount stayed open from before the overwrite
/// until after the failure.
pub(super) fn is_permitted_stale_lock_read(failure: &Failure, events: &[Event]) -> bool {
    let is_same_file = |key: &String, place| *key == failure.key && place == failure.place;
    let is_pinned_since = |overwritten: Span| {
        events.iter().any(|event| {
            matches!(event, Event::Read(read) if is_same_file(&read.key, read.place)
                && read.span.start <= overwritten.end && failure.span.end <= read.span.end)
        })
    };
    failure.call == "read"
        && failure.code == ErrorCode::Errno(libc::ESTALE)
        && events.iter().any(|event| matches!(event, Event::Lock(lock) if is_same_file(&lock.key, lock.place)))
        && events.iter().any(|event| {
            matches!(event, Event::Change(change) if change.key == failure.key
                && change.span.overlaps(failure.in_use()) && is_pinned_since(change.span))
        })
}
