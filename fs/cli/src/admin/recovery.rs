use cairn_proto::wire::GetStatusResponse;

/// Returns warnings about an unfinished metadata recovery.
pub(super) fn recovery_warnings(status: &GetStatusResponse) -> impl Iterator<Item = String> {
    let comparing = (status.comparing_nodes > 0 && status.older_state.is_some()).then(|| {
        format!(
            "the counts of lost and at-risk files are not final: the masters are comparing the nodes' chunks \
             with the metadata; nodes left: {}",
            status.comparing_nodes
        )
    });
    let unreviewed = (!status.unreviewed_nodes.is_empty()).then(|| {
        format!(
            "files missing from the restored metadata may be on {}; orphans are kept until you review them \
             with cairn orphans list",
            status.unreviewed_nodes.join(", ")
        )
    });
    comparing.into_iter().chain(unreviewed)
}
