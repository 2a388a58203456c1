//! The health check of the queues. Only a dropped removal is a fault of the cluster, because nothing lists it.

use cairn_proto::wire::GetStatusResponse;

use super::checks::problem_with_names;
use super::problem::{Problem, ProblemKind};

pub(super) fn problems(status: &GetStatusResponse) -> Vec<Problem> {
    let dropping = status.queues.iter().filter(|status| status.dropped > 0);
    Vec::from_iter(problem_with_names(
        ProblemKind::RemovalsDropped,
        dropping.filter_map(|status| Some(status.queue.as_ref()?.name.as_str())),
        "queues that have dropped removals, because too many were waiting",
        "start their workers or receivers, and compare what those have stored with a listing of the files; then run \
         cairn queue retry NAME",
    ))
}
