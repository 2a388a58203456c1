use std::collections::HashSet;
use std::time::Duration;

use rand::rngs::StdRng;

use super::FaultRates;

/// A participant in the simulated network.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Peer {
    /// The master with this Raft ID.
    Master(u64),
    /// The client with this number.
    Client(u64),
}

/// The network's decision about one request or response.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Outcome {
    Arrives { after: Duration },
    Lost { after: Duration },
    CutOff { after: Duration },
}

/// The cut links, and the delay and loss rates of all other links.
#[derive(Debug)]
pub(super) struct Links {
    pub(super) rates: FaultRates,
    /// The cut links, as (sender, receiver) pairs.
    cut: HashSet<(Peer, Peer)>,
}

impl Default for Links {
    fn default() -> Self {
        Self { rates: FaultRates::RELIABLE, cut: HashSet::new() }
    }
}

impl Links {
    pub(super) fn partition(&mut self, groups: &[&[u64]]) {
        let is_master = |peer: &Peer| matches!(peer, Peer::Master(_));
        self.cut.retain(|(from, to)| !(is_master(from) && is_master(to)));
        for (number, group) in groups.iter().enumerate() {
            let others = groups.iter().enumerate().filter(|(other, _)| *other != number);
            for other in others.flat_map(|(_, other)| *other) {
                self.cut.extend(group.iter().map(|master| (Peer::Master(*master), Peer::Master(*other))));
            }
        }
    }

    pub(super) fn heal(&mut self) {
        self.cut.clear();
    }

    pub(super) fn cut(&mut self, from: Peer, to: Peer) {
        self.cut.insert((from, to));
    }

    pub(super) fn request_outcome(&self, from: Peer, to: Peer, random: &mut StdRng) -> Outcome {
        if self.cut.contains(&(from, to)) {
            return Outcome::CutOff { after: self.rates.unreachable(random) };
        }
        let after = self.rates.delay(random);
        if self.rates.loses_request(random) { Outcome::Lost { after } } else { Outcome::Arrives { after } }
    }

    pub(super) fn response_outcome(&self, from: Peer, to: Peer, random: &mut StdRng) -> Outcome {
        if self.cut.contains(&(to, from)) {
            return Outcome::CutOff { after: self.rates.unreachable(random) };
        }
        let after = Duration::ZERO;
        if self.rates.loses_response(random) { Outcome::Lost { after } } else { Outcome::Arrives { after } }
    }
}
