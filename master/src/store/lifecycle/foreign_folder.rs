use std::sync::Arc;
use std::time::Duration;

use cairn_proto::Refusal;
use cairn_proto::ids::ClusterId;
use futures_util::future::join_all;

use crate::store::raft::{IntroduceError, Peers};
use crate::store::{Group, Introduction};

/// Interval between queries for the peers' cluster ids.
const ASK_INTERVAL: Duration = Duration::from_secs(1);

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
enum FolderOrigin {
    /// At least one peer is in the same cluster, or there are no peers.
    AtHome,
    /// A majority of the masters belongs to the given other cluster.
    Foreign(String),
    Unclear,
}

/// Waits until a majority of the configured masters reports a different cluster id, and returns the error message.
///
/// Without this check, the master would request votes indefinitely or, with the directory of a single-master cluster,
/// serve another cluster's data. Requiring a majority ensures that only the misplaced master stops.
pub(super) async fn in_foreign_group(own: Introduction, group: Group, peers: Arc<Peers>) -> String {
    let own = Introduction { cluster: Some(peers.known_cluster().await), ..own };
    let mut leader = group.leader();
    loop {
        let others = group.others();
        let answers = join_all(others.iter().map(|address| ask(&peers, address, &own))).await;
        match decide(&answers) {
            FolderOrigin::Foreign(theirs) => return explain(&own, &theirs),
            // The result cannot change while this master has a leader.
            FolderOrigin::AtHome => {
                let lost = leader.wait_for(Option::is_none).await.is_ok();
                if !lost {
                    return std::future::pending().await;
                }
            }
            FolderOrigin::Unclear => {}
        }
        tokio::time::sleep(ASK_INTERVAL).await;
    }
}

async fn ask(peers: &Peers, address: &str, own: &Introduction) -> PeerCluster {
    match peers.introduce(address, own).await {
        Ok(answer) if answer.introduction.cluster.is_some() => PeerCluster::Same,
        Err(IntroduceError::Status(status)) => match Refusal::from_status(&status) {
            Some(Refusal::ForeignCluster { ours, .. }) => PeerCluster::Other(ours),
            _ => PeerCluster::None,
        },
        Ok(_) | Err(_) => PeerCluster::None,
    }
}

fn decide(others: &[PeerCluster]) -> FolderOrigin {
    if others.is_empty() || others.contains(&PeerCluster::Same) {
        return FolderOrigin::AtHome;
    }
    let masters = others.len() + 1;
    let mut foreign = others.iter().filter_map(|answer| match answer {
        PeerCluster::Other(cluster) => Some(cluster),
        PeerCluster::Same | PeerCluster::None => None,
    });
    // More than half of all masters must report another cluster.
    match foreign.nth(masters / 2) {
        Some(cluster) => FolderOrigin::Foreign(cluster.clone()),
        None => FolderOrigin::Unclear,
    }
}

fn explain(own: &Introduction, theirs: &str) -> String {
    let (id, ours) = (own.member.id, own.cluster.as_ref().map(ClusterId::to_string).unwrap_or_default());
    format!(
        "the directory of master {id} belongs to cluster {ours}, but the other masters belong to cluster \
         {theirs}: restore this master's own directory, or empty this one and add the master under a new id"
    )
}

#[cfg(test)]
mod tests {
    use super::{FolderOrigin, PeerCluster, decide};

    #[test]
    fn only_a_majority_of_another_cluster_ends_a_master() {
        let other = || PeerCluster::Other("b".to_owned());
        let foreign = FolderOrigin::Foreign("b".to_owned());
        for (answers, verdict) in [
            (vec![], FolderOrigin::AtHome),
            (vec![other()], FolderOrigin::Unclear),
            (vec![other(), PeerCluster::None], FolderOrigin::Unclear),
            (vec![other(), PeerCluster::Same], FolderOrigin::AtHome),
            (vec![other(), other()], foreign.clone()),
            (vec![other(), other(), PeerCluster::None, PeerCluster::None], FolderOrigin::Unclear),
            (vec![PeerCluster::None, other(), other(), other()], foreign),
        ] {
            assert_eq!(decide(&answers), verdict, "{answers:?}");
        }
    }
}
