use std::time::Duration;

use cairn_client::Client;
use cairn_proto::wire::NodeState;
use clap::Args;

use super::change::NodeChange;
use super::selector::NodeSelector;
use crate::cluster::ClusterArguments;
use crate::output::{ExitStatus, Failure, console};

/// Arguments of `cairn node undrain`.
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  cairn node undrain node-3")]
pub(crate) struct UndrainArguments {
    #[command(flatten)]
    pub(super) node: NodeSelector,

    /// Print one JSON object
    #[arg(long)]
    json: bool,

    #[command(flatten)]
    cluster: ClusterArguments,
}

impl UndrainArguments {
    pub(crate) async fn run(self) -> Result<ExitStatus, Failure> {
        let undrain = async |client: &Client| {
            let node = self.node.find(client).await?;
            client.set_node_intent(node.id, NodeState::Active, Duration::ZERO).await?;
            Ok::<_, Failure>(node)
        };
        let node = self.cluster.with_client("node undrain", undrain).await?;
        let words = || format!("{} is in service", node.name);
        console::print_result(self.json, &NodeChange::new(&node, "active"), words)
    }
}
