//! Follows changes of the cluster's disks: removes replaced nodes, adapts the layout and prints the summary.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use cairn_proto::ids::NodeId;
use cairn_proto::wire::{ClusterSettings, GetStatusResponse, NodeState};
use tokio::time::{Instant, sleep};

use super::disk::NODE_DIR;
use super::greeting;
use super::layout::ChunkCounts;
use super::retry::ProblemLog;
use super::state::{ServerState, host_of};
use super::summary::ClusterShape;
use crate::output::{Failure, console};

/// Interval between status requests while the cluster's shape changes.
const BUSY_INTERVAL: Duration = Duration::from_secs(1);
/// Interval between status requests for the rest of [`WATCH_PERIOD`].
const WATCH_INTERVAL: Duration = Duration::from_secs(5);
/// Time after a start, an election or a change in which further nodes and masters are expected to register.
const WATCH_PERIOD: Duration = Duration::from_mins(1);
/// Interval between later status requests, while work is unfinished.
const UNFINISHED_INTERVAL: Duration = Duration::from_secs(30);

/// Polls the cluster's status and acts on it. An idle server sends no requests. Never returns.
pub(super) async fn run(state: &ServerState) {
    let (mut problems, mut is_reachable) = (ProblemLog::default(), true);
    let (mut previous, mut printed) = (None, None);
    let (mut last_event, mut is_finished) = (Instant::now(), false);
    loop {
        if last_event.elapsed() >= WATCH_PERIOD {
            tokio::select! {
                () = state.started.notified() => last_event = Instant::now(),
                () = sleep(UNFINISHED_INTERVAL), if !is_finished => {}
            }
        }
        sleep(if printed.is_some() && printed == previous { WATCH_INTERVAL } else { BUSY_INTERVAL }).await;
        let status = match state.status().await {
            Ok(status) => status,
            Err(failure) => {
                if std::mem::take(&mut is_reachable) {
                    tracing::warn!("waiting for the masters: {failure}");
                }
                last_event = Instant::now();
                continue;
            }
        };
        is_reachable = true;
        let Some(shape) = shape_of(&status) else { continue };
        let mut result = remove_replaced_nodes(state, &status).await.and(adapt_layout(state, &shape).await);
        // Nodes register one by one, so print only a shape that two polls agree on.
        if previous.as_ref() == Some(&shape) && printed != previous && status.total_bytes > 0 {
            result = result.and(console::line(shape.summary(&state.host, status.total_bytes)));
            printed.clone_from(&previous);
        }
        if previous.as_ref() != Some(&shape) {
            last_event = Instant::now();
        }
        previous = Some(shape);
        let is_replacing = state.disks.keys().any(|number| has_replaced_node(state, &status, *number));
        is_finished = result.is_ok() && printed == previous && !is_replacing;
        match result {
            Ok(()) => problems.clear(),
            Err(failure) => problems.warn(failure),
        }
    }
}

fn shape_of(status: &GetStatusResponse) -> Option<ClusterShape> {
    // A replaced node has the address of its successor.
    let nodes: BTreeSet<_> = status.nodes.iter().map(|node| (host_of(node), &node.address)).collect();
    let mut disks = BTreeMap::new();
    for (host, _) in nodes {
        *disks.entry(host.to_owned()).or_default() += 1;
    }
    let masters = status.masters.iter().filter(|master| master.voter).count();
    Some(ClusterShape { layout: status.default_layout?.into(), disks, masters })
}

fn has_replaced_node(state: &ServerState, status: &GetStatusResponse, disk: u16) -> bool {
    let name = state.record.borrow().node_name(disk);
    status.nodes.iter().filter(|node| node.name == name && host_of(node) == state.host.name).count() > 1
}

/// Removes each node of this host whose disk was replaced, once its chunks are rebuilt. The masters refuse a removal
/// that would lose a chunk.
async fn remove_replaced_nodes(state: &ServerState, status: &GetStatusResponse) -> Result<(), Failure> {
    for (number, disk) in &state.disks {
        let name = state.record.borrow().node_name(*number);
        let is_namesake = |node: &&cairn_proto::wire::NodeInfo| node.name == name && host_of(node) == state.host.name;
        if !has_replaced_node(state, status, *number) {
            continue;
        }
        let own_name = name.clone();
        let read = move |path: &std::path::Path| {
            cairn_node::Identity::read(&path.join(NODE_DIR), &own_name).map_err(std::io::Error::other)
        };
        let current = disk.access("read", read).await?.node;
        for listed in state.client.nodes().await? {
            let Some(node) = listed.node.as_ref().filter(is_namesake) else { continue };
            let Some(id) = NodeId::from_wire(&node.id).ok().filter(|id| *id != current) else { continue };
            if node.intended_state() == NodeState::Maintenance {
                // The disk was replaced during a planned stop, so the node will not return.
                state.client.set_node_intent(id, NodeState::Active, Duration::ZERO).await?;
            } else if listed.chunks == 0 && node.state() == NodeState::Dead {
                state.client.remove_node(id, false).await?;
                tracing::info!("removed the node {id}, which {name} has replaced");
            }
        }
    }
    Ok(())
}

/// Changes a layout that the server chose once it no longer fits the disks. Only the first host does this.
async fn adapt_layout(state: &ServerState, shape: &ClusterShape) -> Result<(), Failure> {
    let host = &state.host;
    let (chosen, fitting) = (state.record.borrow().chosen_layout, ChunkCounts::fitting(&shape.disks_per_host()));
    if host.initial_master_id() != Some(1)
        || host.config.layout.is_some()
        || chosen.is_none_or(|chosen| chosen == fitting)
    {
        return Ok(());
    }
    // The layout already fits if the server stopped between changing and recording it.
    if chosen != Some(shape.layout) && fitting != shape.layout {
        return Ok(());
    }
    let (peers, errors) = greeting::fetch_all(host).await;
    let mut listed = peers.iter().map(|peer| (&peer.host, peer.disks.into())).chain([(&host.name, state.disks.len())]);
    if !errors.is_empty() || listed.any(|(name, disks)| shape.disks.get(name) != Some(&disks)) {
        // Some disks have not registered yet.
        return Ok(());
    }
    let (data, code) = (fitting.data.try_into().ok(), fitting.code.try_into().ok());
    // A change opens a session, which the server's own client would never close.
    let client = host.client().await?;
    let changed = client.change_cluster_settings(ClusterSettings { data, code, ..ClusterSettings::default() }).await;
    client.close().await;
    changed?;
    state.change_record(|record| record.chosen_layout = Some(fitting));
    tracing::info!(
        "new files now get layout {fitting}; convert stored files with: cairn recode '*' --layout {fitting}"
    );
    Ok(())
}
