use std::collections::HashSet;
use std::time::Duration;

use cairn_proto::records::ChunkPlace;
use cairn_proto::wire::NodeState;

use super::{Member, Nodes};

/// The availability of the chunks stored on one incarnation of a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum PlaceState {
    /// The chunks are readable, or are expected to be readable again soon.
    Present,
    /// The chunks are readable, and the node is draining.
    Leaving,
    /// The node is dead but may return.
    Away,
    /// The node was removed, replaced or wiped, died while draining, or has been dead beyond the grace period.
    Gone,
}

impl PlaceState {
    /// Returns true if the chunks at this place can be read.
    pub fn is_readable(self) -> bool {
        matches!(self, Self::Present | Self::Leaving)
    }
}

/// A snapshot of the place states of all nodes. The repair job surveys the segments whenever it changes.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct PlaceStates {
    /// The place and state of each node, sorted by node id.
    pub places: Vec<(ChunkPlace, PlaceState)>,
    /// Number of changes to any node's intended state. It reveals a node that was drained, used again and is draining
    /// once more: such a node has the same state as before, but different chunks.
    pub intents: u64,
}

impl Nodes {
    /// Returns the state of a place, where a dead node may stay away for `grace`.
    ///
    /// A dead node is gone immediately if it was draining, or if another node serves under its name and address. A
    /// maintenance extends the grace period until the maintenance ends.
    pub fn place_state(&self, place: ChunkPlace, grace: Duration) -> PlaceState {
        let look = |member: &Member| {
            let place_state = self.state_of_data(member, grace);
            let is_away = place_state == PlaceState::Away;
            (member.place() == place).then(|| (place_state, is_away.then(|| Seat::of(member))))
        };
        match self.table.look(place.node, look).flatten() {
            None => PlaceState::Gone,
            Some((_, Some(seat))) if self.taken_seats().contains(&seat) => PlaceState::Gone,
            Some((place_state, _)) => place_state,
        }
    }

    /// Returns the state of a node's current place, without checking whether another node has replaced it.
    fn state_of_data(&self, member: &Member, grace: Duration) -> PlaceState {
        let now = self.clock.now();
        match member.state(now, &self.timing) {
            NodeState::Removed => PlaceState::Gone,
            NodeState::Dead if member.intended(now) == NodeState::Draining => PlaceState::Gone,
            NodeState::Dead if self.patience(member, grace).is_zero() => PlaceState::Gone,
            NodeState::Dead => PlaceState::Away,
            _ if member.intended(now) == NodeState::Draining => PlaceState::Leaving,
            _ => PlaceState::Present,
        }
    }

    /// Returns how much longer to wait for an unresponsive node before its chunks are rebuilt.
    fn patience(&self, member: &Member, grace: Duration) -> Duration {
        let now = self.clock.now();
        let grace = (self.timing.dead + grace).saturating_sub(member.health.silence(now));
        let is_excused = member.intended(now) == NodeState::Maintenance;
        let maintenance =
            member.maintenance_ends.filter(|_| is_excused).map(|ends| ends.saturating_duration_since(now));
        grace.max(maintenance.unwrap_or_default())
    }

    /// Returns the names and addresses of all nodes that are neither dead nor removed.
    fn taken_seats(&self) -> HashSet<Seat> {
        let now = self.clock.now();
        let serves = |member: &Member| !matches!(member.state(now, &self.timing), NodeState::Dead | NodeState::Removed);
        self.table.pick(|member| serves(member).then(|| Seat::of(member)))
    }

    /// Returns the place states of all nodes.
    pub fn place_states(&self, grace: Duration) -> PlaceStates {
        // Read the counter first, so that a concurrent change is detected by the next call.
        let intents = self.table.intents();
        let looked_at: Vec<_> = self.table.pick(|member| {
            let place_state = self.state_of_data(member, grace);
            Some((member.place(), place_state, (place_state == PlaceState::Away).then(|| Seat::of(member))))
        });
        let is_any_away = looked_at.iter().any(|(_, _, seat)| seat.is_some());
        let taken = if is_any_away { self.taken_seats() } else { HashSet::new() };
        let places = looked_at.into_iter().map(|(place, place_state, seat)| {
            let is_replaced = seat.is_some_and(|seat| taken.contains(&seat));
            (place, if is_replaced { PlaceState::Gone } else { place_state })
        });
        PlaceStates { places: places.collect(), intents }
    }

    /// Returns the time until the grace period of the first dead node expires, if any node is away.
    pub fn shortest_patience(&self, grace: Duration) -> Option<Duration> {
        let is_away = |member: &Member| self.state_of_data(member, grace) == PlaceState::Away;
        let patience: Vec<Duration> = self.table.pick(|member| is_away(member).then(|| self.patience(member, grace)));
        patience.into_iter().min()
    }
}

/// A node's name and address, which a replacement node on an empty disk shares with its predecessor.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct Seat {
    name: String,
    address: String,
}

impl Seat {
    fn of(member: &Member) -> Self {
        Self { name: member.node.name.clone(), address: member.node.address.clone() }
    }
}
