//! Tests of linearizable reads.

use std::time::Duration;

use tokio::time::timeout;

use super::super::{LogOptions, Store};
use super::harness::{Cluster, LONG_LEASE};
use super::put;

const PATIENCE: Duration = Duration::from_secs(30);

#[tokio::test(flavor = "multi_thread")]
async fn a_confirmed_read_covers_every_command_answered_before_it() {
    for size in [1, 3] {
        let cluster = Cluster::start_with(size, LogOptions::default(), LONG_LEASE).await;
        let (elected, epoch) = cluster.steady().await;
        for written in 0..50 {
            let committed = elected.commit(epoch, put("key/a", &written.to_string())).await.unwrap();
            let index = timeout(PATIENCE, elected.read_index()).await.unwrap().expect("the leader has a quorum");
            assert!(index >= committed.index, "read index {index} is before acknowledged index {}", committed.index);
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_master_confirms_no_read_once_its_majority_is_gone_however_long_its_lease() {
    let mut cluster = Cluster::start_with(3, LogOptions::default(), LONG_LEASE).await;
    let (elected, _) = cluster.steady().await;
    let leader = cluster.number_of(&elected);
    assert!(timeout(PATIENCE, elected.read_index()).await.unwrap().is_some());
    for number in (0..3).filter(|number| *number != leader) {
        cluster.kill(number).await;
    }
    assert_eq!(timeout(PATIENCE, elected.read_index()).await, Ok(None));
}
