//! `cairn node set-pool`: drains nodes, which then return to service in another pool.

use cairn_client::Client;
use cairn_master::plan::ChunkCounts;
use cairn_proto::records::Pool;
use cairn_proto::wire::SetNodePoolRequest;
use cairn_report::{ExitStatus, Failure, plural, size};
use clap::Args;
use serde::Serialize;

use super::selector::select_hosts_or_nodes;
use crate::connection::QueryArguments;

/// Arguments of `cairn node set-pool`.
#[derive(Debug, Args)]
#[command(
    after_help = "Examples:\n  cairn node set-pool fast a-disk1 b-disk1 c-disk1 --yes\n  cairn node set-pool default d --yes"
)]
pub(crate) struct SetPoolArguments {
    /// The new pool, which need not exist yet, or `default`
    pool: Pool,

    /// A host's name or address in the cluster, or the name or id of a node as shown by `cairn node list`
    #[arg(value_name = "HOST_OR_NODE", required = true)]
    names: Vec<String>,

    /// Start the change; without this option only the plan is shown
    #[arg(long)]
    yes: bool,

    /// Proceed although the files in the former pool then have fewer code chunks, or no longer survive the loss of a
    /// host
    #[arg(long)]
    accept_lower_tolerance: bool,

    #[command(flatten)]
    query: QueryArguments,
}

/// JSON output of `cairn node set-pool`.
#[derive(Debug, Serialize)]
struct PoolChange {
    pool: Pool,
    /// The named nodes that were not in the pool yet.
    nodes: Vec<String>,
    /// Total size of the chunks that must leave them.
    bytes: u64,
    /// The new default layout, if it changes.
    layout: Option<ChunkCounts>,
    recoded_chunks: u64,
    /// The tolerance that the cluster gives up, if any.
    lower_tolerance: Option<String>,
    started: bool,
}

impl SetPoolArguments {
    pub(super) async fn run(self) -> Result<ExitStatus, Failure> {
        let change = async |client: &Client| Box::pin(self.change(client)).await;
        let change = self.query.cluster.with_client("node set-pool", change).await?;
        self.query.print(&change, || change.text())
    }

    async fn change(&self, client: &Client) -> Result<PoolChange, Failure> {
        let (status, pool) = (client.status().await?, self.pool.to_wire());
        let mut nodes = select_hosts_or_nodes(&self.names, &status)?;
        nodes.retain(|node| node.pool != pool || node.next_pool.is_some());
        let request = SetNodePoolRequest {
            nodes: nodes.iter().map(|node| node.id.clone()).collect(),
            pool: self.pool.to_string(),
            start: self.yes,
            accept_lower_tolerance: self.accept_lower_tolerance,
        };
        let plan = if nodes.is_empty() { <_>::default() } else { client.set_node_pool(request).await? };
        Ok(PoolChange {
            pool: self.pool,
            nodes: nodes.iter().map(|node| node.name.clone()).collect(),
            bytes: plan.bytes,
            layout: plan.layout.map(ChunkCounts::from),
            recoded_chunks: plan.recoded_chunks,
            lower_tolerance: Some(plan.lower_tolerance).filter(|loss| !loss.is_empty()),
            started: self.yes,
        })
    }
}

impl PoolChange {
    fn text(&self) -> String {
        let (pool, nodes, bytes) = (self.pool, self.nodes.join(", "), size(self.bytes));
        if self.nodes.is_empty() {
            return format!("these nodes are already in the pool {pool}");
        }
        let lines = [
            Some(format!("{bytes} must move off {nodes} before the change to the pool {pool}")),
            self.layout.map(|layout| format!("new files in the default pool get the layout {layout}")),
            (self.recoded_chunks > 0).then(|| {
                let chunks = plural(self.recoded_chunks, "chunk");
                format!("the files of {chunks} do not fit the remaining disks, and are recoded")
            }),
            self.lower_tolerance.clone(),
            Some(if self.started {
                "the change continues in the background; follow it with cairn node list".to_owned()
            } else {
                "nothing was changed; to start, add --yes".to_owned()
            }),
        ];
        lines.into_iter().flatten().collect::<Vec<_>>().join("\n")
    }
}
