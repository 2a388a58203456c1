//! `cairn node maintenance` and `undrain`: take a node out of service for a time, and return it.

use std::time::Duration;

use cairn_client::Client;
use cairn_proto::values;
use cairn_proto::wire::NodeState;
use cairn_report::{ExitStatus, Failure, exact_duration, node_state};
use clap::Args;
use serde::Serialize;

use super::selector::{NodeSelector, SelectedNode};
use crate::connection::QueryArguments;

/// Arguments of `cairn node maintenance`.
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  cairn node maintenance node-3 --for 2h")]
pub(crate) struct MaintenanceArguments {
    #[command(flatten)]
    pub(super) node: NodeSelector,

    /// Length of the maintenance window, starting now; at most 30 days
    #[arg(long = "for", value_name = "TIME", value_parser = values::duration)]
    duration: Duration,

    #[command(flatten)]
    query: QueryArguments,
}

impl MaintenanceArguments {
    pub(crate) async fn run(self) -> Result<ExitStatus, Failure> {
        let change =
            async |client: &Client| set_intent(client, &self.node, NodeState::Maintenance, self.duration).await;
        let node = self.query.cluster.with_client("node maintenance", change).await?;
        let words = || {
            let (name, duration) = (&node.name, exact_duration(self.duration));
            format!("{name} is in maintenance for {duration}; to end it early, run cairn node undrain {name}")
        };
        self.query.print(&node, words)
    }
}

/// Arguments of `cairn node undrain`.
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  cairn node undrain node-3")]
pub(crate) struct UndrainArguments {
    #[command(flatten)]
    pub(super) node: NodeSelector,

    #[command(flatten)]
    query: QueryArguments,
}

impl UndrainArguments {
    pub(crate) async fn run(self) -> Result<ExitStatus, Failure> {
        let change = async |client: &Client| set_intent(client, &self.node, NodeState::Active, Duration::ZERO).await;
        let node = self.query.cluster.with_client("node undrain", change).await?;
        let words = || format!("{} is in service", node.name);
        self.query.print(&node, words)
    }
}

/// JSON output of the commands that change a node's intended state.
#[derive(Debug, Serialize)]
struct NodeChange {
    name: String,
    id: String,
    intended: &'static str,
}

async fn set_intent(
    client: &Client,
    node: &NodeSelector,
    state: NodeState,
    duration: Duration,
) -> Result<NodeChange, Failure> {
    let SelectedNode { id, name } = node.find(client).await?;
    client.set_node_intent(id, state, duration).await?;
    Ok(NodeChange { name, id: id.to_string(), intended: node_state(state) })
}
