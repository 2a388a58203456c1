//! Tests of Raft groups over real connections in one process. Each master has its own runtime, so a test can kill it
//! together with its tasks and connections.

mod append_stream;
mod change_history;
mod forwarded_commands;
mod harness;
mod log_compaction;
mod membership;
mod older_copies;
mod read_index;
mod slow_snapshot;
mod unreachable;

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use cairn_proto::ids::{ClusterId, MasterId};
use cairn_proto::wire;
use tonic::Code;

use super::raft::LogLimits;
use super::{
    Command, CommitError, Epoch, Expected, LEASE_KEY, LeaderStatus, LogOptions, MemoryStore, ReplicatedStore, Store,
};
use harness::{Cluster, LONG_LEASE, TIMEOUT, elected_epoch};

const FEW_ENTRIES: LogLimits = LogLimits { snapshot_every: 50, kept_log: 0, purge_batch: 1 };

fn put(key: &str, value: &str) -> Command {
    let mut command = Command::new();
    command.put(key.to_owned(), value.to_owned());
    command
}

#[tokio::test(flavor = "multi_thread")]
async fn new_group_elects_master_and_replicates_commands() {
    for size in [1, 3] {
        let started = Instant::now();
        let cluster = Cluster::start_with(size, LogOptions::default(), LONG_LEASE).await;
        let (elected, epoch) = cluster.elected().await;
        println!("new group of size {size} was serving after {:?}", started.elapsed());
        cluster.stable_leader().await;
        assert_eq!(epoch, Epoch(1));
        let committed = elected.commit(epoch, put("key/a", "1")).await.unwrap();
        assert_eq!(elected.view().unwrap().get(b"key/a").unwrap().unwrap().version, committed.index);
        let id = elected.cluster().unwrap();
        for store in cluster.stores() {
            store.wait_applied(committed.index).await;
            let view = store.view().unwrap();
            assert!(view.applied_index() >= committed.index);
            assert_eq!(view.get(b"key/a").unwrap().unwrap().value, "1");
            assert_eq!(store.cluster(), Some(id));
        }
        cluster.wait_until_settled(&elected, size).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn failed_condition_rejects_whole_command() {
    let cluster = Cluster::start_with(1, LogOptions::default(), LONG_LEASE).await;
    let (elected, epoch) = cluster.elected().await;
    let first = elected.commit(epoch, put("key/a", "1")).await.unwrap();
    let mut command = Command::new();
    command.put("key/b", "2").put_if("key/a", "3", Expected::Version(first.index + 1));
    let refused = elected.commit(epoch, command).await;
    assert_eq!(refused, Err(CommitError::ConditionFailed { operation: 1 }));
    assert_eq!(elected.commit(Epoch(epoch.0 + 1), put("key/b", "2")).await, Err(CommitError::Deposed));
    let mut command = Command::new();
    command.put_at_index("log/", "x").put_if("key/a", "3", Expected::Version(first.index));
    let index = elected.commit(epoch, command).await.unwrap().index;
    let view = elected.view().unwrap();
    assert_eq!(view.get(b"key/b").unwrap(), None);
    let listed = view.scan(b"key/", b"log0", 10).unwrap();
    let listed = listed.iter().filter(|(key, _)| key != LEASE_KEY);
    let keys: Vec<_> = listed.map(|(key, stored)| (key.to_vec(), stored.version)).collect();
    let at_index = [b"log/".as_slice(), &index.to_be_bytes()].concat();
    assert_eq!(keys, [(b"key/a".to_vec(), index), (at_index, index)]);
}

#[tokio::test(flavor = "multi_thread")]
async fn oversized_command_is_refused() {
    let cluster = Cluster::start_with(1, LogOptions::default(), LONG_LEASE).await;
    let (elected, epoch) = cluster.elected().await;
    let refused = elected.commit(epoch, put("key/a", &"x".repeat(9 << 20))).await;
    assert!(matches!(refused, Err(CommitError::Unavailable { .. })));
    elected.commit(epoch, put("key/a", &"x".repeat(7 << 20))).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn view_is_isolated_from_later_commands() {
    let cluster = Cluster::start_with(1, LogOptions::default(), LONG_LEASE).await;
    let (elected, epoch) = cluster.elected().await;
    elected.commit(epoch, put("key/a", "1")).await.unwrap();
    let before = elected.view().unwrap();
    elected.commit(epoch, put("key/a", "2")).await.unwrap();
    assert_eq!(before.get(b"key/a").unwrap().unwrap().value, "1");
    assert_eq!(elected.view().unwrap().get(b"key/a").unwrap().unwrap().value, "2");
}

#[tokio::test(flavor = "multi_thread")]
async fn failover_starts_new_epoch() {
    let mut cluster = Cluster::start(3, LogOptions::default()).await;
    let index = cluster.commit(put("key/a", "1")).await;
    let (elected, epoch) = cluster.elected().await;
    let dead = cluster.number_of(&elected);
    drop(elected);
    let killed = Instant::now();
    cluster.kill(dead).await;
    let (successor, later) = cluster.elected_after(epoch).await;
    println!("another master served {:?} after the kill", killed.elapsed());
    cluster.disable_elections();
    assert!(successor.view().unwrap().applied_index() >= index);
    assert_eq!(successor.view().unwrap().get(b"key/a").unwrap().unwrap().value, "1");
    assert_eq!(successor.commit(epoch, put("key/a", "old")).await, Err(CommitError::Deposed));
    successor.commit(later, put("key/a", "2")).await.unwrap();

    cluster.restart(dead).await;
    let restarted = cluster.store(dead);
    restarted.wait_applied(successor.view().unwrap().applied_index()).await;
    assert_eq!(restarted.view().unwrap().get(b"key/a").unwrap().unwrap().value, "2");
    assert!(matches!(restarted.commit(later, put("key/a", "3")).await, Err(CommitError::Unavailable { .. })));
}

#[tokio::test(flavor = "multi_thread")]
async fn raft_leader_change_moves_service_without_waiting_for_lease_expiry() {
    // The lease is too long to expire during the test.
    let cluster = Cluster::start_with(3, LogOptions::default(), LONG_LEASE).await;
    let (elected, epoch) = cluster.stable_leader().await;
    let next = (cluster.number_of(&elected) + 1) % 3;
    cluster.transfer_raft_leadership(next).await;
    let (successor, later) = cluster.elected_after(epoch).await;
    assert_eq!(cluster.number_of(&successor), next);
    assert_eq!(elected_epoch(&elected.leader_status().borrow()), None);
    assert!(matches!(elected.commit(epoch, put("key/a", "1")).await, Err(CommitError::Unavailable { .. })));
    successor.commit(later, put("key/a", "2")).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn commit_fails_without_quorum() {
    let mut cluster = Cluster::start(3, LogOptions::default()).await;
    let (elected, epoch) = cluster.elected().await;
    let leader = cluster.number_of(&elected);
    for number in (0..3).filter(|number| *number != leader) {
        cluster.kill(number).await;
    }
    let mut leader_status = elected.leader_status();
    leader_status.wait_for(|leader_status| elected_epoch(leader_status).is_none()).await.unwrap();
    let refused = elected.commit(epoch, put("key/a", "1")).await;
    let refused = refused.expect_err("committed without a majority");
    assert!(matches!(refused, CommitError::Unavailable { .. } | CommitError::OutcomeUnknown { .. }), "{refused}");
}

#[tokio::test(flavor = "multi_thread")]
async fn state_survives_crash_of_all_masters() {
    let mut cluster = Cluster::start(3, LogOptions::default()).await;
    for number in 0..20 {
        cluster.commit(put(&format!("key/{number:02}"), "1")).await;
    }
    let (elected, epoch) = cluster.elected().await;
    let id = elected.cluster();
    drop(elected);
    for number in 0..3 {
        cluster.kill(number).await;
    }
    for number in 0..3 {
        cluster.restart(number).await;
    }
    let (elected, _) = cluster.elected_after(epoch).await;
    assert_eq!(elected.view().unwrap().scan(b"key/", b"key0", 100).unwrap().len(), 20);
    assert_eq!(elected.cluster(), id);
    cluster.commit(put("key/00", "2")).await;
}

/// The lease outlasts the wait for a successor, so only a handover can elect one in time.
#[tokio::test(flavor = "multi_thread")]
async fn graceful_stop_transfers_leadership_immediately() {
    let cluster = Cluster::start_with(3, LogOptions::default(), LONG_LEASE).await;
    let (elected, epoch) = cluster.stable_leader().await;
    elected.commit(epoch, put("key/a", "1")).await.unwrap();
    elected.shutdown().await;
    let (successor, later) = cluster.elected_after(epoch).await;
    successor.commit(later, put("key/a", "2")).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn follower_catches_up_by_snapshot_after_log_purge() {
    let mut cluster = Cluster::start_with(3, FEW_ENTRIES, LONG_LEASE).await;
    let (elected, epoch) = cluster.stable_leader().await;
    let leader = cluster.number_of(&elected);
    let absent = (leader + 1) % 3;
    cluster.kill(absent).await;
    let mut index = 0;
    let mut written = 0;
    while written < 100 || elected.group().purged_index() < 50 {
        index = elected.commit(epoch, put(&format!("key/{written:06}"), "1")).await.unwrap().index;
        written += 1;
    }
    cluster.restart(absent).await;
    let follower = cluster.store(absent);
    follower.wait_applied(index).await;
    assert_eq!(follower.view().unwrap().scan(b"key/", b"key0", usize::MAX).unwrap().len(), written);
    assert!(cluster.state_generation(absent) > 1, "caught up without a snapshot");

    // An installed snapshot must survive a crash.
    drop(follower);
    cluster.kill(absent).await;
    cluster.restart(absent).await;
    assert_eq!(cluster.store(absent).view().unwrap().scan(b"key/", b"key0", usize::MAX).unwrap().len(), written);
}

/// Measures the latency of one command, and the total time for `commands` concurrent commands.
async fn time_single_and_concurrent_commits(
    elected: &Arc<ReplicatedStore>,
    epoch: Epoch,
    commands: u32,
) -> (Duration, Duration) {
    let one = Instant::now();
    elected.commit(epoch, put("key/a", "1")).await.unwrap();
    let one = one.elapsed();
    let many = Instant::now();
    let tasks: Vec<_> = (0..commands)
        .map(|number| {
            let store = Arc::clone(elected);
            tokio::spawn(async move { store.commit(epoch, put(&format!("key/{number}"), "1")).await })
        })
        .collect();
    for task in tasks {
        task.await.unwrap().unwrap();
    }
    (one, many.elapsed())
}

#[tokio::test(flavor = "multi_thread")]
async fn concurrent_proposals_are_batched() {
    const COMMANDS: u32 = 2000;
    let cluster = Cluster::start_with(3, LogOptions::default(), LONG_LEASE).await;
    let (elected, epoch) = cluster.stable_leader().await;
    // Retry in case the test machine stalls. Without batching, every attempt would be slow.
    for _ in 0..3 {
        let (one, many) = time_single_and_concurrent_commits(&elected, epoch, COMMANDS).await;
        println!("one command took {one:?}; {COMMANDS} concurrent commands took {many:?}");
        if many < one * COMMANDS / 4 {
            return;
        }
    }
    panic!("{COMMANDS} concurrent commands were not batched");
}

/// Sends vote requests until one is refused. A master can check disk ids only after it learns that the membership is
/// committed.
async fn wait_for_vote_refusal(cluster: &Cluster, header: &wire::RaftHeader) -> tonic::Status {
    let refused = async {
        loop {
            match cluster.request_vote(0, header.clone()).await {
                Err(refused) => break refused,
                Ok(_) => tokio::task::yield_now().await,
            }
        }
    };
    tokio::time::timeout(TIMEOUT, refused).await.unwrap_or_else(|_| panic!("{header:?} was not refused"))
}

#[tokio::test(flavor = "multi_thread")]
async fn rpc_with_wrong_target_or_cluster_is_refused() {
    let cluster = Cluster::start(3, LogOptions::default()).await;
    cluster.elected().await;
    let good = cluster.header(1, 0);
    cluster.request_vote(0, good.clone()).await.unwrap();
    cluster.request_vote(0, wire::RaftHeader { cluster: Bytes::new(), ..good.clone() }).await.unwrap();
    let other = |id: MasterId| id.to_wire();
    for (bad, code) in [
        (wire::RaftHeader { target: 2, ..good.clone() }, Code::InvalidArgument),
        (wire::RaftHeader { cluster: ClusterId::generate().to_wire(), ..good.clone() }, Code::PermissionDenied),
        (wire::RaftHeader { target_disk: Bytes::new(), ..good.clone() }, Code::InvalidArgument),
        (wire::RaftHeader { target_disk: other(MasterId::generate()), ..good.clone() }, Code::FailedPrecondition),
        (wire::RaftHeader { sender_disk: Bytes::new(), ..good.clone() }, Code::InvalidArgument),
        (wire::RaftHeader { sender_disk: other(MasterId::generate()), ..good.clone() }, Code::FailedPrecondition),
    ] {
        let refused = wait_for_vote_refusal(&cluster, &bad).await;
        assert_eq!(refused.code(), code, "{bad:?}: {refused}");
    }
}

#[tokio::test]
async fn memory_store_checks_conditions_and_epoch() {
    let store = MemoryStore::elected();
    let index = store.commit(Epoch(1), put("key/a", "1")).await.unwrap().index;
    let mut command = Command::new();
    command.put("key/b", "2").require("key/a", Expected::Version(index + 7));
    assert_eq!(store.commit(Epoch(1), command).await, Err(CommitError::ConditionFailed { operation: 1 }));
    assert_eq!(store.commit(Epoch(2), put("key/b", "2")).await, Err(CommitError::Deposed));
    store.depose(Epoch(2));
    assert_eq!(store.commit(Epoch(1), put("key/b", "2")).await, Err(CommitError::Deposed));
    assert!(matches!(*store.leader_status().borrow(), LeaderStatus::Elected { epoch: Epoch(1), .. }));
    assert_eq!(store.view().unwrap().scan(b"", b"z", 10).unwrap().len(), 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn restarted_master_is_not_reported_as_elected_under_its_former_lease() {
    let mut cluster = Cluster::start_with(1, LogOptions::default(), harness::LONG_LEASE).await;
    let (elected, _) = cluster.stable_leader().await;
    assert!(elected.members_status().iter().all(|status| status.elected));
    drop(elected);
    cluster.kill(0).await;
    cluster.restart(0).await;
    assert!(cluster.store(0).members_status().iter().all(|status| !status.elected));
}
