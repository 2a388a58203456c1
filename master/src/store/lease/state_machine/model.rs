//! Model test of the lease with two masters. Proposals are delayed or lost, responses are lost, and each master's view
//! of Raft leadership changes arbitrarily. Each master has its own clock, which is up to 5 percent fast or slow.
//!
//! Invariants: at most one master is elected, and an epoch that has ended is never served again.

use std::collections::BTreeSet;
use std::time::Duration;

use cairn_proto::ids::BootId;
use proptest::prelude::{Strategy, prop_oneof, proptest};
use tokio::time::Instant;

use super::tests::{OPTIONS, incarnation, ms, seen};
use super::{AppliedLease, Epoch, Incarnation, LeaseAction, LeaseProposal, LeaseStateMachine, ProposalResult};

#[derive(Debug, Clone, Copy)]
enum Event {
    Wait(u64),
    /// A master runs one step, unless it has a proposal in flight.
    Step {
        master: usize,
    },
    /// A proposal is committed, possibly long after its proposer timed out.
    Log {
        proposal: usize,
    },
    Lose {
        proposal: usize,
    },
    /// A master applies the committed log.
    Apply {
        master: usize,
    },
    /// A master receives the outcome of its proposal, or times out.
    Respond {
        master: usize,
    },
    Restart {
        master: usize,
    },
    /// A master's view of its own Raft leadership flips.
    Lead {
        master: usize,
    },
}

fn events() -> impl Strategy<Value = Event> {
    prop_oneof![
        4 => (0_u64..900).prop_map(Event::Wait),
        1 => (0_u64..5000).prop_map(Event::Wait),
        8 => (0_usize..2).prop_map(|master| Event::Step { master }),
        8 => (0_usize..4).prop_map(|proposal| Event::Log { proposal }),
        1 => (0_usize..4).prop_map(|proposal| Event::Lose { proposal }),
        4 => (0_usize..2).prop_map(|master| Event::Apply { master }),
        8 => (0_usize..2).prop_map(|master| Event::Respond { master }),
        1 => (0_usize..2).prop_map(|master| Event::Restart { master }),
        2 => (0_usize..2).prop_map(|master| Event::Lead { master }),
    ]
}

struct Master {
    now: Instant,
    incarnation: Incarnation,
    leads: bool,
    lease: LeaseStateMachine,
    applied: Option<AppliedLease>,
    in_flight: Option<(LeaseProposal, ProposalResult)>,
    serves: Option<Epoch>,
}

struct World {
    /// The rate of each master's clock, in percent.
    rates: [u32; 2],
    masters: [Master; 2],
    /// Proposals that are neither committed nor lost.
    pending: Vec<(usize, Incarnation, LeaseProposal)>,
    committed: Option<AppliedLease>,
    index: u64,
    over: BTreeSet<u64>,
}

impl Master {
    fn new(incarnation: Incarnation, applied: Option<AppliedLease>, now: Instant) -> Self {
        let mut lease = LeaseStateMachine::new(incarnation, OPTIONS, applied.clone(), now);
        lease.set_raft_leader(true, now);
        Self { now, incarnation, leads: true, lease, applied, in_flight: None, serves: None }
    }

    fn apply(&mut self, committed: Option<&AppliedLease>) {
        if self.applied.as_ref().map(|seen| seen.version) != committed.map(|seen| seen.version) {
            self.applied = committed.map(|seen| AppliedLease { seen_at: self.now, ..seen.clone() });
        }
    }
}

impl World {
    fn new(rates: [u32; 2]) -> Self {
        let now = Instant::now();
        let masters = [incarnation(), incarnation()].map(|incarnation| Master::new(incarnation, None, now));
        Self { rates, masters, pending: Vec::new(), committed: None, index: 0, over: BTreeSet::new() }
    }

    fn run(&mut self, event: Event) {
        match event {
            Event::Wait(milliseconds) => {
                for (master, rate) in self.masters.iter_mut().zip(self.rates) {
                    master.now += ms(milliseconds) * rate / 100;
                }
            }
            Event::Step { master } => self.step(master),
            Event::Log { proposal } => self.log(proposal),
            Event::Lose { proposal } => drop(self.take(proposal)),
            Event::Apply { master } => self.masters[master].apply(self.committed.as_ref()),
            Event::Respond { master } => self.respond(master),
            Event::Restart { master } => {
                let before = &self.masters[master];
                self.over.extend(before.serves.map(|epoch| epoch.0));
                let incarnation = Incarnation { boot: BootId::generate(), ..before.incarnation };
                self.masters[master] = Master::new(incarnation, before.applied.clone(), before.now);
            }
            Event::Lead { master } => {
                let master = &mut self.masters[master];
                master.leads = !master.leads;
                master.lease.set_raft_leader(master.leads, master.now);
            }
        }
        self.check();
    }

