//! Starts a retirement while the elected master runs 0.6.0 or earlier. Such a master plans one drain at a time, for the
//! current layout, so this command checks what several drains leave together.

use std::collections::BTreeMap;
use std::time::Duration;

use cairn_client::Client;
use cairn_master::plan::{ChunkCounts, host_of};
use cairn_proto::wire::{Device, GetStatusResponse, NodeInfo, NodeState, RetireResponse};
use cairn_report::{Failure, plural};

use super::{id_of, is_among, refused};

const UPGRADE: &str = "An upgraded master can also change the layout or lower the tolerance, so finish the upgrade";

/// Plans the drains of `nodes`, and `starts` them. Cancels those that it has started if one is refused.
pub(super) async fn retire(
    client: &Client,
    status: &GetStatusResponse,
    nodes: &[&NodeInfo],
    starts: bool,
) -> Result<RetireResponse, Failure> {
    let new: Vec<&NodeInfo> = nodes.iter().copied().filter(|it| it.intended_state() != NodeState::Draining).collect();
    if new.len() > 1 {
        check_remaining(status, &new)?;
    }
    let plan = plan_drains(client, &new, true).await?;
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

/// Fails if the default layout needs `nodes`, for its number of chunks or to survive the loss of a host.
fn check_remaining(status: &GetStatusResponse, nodes: &[&NodeInfo]) -> Result<(), Failure> {
    let layout = ChunkCounts::from(status.default_layout.unwrap_or_default());
    let is_active = |node: &&NodeInfo| node.state() == NodeState::Active;
    let rest: Vec<&NodeInfo> = status.nodes.iter().filter(is_active).filter(|node| !is_among(node, nodes)).collect();
    let disks_by_host = |nodes: &[&NodeInfo]| {
        let mut disks = BTreeMap::<String, usize>::new();
        for node in nodes {
            *disks.entry(host_of(node).to_owned()).or_default() += 1;
        }
        disks.into_values().collect::<Vec<_>>()
    };
    let chunks = layout.data + layout.code;
    let survives_host = |disks: &[usize]| disks.iter().map(|disks| layout.code.min(*disks)).sum::<usize>() >= chunks;
    let (before, after) = (disks_by_host(&[&rest, nodes].concat()), disks_by_host(&rest));
    let why = if rest.len() < chunks {
        format!("{} would remain, too few for the layout {layout}", plural(rest.len() as u64, "working disk"))
    } else if survives_host(&before) && !survives_host(&after) {
        format!("the layout {layout} would no longer survive the loss of one host")
    } else {
        return Ok(());
    };
    Err(refused(format!("{why}; add disks, or change the layout with cairn settings set --layout N+M. {UPGRADE}")))
}

fn free_bytes(node: &NodeInfo) -> u64 {
    let free = |device: &Device| device.limit_bytes.saturating_sub(device.used_bytes + device.reserved_bytes);
    if node.state() == NodeState::Active { node.devices.iter().map(free).sum() } else { 0 }
}

/// Plans each drain. While the `nodes` are `writable`, each plan includes the free space of the others.
async fn plan_drains(client: &Client, nodes: &[&NodeInfo], writable: bool) -> Result<RetireResponse, Failure> {
    let mut total = RetireResponse::default();
    for node in nodes {
        let mut plan = client.plan_drain(id_of(node)?).await?;
        total.bytes += plan.bytes;
        total.recoded_chunks += plan.recoded_chunks;
        let others = nodes.iter().filter(|other| writable && other.id != node.id);
        let leaving_bytes = others.map(|other| free_bytes(other)).sum();
        if plan.hindrance.is_empty() && total.bytes > plan.free_bytes.saturating_sub(leaving_bytes) {
            "the other disks lack free space; add disks or delete files".clone_into(&mut plan.hindrance);
        }
        if !plan.hindrance.is_empty() {
            return Err(refused(format!("cannot retire {}: {}. {UPGRADE}", node.name, plan.hindrance)));
        }
    }
    Ok(total)
}

async fn start_drains(client: &Client, nodes: &[&NodeInfo]) -> Result<(), Failure> {
    for node in nodes {
        client.set_node_intent(id_of(node)?, NodeState::Draining, Duration::ZERO).await?;
    }
    // The plan of each drain counted on the nodes after it.
    if nodes.len() > 1 { plan_drains(client, nodes, false).await.map(drop) } else { Ok(()) }
}

#[test]
fn disks_that_can_leave_one_by_one_are_refused_together() {
    let check = |hosts: &str, leaving: usize, data, code| {
        let node = |(number, host): (u8, char)| NodeInfo {
            id: vec![number].into(),
            address: format!("{host}:7011"),
            state: NodeState::Active.into(),
            ..NodeInfo::default()
        };
        let status = GetStatusResponse {
            nodes: (0..).zip(hosts.chars()).map(node).collect(),
            default_layout: Some(cairn_proto::wire::Layout { data, code, ..Default::default() }),
            ..GetStatusResponse::default()
        };
        check_remaining(&status, &Vec::from_iter(&status.nodes[..leaving])).map_err(|failure| failure.to_string())
    };
    assert!(check("aabbcc", 2, 3, 2).unwrap_err().contains("4 working disks would remain, too few for the layout 3+2"));
    assert!(check("aaabbbccc", 3, 4, 2).unwrap_err().contains("no longer survive the loss of one host"));
    assert_eq!([check("aabbccdd", 2, 4, 2), check("aaaaaa", 2, 2, 2)], [Ok(()), Ok(())]);
}
