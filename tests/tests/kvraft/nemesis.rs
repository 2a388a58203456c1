use std::time::Duration;

use cairn_tests::network::Peer;
use cairn_tests::store_group::StoreGroup;
use rand::RngExt;
use tokio::time::{Instant, sleep};

/// The range of partition durations.
const PARTITION_DURATION: std::ops::RangeInclusive<Duration> = Duration::from_secs(1)..=Duration::from_millis(1200);

/// Partitions the masters into two random groups, at least once and then repeatedly until `end`.
pub(crate) async fn repartition(group: &StoreGroup, end: Instant) {
    loop {
        let (one, other) = split(&group.ids());
        group.network().partition(&[&one, &other]);
        let duration = rand::rng().random_range(PARTITION_DURATION);
        sleep(duration).await;
        if Instant::now() >= end {
            return;
        }
    }
}

/// Splits the masters into two random, non-empty groups. A run has time for only two partitions, so allowing empty
/// groups would leave one run in 256 without any partition.
fn split(masters: &[u64]) -> (Vec<u64>, Vec<u64>) {
    loop {
        let (one, other): (Vec<u64>, Vec<u64>) = masters.iter().partition(|_| rand::rng().random_bool(0.5));
        if !one.is_empty() && !other.is_empty() {
            return (one, other);
        }
    }
}

/// Cuts a client's links to all masters except `masters`.
pub(crate) fn restrict_client(group: &StoreGroup, client: u64, masters: &[u64]) {
    for other in group.ids().into_iter().filter(|id| !masters.contains(id)) {
        group.network().cut(Peer::Client(client), Peer::Master(other));
    }
}

/// Crashes all masters and restarts them after one second.
pub(crate) async fn crash_all(group: &mut StoreGroup) {
    for id in group.ids() {
        group.crash(id).await;
    }
    sleep(Duration::from_secs(1)).await;
    for id in group.ids() {
        group.restart(id).await;
    }
}
