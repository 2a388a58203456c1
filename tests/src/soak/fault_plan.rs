//! Fault kinds, and the generation of a fault sequence from a seed.

use std::time::Duration;

use rand::rngs::StdRng;
use rand::seq::{IndexedRandom, SliceRandom};
use rand::{RngExt, SeedableRng};
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum FaultKind {
    KillNode,
    StopNode,
    KillTwoNodes,
    RestartNodes,
    WipeNode,
    DrainNode,
    FlipBytes,
    SlowLinks,
    KillMaster,
    StopMaster,
    RestartMasters,
    KillNodeAndMaster,
    LoseMajority,
    KillMount,
    StopMount,
    RestartMount,
    KillGateway,
    RestartGateway,
    /// The machine's scheduler or disk made no progress for seconds. This fault is only observed, never injected.
    MachineStall,
}

/// The possible durations of each injected fault kind, in seconds. In a dev cluster, a session expires after 10 s and
/// repair begins after 15 s. The longest client timeout is 30 s.
const DURATIONS: [(FaultKind, &[u64]); 18] = [
    (FaultKind::KillNode, &[1, 8, 25]),
    (FaultKind::StopNode, &[2, 8, 25]),
    (FaultKind::KillTwoNodes, &[6]),
    (FaultKind::RestartNodes, &[0]),
    (FaultKind::WipeNode, &[0]),
    (FaultKind::DrainNode, &[12]),
    (FaultKind::FlipBytes, &[0]),
    (FaultKind::SlowLinks, &[12]),
    (FaultKind::KillMaster, &[1, 6]),
    (FaultKind::StopMaster, &[1, 6]),
    (FaultKind::RestartMasters, &[0]),
    (FaultKind::KillNodeAndMaster, &[6]),
    (FaultKind::LoseMajority, &[45]),
    (FaultKind::KillMount, &[1]),
    (FaultKind::StopMount, &[15, 35]),
    (FaultKind::RestartMount, &[0]),
    (FaultKind::KillGateway, &[1, 6]),
    (FaultKind::RestartGateway, &[0]),
];

impl FaultKind {
    pub(super) fn injected() -> impl Iterator<Item = Self> {
        DURATIONS.iter().map(|(kind, _)| *kind)
    }

    pub(super) fn affects_gateway(self) -> bool {
        matches!(self, Self::KillGateway | Self::RestartGateway)
    }

    pub(super) fn name(self) -> &'static str {
        match self {
            Self::KillNode => "kill-node",
            Self::StopNode => "stop-node",
            Self::KillTwoNodes => "kill-two-nodes",
            Self::RestartNodes => "restart-nodes",
            Self::WipeNode => "wipe-node",
            Self::DrainNode => "drain-node",
            Self::FlipBytes => "flip-bytes",
            Self::SlowLinks => "slow-links",
            Self::KillMaster => "kill-master",
            Self::StopMaster => "stop-master",
            Self::RestartMasters => "restart-masters",
            Self::KillNodeAndMaster => "kill-node-and-master",
            Self::LoseMajority => "lose-majority",
            Self::KillMount => "kill-mount",
            Self::StopMount => "stop-mount",
            Self::RestartMount => "restart-mount",
            Self::KillGateway => "kill-gateway",
            Self::RestartGateway => "restart-gateway",
            Self::MachineStall => "machine-stall",
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct PlannedFault {
    pub(super) kind: FaultKind,
    /// Fault-free time before the injection.
    pub(super) pause: Duration,
    /// Time between injection and the start of recovery.
    pub(super) duration: Duration,
    /// Seed for choosing the affected daemons.
    pub(super) seed: u64,
}

/// Returns an endless sequence of faults, or none if `kinds` is empty. Each kind occurs once before any occurs again.
pub(super) fn plan(seed: u64, kinds: &[FaultKind]) -> impl Iterator<Item = PlannedFault> {
    let mut random = StdRng::seed_from_u64(seed);
    let rounds = std::iter::from_fn(move || {
        let mut round = Vec::new();
        for (kind, durations) in DURATIONS.iter().filter(|(kind, _)| kinds.contains(kind)) {
            let duration = Duration::from_secs(*durations.choose(&mut random).expect("each kind has a duration"));
            let pause = Duration::from_secs(random.random_range(2..=6));
            round.push(PlannedFault { kind: *kind, pause, duration, seed: random.random() });
        }
        round.shuffle(&mut random);
        (!round.is_empty()).then_some(round)
    });
    rounds.flatten()
}

#[cfg(test)]
mod tests {
    use super::{FaultKind, plan};

    #[test]
    fn plan_is_deterministic_and_covers_every_kind() {
        let kinds: Vec<_> = FaultKind::injected().collect();
        let round = |seed| plan(seed, &kinds).take(kinds.len()).collect::<Vec<_>>();
        assert_eq!(round(3), round(3));
        assert_ne!(round(3), round(4));
        assert!(kinds.iter().all(|kind| round(3).iter().any(|fault| fault.kind == *kind)));
        assert_eq!(plan(3, &[]).next(), None);
    }
}
