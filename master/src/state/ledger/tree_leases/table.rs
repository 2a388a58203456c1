//! Decides which leases are granted, and for which of them a command waits. Does no I/O.

use std::collections::HashMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use cairn_proto::ids::SessionId;
use tokio::sync::Notify;
use tokio::time::Instant;

use super::ChangeScope;
use super::activity::Activity;
use crate::store::Epoch;

/// The longest time for which a lease delays other commands. A later release must not raise it, because a new master
/// waits this long for the leases of its predecessor.
pub(super) const LEASE_PERIOD: Duration = Duration::from_millis(500);
/// A holder that leaves a recall unanswered for this long is excluded.
const RELEASE_TIMEOUT: Duration = Duration::from_millis(250);
/// The time for which an excluded session gets no lease.
pub(super) const EXCLUSION_PERIOD: Duration = Duration::from_mins(1);
/// Maximum number of leases and tickets. At the limit, all but the running leases are dropped.
pub(super) const LEASES_LIMIT: usize = 8192;

/// The sender of a request.
#[derive(Debug, Clone, Copy)]
pub(super) struct Applicant {
    pub(super) session: SessionId,
    /// The number of the watch that receives recalls, or 0 for a client that cannot release.
    pub(super) holder: u64,
    /// The holder's number for this request.
    pub(super) number: u64,
}

/// The lease and the ticket of one session on one tree.
struct Lease {
    /// Has the highest number of the granted requests.
    applicant: Applicant,
    /// Proves that no other session has changed the tree since it was empty.
    ticket: Option<u64>,
    until: Instant,
    recalled_at: Option<Instant>,
}

#[derive(Default)]
struct Holder {
    recalls: Weak<Notify>,
    released_through: u64,
}

impl Lease {
    fn is_released(&self, holders: &HashMap<u64, Holder>) -> bool {
        holders.get(&self.applicant.holder).is_some_and(|holder| self.applicant.number <= holder.released_through)
    }

    fn is_running(&self, holders: &HashMap<u64, Holder>, now: Instant) -> bool {
        now < self.until && !self.is_released(holders)
    }

    /// Returns true if a lease that has ended has delayed a command for too long.
    fn was_late(&self, holders: &HashMap<u64, Holder>) -> bool {
        let is_late = |recalled_at| self.applicant.holder == 0 || recalled_at + RELEASE_TIMEOUT <= self.until;
        self.recalled_at.is_some_and(is_late) && !self.is_released(holders)
    }
}

/// The leases of one election.
pub(super) struct LeaseTable {
    pub(super) activity: Activity,
    /// The leases by the store key of their tree.
    trees: HashMap<Bytes, Vec<Lease>>,
    leases: usize,
    /// The clients with a watch, whose number is limited.
    holders: HashMap<u64, Holder>,
    last_ticket: u64,
    excluded_until: HashMap<SessionId, Instant>,
    /// The end of all leases that earlier masters may have granted.
    inherited_until: Instant,
}

impl LeaseTable {
    pub(super) fn new(epoch: Epoch, applied_index: u64, now: Instant) -> Self {
        Self {
            activity: Activity::new(applied_index),
            trees: HashMap::new(),
            leases: 0,
            holders: HashMap::new(),
            last_ticket: 0,
            excluded_until: HashMap::new(),
            inherited_until: if epoch.0 > 1 { now + LEASE_PERIOD } else { now },
        }
    }

    /// Returns a new signal for the recalls of `holder`.
    pub(super) fn subscribe(&mut self, holder: u64) -> Arc<Notify> {
        let recalls = Arc::new(Notify::new());
        self.holders.entry(holder).or_default().recalls = Arc::downgrade(&recalls);
        self.holders.retain(|_, holder| holder.recalls.strong_count() > 0);
        // The previous watch may have ended before it sent a recall.
        let is_awaited = |lease: &Lease| lease.applicant.holder == holder && lease.recalled_at.is_some();
        if self.trees.values().flatten().any(is_awaited) {
            recalls.notify_one();
        }
        recalls
    }

    /// Ends the leases of the requests of `holder` up to `number`.
    pub(super) fn release(&mut self, holder: u64, number: u64) {
        if let Some(holder) = self.holders.get_mut(&holder) {
            holder.released_through = holder.released_through.max(number);
        }
    }

    /// Starts to track a tree, without a lease. Returns its ticket.
    pub(super) fn register(&mut self, applicant: Applicant, tree: Bytes, now: Instant) -> Option<u64> {
        let is_filled = |lease: &Lease| lease.ticket.is_some() && lease.is_running(&self.holders, now);
        if self.leases_on(&tree).any(is_filled) || self.activity.has_rival_in_flight(applicant.session, &tree) {
            return None;
        }
        self.last_ticket += 1;
        let ticket = Some(self.last_ticket);
        self.entry(applicant, tree, now)?.ticket = ticket;
        ticket
    }

