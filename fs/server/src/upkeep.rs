//! Follows changes of the cluster's disks: removes replaced nodes, adapts the layout and reports the summary.

use std::time::Duration;

use cairn_proto::ids::NodeId;
use cairn_proto::wire::{ClusterSettings, GetStatusResponse, NodeState};
use cairn_report::Failure;
use cairn_topology::{ChunkCounts, ServerDisk, disks_by_host};
use tokio::time::{Instant, sleep};

use crate::daemon::ServerOutput;
use crate::disk::NODE_DIR;
use crate::greeting;
use crate::retry::ProblemLog;
use crate::state::ServerState;
use crate::summary::ClusterShape;

/// Interval between status requests while the cluster's shape changes.
const BUSY_INTERVAL: Duration = Duration::from_secs(1);
/// Interval between status requests for the rest of [`WATCH_PERIOD`].
const WATCH_INTERVAL: Duration = Duration::from_secs(5);
/// Time after a start, an election or a change in which further nodes and masters are expected to register.
const WATCH_PERIOD: Duration = Duration::from_mins(1);
/// Interval between later status requests. Nothing notifies the server if a node is removed or the tolerance changes.
const IDLE_INTERVAL: Duration = Duration::from_secs(30);

/// Polls the cluster's status and acts on it. Never returns.
pub(crate) async fn run(state: &ServerState, output: &ServerOutput) {
    let (mut problems, mut is_reachable) = (ProblemLog::default(), true);
    let (mut previous, mut printed) = (None::<ClusterShape>, None);
    let (mut last_event, mut disks_changed) = (Instant::now(), Instant::now());
    loop {
        if last_event.elapsed() >= WATCH_PERIOD {
            tokio::select! {
                () = state.started.notified() => last_event = Instant::now(),
                () = sleep(IDLE_INTERVAL) => {}
            }
        }
        sleep(if printed.is_some() && printed == previous { WATCH_INTERVAL } else { BUSY_INTERVAL }).await;
        let status = match state.status().await {
            Ok(status) => status,
            Err(failure) => {
                if std::mem::take(&mut is_reachable) {
                    tracing::warn!(
                        "waiting for the masters: {failure}; if most are lost, see cairn server recover --help"
                    );
                }
                last_event = Instant::now();
                continue;
            }
        };
        is_reachable = true;
        let Some(shape) = ClusterShape::of(&status) else { continue };
        if previous.as_ref().is_none_or(|previous| previous.disks != shape.disks) {
            disks_changed = Instant::now();
        }
        let adapted = adapt_layout(state, &status, shape.layout, disks_changed.elapsed() >= WATCH_PERIOD).await;
        let mut result = remove_replaced_nodes(state, &status).await.and(adapted);
        // Nodes register one by one, so report only a shape that two polls agree on.
        if previous.as_ref() == Some(&shape) && printed != previous && status.total_bytes > 0 {
            result = result.and((output.summary)(&shape.summary(&state.host, status.total_bytes)));
            printed.clone_from(&previous);
        }
        if previous.as_ref() != Some(&shape) {
            last_event = Instant::now();
        }
        previous = Some(shape);
        match result {
            Ok(()) => problems.clear(),
            Err(failure) => problems.warn(failure),
        }
    }
}

fn has_replaced_node(state: &ServerState, status: &GetStatusResponse, disk: u16) -> bool {
    let name = state.record.borrow().node_name(disk);
    status.nodes.iter().filter(|node| node.name == name).count() > 1
}

/// Removes each node of this host whose disk was replaced, once its chunks are rebuilt. The masters refuse a removal
/// that would lose a chunk.
async fn remove_replaced_nodes(state: &ServerState, status: &GetStatusResponse) -> Result<(), Failure> {
    for (number, disk) in &state.disks {
        let name = state.record.borrow().node_name(*number);
        let is_namesake = |node: &&cairn_proto::wire::NodeInfo| node.name == name;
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
                // After a recovery, the masters wait for the orphans of every node, but this disk is gone.
                let is_unreviewed = status.older_state.is_none() && status.unreviewed_nodes.contains(&name);
                state.client.remove_node(id, is_unreviewed).await?;
                tracing::info!("removed the node {id}, which {name} has replaced");
            }
        }
    }
    Ok(())
}

/// Changes a layout that the server chose once it no longer fits the disks. Only the first listed host that is
/// not being retired does this.
///
/// It waits until all listed disks have registered. A removed disk never does, so a layout that exposes new files is
/// also changed once the registered disks `are_settled`.
async fn adapt_layout(
    state: &ServerState,
    status: &GetStatusResponse,
    layout: ChunkCounts,
    are_settled: bool,
) -> Result<(), Failure> {
    let host = &state.host;
    let staying = disks_by_host(status);
    let first = host.config.hosts.all().iter().find(|name| staying.contains_key(name.as_str()));
    let Some(tolerance) = status.tolerance.as_ref().filter(|_| first == Some(&host.name)) else {
        return Ok(());
    };
    let was_chosen_here = state.record.borrow().chosen_layout == Some(layout);
    let is_automatic = host.config.layout.is_none() && tolerance.automatic_layout.unwrap_or(was_chosen_here);
    if is_automatic != tolerance.automatic_layout() {
        change_settings(state, ClusterSettings { automatic_layout: Some(is_automatic), ..Default::default() }).await?;
    }
    let fitting = ChunkCounts::fitting_cluster(status);
    if !is_automatic || fitting == layout {
        return Ok(());
    }
    if (tolerance.exposes_new_files && are_settled) || have_all_disks_registered(state, status).await {
        change_settings(state, fitting.automatic_setting()).await?;
        state.change_record(|record| record.chosen_layout = Some(fitting));
        tracing::info!("new files now get layout {fitting}; cairn status shows whether stored files need cairn recode");
    }
    Ok(())
}

pub(crate) async fn have_all_disks_registered(state: &ServerState, status: &GetStatusResponse) -> bool {
    let ((peers, errors), registered) = (greeting::fetch_all(&state.host).await, ServerDisk::all(status));
    let own = (&state.host.name, state.disks.len());
    let mut listed = peers.iter().map(|peer| (&peer.host, peer.disks.into())).chain([own]);
    errors.is_empty() && listed.all(|(name, disks)| registered.iter().filter(|disk| disk.host == name).count() == disks)
}

async fn change_settings(state: &ServerState, change: ClusterSettings) -> Result<(), Failure> {
    // A change opens a session, which the server's own client would never close.
    let client = state.host.client().await?;
    let changed = client.change_cluster_settings(change).await;
    client.close().await;
    Ok(changed.map(drop)?)
}
