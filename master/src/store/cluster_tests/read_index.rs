//! Tests of linearizable reads.

use std::time::Duration;

use tokio::time::timeout;

use super::super::{LogOptions, Store};
use super::harness::{Cluster, LONG_LEASE};
use super::put;

const TIMEOUT: Duration = Duration::from_secs(30);

#[tokio::test(flavor = "multi_thread")]
async fn read_index_covers_acknowledged_commands() {
    for size in [1, 3] {
        let cluster = Cluster::start_with(size, LogOptions::default(), LONG_LEASE).await;
        let (elected, epoch) = cluster.stable_leader().await;
        for written in 0..50 {
            let committed = elected.commit(epoch, put("key/a", &written.to_string())).await.unwrap();
            let index = timeout(TIMEOUT, elected.read_index()).await.unwrap().expect("the leader has a quorum");
            assert!(index >= committed.index, "read index {index} is before acknowledged index {}", committed.index);
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn read_index_fails_without_quorum_despite_lease() {
    let mut cluster = Cluster::start_with(3, LogOptions::default(), LONG_LEASE).await;
    let (elected, _) = cluster.stable_leader().await;
    let leader = cluster.number_of(&elected);
    assert!(timeout(TIMEOUT, elected.read_index()).await.unwrap().is_some());
    for number in (0..3).filter(|number| *number != leader) {
        cluster.kill(number).await;
    }
    assert_eq!(timeout(TIMEOUT, elected.read_index()).await, Ok(None));
}
