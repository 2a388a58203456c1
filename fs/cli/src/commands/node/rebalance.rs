use cairn_client::Client;
use cairn_proto::wire::GetRebalanceResponse;
use cairn_report::{ExitStatus, Failure, plural, size};
use clap::{Args, ValueEnum};

use super::planning::time_left;
use crate::connection::QueryArguments;

/// Arguments of `cairn node rebalance`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  cairn node rebalance\n  cairn node rebalance stop")]
pub(crate) struct RebalanceArguments {
    /// Action to perform
    #[arg(value_enum, default_value = "status", ignore_case = true)]
    action: RebalanceAction,

    #[command(flatten)]
    query: QueryArguments,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum RebalanceAction {
    /// Show the state of rebalancing
    Status,
    /// Resume rebalancing
    Start,
    /// Pause rebalancing
    Stop,
}

impl RebalanceArguments {
    pub(crate) async fn run(self) -> Result<ExitStatus, Failure> {
        let act = async |client: &Client| {
            if self.action != RebalanceAction::Status {
                client.set_rebalance(self.action == RebalanceAction::Stop).await?;
            }
            client.rebalance().await
        };
        let response = self.query.cluster.with_client("node rebalance", act).await?;
        let GetRebalanceResponse { stopped, running, moved_chunks, remaining_bytes, eta_s, waiting } = response;
        let words = || {
            let how = match (stopped, running) {
                (true, _) => "rebalancing is stopped; resume it with cairn node rebalance start",
                _ if waiting => "rebalancing waits for repairs, drains or the count of the chunks",
                (false, true) => "moving chunks from fuller to emptier nodes",
                (false, false) => "the nodes are balanced, or no more chunks can be moved",
            };
            let left =
                (remaining_bytes > 0).then(|| format!("; {} to move{}", size(remaining_bytes), time_left(eta_s)));
            let left = left.unwrap_or_default();
            format!("{how}{left}; {} moved since the last election", plural(moved_chunks, "chunk"))
        };
        self.query.print(&response, words)
    }
}
