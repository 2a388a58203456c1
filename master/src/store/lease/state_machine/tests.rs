use std::time::Duration;

use cairn_proto::ids::{BootId, MasterId};
use tokio::time::Instant;

use super::{LeaseAction, LeaseProposal, LeaseStateMachine, ProposalResult};
use crate::store::lease::{AppliedLease, Incarnation, LeaseRecord};
use crate::store::{Epoch, LeaderStatus, LeaseOptions};

pub(super) const OPTIONS: LeaseOptions = LeaseOptions {
    period: Duration::from_secs(2),
    extension: Duration::from_millis(500),
    buffer: Duration::from_millis(300),
};

pub(super) fn incarnation() -> Incarnation {
    Incarnation { master: MasterId::generate(), boot: BootId::generate() }
}

pub(super) fn seen(holder: Incarnation, epoch: u64, version: u64, seen_at: Instant) -> AppliedLease {
    let record = LeaseRecord {
        leader: holder.master,
        boot: holder.boot,
        epoch: Epoch(epoch),
        start_at_ms: 1,
        end_at_ms: 2,
        version,
        master: 1,
        address: "there:1".to_owned(),
        period: OPTIONS.period,
    };
    AppliedLease { record, version, seen_at }
}

pub(super) fn ms(milliseconds: u64) -> Duration {
    Duration::from_millis(milliseconds)
}

/// Returns the lease state of a Raft leader.
fn leading(me: Incarnation, options: LeaseOptions, seen: Option<AppliedLease>, now: Instant) -> LeaseStateMachine {
    let mut lease = LeaseStateMachine::new(me, options, seen, now);
    lease.set_raft_leader(true, now);
    lease
}

/// Returns the lease state of a Raft leader that acquired epoch 1 at `now`, at log index 7.
fn elected(me: Incarnation, now: Instant) -> LeaseStateMachine {
    let mut lease = leading(me, OPTIONS, None, now);
    let proposal = acquire(&mut lease, now);
    lease.observe(Some(seen(me, 1, 7, now)));
    lease.record_result(proposal, ProposalResult::Applied, now);
    lease
}

fn acquire(lease: &mut LeaseStateMachine, now: Instant) -> LeaseProposal {
    let proposal = lease.step(now).proposal.unwrap();
    assert_eq!(proposal.action, LeaseAction::Acquire);
    proposal
}

#[test]
fn first_lease_is_acquired_immediately_and_starts_at_proposal() {
    let (me, start) = (incarnation(), Instant::now());
    let mut lease = leading(me, OPTIONS, None, start);
    let proposal = acquire(&mut lease, start + ms(5));
    assert_eq!((proposal.epoch, proposal.replaces), (Epoch(1), None));
    lease.observe(Some(seen(me, 1, 7, start + ms(90))));
    lease.record_result(proposal, ProposalResult::Applied, start + ms(95));
    let serve_until = start + ms(2005);
    assert_eq!(lease.leader_status(start + ms(95)), LeaderStatus::Elected { epoch: Epoch(1), serve_until });
    assert_eq!(lease.leader_status(serve_until), LeaderStatus::Following { elected: None });
}

#[test]
fn lease_is_extended_periodically_in_same_epoch() {
    let (me, start) = (incarnation(), Instant::now());
    let mut lease = elected(me, start);
    let step = lease.step(start + ms(100));
    assert_eq!((step.proposal, step.wake_at), (None, Some(start + ms(500))));
    let extension = lease.step(start + ms(500)).proposal.unwrap();
    assert_eq!((extension.action, extension.epoch, extension.replaces), (LeaseAction::Extend, Epoch(1), Some(7)));
    lease.observe(Some(seen(me, 1, 9, start + ms(501))));
    lease.record_result(extension, ProposalResult::Applied, start + ms(501));
    let serve_until = start + ms(2500);
    assert_eq!(lease.leader_status(start + ms(2400)), LeaderStatus::Elected { epoch: Epoch(1), serve_until });
}

#[test]
fn expired_lease_is_reacquired_in_next_epoch_despite_late_extension() {
    let (me, start) = (incarnation(), Instant::now());
    let mut lease = elected(me, start);
    let late = lease.step(start + ms(1900)).proposal.unwrap();
    assert_eq!(late.action, LeaseAction::Extend);
    assert_eq!(lease.leader_status(start + ms(2000)), LeaderStatus::Following { elected: None });
    lease.observe(Some(seen(me, 1, 8, start + ms(2100))));
    lease.record_result(late, ProposalResult::Applied, start + ms(2100));
    assert_eq!(lease.leader_status(start + ms(2100)), LeaderStatus::Following { elected: None });
    let again = lease.step(start + ms(2100)).proposal.unwrap();
    assert_eq!((again.action, again.epoch, again.replaces), (LeaseAction::Acquire, Epoch(2), Some(8)));
    lease.observe(Some(seen(me, 2, 9, start + ms(2110))));
    lease.record_result(again, ProposalResult::Applied, start + ms(2110));
    let serve_until = start + ms(4100);
    assert_eq!(lease.leader_status(start + ms(2110)), LeaderStatus::Elected { epoch: Epoch(2), serve_until });
}

