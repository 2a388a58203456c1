//! The health check of the access keys. Its message names no key, because everyone can read the status page.

use cairn_proto::wire::GetStatusResponse;

use super::problem::{Problem, ProblemKind};

pub(super) fn problems(status: &GetStatusResponse) -> Vec<Problem> {
    let count = status.sibling_rights.as_ref().map_or(0, |rights| rights.count);
    let message = format!(
        "rights that also reach the siblings of their directory, as site reaches site-private/: {count}; an \
         administrator's status names them. Replace each access key: run cairn access-key create NEW_NAME --all \
         DIRECTORY --authority FILE with the rights that it needs, switch its clients, and run cairn access-key \
         disable NAME. For a declared access key, correct the prefix in the gateway's configuration"
    );
    Vec::from_iter((count > 0).then(|| Problem::new(ProblemKind::RightsReachSiblings, message)))
}
