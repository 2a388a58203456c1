//! Checks mutual exclusion: locks within a mount, and races between mounts.

use super::timeline::Timeline;
use crate::soak::event::{Lock, Race};
use crate::soak::finding::{Finding, FindingKind};

pub(super) fn check_locks(mut locks: Vec<&Lock>, timeline: &Timeline) -> Vec<Finding> {
    locks.sort_by_key(|lock| lock.span.start);
    let mut findings = Vec::new();
    for (index, first) in locks.iter().enumerate() {
        for second in locks[index + 1..].iter().take_while(|second| second.span.start < first.span.end) {
            let conflict =
                first.key == second.key && first.place == second.place && (first.exclusive || second.exclusive);
            // Locks end with their mount.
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
