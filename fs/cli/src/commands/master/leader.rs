//! `cairn master leader` and `transfer-leader`.

use std::time::{Duration, SystemTime};

use cairn_client::Client;
use cairn_proto::wire::{GetLeaderResponse, LeaderLease};
use cairn_report::{ExitStatus, Failure};
use clap::Args;
use serde::Serialize;
use tokio::time::{Instant, sleep};

use crate::connection::QueryArguments;

/// JSON output of `cairn master leader`.
#[derive(Debug, Serialize)]
struct Leader {
    address: String,
    epoch: u64,
    expires: String,
}

pub(super) async fn run(query: QueryArguments) -> Result<ExitStatus, Failure> {
    let response = query.cluster.with_client("master leader", async |client| client.leader().await).await?;
    let leader = leader(response).ok_or_else(|| Failure::NotReady("no master is elected".to_owned()))?;
    let words = || format!("{} (epoch {}, until {})", leader.address, leader.epoch, leader.expires);
    query.print(&leader, words)
}

fn leader(response: GetLeaderResponse) -> Option<Leader> {
    let lease = response.lease?;
    let address = if response.address.is_empty() { lease.address } else { response.address };
    let expires = SystemTime::UNIX_EPOCH + Duration::from_millis(lease.end_at_ms);
    (!address.is_empty()).then(|| Leader {
        address,
        epoch: lease.epoch,
        expires: humantime::format_rfc3339_millis(expires).to_string(),
    })
}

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

    #[command(flatten)]
    query: QueryArguments,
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
        let lease = self.query.cluster.with_client("master transfer-leader", transfer).await?;
        let elected = TransferOutput { id: lease.master, address: lease.address, epoch: lease.epoch };
        let words = || format!("master {} at {} is now the elected master", elected.id, elected.address);
        self.query.print(&elected, words)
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

#[cfg(test)]
mod tests {
    use super::leader;
    use cairn_proto::wire::{GetLeaderResponse, LeaderLease};

    #[test]
    fn json_fields_are_stable() {
        let lease = LeaderLease { epoch: 3, end_at_ms: 1_700_000_000_250, ..LeaderLease::default() };
        let response = GetLeaderResponse { lease: Some(lease), address: "a:1".to_owned() };
        assert_eq!(
            serde_json::to_string(&leader(response).unwrap()).unwrap(),
            r#"{"address":"a:1","epoch":3,"expires":"2023-11-14T22:13:20.250Z"}"#
        );
    }

    #[test]
    fn leader_is_none_without_election() {
        assert!(leader(GetLeaderResponse::default()).is_none());
        let response = GetLeaderResponse { lease: Some(LeaderLease::default()), address: String::new() };
        assert!(leader(response).is_none());
    }
}
