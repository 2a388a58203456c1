//! The health verdict that `status`, `ready`, `/readyz`, the status page and the metrics share.

mod checks;
mod problem;
#[cfg(test)]
mod tests;
mod write_capacity;

use std::cmp::Reverse;

use cairn_proto::wire::GetStatusResponse;
use serde::Serialize;

use problem::Problem;
pub(crate) use problem::{Level, ProblemKind, Requirement};

/// The health of a cluster: a pure function of the elected master's status.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub(crate) struct Health {
    level: Level,
    /// The most severe first.
    problems: Vec<Problem>,
    /// Clients whose open files a newly elected master does not know yet. This is routine, so it is no problem.
    #[serde(skip)]
    unreported_sessions: u64,
    /// The masters are still checking a restarted node for missing chunks. This is routine too.
    #[serde(skip)]
    counting_repairs: bool,
}

impl Health {
    pub(crate) fn of(status: &GetStatusResponse) -> Self {
        Self {
            counting_repairs: status.counting_repairs,
            ..Self::new(checks::problems(status), status.unreported_sessions)
        }
    }

    /// Returns the verdict for a cluster whose status cannot be read.
    pub(crate) fn without_status(why: &str) -> Self {
        Self::new(vec![Problem::new(ProblemKind::NoMaster, format!("no elected master responds: {why}"))], 0)
    }

    fn new(mut problems: Vec<Problem>, unreported_sessions: u64) -> Self {
        problems.sort_by_key(|problem| Reverse(problem.level));
        let level = problems.first().map_or(Level::Healthy, |problem| problem.level);
        Self { level, problems, unreported_sessions, counting_repairs: false }
    }

    pub(crate) fn level(&self) -> Level {
        self.level
    }

    pub(crate) fn has(&self, kind: ProblemKind) -> bool {
        self.problems.iter().any(|problem| problem.kind == kind)
    }

    /// Returns the cause and the next step of each problem.
    pub(crate) fn messages(&self) -> impl Iterator<Item = &str> {
        self.problems.iter().map(|problem| problem.message.as_str())
    }

    /// Returns why the cluster does not meet `requirement`, or `None` if it does.
    pub(crate) fn blocker(&self, requirement: Requirement) -> Option<String> {
        let blocking = self.problems.iter().filter_map(|problem| Some((problem.kind.blocks()?, &problem.message)));
        let worst = blocking.filter(|(blocked, _)| *blocked <= requirement).min_by_key(|(blocked, _)| *blocked);
        let count = self.unreported_sessions;
        let unreported = (count > 0 && requirement >= Requirement::OpenFilesRestored)
            .then(|| format!("clients that have not reported their open files since the election: {count}"));
        let counting = (self.counting_repairs && requirement == Requirement::FullRedundancy)
            .then(|| "the masters are still checking the nodes for missing chunks".to_owned());
        worst.map(|(_, message)| message.clone()).or(unreported).or(counting)
    }
}
