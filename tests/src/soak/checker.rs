//! The checker that validates a history against `fs/docs/reference/semantics.md`. It performs no I/O.

mod comparisons;
mod exclusion;
mod host_losses;
mod logs;
mod tenants;
#[cfg(test)]
mod tests;
mod timeline;
mod trees;
mod versions;

use std::collections::{BTreeMap, BTreeSet};

use super::clock::{Span, Time};
use super::event::{Change, ChangeKind, Event, Failure, Listing, Observation, Outcome, Read};
use super::finding::{Finding, FindingKind};
pub(super) use timeline::CATCH_UP_LIMIT;
use timeline::Timeline;

#[derive(Debug, Default)]
pub(super) struct Verdict {
    pub(super) findings: Vec<Finding>,
    /// Number of reads that were compared with the permitted versions.
    pub(super) checked_reads: usize,
    /// Number of reads that match no version but are exempt, because the handle may see a file while it changes (S9).
    pub(super) unchecked_reads: usize,
    /// Number of states that were compared with their records, by kind.
    pub(super) comparisons: BTreeMap<&'static str, usize>,
    /// Number of files that had to be readable at each loss of a host.
    pub(super) files_per_host_loss: Vec<usize>,
    /// Number of permitted call failures, keyed by the fault or limit that permits them.
    pub(super) permitted_failures: BTreeMap<&'static str, usize>,
}

#[derive(Default)]
struct KeyHistory<'a> {
    changes: Vec<&'a Change>,
    reads: Vec<&'a Read>,
}

pub(super) fn check_history(events: &[Event]) -> Verdict {
    let timeline = Timeline::new(events);
    let mut verdict = Verdict::default();
    let mut keys: BTreeMap<&str, KeyHistory> = BTreeMap::new();
    let (mut listings, mut locks) = (Vec::new(), Vec::new());
    for event in events {
        match event {
            Event::Change(change) => keys.entry(&change.key).or_default().changes.push(change),
            Event::Read(read) => keys.entry(&read.key).or_default().reads.push(read),
            Event::Listing(listing) => {
                verdict.findings.extend(check_order(listing));
                for key in &listing.keys {
                    keys.entry(key).or_default();
                }
                listings.push((listing, listing.keys.iter().map(String::as_str).collect::<BTreeSet<_>>()));
            }
            Event::Lock(lock) => locks.push(lock),
            Event::Race(race) => verdict.findings.extend(exclusion::check_race(race)),
            Event::Comparison(comparison) => comparisons::check(comparison, &timeline, &mut verdict),
            Event::TenantAccess(access) => tenants::check(access, &mut verdict),
            Event::HostLoss(loss) => host_losses::check(loss, &mut verdict),
            Event::Failure(failure) if host_losses::permits(failure, events) => {
                *verdict.permitted_failures.entry(host_losses::EXEMPTION).or_default() += 1;
            }
            Event::Failure(failure) if exclusion::is_permitted_stale_lock_read(failure, events) => {
                *verdict.permitted_failures.entry("lock-beside-pinned-reader").or_default() += 1;
            }
            Event::Failure(failure) => check_failure(failure, &timeline, &mut verdict),
            Event::Operation { .. } | Event::Fault(_) | Event::TreeChange(_) | Event::TreeObservation(_) => {}
        }
    }
    verdict.findings.extend(exclusion::check_locks(locks, &timeline));
    trees::check(events, &timeline, &mut verdict);
    for (key, KeyHistory { changes, reads }) in keys {
        let lifetime = lifetime(&changes);
        let as_read = |(listing, keys): &(&Listing, BTreeSet<&str>)| {
            let (Listing { place, span, .. }, is_listed) = (listing, keys.contains(key));
            let read = || Read {
                key: key.to_owned(),
                place: *place,
                span: *span,
                opened: span.end,
                seen: Observation::Listed(is_listed),
            };
            (is_listed || (key.starts_with(&listing.prefix) && lifetime.overlaps(*span))).then(read)
        };
        let listed: Vec<Read> = listings.iter().filter_map(as_read).collect();
        let mut reads: Vec<&Read> = reads.into_iter().chain(&listed).collect();
        reads.sort_by_key(|read| read.span.end);
        if changes.iter().any(|change| change.kind == ChangeKind::Records) {
            logs::check(&changes, &reads, &timeline, &mut verdict);
        } else {
            versions::check(&changes, &reads, &timeline, &mut verdict);
        }
    }
    verdict
}

/// Returns the interval outside which a listing may always omit the key. Most keys are short-lived.
fn lifetime(changes: &[&Change]) -> Span {
    let start = changes.iter().map(|change| change.span.start).min().unwrap_or(Time::NEVER);
    let last = changes.iter().max_by_key(|change| change.span.start);
    let removal = last.filter(|change| change.content.is_none() && change.outcome != Outcome::Failed);
    Span { start, end: removal.map_or(Time::NEVER, |change| change.span.start) }
}

fn check_order(listing: &Listing) -> Option<Finding> {
    let pair = listing.keys.windows(2).find(|pair| pair[0] >= pair[1])?;
    let (expected, seen) = ("each key once, in order (S33)", format!("{} before {}", pair[0], pair[1]));
    Some(Finding::new(FindingKind::WrongListing, &pair[1], listing.span, expected, seen).on(listing.place))
}

fn check_failure(failure: &Failure, timeline: &Timeline, verdict: &mut Verdict) {
    if let Some(fault) = timeline.permitting_fault(failure) {
        *verdict.permitted_failures.entry(fault.kind.name()).or_default() += 1;
        return;
    }
    let Failure { key, place, span, opened, call, code, message, .. } = failure;
    let seen = format!("{call} failed with {code}: {message}; the file had been open since {opened} s");
    verdict.findings.push(Finding::new(FindingKind::FailedOperation, key, *span, "success", seen).on(*place));
}

fn read_finding(kind: FindingKind, read: &Read, expected: &str, seen: String) -> Finding {
    Finding::new(kind, &read.key, read.span, expected, seen).on(read.place)
}
