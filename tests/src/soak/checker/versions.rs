//! Checks of the reads of a key whose changes each produce a known version.
//!
//! A read may return a version unless a definitely later change was definitely visible before the read began.

use super::timeline::Timeline;
use super::{Verdict, read_finding};
use crate::soak::clock::{Span, Time};
use crate::soak::content::Content;
use crate::soak::event::{Change, ChangeKind, Observation, Outcome, Place, PlaceTimes, Read};
use crate::soak::finding::{Finding, FindingKind};

/// Maximum number of permitted versions printed in a finding.
const MAX_PRINTED_VERSIONS: usize = 4;

/// A change, with the bounds on when it takes effect. Arrays are indexed by [`Place`].
struct Version<'a> {
    change: &'a Change,
    /// The latest time at which the change can take effect.
    applied_by: Time,
    /// The time from which each place must not return older versions.
    visible_by: PlaceTimes,
    /// The time at which each place first returned this version. It must not return an older one afterwards.
    first_read: PlaceTimes,
    /// The time until which the change may affect open handles at each place.
    active_until: PlaceTimes,
    /// The interval from the start of the change until its write session has definitely ended.
    session: Span,
    /// Whether the mount may have committed a partly written file during shutdown (S43).
    may_be_partial: bool,
}

impl<'a> Version<'a> {
    fn new(change: &'a Change, timeline: &Timeline) -> Self {
        let Change { place, span, kind, outcome, .. } = *change;
        let may_be_partial = outcome != Outcome::Done && timeline.mount_restarted(place, span);
        let durable_by = (outcome == Outcome::Done).then_some(span.end);
        let session = span.with_end(timeline.catch_up_deadline(place, span.end));
        let active_until = Place::ALL.map(|reader| match durable_by {
            Some(_) if reader == place => span.end,
            Some(time) => timeline.catch_up_deadline(reader, time),
            None if outcome != Outcome::Failed || may_be_partial || reader == place => {
                timeline.catch_up_deadline(reader, session.end)
            }
            None => Time::START,
        });
        let is_certain = durable_by.is_some() && kind != ChangeKind::ContendedUnlink;
        Self {
            change,
            applied_by: durable_by.unwrap_or(Time::NEVER),
            visible_by: if is_certain { active_until } else { [Time::NEVER; Place::ALL.len()] },
            first_read: [Time::NEVER; Place::ALL.len()],
            active_until,
            session,
            may_be_partial,
        }
    }

    fn is_visible_to(&self, read: &Read) -> bool {
        let place = read.place as usize;
        self.visible_by[place] < read.span.start
            || (self.first_read[place] < read.span.start && matches!(read.seen, Observation::Content(_)))
    }

    fn is_active_during(&self, read: &Read) -> bool {
        self.change.span.start <= read.span.end && read.span.start <= self.active_until[read.place as usize]
    }

    fn is_local_to(&self, read: &Read) -> bool {
        self.change.place == read.place && read.place.is_mount()
    }

    fn can_produce(&self, seen: &Observation) -> bool {
        seen.matches(self.change.content.as_ref()) || (self.may_be_partial && self.begins_with(seen))
    }

    fn begins_with(&self, seen: &Observation) -> bool {
        match (seen, &self.change.content) {
            (Observation::Content(Some(part)), Some(whole)) => part.is_prefix_of(whole),
            (Observation::Length(Some(length)), Some(whole)) => *length <= whole.length(),
            (Observation::Range(range, part), Some(whole)) => {
                part.as_ref().is_none_or(|part| part.is_range_of(range, whole))
            }
            _ => false,
        }
    }
}

/// Checks the reads of one key. `reads` must be sorted by end time.
pub(super) fn check(changes: &[&Change], reads: &[&Read], timeline: &Timeline, verdict: &mut Verdict) {
    let initial = Change {
        key: String::new(),
        place: Place::CommandLine,
        span: Span::default(),
        kind: ChangeKind::Replace,
        content: None,
        outcome: Outcome::Done,
    };
    let mut versions: Vec<Version> = changes.iter().map(|change| Version::new(change, timeline)).collect();
    versions.push(Version { active_until: [Time::START; Place::ALL.len()], ..Version::new(&initial, timeline) });
    versions.sort_by_key(|version| version.change.span.start);
    for read in reads {
        let begun = &versions[..versions.partition_point(|version| version.change.span.start <= read.span.end)];
        let permitted = permitted(begun, read);
        let matching: Vec<usize> =
            permitted.iter().copied().filter(|index| begun[*index].can_produce(&read.seen)).collect();
        if matching.is_empty() && !follows_local_append(begun, &permitted, read) {
            if may_see_changes(begun, &permitted, read) {
                verdict.unchecked_reads += 1;
                continue;
            }
            verdict.findings.push(finding(begun, &permitted, read));
        }
        verdict.checked_reads += 1;
        if let ([only], Observation::Content(Some(content))) = (&matching[..], &read.seen) {
            let version = &mut versions[*only];
            // An empty file can also be the start of a local write session.
            if version.change.outcome == Outcome::Done && content.length() > 0 {
                let first_read = &mut version.first_read[read.place as usize];
                *first_read = read.span.end.min(*first_read);
            }
        }
    }
}

