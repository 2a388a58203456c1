use std::time::Duration;

use cairn_client::Client;
use cairn_proto::wire::LeaderLease;
use clap::Args;
use serde::Serialize;
use tokio::time::{Instant, sleep};

use crate::cluster::ClusterArguments;
use crate::output::{ExitStatus, Failure, console};

/// Interval between checks of which master is elected.
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// Maximum time to wait for the target's election after the previous master has stepped down.
const ELECTION_TIMEOUT: Duration = Duration::from_secs(10);

/// Arguments of `cairn master transfer-leader`.
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  cairn master transfer-leader 2")]
pub(crate) struct TransferLeaderArguments {
    /// Id of the master to elect, as shown by `cairn master list`
    #[arg(value_name = "ID")]
    pub(super) master: u64,

    /// Print one JSON object
    #[arg(long)]
    json: bool,

    #[command(flatten)]
    cluster: ClusterArguments,
}

/// JSON output of `cairn master transfer-leader`.
#[derive(Debug, Serialize)]
struct TransferOutput {
    id: u64,
    address: String,
    epoch: u64,
}

impl TransferLeaderArguments {
    pub(crate) async fn run(self) -> Result<ExitStatus, Failure> {
        let transfer = async |client: &Client| self.transfer(client).await;
        let lease = self.cluster.with_client("master transfer-leader", transfer).await?;
        let elected = TransferOutput { id: lease.master, address: lease.address, epoch: lease.epoch };
        let words = || format!("master {} at {} is now the elected master", elected.id, elected.address);
        console::print_result(self.json, &elected, words)
    }

    async fn transfer(&self, client: &Client) -> Result<LeaderLease, Failure> {
        client.transfer_elected(self.master).await?;
        let deadline = Instant::now() + ELECTION_TIMEOUT;
        loop {
            match client.leader().await?.lease {
                Some(lease) if lease.master == self.master => return Ok(lease),
                _ if Instant::now() >= deadline => {
                    return Err(Failure::NotReady(format!(
                        "master {} is not elected yet; check with cairn master leader",
                        self.master
                    )));
                }
                _ => sleep(POLL_INTERVAL).await,
            }
        }
    }
}
