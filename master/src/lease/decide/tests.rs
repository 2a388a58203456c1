use std::time::Duration;

use cairn_proto::ids::{BootId, MasterId};
use tokio::time::Instant;

use super::{Lease, LeaseProposal, ProposalResult, Purpose};
use crate::lease::{LeaseRecord, Life, SeenLease};
use crate::store::{Epoch, LeaderStatus, LeaseOptions};

pub(super) const OPTIONS: LeaseOptions = LeaseOptions {
    period: Duration::from_secs(2),
    extension: Duration::from_millis(500),
    buffer: Duration::from_millis(300),
};

pub(super) fn life() -> Life {
    Life { master: MasterId::generate(), boot: BootId::generate() }
}

pub(super) fn seen(holder: Life, epoch: u64, version: u64, seen_at: Instant) -> SeenLease {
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
    SeenLease { record, version, seen_at }
}

pub(super) fn ms(milliseconds: u64) -> Duration {
    Duration::from_millis(milliseconds)
}

/// Returns the lease state of a Raft leader.
fn leading(me: Life, options: LeaseOptions, seen: Option<SeenLease>, now: Instant) -> Lease {
    let mut lease = Lease::new(me, options, seen, now);
    lease.lead(true, now);
    lease
}

/// Returns the lease state of a Raft leader that acquired epoch 1 at `now`, at log index 7.
fn elected(me: Life, now: Instant) -> Lease {
    let mut lease = leading(me, OPTIONS, None, now);
    let proposal = acquire(&mut lease, now);
    lease.saw(Some(seen(me, 1, 7, now)));
    lease.finished(proposal, ProposalResult::Applied, now);
    lease
}

fn acquire(lease: &mut Lease, now: Instant) -> LeaseProposal {
    let proposal = lease.step(now).proposal.unwrap();
    assert_eq!(proposal.purpose, Purpose::Acquire);
    proposal
}

#[test]
fn a_fresh_cluster_is_led_at_once_and_the_holder_counts_from_before_it_proposed() {
    let (me, start) = (life(), Instant::now());
    let mut lease = leading(me, OPTIONS, None, start);
    let proposal = acquire(&mut lease, start + ms(5));
    assert_eq!((proposal.epoch, proposal.replaces), (Epoch(1), None));
    lease.saw(Some(seen(me, 1, 7, start + ms(90))));
    lease.finished(proposal, ProposalResult::Applied, start + ms(95));
    let serve_until = start + ms(2005);
    assert_eq!(lease.leader_status(start + ms(95)), LeaderStatus::Elected { epoch: Epoch(1), serve_until });
    assert_eq!(lease.leader_status(serve_until), LeaderStatus::Following { elected: None });
}

#[test]
fn an_extension_comes_every_interval_and_keeps_the_epoch() {
    let (me, start) = (life(), Instant::now());
    let mut lease = elected(me, start);
    let step = lease.step(start + ms(100));
    assert_eq!((step.proposal, step.wake_at), (None, Some(start + ms(500))));
    let extension = lease.step(start + ms(500)).proposal.unwrap();
    assert_eq!((extension.purpose, extension.epoch, extension.replaces), (Purpose::Extend, Epoch(1), Some(7)));
    lease.saw(Some(seen(me, 1, 9, start + ms(501))));
    lease.finished(extension, ProposalResult::Applied, start + ms(501));
    let serve_until = start + ms(2500);
    assert_eq!(lease.leader_status(start + ms(2400)), LeaderStatus::Elected { epoch: Epoch(1), serve_until });
}

#[test]
fn a_lease_that_ran_out_is_taken_again_at_once_in_the_next_epoch_and_a_late_extension_revives_nothing() {
    let (me, start) = (life(), Instant::now());
    let mut lease = elected(me, start);
    let late = lease.step(start + ms(1900)).proposal.unwrap();
    assert_eq!(late.purpose, Purpose::Extend);
    assert_eq!(lease.leader_status(start + ms(2000)), LeaderStatus::Following { elected: None });
    lease.saw(Some(seen(me, 1, 8, start + ms(2100))));
    lease.finished(late, ProposalResult::Applied, start + ms(2100));
    assert_eq!(lease.leader_status(start + ms(2100)), LeaderStatus::Following { elected: None });
    let again = lease.step(start + ms(2100)).proposal.unwrap();
    assert_eq!((again.purpose, again.epoch, again.replaces), (Purpose::Acquire, Epoch(2), Some(8)));
    lease.saw(Some(seen(me, 2, 9, start + ms(2110))));
    lease.finished(again, ProposalResult::Applied, start + ms(2110));
    let serve_until = start + ms(4100);
    assert_eq!(lease.leader_status(start + ms(2110)), LeaderStatus::Elected { epoch: Epoch(2), serve_until });
}

