//! The lease protocol as a pure state machine over the applied lease record and the current time.

use std::time::Duration;

use tokio::time::Instant;

use super::period::{CommitTimes, serving_time};
use super::{AppliedLease, Incarnation};
use crate::store::{Epoch, LeaderStatus, LeaseOptions};

/// Lease state of one master process.
#[derive(Debug, Clone)]
pub(crate) struct LeaseStateMachine {
    me: Incarnation,
    options: LeaseOptions,
    seen: Option<AppliedLease>,
    /// The lease that this process holds, or last held if it expired and was not replaced. Expiry ends the epoch: the
    /// loss has been published, and a late extension must not revive it.
    held: Option<HeldLease>,
    /// Epoch and first proposal time of an acquisition whose outcome is unknown.
    attempt: Option<(Epoch, Instant)>,
    /// Earliest time for the next proposal: a backoff after a failure, or the time of the next extension.
    next_proposal_at: Instant,
    /// Whether this master is the Raft leader. Only the Raft leader acquires and holds the lease.
    leads: bool,
    stopping: bool,
    /// The durations of the writes since this master became the Raft leader.
    commit_times: CommitTimes,
}

#[derive(Debug, Clone, Copy)]
struct HeldLease {
    epoch: Epoch,
    /// Expiry time, measured from just before the lease was proposed.
    until: Instant,
}

impl HeldLease {
    fn is_expired(&self, now: Instant) -> bool {
        now >= self.until
    }
}

/// The actions that the lease keeper must take next.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Step {
    /// The status to publish.
    pub(crate) leader_status: LeaderStatus,
    /// A lease write to propose now.
    pub(crate) proposal: Option<LeaseProposal>,
    /// Time of the next step, unless an event arrives earlier.
    pub(crate) wake_at: Option<Instant>,
}

/// A lease write, conditional on the last observed version of the record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct LeaseProposal {
    pub(crate) action: LeaseAction,
    pub(crate) epoch: Epoch,
    /// Log index of the lease record to replace, or `None` if there is no record.
    pub(crate) replaces: Option<u64>,
    /// Time of the proposal. The lease period starts here.
    pub(crate) proposed_at: Instant,
    pub(crate) period: Duration,
}

/// The kind of a lease write.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum LeaseAction {
    /// Acquires the lease in a new epoch.
    Acquire,
    /// Extends the lease by another period.
    Extend,
    /// Releases the lease before it expires.
    Release,
}

/// The outcome of a lease proposal.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ProposalResult {
    /// The write was applied on this master.
    Applied,
    /// The write will never apply.
    Refused,
    /// The write may have applied, or may apply later.
    Unknown,
}

impl LeaseStateMachine {
    /// Creates the state for a process that starts at `now` and finds the lease `seen` in its store.
    pub(crate) fn new(me: Incarnation, options: LeaseOptions, seen: Option<AppliedLease>, now: Instant) -> Self {
        let seen = seen.map(|seen| AppliedLease { seen_at: now, ..seen });
        let (held, attempt, commit_times) = Default::default();
        Self { me, options, seen, held, attempt, next_proposal_at: now, leads: false, stopping: false, commit_times }
    }

    /// Records whether this master is the Raft leader. Losing Raft leadership ends the held lease immediately.
    pub(crate) fn set_raft_leader(&mut self, leads: bool, now: Instant) {
        if self.leads && !leads {
            self.end(now);
            self.next_proposal_at = now;
            self.commit_times = CommitTimes::default();
        }
        self.leads = leads;
    }

    /// Records a change of the lease in the applied state.
    pub(crate) fn observe(&mut self, seen: Option<AppliedLease>) {
        let mine = seen.as_ref().filter(|seen| seen.record.is_held_by(self.me) && !seen.record.is_released());
        let epoch = mine.map(|seen| seen.record.epoch);
        self.seen = seen;
        if let Some((attempted, proposed_at)) = self.attempt {
            if epoch == Some(attempted) {
                self.hold(attempted, proposed_at);
            } else if self.seen.as_ref().is_some_and(|seen| seen.record.epoch >= attempted) {
                self.attempt = None;
            }
        }
        if self.held.is_some_and(|held| epoch != Some(held.epoch)) {
            self.held = None;
        }
    }

