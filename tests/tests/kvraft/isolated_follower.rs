//! A follower that returns from isolation must not disturb the leader.

use std::time::Duration;

use cairn_master::store::Store;
use cairn_tests::history::History;
use cairn_tests::recording_client::RecordingClient;
use cairn_tests::store_group::{GroupOptions, StoreGroup, WAIT_TIMEOUT};
use tokio::time::{Instant, timeout};

use crate::LONG_LOG;

/// Duration of the isolation, which covers several election timeouts.
const ISOLATION: Duration = Duration::from_secs(4);
/// Number of attempts. A stall of the machine may cause an election in one, but a disruptive follower does so in all.
const ATTEMPTS: usize = 3;

#[tokio::test(flavor = "multi_thread")]
async fn test_returning_follower_causes_no_election() {
    let group = StoreGroup::start(&GroupOptions { size: 3, limits: LONG_LOG, seed: rand::random() }).await;
    let client = RecordingClient::new(0, group.client(0).await, &History::default());
    let progress = |id| group.store(id).unwrap().raft_progress();
    for _ in 0..ATTEMPTS {
        let elected = group.elected().await;
        let (isolated, other) = (elected % 3 + 1, (elected + 1) % 3 + 1);
        let (term, start) = (progress(elected).term, Instant::now());
        group.network().partition(&[&[elected, other], &[isolated]]);
        while start.elapsed() < ISOLATION {
            client.put("key", "during the isolation").await;
        }
        let written = progress(elected).applied_index;
        assert!(progress(isolated).applied_index < written, "inconclusive: the follower was not isolated");
        group.network().heal();
        let follower = group.store(isolated).unwrap();
        timeout(WAIT_TIMEOUT, follower.wait_applied(written)).await.expect("the follower did not catch up");
        client.put("key", "after the return").await;
        if group.ids().into_iter().all(|id| progress(id).term == term) {
            return;
        }
    }
    panic!("every return of a follower raised the term");
}
