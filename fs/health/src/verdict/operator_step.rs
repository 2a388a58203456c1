//! Decides whether waiting for full redundancy is futile, because only an operator can bring it about.

use std::time::Duration;

use cairn_proto::wire::{GetStatusResponse, NodeState};

use super::Health;
use super::problem::{Problem, ProblemKind, Requirement};

/// Time in which a disk that is starting registers, and a recoding continues with its next file.
const SHORT_DELAY: Duration = Duration::from_secs(10);
/// Time in which the masters fit the layout although a listed disk is missing, and free the space of deleted files.
const LONG_DELAY: Duration = Duration::from_secs(90);
/// The problems that cannot end a problem of another kind when they end. A host that restarts, for example, can.
const UNRELATED: [ProblemKind; 4] = [
    ProblemKind::RepairsPending,
    ProblemKind::PoorSpread,
    ProblemKind::OpenFilesRestoring,
    ProblemKind::OpenFilesDegraded,
];

/// A problem that prevents full redundancy, and that the cluster cannot end by itself.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OperatorStep {
    pub kind: ProblemKind,
    /// The number of files or segments that the problem concerns.
    pub count: u64,
    /// The cause and the next step.
    pub message: String,
    /// The time for which the problem must last without a lower count before the conclusion holds.
    pub delay: Duration,
}

impl OperatorStep {
    /// Returns `None` if every problem may end by itself, or while the hardware or the stored layouts are changing.
    pub fn of(status: &GetStatusResponse, requirement: Requirement) -> Option<Self> {
        let (health, tolerance) = (Health::of(status), status.tolerance.clone().unwrap_or_default());
        let delay = |problem: &Problem| match problem.kind {
            ProblemKind::FilesExposed if tolerance.exposes_new_files => Some(LONG_DELAY),
            ProblemKind::FilesExposed | ProblemKind::OlderState | ProblemKind::MetadataDamaged => Some(SHORT_DELAY),
            ProblemKind::PoorSpread if status.unmovable_segments >= status.poorly_spread_segments => Some(LONG_DELAY),
            _ => None,
        };
        let blockers = || health.problems.iter().filter(|problem| problem.kind.blocks().is_some());
        let is_changing = tolerance.is_recoding
            || status.nodes.iter().any(|node| node.intended_state() == NodeState::Draining)
            || blockers().any(|problem| delay(problem).is_none() && !UNRELATED.contains(&problem.kind));
        if !is_changing && health.blocker(Requirement::FullRedundancy).is_none() {
            let (kind, message) = (ProblemKind::NoCodeChunks, health.blocker(requirement)?);
            return Some(Self { kind, count: 0, message, delay: SHORT_DELAY });
        }
        let (delay, problem) =
            blockers().filter_map(|problem| Some((delay(problem)?, problem))).min_by_key(|(delay, _)| *delay)?;
        // An old count may precede the operator's step.
        let age = Duration::from_secs(status.counts_age_s.unwrap_or(0));
        let count = match problem.kind {
            ProblemKind::FilesExposed => tolerance.exposed_files + tolerance.exposed_versions,
            ProblemKind::PoorSpread => status.poorly_spread_segments,
            _ => 0,
        };
        (!is_changing).then(|| Self { kind: problem.kind, count, message: problem.message.clone(), delay: delay + age })
    }
}
