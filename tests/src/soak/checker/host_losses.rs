//! The rule for files that were unreadable after a healthy cluster lost one host.

use super::Verdict;
use crate::soak::event::{Event, Failure, HostLoss, Place, UnreadableFile};
use crate::soak::finding::{Finding, FindingKind};
use crate::soak::tenant::Tenant;

/// The name under which the report counts the exempt failures.
pub(super) const EXEMPTION: &str = "commit-after-healthy";

/// A status cannot cover a later commit. Such a file may be unreadable, but only if the masters report it.
fn is_exempt(file: &UnreadableFile) -> bool {
    file.raced_with_loss && file.reported_lost
}

pub(super) fn check(loss: &HostLoss, verdict: &mut Verdict) {
    verdict.files_per_host_loss.push(loss.files);
    for file in &loss.unreadable {
        if is_exempt(file) {
            *verdict.permitted_failures.entry(EXEMPTION).or_default() += 1;
        } else {
            let (expected, seen) = ("a readable file, because health was `healthy`", file.error.clone());
            verdict.findings.push(Finding::new(FindingKind::LostWithOneHost, &file.key, loss.span, expected, seen));
        }
    }
}

/// Returns true if a worker's call failed on an exempt file while the host was away.
pub(super) fn permits(failure: &Failure, events: &[Event]) -> bool {
    let in_same_fault = |loss: &HostLoss| {
        events.iter().any(|event| {
            matches!(event, Event::Fault(fault) if fault.span.overlaps(loss.span) && fault.span.overlaps(failure.span))
        })
    };
    // A call on a tenant's mount is recorded with its path, and the file moves between the tenants.
    let is_same = |key: &str| key == failure.key || Place::MOUNTS.iter().any(|at| Tenant(*at).key(&failure.key) == key);
    let has_key = |loss: &HostLoss| loss.unreadable.iter().any(|file| is_exempt(file) && is_same(&file.key));
    events.iter().any(|event| matches!(event, Event::HostLoss(loss) if has_key(loss) && in_same_fault(loss)))
}
