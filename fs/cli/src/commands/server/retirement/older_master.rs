//! Starts a retirement while the elected master runs 0.6.0 or earlier. Such a master plans one drain at a time, for the
//! current layout.

use std::time::Duration;

use cairn_client::Client;
use cairn_proto::wire::{NodeInfo, NodeState, RetireResponse};
use cairn_report::Failure;

use super::{id_of, refused};

/// Plans the drains of `nodes`, and `starts` them. Cancels those that it has started if one is refused.
pub(super) async fn retire(client: &Client, nodes: &[&NodeInfo], starts: bool) -> Result<RetireResponse, Failure> {
    let new: Vec<&NodeInfo> = nodes.iter().copied().filter(|it| it.intended_state() != NodeState::Draining).collect();
    let plan = plan_drains(client, &new).await?;
    if starts && let Err(failure) = start_drains(client, &new).await {
        for node in client.status().await?.nodes {
            if node.intended_state() == NodeState::Draining && new.iter().any(|own| own.id == node.id) {
                client.set_node_intent(id_of(&node)?, NodeState::Active, Duration::ZERO).await?;
            }
        }
        return Err(failure);
    }
    Ok(plan)
}

async fn plan_drains(client: &Client, nodes: &[&NodeInfo]) -> Result<RetireResponse, Failure> {
    let mut total = RetireResponse::default();
    for node in nodes {
        let mut plan = client.plan_drain(id_of(node)?).await?;
        total.bytes += plan.bytes;
        total.recoded_chunks += plan.recoded_chunks;
        if plan.hindrance.is_empty() && total.bytes > plan.free_bytes {
            "the other disks lack free space; add disks or delete files".clone_into(&mut plan.hindrance);
        }
        if !plan.hindrance.is_empty() {
            return Err(refused(format!(
                "cannot retire {}: {}. An upgraded master can also change the layout for it, so finish the upgrade",
                node.name, plan.hindrance
            )));
        }
    }
    Ok(total)
}

async fn start_drains(client: &Client, nodes: &[&NodeInfo]) -> Result<(), Failure> {
    for node in nodes {
        client.set_node_intent(id_of(node)?, NodeState::Draining, Duration::ZERO).await?;
    }
    // The plan of each drain counted on the nodes after it.
    if nodes.len() > 1 { plan_drains(client, nodes).await.map(drop) } else { Ok(()) }
}
