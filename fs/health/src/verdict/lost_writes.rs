//! The check for writes that a mount has accepted and could not store.

use cairn_proto::wire::GetStatusResponse;

use super::checks::problem_with_count;
use super::problem::{Problem, ProblemKind};

pub(super) fn problems(status: &GetStatusResponse) -> Vec<Problem> {
    Vec::from_iter(problem_with_count(
        ProblemKind::WritesLost,
        status.lost_writes.iter().filter(|mount| !mount.is_acknowledged).count() as u64,
        "mounts that have lost writes",
        "cairn status names them, and their logs name all files; restore or rewrite those files, then run cairn client \
         acknowledge",
    ))
}
