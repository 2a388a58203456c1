//! Tests of numbered commands that a master of release b327958 forwards to the Raft leader.

use cairn_proto::ids::CommandId;
use cairn_proto::wire;
use cairn_proto::wire::operation::Operation as WireOperation;
use cairn_proto::wire::propose_response::Outcome;

use super::super::{Epoch, LogOptions, ReplicatedStore, Store};
use super::harness::{Cluster, LONG_LEASE};
use super::{FEW_ENTRIES, put};

/// Builds a numbered append command, as a master of release b327958 forwards it.
fn append(elected: &ReplicatedStore, epoch: Epoch, sequence: u64) -> wire::Command {
    let append = wire::Append { key: "key/a".into(), suffix: "x".into() };
    wire::Command {
        leader: elected.master_id().to_wire(),
        lease_epoch: epoch.0,
        command_id: CommandId::generate().to_wire(),
        operations: vec![wire::Operation { operation: Some(WireOperation::Append(append)) }],
        sequence,
        lowest_unanswered: 1,
    }
}

/// Proposes a command, retrying until the target accepts it, and returns the outcome.
async fn propose_until_accepted(cluster: &Cluster, from: usize, to: usize, command: &wire::Command) -> Option<Outcome> {
    loop {
        match cluster.propose(to, cluster.header(from, to), command.clone()).await.unwrap().outcome {
            Some(Outcome::NotTaken(_)) => tokio::task::yield_now().await,
            outcome => return outcome,
        }
    }
}

fn value(store: &ReplicatedStore) -> Vec<u8> {
    store.view().unwrap().get(b"key/a").unwrap().unwrap().value.to_vec()
}

#[tokio::test(flavor = "multi_thread")]
async fn retried_command_applies_once_across_snapshot_and_leader_change() {
    let mut cluster = Cluster::start_with(3, FEW_ENTRIES, LONG_LEASE).await;
    let (elected, epoch) = cluster.stable_leader().await;
    let leader = cluster.number_of(&elected);
    let absent = (leader + 1) % 3;
    cluster.kill(absent).await;
    let command = append(&elected, epoch, 900);
    let first = propose_until_accepted(&cluster, leader, leader, &command).await;
    assert!(matches!(first, Some(Outcome::Applied(_))), "{first:?}");
    assert_eq!(propose_until_accepted(&cluster, leader, leader, &command).await, first);
    let mut index = 0;
    for number in 0.. {
        index = elected.commit(epoch, put(&format!("key/b{number}"), "1")).await.unwrap().index;
        if number >= 50 && elected.group().purged_index() > 50 {
            break;
        }
    }
    cluster.restart(absent).await;
    cluster.disable_elections();
    cluster.store(absent).wait_applied(index).await;
    assert!(cluster.state_generation(absent) > 1, "caught up without a snapshot");

    let refused = cluster.propose(absent, cluster.header(leader, absent), command.clone()).await.unwrap().outcome;
    assert!(matches!(refused, Some(Outcome::NotTaken(_))), "{refused:?}");
    cluster.transfer_raft_leadership(absent).await;
    assert_eq!(propose_until_accepted(&cluster, leader, absent, &command).await, first);
    assert_eq!(value(&cluster.store(absent)), b"x");
}

#[tokio::test(flavor = "multi_thread")]
async fn forwarded_command_that_is_malformed_or_of_another_epoch_is_refused() {
    let cluster = Cluster::start_with(1, LogOptions::default(), LONG_LEASE).await;
    let (elected, epoch) = cluster.stable_leader().await;
    let header = cluster.header(0, 0);
    let good = append(&elected, epoch, 1);
    for bad in [
        wire::Command { sequence: 0, lowest_unanswered: 0, ..good.clone() },
        wire::Command { sequence: 5000, ..good.clone() },
        wire::Command { leader: bytes::Bytes::new(), ..good.clone() },
        wire::Command { leader: cairn_proto::ids::MasterId::generate().to_wire(), ..good.clone() },
        wire::Command { operations: vec![wire::Operation::default()], ..good.clone() },
    ] {
        let refused = cluster.propose(0, header.clone(), bad).await.unwrap_err();
        assert_eq!(refused.code(), tonic::Code::InvalidArgument, "{refused}");
    }
    let deposed = cluster.propose(0, header.clone(), append(&elected, Epoch(epoch.0 + 1), 1)).await.unwrap().outcome;
    assert_eq!(deposed, Some(Outcome::Deposed(true)));
}
