//! Keeps clients from using an older copy of the metadata. The refusals are temporary, so that a client tries the
//! other masters.

use cairn_proto::Refusal;
use cairn_proto::ids::ClusterId;
use cairn_proto::transport::StateCheck;
use cairn_proto::wire::{ListRequest, StateMark};

use crate::server::leader_state::LeaderState;
use crate::server::leadership::Leadership;

/// Returns true if a call lists or changes keys or values. A recovery needs none of these, and a file can still be
/// read by its key. The handler of `List` calls [`admit_listing`] instead.
fn needs_current_state(path: &str) -> bool {
    let Some((service, method)) = path.strip_prefix("/cairn.v1.").and_then(|call| call.split_once('/')) else {
        return false;
    };
    match service {
        "Metadata" => {
            matches!(
                method,
                "CommitBlob" | "Delete" | "Rename" | "ChangeNames" | "SetAttributes" | "ChangeUserAttributes"
            )
        }
        "Directories" => !matches!(method, "FindName" | "FollowKey"),
        "History" => {
            method.starts_with("List")
                || matches!(method, "RestoreVersion" | "DiscardUnfinished" | "Purge" | "CreateSnapshot")
        }
        // The handler of `ReadKeys` checks each read.
        "Batches" => method == "ChangeKeys",
        "KeyValue" | "ObjectVersions" => true,
        _ => false,
    }
}

fn require_current_state(leader: &LeaderState) -> Result<(), Refusal> {
    let Some(node) = leader.nodes.commands().guard().witness() else { return Ok(()) };
    let why = format!("the metadata is outdated: {node} has seen changes that the master lacks; see cairn status");
    Err(Refusal::NotReady { why })
}

/// Fails if the state is outdated, unless the client is only connecting, as the commands of a recovery also do.
pub(super) fn admit_listing(leader: &LeaderState, request: &ListRequest) -> Result<(), Refusal> {
    if *request == ListRequest::connection_probe() { Ok(()) } else { require_current_state(leader) }
}

impl StateCheck for Leadership {
    fn admit(&self, path: &str, seen: Option<(ClusterId, StateMark)>) -> Result<(), Refusal> {
        let needs_current_state = needs_current_state(path);
        if seen.is_none() && !needs_current_state {
            return Ok(());
        }
        // The handler redirects the client of a master that is not elected.
        let Ok(leader) = self.leader() else { return Ok(()) };
        let commands = leader.nodes.commands();
        if seen.is_some_and(|(cluster, mark)| cluster == commands.cluster() && !commands.guard().admit_client(&mark)) {
            let why = "the metadata is outdated: this client has seen changes that the master lacks; see cairn status";
            return Err(Refusal::NotReady { why: why.to_owned() });
        }
        if needs_current_state { require_current_state(&leader) } else { Ok(()) }
    }

    fn mark(&self) -> Option<(ClusterId, StateMark)> {
        let leader = self.leader().ok()?;
        let commands = leader.nodes.commands();
        Some((commands.cluster(), commands.guard().mark()?))
    }
}