    fn check(&mut self) {
        for master in &mut self.masters {
            let serves = master.lease.leader_status(master.now).epoch_at(master.now);
            if serves != master.serves {
                self.over.extend(master.serves.map(|epoch| epoch.0));
                master.serves = serves;
            }
            assert!(
                serves.is_none_or(|epoch| !self.over.contains(&epoch.0)),
                "epoch {serves:?} is served after it ended"
            );
            assert!(serves.is_none() || master.leads, "elected without being the Raft leader");
        }
        assert!(self.masters.iter().any(|master| master.serves.is_none()), "two elected masters");
    }

    fn step(&mut self, number: usize) {
        let master = &mut self.masters[number];
        if master.in_flight.is_some() {
            return;
        }
        master.lease.observe(master.applied.clone());
        if let Some(proposal) = master.lease.step(master.now).proposal {
            master.in_flight = Some((proposal, ProposalResult::Unknown));
            self.pending.push((number, master.incarnation, proposal));
        }
    }

    fn take(&mut self, proposal: usize) -> Option<(usize, Incarnation, LeaseProposal)> {
        (proposal < self.pending.len()).then(|| self.pending.remove(proposal))
    }

    fn log(&mut self, proposal: usize) {
        let Some((number, incarnation, proposal)) = self.take(proposal) else { return };
        let current = self.committed.as_ref().map(|seen| (seen.version, seen.record.epoch.0));
        let applies = proposal.replaces == current.map(|(version, _)| version);
        if applies {
            let taken = u64::from(proposal.action == LeaseAction::Acquire);
            assert_eq!(proposal.epoch.0, current.map_or(0, |(_, epoch)| epoch) + taken);
            self.index += 1;
            let mut written = seen(incarnation, proposal.epoch.0, self.index, self.masters[number].now);
            written.record.period = proposal.period;
            if proposal.action == LeaseAction::Release {
                written.record.end_at_ms = written.record.start_at_ms;
            }
            self.committed = Some(written);
        }
        let master = &mut self.masters[number];
        if let Some((waited_for, result)) = &mut master.in_flight
            && (master.incarnation, *waited_for) == (incarnation, proposal)
        {
            *result = if applies { ProposalResult::Applied } else { ProposalResult::Refused };
        }
    }

    fn respond(&mut self, number: usize) {
        let master = &mut self.masters[number];
        let Some((proposal, result)) = master.in_flight.take() else { return };
        if result == ProposalResult::Applied {
            master.apply(self.committed.as_ref());
        }
        master.lease.observe(master.applied.clone());
        master.lease.record_result(proposal, result, master.now);
    }
}

/// Returns the events in which `master` takes a step, and any write takes `commit_ms` to apply.
fn turn(master: usize, commit_ms: u64) -> [Event; 6] {
    let (log, respond) = (Event::Log { proposal: 0 }, Event::Respond { master });
    [Event::Apply { master }, Event::Step { master }, log, Event::Wait(commit_ms), respond, Event::Wait(1)]
}

/// Lets master 0 fall silent after `script`, and master 1 take over as early as its clock allows. Returns the period
/// for which it had to wait.
fn take_over_after(rates: [u32; 2], script: impl IntoIterator<Item = Event>) -> Duration {
    let mut world = World::new(rates);
    script.into_iter().for_each(|event| world.run(event));
    assert!(world.masters[0].serves.is_some());
    let period = world.committed.as_ref().unwrap().record.period;
    turn(1, 0).repeat(20_000).into_iter().for_each(|event| world.run(event));
    assert!(world.masters[1].serves.is_some());
    period
}

fn take_over(rates: [u32; 2]) {
    take_over_after(rates, turn(0, 0));
}

/// Returns the events in which one slow commit makes master 0 write the longest period.
fn lengthen_lease() -> impl Iterator<Item = Event> {
    turn(0, 4000).into_iter().chain(turn(0, 0))
}

#[test]
fn longer_lease_tolerates_the_same_drift() {
    assert!(take_over_after([95, 105], lengthen_lease()) > 4 * OPTIONS.period);
}

#[test]
fn holder_obeys_a_shorter_period_whose_outcome_it_never_learns() {
    let shorten = [Event::Wait(600), Event::Step { master: 0 }, Event::Log { proposal: 0 }];
    assert_eq!(take_over_after([95, 105], lengthen_lease().chain(shorten)), OPTIONS.period);
}

#[test]
fn slow_holder_stops_serving_before_a_fast_contender_takes_over() {
    take_over([95, 105]);
}

#[test]
#[should_panic(expected = "two elected masters")]
fn model_detects_drift_beyond_the_lease_buffer() {
    take_over([90, 110]);
}

proptest! {
    #[test]
    fn at_most_one_master_is_elected_and_epochs_are_not_reused(
        script in proptest::collection::vec(events(), 0..200),
        rates in [95_u32..=105, 95_u32..=105],
    ) {
        let mut world = World::new(rates);
        for event in script {
            world.run(event);
        }
    }
}