    /// Stops acquiring and extending the lease, for shutdown.
    pub(crate) fn stop(&mut self) {
        self.stopping = true;
    }

    /// Records the outcome of a proposal. If the write applied, the caller must call `observe` first.
    pub(crate) fn record_result(&mut self, proposal: LeaseProposal, result: ProposalResult, now: Instant) {
        if self.leads && proposal.action != LeaseAction::Release && result != ProposalResult::Refused {
            self.commit_times.record(now.saturating_duration_since(proposal.proposed_at));
        }
        match (proposal.action, result) {
            (LeaseAction::Acquire | LeaseAction::Extend, ProposalResult::Applied) => {
                let in_time =
                    proposal.action == LeaseAction::Acquire || self.held.is_some_and(|held| !held.is_expired(now));
                if in_time && self.is_stored_holder(proposal.epoch) {
                    self.hold(proposal.epoch, proposal.proposed_at);
                }
                let serves = self.held.is_some_and(|held| !held.is_expired(now));
                self.next_proposal_at = if serves { proposal.proposed_at + self.options.extension } else { now };
            }
            (LeaseAction::Release, ProposalResult::Applied) => {
                self.held = None;
                self.attempt = None;
            }
            (LeaseAction::Acquire, ProposalResult::Unknown) => {
                // If an earlier proposal may have acquired this epoch, the period starts at that proposal.
                let taken = self.held.is_some_and(|held| held.epoch == proposal.epoch);
                let tried = self.attempt.is_some_and(|(epoch, _)| epoch == proposal.epoch);
                if !taken && !tried {
                    self.attempt = Some((proposal.epoch, proposal.proposed_at));
                }
                self.next_proposal_at = now + self.options.buffer;
                self.observe(self.seen.clone());
            }
            (_, ProposalResult::Refused) | (LeaseAction::Extend | LeaseAction::Release, ProposalResult::Unknown) => {
                self.next_proposal_at = now + self.options.buffer;
            }
        }
    }

    /// Returns the actions due at `now`. Must not be called while a proposal is in flight. The caller must publish
    /// the status before it sends the proposal.
    pub(crate) fn step(&mut self, now: Instant) -> Step {
        let leader_status = self.leader_status(now);
        match self.proposal_due(now) {
            Some((at, proposal)) if at <= now => {
                // Contenders wait only for the period of the latest record, which may be shorter than the current one.
                self.end(now + serving_time(self.options, proposal.period));
                let proposal = Some(LeaseProposal { proposed_at: now, ..proposal });
                Step { wake_at: self.next_change(now), leader_status: self.leader_status(now), proposal }
            }
            Some((at, _)) => {
                let wake_at = self.next_change(now).map_or(at, |change| change.min(at));
                Step { leader_status, proposal: None, wake_at: Some(wake_at) }
            }
            None => Step { wake_at: self.next_change(now), leader_status, proposal: None },
        }
    }

    /// Stops serving, and returns a release proposal if this process holds the lease.
    pub(crate) fn release(&mut self, now: Instant) -> Option<LeaseProposal> {
        self.end(now);
        let held = self.held?;
        let replaces = self.seen.as_ref().map(|seen| seen.version);
        let (action, period) = (LeaseAction::Release, self.next_period());
        Some(LeaseProposal { action, epoch: held.epoch, replaces, proposed_at: now, period })
    }

    /// Returns whether this master is elected at `now`.
    pub(crate) fn leader_status(&self, now: Instant) -> LeaderStatus {
        match self.held {
            Some(held) if self.leads && !self.stopping && !held.is_expired(now) => {
                LeaderStatus::Elected { epoch: held.epoch, serve_until: held.until }
            }
            _ => LeaderStatus::Following { elected: self.other_holder(now) },
        }
    }