#[test]
fn contender_waits_period_plus_buffer_after_last_update() {
    let (me, other, start) = (incarnation(), incarnation(), Instant::now());
    let mut lease = leading(me, OPTIONS, Some(seen(other, 4, 7, start)), start);
    lease.observe(Some(seen(other, 4, 8, start + ms(1000))));
    let step = lease.step(start + ms(3299));
    assert_eq!((step.proposal, step.wake_at), (None, Some(start + ms(3300))));
    assert_eq!(step.leader_status, LeaderStatus::Following { elected: Some("there:1".to_owned()) });
    let proposal = acquire(&mut lease, start + ms(3300));
    assert_eq!((proposal.epoch, proposal.replaces), (Epoch(5), Some(8)));
    assert_eq!(lease.leader_status(start + ms(3300)), LeaderStatus::Following { elected: None });
}

#[test]
fn contender_uses_lease_period_of_holder() {
    let (me, other, start) = (incarnation(), incarnation(), Instant::now());
    let mut lease = leading(me, OPTIONS, None, start);
    let mut found = seen(other, 4, 7, start);
    found.record.period = ms(9000);
    lease.observe(Some(found.clone()));
    assert_eq!(lease.step(start + ms(9299)).proposal, None);
    assert_eq!(acquire(&mut lease, start + ms(9300)).epoch, Epoch(5));
    found.record.period = Duration::ZERO;
    lease.observe(Some(found));
    assert_eq!(lease.step(start + ms(2299)).proposal, None, "a record without a period uses the local one");
    assert_eq!(acquire(&mut lease, start + ms(2300)).epoch, Epoch(5));
}

#[test]
fn restarted_holder_waits_one_period_before_reacquiring() {
    let (me, start) = (incarnation(), Instant::now());
    let earlier = Incarnation { boot: BootId::generate(), ..me };
    let mut lease = leading(me, OPTIONS, Some(seen(earlier, 4, 7, start)), start);
    assert_eq!(lease.step(start + ms(1999)).proposal, None);
    assert_eq!(acquire(&mut lease, start + ms(2000)).epoch, Epoch(5));
}

#[test]
fn released_lease_is_acquired_immediately() {
    let (me, other, start) = (incarnation(), incarnation(), Instant::now());
    let mut released = seen(other, 4, 7, start);
    released.record.end_at_ms = released.record.start_at_ms;
    let mut lease = leading(me, OPTIONS, Some(released), start);
    assert_eq!(lease.leader_status(start), LeaderStatus::Following { elected: None });
    assert_eq!(acquire(&mut lease, start).epoch, Epoch(5));
}

#[test]
fn master_stops_serving_when_another_acquires_lease() {
    let (me, other, start) = (incarnation(), incarnation(), Instant::now());
    let mut lease = elected(me, start);
    lease.observe(Some(seen(other, 2, 8, start + ms(10))));
    assert_eq!(lease.leader_status(start + ms(10)), LeaderStatus::Following { elected: Some("there:1".to_owned()) });
}

#[test]
fn lease_with_unknown_outcome_starts_at_first_proposal() {
    let (me, other, start) = (incarnation(), incarnation(), Instant::now());
    let mut lease = leading(me, OPTIONS, None, start);
    let first = acquire(&mut lease, start);
    lease.record_result(first, ProposalResult::Unknown, start + ms(900));
    assert_eq!(lease.leader_status(start + ms(900)), LeaderStatus::Following { elected: None });
    let second = acquire(&mut lease, start + ms(1200));
    assert_eq!(second.epoch, first.epoch);
    lease.observe(Some(seen(me, 1, 7, start + ms(1300))));
    let serve_until = start + ms(2000);
    assert_eq!(lease.leader_status(start + ms(1300)), LeaderStatus::Elected { epoch: Epoch(1), serve_until });
    lease.record_result(second, ProposalResult::Refused, start + ms(1310));
    assert_eq!(lease.leader_status(start + ms(1310)), LeaderStatus::Elected { epoch: Epoch(1), serve_until });
    lease.observe(Some(seen(other, 2, 8, start + ms(1400))));
    assert!(matches!(lease.leader_status(start + ms(1400)), LeaderStatus::Following { .. }));
}

