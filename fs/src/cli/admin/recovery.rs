use cairn_proto::wire::GetStatusResponse;

/// Returns the warnings of a recovery that is not finished.
pub(super) fn recovery_warnings(status: &GetStatusResponse) -> impl Iterator<Item = String> {
    let comparing = (status.comparing_nodes > 0 && status.older_state.is_some()).then(|| {
        format!(
            "the counts of lost and endangered files are not final: the masters are comparing the nodes' chunks with the \
             metadata; nodes left: {}",
            status.comparing_nodes
        )
    });
    let unreviewed = (!status.unreviewed_nodes.is_empty()).then(|| {
        format!(
            "files that the restored metadata lacks may be on {}; orphans are kept until you review them: cairn orphans list",
            status.unreviewed_nodes.join(", ")
        )
    });
    comparing.into_iter().chain(unreviewed)
}
