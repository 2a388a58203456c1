use cairn_master::store::LogLimits;

use super::{GroupOptions, StoreGroup};
use crate::history::History;
use crate::recording_client::RecordingClient;

#[tokio::test(flavor = "multi_thread")]
async fn acknowledged_appends_survive_a_crash_of_all_masters() {
    let limits = LogLimits { snapshot_every: 50, kept_log: 10, purge_batch: 1 };
    let mut group = StoreGroup::start(&GroupOptions { size: 3, limits, seed: 1 }).await;
    let client = RecordingClient::new(1, group.client(1).await, &History::default());
    client.append("k", "a").await;
    client.append("k", "b").await;
    for id in group.ids() {
        group.crash(id).await;
    }
    assert!(group.registry().elected_now().is_none());
    for id in group.ids() {
        group.restart(id).await;
    }
    assert_eq!(client.get("k").await, "ab");
    assert_eq!(group.crashes(), 3);
}
