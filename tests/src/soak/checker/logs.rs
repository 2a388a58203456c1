//! Checks of the reads of a log, which is a file that several processes append records to until the final checks delete
//! it.

use std::collections::BTreeMap;

use super::timeline::Timeline;
use super::{Verdict, read_finding};
use crate::soak::clock::Time;
use crate::soak::content::{Content, Run, Source};
use crate::soak::event::{Change, ChangeKind, Observation, Outcome, Place, PlaceTimes, Read};
use crate::soak::finding::{Finding, FindingKind};

/// The records that one handle appended.
struct Batch<'a> {
    change: &'a Change,
    records: &'a [Run],
    /// Whether another handle of the write session, or a shutdown, may have committed part of the batch.
    may_be_split: bool,
    /// The time from which each [`Place`] must return the batch.
    visible_by: PlaceTimes,
    /// The time until which readers on the batch's mount may see it uncommitted.
    uncommitted_until: Time,
}

/// Checks the reads of one log. `reads` must be sorted by end time.
pub(super) fn check(changes: &[&Change], reads: &[&Read], timeline: &Timeline, verdict: &mut Verdict) {
    let appends = || changes.iter().copied().filter(|change| change.kind == ChangeKind::Records);
    let batch = |change| {
        let &Change { place, span, outcome, .. } = change;
        let sharing = appends().filter(|other| other.place == place && other.span.overlaps(span)).count();
        Batch {
            change,
            records: change.content.as_ref().map_or(&[], Content::runs),
            may_be_split: sharing > 1 || timeline.mount_restarted(place, span),
            visible_by: Place::ALL
                .map(|reader| if reader == place { span.end } else { timeline.catch_up_deadline(reader, span.end) }),
            uncommitted_until: if outcome == Outcome::Done {
                span.end
            } else {
                timeline.catch_up_deadline(place, span.end)
            },
        }
    };
    let batches: Vec<Batch> = appends().map(batch).collect();
    let mut previous: Option<&Content> = None;
    let deletion = changes.iter().find(|change| change.content.is_none());
    for read in reads.iter().take_while(|read| deletion.is_none_or(|deletion| read.span.end < deletion.span.start)) {
        let finding = match &read.seen {
            seen if !seen.exists() => Some(read_finding(FindingKind::LostWrite, read, "the log", seen.to_string())),
            Observation::Content(Some(content)) => {
                let finding = check_records(&batches, read, content);
                // Uncommitted records are visible on their mount, and move when they are reapplied on a newer version.
                let in_session = |batch: &Batch| {
                    batch.change.place == read.place
                        && batch.change.span.with_end(batch.uncommitted_until).overlaps(read.span)
                };
                if !batches.iter().any(in_session) {
                    finding.or_else(|| {
                        previous.replace(content).and_then(|previous| check_growth(previous, read, content))
                    })
                } else if finding.is_some() {
                    verdict.unchecked_reads += 1;
                    continue;
                } else {
                    None
                }
            }
            _ => None,
        };
        verdict.checked_reads += 1;
        verdict.findings.extend(finding);
    }
}

fn write_id(run: &Run) -> Option<usize> {
    if let Source::Write { id, .. } = run.source { Some(id) } else { None }
}

/// Returns the first violation in one read.
fn check_records(batches: &[Batch], read: &Read, content: &Content) -> Option<Finding> {
    let found = |kind, expected: &str, seen| Some(read_finding(kind, read, expected, seen));
    let mut positions = BTreeMap::new();
    for (position, run) in content.runs().iter().enumerate() {
        if !matches!(run.source, Source::Write { offset: 0, .. }) {
            return found(FindingKind::MixedRead, "whole records", format!("{run} as record {position}"));
        }
        if let Some(first) = positions.insert(write_id(run), position) {
            return found(
                FindingKind::DuplicateRecord,
                "each record once",
                format!("{run} as record {first} and {position}"),
            );
        }
    }
    for Batch { change, records, may_be_split, visible_by, .. } in batches {
        let present: Vec<(usize, &Run)> =
            records.iter().filter_map(|record| Some((positions.remove(&write_id(record))?, record))).collect();
        let is_whole = present.len() == records.len();
        let is_due = change.outcome == Outcome::Done && visible_by[read.place as usize] < read.span.start;
        let in_order = |pair: &[(usize, &Run)]| pair[0].0 + 1 == pair[1].0 || (*may_be_split && pair[0].0 < pair[1].0);
        let kind = if is_due && !is_whole {
            FindingKind::LostWrite
        } else if present.is_empty() {
            continue;
        } else if change.outcome == Outcome::Failed && !may_be_split {
            FindingKind::FailedWriteVisible
        } else if present.iter().any(|(position, record)| content.runs()[*position] != **record)
            || !(is_whole || *may_be_split)
        {
            FindingKind::Fragment
        } else if !present.windows(2).all(in_order) {
            FindingKind::MisplacedRecord
        } else {
            continue;
        };
        let seen: Vec<_> =
            present.iter().map(|(position, _)| format!("{} as record {position}", content.runs()[*position])).collect();
        return found(
            kind,
            &change.to_string(),
            format!("[{}] among {} records", seen.join(", "), content.runs().len()),
        );
    }
    let (_, position) = positions.pop_first()?;
    found(
        FindingKind::MixedRead,
        "only records of this log",
        format!("{} as record {position}", content.runs()[position]),
    )
}

/// Checks that one of two committed versions is a prefix of the other.
fn check_growth(previous: &Content, read: &Read, content: &Content) -> Option<Finding> {
    let mut pairs = previous.runs().iter().zip(content.runs()).enumerate();
    let (position, (before, now)) = pairs.find(|(_, (before, now))| before != now)?;
    let expected = format!("{before} as record {position}, as in the previous read");
    Some(read_finding(FindingKind::MisplacedRecord, read, &expected, now.to_string()))
}
