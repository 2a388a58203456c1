//! Leases on directory trees in which only one session has changed keys. While a lease runs, other commands on those
//! keys wait, so its holder can answer lookups from its own changes. No mutation relies on a lease.

use std::collections::HashMap;
use std::time::Duration;

use bytes::Bytes;
use cairn_proto::ids::SessionId;
use cairn_proto::records::{DELIMITER, Key};
use cairn_proto::{Refusal, wire};
use tokio::time::Instant;

use super::Ledger;
use crate::state::failure::Failure;
use crate::state::pending_rename::PendingRename;
use crate::state::{State, keys};
use crate::store::{Command, Epoch, Operation};

/// The time for which a lease delays other commands. A later release must not raise it, because a new master waits
/// this long for the leases of its predecessor.
const LEASE_PERIOD: Duration = Duration::from_millis(500);
/// The time for which the holder may use a lease. The rest of the period allows for clocks that run at different rates.
const USABLE_MS: u32 = 450;
/// The time for which a session gets no lease after it has delayed a command.
const EXCLUSION_PERIOD: Duration = Duration::from_mins(1);
/// Maximum number of trees. At the limit, those without a running lease are dropped.
const TREES_LIMIT: usize = 4096;

struct Tree {
    holder: SessionId,
    /// The number with which the holder renews the lease, or `None` after another command has reached the tree.
    ticket: Option<u64>,
    leased_until: Instant,
}

/// The trees of one election. Does no I/O.
pub(super) struct TreeLeases {
    /// The trees by the store keys of their markers.
    trees: HashMap<Bytes, Tree>,
    last_ticket: u64,
    excluded_until: HashMap<SessionId, Instant>,
    /// The end of all leases that earlier masters may have granted.
    inherited_until: Instant,
}

impl TreeLeases {
    pub(super) fn new(epoch: Epoch, now: Instant) -> Self {
        let inherited_until = if epoch.0 > 1 { now + LEASE_PERIOD } else { now };
        Self { trees: HashMap::new(), last_ticket: 0, excluded_until: HashMap::new(), inherited_until }
    }

    /// Starts to track a tree, without a lease. Returns its ticket.
    fn register(&mut self, holder: SessionId, marker: Bytes, now: Instant) -> Option<u64> {
        if self.trees.len() >= TREES_LIMIT {
            self.trees.retain(|_, tree| now < tree.leased_until);
        }
        let is_leased = self.trees.get(&marker).is_some_and(|tree| now < tree.leased_until);
        if is_leased || self.is_excluded(holder, now) || self.trees.len() >= TREES_LIMIT {
            return None;
        }
        self.last_ticket += 1;
        let ticket = Some(self.last_ticket);
        self.trees.insert(marker, Tree { holder, ticket, leased_until: now });
        ticket
    }

    /// Grants a lease if only `holder` has changed the tree since it got `ticket`.
    fn renew(&mut self, holder: SessionId, marker: &[u8], ticket: u64, now: Instant) -> bool {
        let is_excluded = self.is_excluded(holder, now);
        match self.trees.get_mut(marker) {
            Some(tree) if !is_excluded && tree.holder == holder && tree.ticket == Some(ticket) => {
                tree.leased_until = now + LEASE_PERIOD;
                true
            }
            _ => false,
        }
    }

    fn is_excluded(&self, session: SessionId, now: Instant) -> bool {
        self.excluded_until.get(&session).is_some_and(|until| now < *until)
    }

    /// Revokes the tickets of other sessions' trees above the `changed` store keys. Returns the end of their leases, if
    /// any is running.
    fn revoke(&mut self, client: Option<SessionId>, changed: &[Bytes], now: Instant) -> Option<Instant> {
        let mut end = now;
        for marker in changed.iter().flat_map(|key| markers_above(key)) {
            end = end.max(self.inherited_until);
            let Some(tree) = self.trees.get_mut(marker).filter(|tree| Some(tree.holder) != client) else { continue };
            end = end.max(tree.leased_until);
            if tree.ticket.take().is_some() && now < tree.leased_until {
                self.excluded_until.retain(|_, until| now < *until);
                self.excluded_until.insert(tree.holder, now + EXCLUSION_PERIOD);
            }
        }
        (now < end).then_some(end)
    }
}