    /// Returns true if the stored lease belongs to this process and `epoch`, and is not released.
    fn is_stored_holder(&self, epoch: Epoch) -> bool {
        self.seen.as_ref().is_some_and(|seen| {
            seen.record.is_held_by(self.me) && seen.record.epoch == epoch && !seen.record.is_released()
        })
    }

    /// Expires the held lease no later than `at`.
    fn end(&mut self, at: Instant) {
        if let Some(held) = &mut self.held {
            held.until = held.until.min(at);
        }
    }

    /// Records that the observed lease was acquired or extended. It gains no time if Raft leadership was lost meanwhile.
    fn hold(&mut self, epoch: Epoch, proposed_at: Instant) {
        let period = self.seen.as_ref().filter(|_| self.leads).map_or_default(|seen| self.period_of(seen));
        let until = proposed_at + serving_time(self.options, period);
        let until = self.held.filter(|held| held.epoch == epoch).map_or(until, |held| held.until.max(until));
        self.held = Some(HeldLease { epoch, until });
        self.attempt = None;
    }

    fn other_holder(&self, now: Instant) -> Option<String> {
        let seen = self.seen.as_ref()?;
        let alive = now < seen.seen_at + self.contender_wait(seen);
        let other = seen.record.leader != self.me.master && !seen.record.is_released();
        (alive && other).then(|| seen.record.address.clone())
    }

    /// Returns the period of an observed lease. The holder has chosen it.
    fn period_of(&self, seen: &AppliedLease) -> Duration {
        if seen.record.period.is_zero() { self.options.period } else { seen.record.period }
    }

    fn next_period(&self) -> Duration {
        self.commit_times.period(self.options, self.seen.as_ref().map_or_default(|seen| seen.record.period))
    }

    fn contender_wait(&self, seen: &AppliedLease) -> Duration {
        self.period_of(seen) + self.options.buffer
    }

    /// Returns the next proposal and its due time. `step` sets the final `proposed_at`.
    fn proposal_due(&self, now: Instant) -> Option<(Instant, LeaseProposal)> {
        if self.stopping {
            return None;
        }
        let (at, action, epoch) = match (&self.held, &self.seen) {
            // Release, so that the new Raft leader need not wait for expiry.
            (Some(held), _) if !self.leads => (self.next_proposal_at, LeaseAction::Release, held.epoch),
            _ if !self.leads => return None,
            // This process's own lease has expired, so no master is serving and there is no need to wait.
            (Some(held), _) if held.is_expired(now) => {
                (self.next_proposal_at, LeaseAction::Acquire, Epoch(held.epoch.0 + 1))
            }
            (Some(held), _) => (self.next_proposal_at, LeaseAction::Extend, held.epoch),
            (None, None) => (self.next_proposal_at, LeaseAction::Acquire, Epoch(1)),
            (None, Some(seen)) => {
                let acquirable_at = self.acquirable_at(seen).max(self.next_proposal_at);
                (acquirable_at, LeaseAction::Acquire, Epoch(seen.record.epoch.0 + 1))
            }
        };
        let replaces = self.seen.as_ref().map(|seen| seen.version);
        Some((at, LeaseProposal { action, epoch, replaces, proposed_at: at, period: self.next_period() }))
    }

    /// Returns the earliest time at which this process may acquire a lease that it does not hold.
    fn acquirable_at(&self, seen: &AppliedLease) -> Instant {
        if seen.record.is_released() {
            seen.seen_at
        } else if seen.record.leader == self.me.master {
            // A previous process of this master wrote the lease; `seen_at` is this process's start time.
            seen.seen_at + self.period_of(seen)
        } else {
            seen.seen_at + self.contender_wait(seen)
        }
    }

    /// Returns the next time at which an expiry changes the leader status.
    fn next_change(&self, now: Instant) -> Option<Instant> {
        let held = self.held.map(|held| held.until);
        let others = self.seen.as_ref().map(|seen| seen.seen_at + self.contender_wait(seen));
        [held, others].into_iter().flatten().filter(|at| *at > now).min()
    }
}

#[cfg(test)]
mod model;
#[cfg(test)]
mod tests;