    /// Grants a lease if only the applicant has changed the tree since it got `ticket`.
    pub(super) fn lease_own(&mut self, applicant: Applicant, tree: Bytes, ticket: u64, now: Instant) -> bool {
        let has_ticket = |lease: &Lease| lease.applicant.session == applicant.session && lease.ticket == Some(ticket);
        self.leases_on(&tree).any(has_ticket) && self.grant(applicant, tree, now)
    }

    /// Grants a lease if the applicant's watch is connected, and has had all changes of other sessions at `position`.
    pub(super) fn lease_watched(&mut self, applicant: Applicant, tree: Bytes, position: u64, now: Instant) -> bool {
        self.holders.get(&applicant.holder).is_some_and(|holder| holder.recalls.strong_count() > 0)
            && self.activity.is_quiet(applicant.session, &tree, position, now)
            && self.grant(applicant, tree, now)
    }

    fn grant(&mut self, applicant: Applicant, tree: Bytes, now: Instant) -> bool {
        let Some(lease) = self.entry(applicant, tree, now) else { return false };
        lease.applicant = Applicant { number: applicant.number.max(lease.applicant.number), ..applicant };
        (lease.until, lease.recalled_at) = (now + LEASE_PERIOD, None);
        true
    }

    fn leases_on(&self, tree: &Bytes) -> impl Iterator<Item = &Lease> {
        self.trees.get(tree).into_iter().flatten()
    }

    /// Returns the applicant's record for `tree`, or `None` if it is excluded or the table is full.
    fn entry(&mut self, applicant: Applicant, tree: Bytes, now: Instant) -> Option<&mut Lease> {
        if self.excluded_until.get(&applicant.session).is_some_and(|until| now < *until) {
            return None;
        }
        let known = self.leases_on(&tree).position(|lease| lease.applicant.session == applicant.session);
        if let Some(at) = known {
            return self.trees.get_mut(&tree)?.get_mut(at);
        }
        if self.leases >= LEASES_LIMIT {
            self.trees.retain(|_, leases| {
                leases.retain(|lease| lease.is_running(&self.holders, now));
                !leases.is_empty()
            });
            self.leases = self.trees.values().map(Vec::len).sum();
        }
        if self.leases >= LEASES_LIMIT {
            return None;
        }
        self.leases += 1;
        let leases = self.trees.entry(tree).or_default();
        leases.push(Lease { applicant, ticket: None, until: now, recalled_at: None });
        leases.last_mut()
    }

    /// Recalls the leases that a command of `client` would break, and revokes their tickets. Returns the time until
    /// which the command must wait, unless they are released.
    pub(super) fn recall(&mut self, client: Option<SessionId>, scope: &ChangeScope, now: Instant) -> Option<Instant> {
        let trees: Vec<Bytes> = if scope.is_global {
            self.trees.keys().cloned().collect()
        } else {
            scope.trees.iter().filter(|tree| self.trees.contains_key(*tree)).cloned().collect()
        };
        let mut end = self.inherited_until;
        for tree in trees {
            let Some(mut leases) = self.trees.remove(&tree) else { continue };
            self.leases -= leases.len();
            leases.retain_mut(|lease| {
                let Applicant { session, holder, .. } = lease.applicant;
                // A client that cannot release uses its leases only for the names that it has created.
                if !((scope.is_global && holder != 0) || (Some(session) != client && scope.trees.contains(&tree))) {
                    return true;
                }
                let is_running = self.recall_lease(lease, now);
                if is_running {
                    end = end.max(lease.until);
                }
                is_running
            });
            self.leases += leases.len();
            if !leases.is_empty() {
                self.trees.insert(tree, leases);
            }
        }
        (now < end).then_some(end)
    }

    /// Returns true if the lease is still running.
    fn recall_lease(&mut self, lease: &mut Lease, now: Instant) -> bool {
        lease.ticket = None;
        if !lease.is_running(&self.holders, now) {
            if lease.was_late(&self.holders) {
                self.excluded_until.retain(|_, until| now < *until);
                self.excluded_until.insert(lease.applicant.session, now + EXCLUSION_PERIOD);
            }
            return false;
        }
        if lease.recalled_at.is_none() {
            lease.recalled_at = Some(now);
            if let Some(recalls) = self.holders.get(&lease.applicant.holder).and_then(|holder| holder.recalls.upgrade())
            {
                recalls.notify_one();
            }
        }
        true
    }
}