#[test]
fn a_contender_waits_a_period_and_the_buffer_from_the_last_version_it_applied() {
    let (me, other, start) = (life(), life(), Instant::now());
    let mut lease = leading(me, OPTIONS, Some(seen(other, 4, 7, start)), start);
    lease.saw(Some(seen(other, 4, 8, start + ms(1000))));
    let step = lease.step(start + ms(3299));
    assert_eq!((step.proposal, step.wake_at), (None, Some(start + ms(3300))));
    assert_eq!(step.leader_status, LeaderStatus::Following { elected: Some("there:1".to_owned()) });
    let proposal = acquire(&mut lease, start + ms(3300));
    assert_eq!((proposal.epoch, proposal.replaces), (Epoch(5), Some(8)));
    assert_eq!(lease.leader_status(start + ms(3300)), LeaderStatus::Following { elected: None });
}

#[test]
fn a_contender_waits_as_long_as_the_holder_serves_whatever_its_own_period_is() {
    let (me, other, start) = (life(), life(), Instant::now());
    let mut lease = leading(me, OPTIONS, None, start);
    let mut found = seen(other, 4, 7, start);
    found.record.period = ms(9000);
    lease.saw(Some(found.clone()));
    assert_eq!(lease.step(start + ms(9299)).proposal, None);
    assert_eq!(acquire(&mut lease, start + ms(9300)).epoch, Epoch(5));
    found.record.period = Duration::ZERO;
    lease.saw(Some(found));
    assert_eq!(lease.step(start + ms(2299)).proposal, None, "a record without a period uses the local one");
    assert_eq!(acquire(&mut lease, start + ms(2300)).epoch, Epoch(5));
}

#[test]
fn a_restarted_master_waits_a_period_and_takes_its_own_lease_in_a_new_epoch() {
    let (me, start) = (life(), Instant::now());
    let earlier = Life { boot: BootId::generate(), ..me };
    let mut lease = leading(me, OPTIONS, Some(seen(earlier, 4, 7, start)), start);
    assert_eq!(lease.step(start + ms(1999)).proposal, None);
    assert_eq!(acquire(&mut lease, start + ms(2000)).epoch, Epoch(5));
}

#[test]
fn a_released_lease_is_taken_at_once() {
    let (me, other, start) = (life(), life(), Instant::now());
    let mut released = seen(other, 4, 7, start);
    released.record.end_at_ms = released.record.start_at_ms;
    let mut lease = leading(me, OPTIONS, Some(released), start);
    assert_eq!(lease.leader_status(start), LeaderStatus::Following { elected: None });
    assert_eq!(acquire(&mut lease, start).epoch, Epoch(5));
}

#[test]
fn losing_the_lease_to_another_ends_the_lead_at_once() {
    let (me, other, start) = (life(), life(), Instant::now());
    let mut lease = elected(me, start);
    lease.saw(Some(seen(other, 2, 8, start + ms(10))));
    assert_eq!(lease.leader_status(start + ms(10)), LeaderStatus::Following { elected: Some("there:1".to_owned()) });
}

#[test]
fn an_acquisition_of_unknown_outcome_counts_from_its_proposal_when_it_shows() {
    let (me, other, start) = (life(), life(), Instant::now());
    let mut lease = leading(me, OPTIONS, None, start);
    let first = acquire(&mut lease, start);
    lease.finished(first, ProposalResult::Unknown, start + ms(900));
    assert_eq!(lease.leader_status(start + ms(900)), LeaderStatus::Following { elected: None });
    let second = acquire(&mut lease, start + ms(1200));
    assert_eq!(second.epoch, first.epoch);
    lease.saw(Some(seen(me, 1, 7, start + ms(1300))));
    let serve_until = start + ms(2000);
    assert_eq!(lease.leader_status(start + ms(1300)), LeaderStatus::Elected { epoch: Epoch(1), serve_until });
    lease.finished(second, ProposalResult::Refused, start + ms(1310));
    assert_eq!(lease.leader_status(start + ms(1310)), LeaderStatus::Elected { epoch: Epoch(1), serve_until });
    lease.saw(Some(seen(other, 2, 8, start + ms(1400))));
    assert!(matches!(lease.leader_status(start + ms(1400)), LeaderStatus::Following { .. }));
}

#[test]
fn an_epoch_counts_from_the_proposal_that_took_it_though_a_later_one_has_no_answer() {
    let (me, start) = (life(), Instant::now());
    let mut lease = leading(me, OPTIONS, None, start);
    let first = acquire(&mut lease, start);
    lease.finished(first, ProposalResult::Unknown, start + ms(900));
    let second = acquire(&mut lease, start + ms(1200));
    lease.saw(Some(seen(me, 1, 7, start + ms(1300))));
    lease.finished(second, ProposalResult::Unknown, start + ms(1300));
    let serve_until = start + ms(2000);
    assert_eq!(lease.leader_status(start + ms(1300)), LeaderStatus::Elected { epoch: Epoch(1), serve_until });
}