impl Ledger {
    /// Registers an empty tree, or grants a lease on a registered one. The caller must then check that this master is
    /// still elected.
    pub(crate) fn lease_tree(&self, request: &wire::LeaseTreeRequest) -> Result<wire::LeaseTreeResponse, Failure> {
        if !request.marker.ends_with(DELIMITER) {
            return Err(Refusal::invalid("cannot lease the tree: its marker must end in /").into());
        }
        let marker = keys::key(&Key::try_from(request.marker.as_str()).map_err(Refusal::from)?);
        let (holder, epoch) = (SessionId(request.session), self.epoch.0);
        if let Some(ticket) = request.ticket {
            let is_granted =
                ticket.epoch == epoch && self.tree_leases.lock().renew(holder, &marker, ticket.number, Instant::now());
            let granted = wire::LeaseTreeResponse { ticket: Some(ticket), lease_ms: USABLE_MS };
            return Ok(if is_granted { granted } else { wire::LeaseTreeResponse::default() });
        }
        // A command that this view lacks finds the tree after it has applied.
        let number = self.tree_leases.lock().register(holder, marker.clone(), Instant::now());
        let view = self.view()?;
        let state = State(view.as_ref());
        let is_empty = PendingRename::read(&state)?.is_none_or(|pending| !pending.overlaps(&request.marker))
            && state.page(&marker, &keys::successor(&marker), 1)?.is_empty();
        let ticket = number.filter(|_| is_empty).map(|number| wire::TreeTicket { epoch, number });
        Ok(wire::LeaseTreeResponse { ticket, lease_ms: 0 })
    }

    /// Stops the renewal of the leases that a command on `changed` would break. Returns the time until which it waits.
    pub(super) fn revoke_tree_leases(&self, client: Option<SessionId>, changed: &[Bytes]) -> Option<Instant> {
        self.tree_leases.lock().revoke(client, changed, Instant::now())
    }
}

/// Returns the store keys of the entries that `command` writes or deletes.
pub(super) fn changed_entries(command: &Command) -> Vec<Bytes> {
    let mut changed = Vec::new();
    for operation in command.operations() {
        if let Operation::Put { key, .. } | Operation::PutIf { key, .. } | Operation::Delete { key } = operation
            && key.starts_with(keys::KEYS)
        {
            changed.push(key.clone());
        }
    }
    changed
}

fn markers_above(key: &[u8]) -> impl Iterator<Item = &[u8]> {
    (keys::KEYS.len() + 1..key.len()).map(move |length| &key[..length]).filter(|start| start.ends_with(b"/"))
}

#[cfg(test)]
mod tests {
    use super::{Bytes, EXCLUSION_PERIOD, Epoch, Instant, Key, LEASE_PERIOD, SessionId, TreeLeases, keys};

    const HOLDER: SessionId = SessionId(1);

    fn at(key: &str) -> Bytes {
        keys::key(&Key::try_from(key).unwrap())
    }

    #[test]
    fn lease_delays_only_other_commands_in_its_tree_and_only_once() {
        let now = Instant::now();
        let mut leases = TreeLeases::new(Epoch(1), now);
        let ticket = leases.register(HOLDER, at("a/"), now).unwrap();
        assert!(leases.renew(HOLDER, &at("a/"), ticket, now));
        assert_eq!(leases.register(SessionId(2), at("a/"), now), None);
        assert_eq!(leases.revoke(Some(HOLDER), &[at("a/b/c")], now), None);
        assert_eq!(leases.revoke(None, &[at("a"), at("a/"), at("ab/c")], now), None);
        for rival in [Some(SessionId(2)), None] {
            assert_eq!(leases.revoke(rival, &[at("a/b/c")], now), Some(now + LEASE_PERIOD));
        }
        assert_eq!(leases.register(HOLDER, at("b/"), now + LEASE_PERIOD), None);
        assert!(!leases.renew(HOLDER, &at("a/"), ticket, now + EXCLUSION_PERIOD));
        assert!(leases.register(HOLDER, at("b/"), now + EXCLUSION_PERIOD).is_some());
    }

    #[test]
    fn change_between_leases_prevents_the_next_one_without_waiting() {
        let now = Instant::now();
        let mut leases = TreeLeases::new(Epoch(1), now);
        let ticket = leases.register(HOLDER, at("a/"), now).unwrap();
        assert_eq!(leases.revoke(None, &[at("a/b")], now), None);
        assert!(!leases.renew(HOLDER, &at("a/"), ticket, now));
    }

    #[test]
    fn new_master_waits_for_the_leases_of_its_predecessor() {
        let now = Instant::now();
        let mut leases = TreeLeases::new(Epoch(2), now);
        assert_eq!(leases.revoke(None, &[at("a")], now), None);
        assert_eq!(leases.revoke(None, &[at("a/b")], now), Some(now + LEASE_PERIOD));
        assert_eq!(leases.revoke(None, &[at("a/b")], now + LEASE_PERIOD), None);
    }
}
