//! Tests of the commands that a master forwards to the Raft leader.

use cairn_proto::ids::CommandId;
use cairn_proto::wire;
use cairn_proto::wire::operation::Operation as WireOperation;

use super::super::{Epoch, LogOptions, ReplicatedStore};
use super::harness::{Cluster, LONG_LEASE};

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

#[tokio::test(flavor = "multi_thread")]
async fn forwarded_command_that_is_malformed_or_no_lease_write_is_refused() {
    let cluster = Cluster::start_with(1, LogOptions::default(), LONG_LEASE).await;
    let (elected, epoch) = cluster.stable_leader().await;
    let header = cluster.header(0, 0);
    let good = append(&elected, epoch, 1);
    for bad in [
        good.clone(),
        wire::Command { sequence: 0, lowest_unanswered: 0, ..good.clone() },
        wire::Command { sequence: 5000, ..good.clone() },
        wire::Command { leader: bytes::Bytes::new(), ..good.clone() },
        wire::Command { leader: cairn_proto::ids::MasterId::generate().to_wire(), ..good.clone() },
        wire::Command { operations: vec![wire::Operation::default()], ..good.clone() },
    ] {
        let refused = cluster.propose(0, header.clone(), bad).await.unwrap_err();
        assert_eq!(refused.code(), tonic::Code::InvalidArgument, "{refused}");
    }
}
