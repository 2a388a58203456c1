use std::sync::Arc;
use std::time::Duration;

use cairn_proto::Refusal;
use cairn_proto::ids::ClusterId;
use futures_util::future::join_all;

use crate::store::raft::{IntroduceError, Peers};
use crate::store::{Group, Introduction};

/// Interval between queries for the peers' cluster ids.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// A peer's cluster, compared with this master's.
#[derive(Debug, Clone, PartialEq, Eq)]
enum PeerCluster {
    Same,
    Other(String),
    /// The peer did not respond, or has no cluster id yet.
    None,
}

/// The result of comparing cluster ids with all peers.
#[derive(Debug, Clone, PartialEq, Eq)]
enum ClusterCheck {
    /// At least one peer is in the same cluster, or there are no peers.
    Match,
    /// A majority of the masters belongs to the given other cluster.
    Mismatch(String),
    Inconclusive,
}

/// Waits until a majority of the configured masters reports a different cluster id, and returns the error message.
///
/// Without this check, the master would request votes indefinitely or, with the directory of a single-master cluster,
/// serve another cluster's data. Requiring a majority ensures that only the misplaced master stops.
pub(super) async fn wait_for_cluster_mismatch(own: Introduction, group: Group, peers: Arc<Peers>) -> String {
    let own = Introduction { cluster: Some(peers.known_cluster().await), ..own };
    let mut leader = group.leader();
    loop {
        let others = group.others();
        let responses = join_all(others.iter().map(|address| query_cluster(&peers, address, &own))).await;
        match decide(&responses) {
            ClusterCheck::Mismatch(theirs) => return mismatch_message(&own, &theirs),
            // The result cannot change while this master has a leader.
            ClusterCheck::Match => {
                let lost = leader.wait_for(Option::is_none).await.is_ok();
                if !lost {
                    return std::future::pending().await;
                }
            }
            ClusterCheck::Inconclusive => {}
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

async fn query_cluster(peers: &Peers, address: &str, own: &Introduction) -> PeerCluster {
    match peers.introduce(address, own).await {
        Ok(response) if response.introduction.cluster.is_some() => PeerCluster::Same,
        Err(IntroduceError::Status(status)) => match Refusal::from_status(&status) {
            Some(Refusal::ForeignCluster { ours, .. }) => PeerCluster::Other(ours),
            _ => PeerCluster::None,
        },
        Ok(_) | Err(_) => PeerCluster::None,
    }
}

fn decide(others: &[PeerCluster]) -> ClusterCheck {
    if others.is_empty() || others.contains(&PeerCluster::Same) {
        return ClusterCheck::Match;
    }
    let masters = others.len() + 1;
    let mut foreign = others.iter().filter_map(|response| match response {
        PeerCluster::Other(cluster) => Some(cluster),
        PeerCluster::Same | PeerCluster::None => None,
    });
    // More than half of all masters must report another cluster.
    match foreign.nth(masters / 2) {
        Some(cluster) => ClusterCheck::Mismatch(cluster.clone()),
        None => ClusterCheck::Inconclusive,
    }
}

fn mismatch_message(own: &Introduction, theirs: &str) -> String {
    let (id, ours) = (own.member.id, own.cluster.as_ref().map_or_default(ClusterId::to_string));
    format!(
        "the directory of master {id} belongs to cluster {ours}, but the other masters belong to cluster \
         {theirs}: restore this master's own directory, or empty this one and add the master under a new id"
    )
}

#[cfg(test)]
mod tests {
    use super::{ClusterCheck, PeerCluster, decide};

    #[test]
    fn mismatch_requires_majority() {
        let other = || PeerCluster::Other("b".to_owned());
        let foreign = ClusterCheck::Mismatch("b".to_owned());
        for (responses, verdict) in [
            (vec![], ClusterCheck::Match),
            (vec![other()], ClusterCheck::Inconclusive),
            (vec![other(), PeerCluster::None], ClusterCheck::Inconclusive),
            (vec![other(), PeerCluster::Same], ClusterCheck::Match),
            (vec![other(), other()], foreign.clone()),
            (vec![other(), other(), PeerCluster::None, PeerCluster::None], ClusterCheck::Inconclusive),
            (vec![PeerCluster::None, other(), other(), other()], foreign),
        ] {
            assert_eq!(decide(&responses), verdict, "{responses:?}");
        }
    }
}
