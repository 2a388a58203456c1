//! Checks of the states that workers compared with their records.

use super::Verdict;
use super::timeline::Timeline;
use crate::soak::event::{Comparison, ComparisonKind, Place};
use crate::soak::finding::{Finding, FindingKind};

/// Reports any difference as a finding. No fault permits a wrong past state.
pub(super) fn check(comparison: &Comparison, timeline: &Timeline, verdict: &mut Verdict) {
    let Comparison { kind, prefix, point, span, expected, seen } = comparison;
    *verdict.comparisons.entry(kind.name()).or_default() += 1;
    if expected == seen {
        return;
    }
    let finding = match *kind {
        ComparisonKind::Synced(mount) if timeline.may_lose_deferred_changes(mount, *span) => return,
        ComparisonKind::Synced(_) => FindingKind::LostWrite,
        ComparisonKind::Time | ComparisonKind::Snapshot => FindingKind::WrongPastState,
        ComparisonKind::Undelete => FindingKind::WrongUndelete,
    };
    let seen = format!("{seen} at {}", point.as_deref().unwrap_or("present"));
    verdict.findings.push(Finding::new(finding, prefix, *span, &expected.to_string(), seen).on(Place::CommandLine));
}
