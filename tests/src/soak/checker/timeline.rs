//! The effects of faults on the checker's rules: permitted call failures and visibility deadlines.

use std::time::Duration;

use crate::soak::clock::{Span, Time};
use crate::soak::event::{Access, ErrorCode, Event, Failure, Fault, Place};
use crate::soak::fault_plan::FaultKind;

/// Time allowed for a mount's asynchronous work: applying a remote change (S50), or ending a write session after
/// `close`. Both normally take milliseconds, and at most four seconds without a watch.
pub(in crate::soak) const CATCH_UP_LIMIT: Duration = Duration::from_secs(10);
/// Time after an outage during which calls may still fail, because they share a write session or a lock with an earlier
/// call.
const OUTAGE_GRACE_PERIOD: Duration = Duration::from_secs(5);
/// The session timeout of the cluster, which is also the shortest timeout of a mount (S42).
const LONG_STOP: Duration = Duration::from_secs(10);

pub(super) struct Timeline<'a> {
    /// All faults, sorted by start time.
    faults: Vec<&'a Fault>,
    write_failures: Vec<&'a Failure>,
}

impl<'a> Timeline<'a> {
    pub(super) fn new(events: &'a [Event]) -> Self {
        let (mut faults, mut write_failures) = (Vec::new(), Vec::new());
        for event in events {
            match event {
                Event::Fault(fault) => faults.push(fault),
                Event::Failure(failure) if failure.access == Access::Write => write_failures.push(failure),
                _ => {}
            }
        }
        faults.sort_by_key(|fault| fault.span.start);
        Self { faults, write_failures }
    }

    /// Returns the time by which `place` has caught up with everything that happened until `time`.
    pub(super) fn catch_up_deadline(&self, place: Place, time: Time) -> Time {
        if !place.is_mount() {
            return time;
        }
        let mut limit = time + CATCH_UP_LIMIT;
        for fault in &self.faults {
            if fault.span.overlaps(Span { start: time, end: limit }) && delays_invalidation(fault, place) {
                limit = limit.max(fault.span.end + CATCH_UP_LIMIT);
            }
        }
        limit
    }

    /// Returns true if the mount may have lost its queue or its session during `span`. A directory `fsync` can then
    /// succeed although a change was lost, because only the first caller receives the error (S65).
    pub(super) fn may_lose_deferred_changes(&self, place: Place, span: Span) -> bool {
        let ends_session = |fault: &&Fault| {
            matches!(fault.kind, FaultKind::LoseMajority | FaultKind::MachineStall)
                && fault.span.with_end(fault.span.end + OUTAGE_GRACE_PERIOD).overlaps(span)
        };
        self.mount_ended(place, span)
            || self.mount_had_fault(FaultKind::StopMount, place, span)
            || self.faults.iter().any(ends_session)
    }

    /// Returns true if the mount's process was killed or restarted during `span`.
    pub(super) fn mount_ended(&self, place: Place, span: Span) -> bool {
        self.mount_had_fault(FaultKind::KillMount, place, span) || self.mount_restarted(place, span)
    }

    /// Returns true if the mount was shut down during `span`, which commits open files as they are (S43).
    pub(super) fn mount_restarted(&self, place: Place, span: Span) -> bool {
        self.mount_had_fault(FaultKind::RestartMount, place, span)
    }

    fn mount_had_fault(&self, kind: FaultKind, place: Place, span: Span) -> bool {
        self.faults.iter().any(|fault| fault.kind == kind && fault.span.overlaps(span) && fault.target == place.name())
    }

    /// Returns a fault that permits this failure.
    pub(super) fn permitting_fault(&self, failure: &Failure) -> Option<&'a Fault> {
        let direct = |failure: &Failure| self.faults.iter().copied().find(|fault| permits_failure(fault, failure));
        // Every handle of a failed write session returns its error (S21).
        let shares_session = |writer: &&Failure| {
            (writer.place, writer.code, &writer.key) == (failure.place, failure.code, &failure.key)
                && failure.place.is_mount()
                && writer.in_use().overlaps(failure.in_use())
        };
        direct(failure).or_else(|| self.write_failures.iter().copied().filter(shares_session).find_map(direct))
    }
}

/// Returns true if the fault can keep a mount from updating the kernel's caches. During an election, a call that waits
/// for the masters can hold the kernel's lock of the directory.
fn delays_invalidation(fault: &Fault, mount: Place) -> bool {
    match fault.kind {
        FaultKind::StopMount => fault.target == mount.name(),
        FaultKind::KillMaster
        | FaultKind::StopMaster
        | FaultKind::RestartMasters
        | FaultKind::KillNodeAndMaster
        | FaultKind::LoseMajority
        | FaultKind::MachineStall => true,
        // The first disk of a host also holds its master.
        FaultKind::FailDisk | FaultKind::HangDisk | FaultKind::WipeNode => fault.target.ends_with("-disk1"),
        kind => kind.affects_host(),
    }
}

fn permits_failure(fault: &Fault, failure: &Failure) -> bool {
    let is_target = fault.target == failure.place.name();
    let during_call = fault.span.with_end(fault.span.end + OUTAGE_GRACE_PERIOD).overlaps(failure.span);
    let while_open = fault.span.overlaps(failure.in_use());
    let timed_out = matches!(
        failure.code,
        ErrorCode::Errno(libc::ETIMEDOUT | libc::EHOSTUNREACH) | ErrorCode::Exit(1 | 5 | 6) | ErrorCode::Status(503)
    );
    // Once the gateway has sent a status, it can report an error only by closing the connection.
    let lacks_chunks = matches!(failure.code, ErrorCode::Errno(libc::EIO | libc::ESTALE))
        || (failure.code, failure.access) == (ErrorCode::BrokenConnection, Access::Read);
    let lost_gateway = matches!(failure.code, ErrorCode::NoConnection | ErrorCode::BrokenConnection);
    match fault.kind {
        FaultKind::KillGateway | FaultKind::RestartGateway => lost_gateway && while_open,
        FaultKind::KillMount | FaultKind::RestartMount => is_target && while_open,
        FaultKind::LoseMajority | FaultKind::MachineStall => during_call && (timed_out || lacks_chunks),
        // Without spare nodes, writes tolerate the loss of M - 1 nodes, and reads the loss of M.
        FaultKind::KillTwoNodes if !fault.has_spare_nodes => {
            failure.access == Access::Write && while_open && (timed_out || lacks_chunks)
        }
        // Calls in flight time out. Once the session expires, replaced versions of open files are garbage collected.
        FaultKind::StopMount if is_target && fault.span.duration() >= LONG_STOP => {
            let in_flight = fault.span.overlaps(failure.span);
            (in_flight && timed_out) || (failure.access == Access::Read && while_open && lacks_chunks)
        }
        _ => false,
    }
}