/// Returns the indexes of the versions that the read may return.
fn permitted(versions: &[Version], read: &Read) -> Vec<usize> {
    let required = versions.iter().filter(|version| version.is_visible_to(read));
    let latest = required.map(|version| version.change.span.start).max().unwrap_or(Time::START);
    let follows = opened_in_session(versions, read);
    let is_permitted = |version: &Version| {
        let Change { span, kind, outcome, .. } = *version.change;
        let replaced = version.applied_by < latest;
        let too_late = span.start > read.opened && kind != ChangeKind::Append && !follows;
        (outcome != Outcome::Failed || version.may_be_partial) && !replaced && !too_late
    };
    (0..versions.len()).filter(|index| is_permitted(&versions[*index])).collect()
}

fn opened_in_session(versions: &[Version], read: &Read) -> bool {
    let opening = read.span.with_end(read.opened);
    versions.iter().any(|version| version.session.overlaps(opening) && version.is_local_to(read))
}

/// Returns true if the read saw a permitted version, followed by part of an append in progress on its own mount.
fn follows_local_append(versions: &[Version], permitted: &[usize], read: &Read) -> bool {
    let Observation::Content(Some(seen)) = &read.seen else { return false };
    let mut bases = permitted.iter().filter_map(|index| versions[*index].change.content.as_ref());
    let is_in_progress = |version: &Version| {
        version.change.kind == ChangeKind::Append && version.is_local_to(read) && version.is_active_during(read)
    };
    bases.any(|base| base.is_prefix_of(seen))
        && versions.iter().any(|version| is_in_progress(version) && version.begins_with(&read.seen))
}

/// Returns true if the read may see the file as it currently is (S7, S9), and the file was changing.
fn may_see_changes(versions: &[Version], permitted: &[usize], read: &Read) -> bool {
    if !read.place.is_mount() || !read.seen.exists() {
        return false;
    }
    let active = || versions.iter().filter(|version| version.is_active_during(read));
    if !matches!(read.seen, Observation::Content(_)) {
        return active().any(|version| version.is_local_to(read) && version.session.overlaps(read.span));
    }
    let only_grows =
        |version: &Version| version.change.kind == ChangeKind::Append && version.change.outcome == Outcome::Done;
    let was_empty = permitted.iter().any(|index| versions[*index].change.content == Some(Content::default()));
    let may_have_followed = was_empty || active().any(|version| version.change.kind == ChangeKind::Append);
    (may_have_followed || opened_in_session(versions, read)) && !active().all(only_grows)
}

fn finding(versions: &[Version], permitted: &[usize], read: &Read) -> Finding {
    let exact = versions.iter().rfind(|version| read.seen.matches(version.change.content.as_ref()));
    let partial = versions.iter().rfind(|version| version.begins_with(&read.seen));
    let (kind, origin) = match (&read.seen, exact.or(partial)) {
        (Observation::Listed(_), _) => (FindingKind::WrongListing, None),
        (Observation::Length(Some(_)) | Observation::Range(_, None), _) => (FindingKind::WrongLength, exact),
        (Observation::Content(None) | Observation::Length(None), _) => (FindingKind::LostWrite, None),
        (_, None) => (FindingKind::MixedRead, None),
        (_, Some(origin)) if origin.change.outcome == Outcome::Failed => {
            (FindingKind::FailedWriteVisible, Some(origin))
        }
        (_, Some(origin)) if exact.is_none() => (FindingKind::Fragment, Some(origin)),
        (_, Some(origin)) if origin.change.span.start > read.opened => (FindingKind::SwitchedVersion, Some(origin)),
        (_, Some(origin)) => (FindingKind::StaleRead, Some(origin)),
    };
    let newest = permitted.iter().rev().take(MAX_PRINTED_VERSIONS);
    let expected: Vec<String> = newest.map(|index| versions[*index].change.to_string()).collect();
    let origin = origin.map_or_default(|origin| format!(", from {}", origin.change));
    read_finding(kind, read, &expected.join(" or "), format!("{}{origin}", read.seen))
}
