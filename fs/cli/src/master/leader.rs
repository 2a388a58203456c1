use std::time::{Duration, SystemTime};

use cairn_proto::wire::GetLeaderResponse;
use clap::Args;
use serde::Serialize;

use crate::cluster::ClusterArguments;
use crate::output::{ExitStatus, Failure, console};

/// Arguments of `cairn master leader`.
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  cairn master leader")]
pub(crate) struct LeaderArguments {
    /// Print one JSON object
    #[arg(long)]
    json: bool,

    #[command(flatten)]
    cluster: ClusterArguments,
}

/// JSON output of `cairn master leader`.
#[derive(Debug, Serialize)]
struct Leader {
    address: String,
    epoch: u64,
    expires: String,
}

impl LeaderArguments {
    pub(crate) async fn run(self) -> Result<ExitStatus, Failure> {
        let response = self.cluster.with_client("master leader", async |client| client.leader().await).await?;
        let leader = leader(response).ok_or_else(|| Failure::NotReady("no master is elected".to_owned()))?;
        let words = || format!("{} (epoch {}, until {})", leader.address, leader.epoch, leader.expires);
        console::print_result(self.json, &leader, words)
    }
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
