use std::time::Duration;

use cairn_client::Client;
use cairn_proto::values;
use cairn_proto::wire::NodeState;
use clap::Args;

use super::change::NodeChange;
use super::selector::NodeSelector;
use crate::cluster::ClusterArguments;
use crate::output::{ExitStatus, Failure, console};

/// Arguments of `cairn node maintenance`.
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  cairn node maintenance node-3 --for 2h")]
pub(crate) struct MaintenanceArguments {
    #[command(flatten)]
    pub(super) node: NodeSelector,

    /// Length of the maintenance window, starting now; at most 30 days
    #[arg(long = "for", value_name = "TIME", value_parser = values::duration)]
    duration: Duration,

    /// Print one JSON object
    #[arg(long)]
    json: bool,

    #[command(flatten)]
    cluster: ClusterArguments,
}

impl MaintenanceArguments {
    pub(crate) async fn run(self) -> Result<ExitStatus, Failure> {
        let announce = async |client: &Client| {
            let node = self.node.find(client).await?;
            client.set_node_intent(node.id, NodeState::Maintenance, self.duration).await?;
            Ok::<_, Failure>(node)
        };
        let node = self.cluster.with_client("node maintenance", announce).await?;
        let words = || {
            let (name, duration) = (&node.name, humantime::format_duration(self.duration));
            format!("{name} is in maintenance for {duration}; to end it early, run cairn node undrain {name}")
        };
        console::print_result(self.json, &NodeChange::new(&node, "maintenance"), words)
    }
}