#[test]
fn timed_out_retry_does_not_extend_lease() {
    let (me, start) = (incarnation(), Instant::now());
    let mut lease = leading(me, OPTIONS, None, start);
    let first = acquire(&mut lease, start);
    lease.record_result(first, ProposalResult::Unknown, start + ms(900));
    let second = acquire(&mut lease, start + ms(1200));
    lease.observe(Some(seen(me, 1, 7, start + ms(1300))));
    lease.record_result(second, ProposalResult::Unknown, start + ms(1300));
    let serve_until = start + ms(2000);
    assert_eq!(lease.leader_status(start + ms(1300)), LeaderStatus::Elected { epoch: Epoch(1), serve_until });
}

#[test]
fn refused_proposal_is_retried_after_backoff() {
    let (me, start) = (incarnation(), Instant::now());
    let mut lease = leading(me, OPTIONS, None, start);
    let proposal = acquire(&mut lease, start);
    lease.record_result(proposal, ProposalResult::Refused, start);
    let step = lease.step(start);
    assert_eq!((step.proposal, step.wake_at), (None, Some(start + OPTIONS.buffer)));
}

#[test]
fn stopping_master_releases_lease_and_does_not_reacquire() {
    let (me, start) = (incarnation(), Instant::now());
    let mut lease = leading(me, OPTIONS, None, start);
    assert_eq!(lease.release(start), None);
    let proposal = acquire(&mut lease, start);
    lease.observe(Some(seen(me, 1, 7, start)));
    lease.record_result(proposal, ProposalResult::Applied, start);
    lease.stop();
    assert_eq!(lease.step(start + ms(600)).proposal, None);
    assert!(matches!(lease.leader_status(start), LeaderStatus::Following { .. }));
    let release = lease.release(start).unwrap();
    assert_eq!((release.action, release.replaces), (LeaseAction::Release, Some(7)));
}

#[test]
fn only_raft_leader_acquires_lease() {
    let start = Instant::now();
    let mut lease = LeaseStateMachine::new(incarnation(), OPTIONS, None, start);
    assert_eq!(lease.step(start + ms(60_000)).proposal, None);
    lease.set_raft_leader(true, start + ms(60_000));
    acquire(&mut lease, start + ms(60_000));
}

#[test]
fn master_that_loses_raft_leadership_stops_serving_and_releases_lease() {
    let (me, start) = (incarnation(), Instant::now());
    let mut lease = elected(me, start);
    lease.set_raft_leader(false, start + ms(100));
    let step = lease.step(start + ms(100));
    assert_eq!(step.leader_status, LeaderStatus::Following { elected: None });
    let release = step.proposal.unwrap();
    assert_eq!((release.action, release.epoch, release.replaces), (LeaseAction::Release, Epoch(1), Some(7)));
    lease.record_result(release, ProposalResult::Unknown, start + ms(200));
    assert_eq!(lease.step(start + ms(500)).proposal.unwrap().action, LeaseAction::Release);
    let mut released = seen(me, 1, 8, start + ms(600));
    released.record.end_at_ms = released.record.start_at_ms;
    lease.observe(Some(released));
    assert_eq!(lease.step(start + ms(60_000)).proposal, None);
}

#[test]
fn regained_raft_leadership_starts_new_epoch() {
    let (me, start) = (incarnation(), Instant::now());
    let mut lease = elected(me, start);
    lease.set_raft_leader(false, start + ms(100));
    lease.set_raft_leader(true, start + ms(110));
    assert_eq!(lease.leader_status(start + ms(110)), LeaderStatus::Following { elected: None });
    assert_eq!(acquire(&mut lease, start + ms(110)).epoch, Epoch(2));
}

#[test]
fn lease_acquired_after_losing_leadership_is_released() {
    let (me, start) = (incarnation(), Instant::now());
    let mut lease = leading(me, OPTIONS, None, start);
    let proposal = acquire(&mut lease, start);
    lease.set_raft_leader(false, start + ms(10));
    lease.observe(Some(seen(me, 1, 7, start + ms(20))));
    lease.record_result(proposal, ProposalResult::Applied, start + ms(20));
    assert_eq!(lease.step(start + ms(20)).proposal.unwrap().action, LeaseAction::Release);
    lease.set_raft_leader(true, start + ms(30));
    assert_eq!(lease.leader_status(start + ms(30)), LeaderStatus::Following { elected: None });
}

#[test]
fn lease_of_previous_process_is_not_adopted() {
    let (me, start) = (incarnation(), Instant::now());
    let mut lease = leading(me, OPTIONS, None, start);
    let proposal = acquire(&mut lease, start);
    lease.record_result(proposal, ProposalResult::Unknown, start + ms(10));
    let earlier = Incarnation { boot: BootId::generate(), ..me };
    lease.observe(Some(seen(earlier, 1, 7, start + ms(20))));
    assert_eq!(lease.leader_status(start + ms(20)), LeaderStatus::Following { elected: None });
    assert_eq!(acquire(&mut lease, start + ms(2020)).epoch, Epoch(2));
}