#[test]
fn a_refused_proposal_is_not_repeated_at_once() {
    let (me, start) = (life(), Instant::now());
    let mut lease = leading(me, OPTIONS, None, start);
    let proposal = acquire(&mut lease, start);
    lease.finished(proposal, ProposalResult::Refused, start);
    let step = lease.step(start);
    assert_eq!((step.proposal, step.wake_at), (None, Some(start + OPTIONS.buffer)));
}

#[test]
fn a_stopping_master_takes_nothing_and_releases_what_it_holds() {
    let (me, start) = (life(), Instant::now());
    let mut lease = leading(me, OPTIONS, None, start);
    assert_eq!(lease.release(start), None);
    let proposal = acquire(&mut lease, start);
    lease.saw(Some(seen(me, 1, 7, start)));
    lease.finished(proposal, ProposalResult::Applied, start);
    lease.stop();
    assert_eq!(lease.step(start + ms(600)).proposal, None);
    assert!(matches!(lease.leader_status(start), LeaderStatus::Following { .. }));
    let release = lease.release(start).unwrap();
    assert_eq!((release.purpose, release.replaces), (Purpose::Release, Some(7)));
}

#[test]
fn only_the_raft_leader_takes_a_lease() {
    let start = Instant::now();
    let mut lease = Lease::new(life(), OPTIONS, None, start);
    assert_eq!(lease.step(start + ms(60_000)).proposal, None);
    lease.lead(true, start + ms(60_000));
    acquire(&mut lease, start + ms(60_000));
}

#[test]
fn master_that_loses_raft_leadership_stops_serving_and_releases_lease() {
    let (me, start) = (life(), Instant::now());
    let mut lease = elected(me, start);
    lease.lead(false, start + ms(100));
    let step = lease.step(start + ms(100));
    assert_eq!(step.leader_status, LeaderStatus::Following { elected: None });
    let release = step.proposal.unwrap();
    assert_eq!((release.purpose, release.epoch, release.replaces), (Purpose::Release, Epoch(1), Some(7)));
    lease.finished(release, ProposalResult::Unknown, start + ms(200));
    assert_eq!(lease.step(start + ms(500)).proposal.unwrap().purpose, Purpose::Release);
    let mut released = seen(me, 1, 8, start + ms(600));
    released.record.end_at_ms = released.record.start_at_ms;
    lease.saw(Some(released));
    assert_eq!(lease.step(start + ms(60_000)).proposal, None);
}

#[test]
fn master_that_regains_raft_leadership_acquires_a_new_epoch_at_once() {
    let (me, start) = (life(), Instant::now());
    let mut lease = elected(me, start);
    lease.lead(false, start + ms(100));
    lease.lead(true, start + ms(110));
    assert_eq!(lease.leader_status(start + ms(110)), LeaderStatus::Following { elected: None });
    assert_eq!(acquire(&mut lease, start + ms(110)).epoch, Epoch(2));
}

#[test]
fn a_lease_that_is_taken_just_when_the_lead_is_lost_is_not_served_on() {
    let (me, start) = (life(), Instant::now());
    let mut lease = leading(me, OPTIONS, None, start);
    let proposal = acquire(&mut lease, start);
    lease.lead(false, start + ms(10));
    lease.saw(Some(seen(me, 1, 7, start + ms(20))));
    lease.finished(proposal, ProposalResult::Applied, start + ms(20));
    assert_eq!(lease.step(start + ms(20)).proposal.unwrap().purpose, Purpose::Release);
    lease.lead(true, start + ms(30));
    assert_eq!(lease.leader_status(start + ms(30)), LeaderStatus::Following { elected: None });
}

#[test]
fn a_lease_of_an_earlier_life_is_not_held_even_if_this_life_tried_for_the_same_epoch() {
    let (me, start) = (life(), Instant::now());
    let mut lease = leading(me, OPTIONS, None, start);
    let proposal = acquire(&mut lease, start);
    lease.finished(proposal, ProposalResult::Unknown, start + ms(10));
    let earlier = Life { boot: BootId::generate(), ..me };
    lease.saw(Some(seen(earlier, 1, 7, start + ms(20))));
    assert_eq!(lease.leader_status(start + ms(20)), LeaderStatus::Following { elected: None });
    assert_eq!(acquire(&mut lease, start + ms(2020)).epoch, Epoch(2));
}
