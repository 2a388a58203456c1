//! Cluster health evaluation, shared by `status`, `ready`, `/readyz`, the status page and the metrics.

mod backups;
mod checks;
mod drains;
mod hosts;
mod inodes;
mod lag;
mod links;
mod lost_writes;
mod machines;
mod may_fail;
mod operator_step;
mod problem;
mod queues;
mod rights;
#[cfg(test)]
mod tests;
mod unknown_facts;

use std::cmp::Reverse;

use cairn_proto::wire::GetStatusResponse;
use serde::Serialize;

pub use checks::lacks_space_for_history;
pub(crate) use checks::{NEARLY_FULL_PERCENT, space_limit};
pub(crate) use drains::drain_advice;
pub use may_fail::MayFail;
pub use operator_step::OperatorStep;
use problem::Problem;
pub use problem::{Level, ProblemKind, Requirement};
pub use unknown_facts::UnknownFactLine;

const NO_MASTER_ADVICE: &str = "if this lasts, start or reconnect a majority of the masters. If most are lost \
    permanently, stop a survivor and run cairn server recover on its host (separate daemons: cairn master recover \
    --config FILE)";

/// The health of a cluster, computed only from the elected master's status response.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Health {
    level: Level,
    /// Current problems, sorted by descending severity. Cut links come first, because they cause others.
    problems: Vec<Problem>,
    /// Number of clients that have not reported their open files to a newly elected master. This is routine and does
    /// not count as a problem.
    #[serde(skip)]
    unreported_sessions: u64,
    /// The reason why the loss of one disk loses new files. The problems report that only for stored files.
    #[serde(skip)]
    intolerance: Option<&'static str>,
}

impl Health {
    pub fn of(status: &GetStatusResponse) -> Self {
        let checks = [
            checks::problems,
            hosts::problems,
            backups::problems,
            inodes::problems,
            links::problems,
            lost_writes::problems,
            queues::problems,
            rights::problems,
            unknown_facts::problems,
        ];
        let problems = checks.iter().flat_map(|check| check(status)).collect();
        Self { intolerance: intolerance(status), ..Self::new(problems, status.unreported_sessions) }
    }

    /// Returns the health of a cluster whose status request failed with the error `why`.
    pub fn without_status(why: &str) -> Self {
        let message = format!("the elected master is unavailable: {why}; {NO_MASTER_ADVICE}");
        Self::new(vec![Problem::new(ProblemKind::NoMaster, message)], 0)
    }

    fn new(mut problems: Vec<Problem>, unreported_sessions: u64) -> Self {
        problems.sort_by_key(|problem| (problem.kind != ProblemKind::LinksDown, Reverse(problem.level)));
        let level = problems.iter().map(|problem| problem.level).max().unwrap_or(Level::Healthy);
        Self { level, problems, unreported_sessions, intolerance: None }
    }

    /// Returns the failures that the cluster survives. `status` must be the source of this health.
    pub fn may_fail(&self, status: &GetStatusResponse) -> MayFail {
        MayFail::of(status, &self.problems)
    }

    pub fn level(&self) -> Level {
        self.level
    }

    pub fn has(&self, kind: ProblemKind) -> bool {
        self.problems.iter().any(|problem| problem.kind == kind)
    }

    /// Returns the cause and the next step of each problem.
    pub fn messages(&self) -> impl Iterator<Item = &str> {
        self.problems.iter().map(|problem| problem.message.as_str())
    }

    /// Returns why the cluster does not meet `requirement`, or `None` if it does.
    pub fn blocker(&self, requirement: Requirement) -> Option<String> {
        let blocking = self.problems.iter().filter_map(|problem| Some((problem.kind.blocks()?, &problem.message)));
        let worst = blocking.filter(|(blocked, _)| *blocked <= requirement).min_by_key(|(blocked, _)| *blocked);
        let count = self.unreported_sessions;
        let unreported = (count > 0 && requirement >= Requirement::OpenFilesRestored)
            .then(|| format!("clients that have not reported their open files since the election: {count}"));
        let intolerance = self.intolerance.filter(|_| requirement >= Requirement::DiskTolerance).map(|cause| {
            format!(
                "the loss of one disk loses data, because {cause}. To wait only for the daemons and repairs, run \
                 cairn ready --redundant --accept-no-tolerance"
            )
        });
        worst.map(|(_, message)| message.clone()).or(unreported).or(intolerance)
    }
}

/// Returns the cause and the next step if new files do not survive the loss of a disk. Hosts on one machine count as
/// separate, as they do for the placement.
fn intolerance(status: &GetStatusResponse) -> Option<&'static str> {
    if status.default_layout.is_some_and(|layout| layout.code == 0) {
        return Some("the default layout has no code chunks; add a disk, or run cairn settings set --layout N+M");
    }
    let disks = status.plan.as_ref()?.tolerance.as_ref()?;
    let shares_drive = !disks.endangering_nodes.is_empty() && disks.shared_machines.is_empty();
    (shares_drive && !disks.keeps_files).then_some("several directories are on that disk; give each its own")
}
