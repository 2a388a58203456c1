use std::sync::Arc;
use std::time::Duration;

use cairn_proto::Refusal;
use cairn_proto::ids::ClusterId;
use futures_util::future::join_all;

use crate::store::raft::{IntroduceError, Peers};
use crate::store::{Group, Introduction};

/// How often the others are asked for their cluster, until one is of this master's or most are of another.
const ASK_INTERVAL: Duration = Duration::from_secs(1);

/// What another master says of its cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
enum PeerCluster {
    Same,
    Other(String),
    /// It does not answer, or has no cluster yet.
    None,
}

/// What the answers come to.
#[derive(Debug, Clone, PartialEq, Eq)]
enum FolderOrigin {
    /// Another master is of this cluster, or there is no other.
    AtHome,
    /// A majority of the masters is of another cluster.
    Foreign(String),
    Unclear,
}

/// Returns why this master is in the wrong place, once most of the masters that it is configured with say that they are of
/// another cluster.
///
/// They refuse it and it refuses them, so it would ask for votes in vain for ever, or, if its own group was one of a
/// single master, serve keys that nobody here has stored. One foreign master among others ends nobody but itself.
pub(super) async fn in_foreign_group(own: Introduction, group: Group, peers: Arc<Peers>) -> String {
    let own = Introduction { cluster: Some(peers.known_cluster().await), ..own };
    let mut leader = group.leader();
    loop {
        let others = group.others();
        let answers = join_all(others.iter().map(|address| ask(&peers, address, &own))).await;
        match decide(&answers) {
            FolderOrigin::Foreign(theirs) => return explain(&own, &theirs),
            // Nothing changes that while it hears a leader.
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
    // The one after as many as make half of all masters.
    match foreign.nth(masters / 2) {
        Some(cluster) => FolderOrigin::Foreign(cluster.clone()),
        None => FolderOrigin::Unclear,
    }
}

fn explain(own: &Introduction, theirs: &str) -> String {
    let (id, ours) = (own.member.id, own.cluster.as_ref().map(ClusterId::to_string).unwrap_or_default());
    format!(
        "the folder of master {id} is of cluster {ours}, the other masters are of cluster {theirs}: give it back its own \
         folder, or empty this one and add the master under a new id"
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
