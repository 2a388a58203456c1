//! Tests of linearizable reads.

use std::time::Duration;

use tokio::time::timeout;

use super::super::{LogOptions, ReplicatedStore, Store};
use super::harness::{Cluster, LONG_LEASE};
use super::put;

const TIMEOUT: Duration = Duration::from_secs(30);

/// Repeats the request as a master's clients do, because a busy machine can miss Raft's deadline for the quorum.
async fn confirmed_index(store: &ReplicatedStore) -> u64 {
    let confirming = async {
        loop {
            match store.read_index().await {
                Some(index) => break index,
                None => tokio::task::yield_now().await,
            }
        }
    };
    timeout(TIMEOUT, confirming).await.expect("the leader has a quorum")
}

#[tokio::test(flavor = "multi_thread")]
async fn read_index_covers_acknowledged_commands() {
    for size in [1, 3] {
        let cluster = Cluster::start_with(size, LogOptions::default(), LONG_LEASE).await;
        let (elected, epoch) = cluster.stable_leader().await;
        for written in 0..50 {
            let committed = elected.commit(epoch, put("key/a", &written.to_string())).await.unwrap();
            let index = confirmed_index(&elected).await;
            assert!(index >= committed.index, "read index {index} is before acknowledged index {}", committed.index);
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn read_index_fails_without_quorum_despite_lease() {
    let mut cluster = Cluster::start_with(3, LogOptions::default(), LONG_LEASE).await;
    let (elected, _) = cluster.stable_leader().await;
    let leader = cluster.number_of(&elected);
    confirmed_index(&elected).await;
    for number in (0..3).filter(|number| *number != leader) {
        cluster.kill(number).await;
    }
    assert_eq!(timeout(TIMEOUT, elected.read_index()).await, Ok(None));
}
