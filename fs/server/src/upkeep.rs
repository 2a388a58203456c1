//! The server's loop: reports this host to the elected master, and carries out the master's plan.

use std::sync::Arc;
use std::time::Duration;

use cairn_proto::ids::NodeId;
use cairn_proto::wire::{GetStatusResponse, HostFault, NodeState};
use cairn_report::Failure;
use futures_util::future::join;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use crate::daemon::ServerOutput;
use crate::disk::NODE_DIR;
use crate::host_report;
use crate::membership::{self, View, Views};
use crate::retry::ProblemLog;
use crate::state::ServerState;
use crate::summary::ClusterShape;

/// Interval between rounds for [`BUSY_PERIOD`] after a start, an election or a change, and otherwise.
const BUSY_INTERVAL: Duration = Duration::from_millis(500);
const IDLE_INTERVAL: Duration = Duration::from_secs(10);
const BUSY_PERIOD: Duration = Duration::from_secs(20);
/// Time for which the cluster's shape must last before it is printed, because nodes register one by one.
const SUMMARY_DELAY: Duration = Duration::from_secs(1);

/// Polls the cluster's status, acts on it and publishes it. Never returns.
pub(crate) async fn run(state: &ServerState, views: &Views, output: &ServerOutput) {
    let (checked, certificate) = watch::channel(None);
    join(host_report::watch_certificate(state, &checked), follow(state, views, output, &certificate)).await;
}

async fn follow(
    state: &ServerState,
    views: &Views,
    output: &ServerOutput,
    certificate: &watch::Receiver<Option<HostFault>>,
) {
    let (mut problems, mut is_reachable) = (ProblemLog::default(), true);
    let (mut previous, mut printed) = ((None, None), None);
    let (mut last_event, mut changed) = (Instant::now(), Instant::now());
    loop {
        if last_event.elapsed() >= BUSY_PERIOD {
            tokio::select! {
                () = state.started.notified() => last_event = Instant::now(),
                () = sleep(IDLE_INTERVAL.saturating_sub(BUSY_INTERVAL)) => {}
            }
        }
        sleep(BUSY_INTERVAL).await;
        let view = match state.status().await {
            Ok(status) => Arc::new(View::new(state, status)),
            Err(failure) => {
                if std::mem::take(&mut is_reachable) {
                    tracing::warn!(
                        "waiting for the masters: {failure}; check that --hosts ({}) lists all hosts; if most \
                         masters are lost, see cairn server recover --help",
                        state.host.hosts()
                    );
                }
                views.send_replace(None);
                last_event = Instant::now();
                continue;
            }
        };
        is_reachable = true;
        state.follow_members(&view.status);
        views.send_replace(Some(Arc::clone(&view)));
        let status = &view.status;
        let certificate = certificate.borrow().clone();
        let mut result = Box::pin(obey(state, status, certificate)).await;
        let current = (ClusterShape::of(status), status.plan.as_ref().and_then(|plan| plan.step.clone()));
        if current != previous {
            (previous, changed, last_event) = (current, Instant::now(), Instant::now());
        } else if let Some(shape) = current.0.filter(|shape| printed.as_ref() != Some(shape))
            && changed.elapsed() >= SUMMARY_DELAY
            && status.total_bytes > 0
        {
            result = result.and((output.summary)(&shape.summary(&state.host, status.total_bytes)));
            printed = Some(shape);
        }
        match result {
            Ok(()) => problems.clear(),
            Err(failure) => problems.warn(failure),
        }
    }
}

/// Runs each task of a round, and returns the first error.
async fn obey(state: &ServerState, status: &GetStatusResponse, certificate: Option<HostFault>) -> Result<(), Failure> {
    let report = host_report::collect(state, certificate).await;
    let reported = state.client.report_host(report).await.map_err(Failure::from);
    let removed = membership::remove_planned(state, status).await.map_err(Failure::from);
    reported.and(removed).and(remove_replaced_nodes(state, status).await)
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
