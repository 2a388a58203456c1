//! Tests of the progress during and after one partition between masters.

use std::time::Duration;

use cairn_tests::history::History;
use cairn_tests::linearizability::{STEPS_LIMIT, check};
use cairn_tests::recording_client::RecordingClient;
use cairn_tests::store_group::{GroupOptions, StoreGroup, WAIT_TIMEOUT};
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};

use crate::LONG_LOG;
use crate::generic::connect;
use crate::load::Load;
use crate::nemesis::restrict_client;
use crate::shared_keys::{read_all, use_shared_keys};

/// Time during which no request to the minority may complete.
const NO_PROGRESS_PERIOD: Duration = Duration::from_secs(1);
/// Time limit for the minority's pending requests to complete after the partition heals.
const COMPLETION_TIMEOUT: Duration = Duration::from_secs(3);
/// Duration of a bridge partition, which exceeds the lease and the election timeout.
const BRIDGE_DURATION: Duration = Duration::from_secs(3);
/// Time limit for requests to complete during a bridge partition.
const PROGRESS_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum number of elections during a bridge partition. Masters that lose contact may campaign, but not repeatedly.
const MAX_BRIDGE_ELECTIONS: u64 = 2;

#[tokio::test(flavor = "multi_thread")]
async fn test_one_partition() {
    let group = StoreGroup::start(&GroupOptions { size: 5, limits: LONG_LOG, seed: rand::random() }).await;
    let history = History::default();
    let client = async |id| RecordingClient::new(id, group.client(id).await, &history);
    client(1).await.put("1", "13").await;
    // Open the session before the partition, so that the request that reaches the minority is the put itself.
    let (writer, reader) = (client(3).await, client(4).await);
    writer.put("1", "13 again").await;

    let (minority, majority) = split_off(&group, group.elected().await);
    restrict_client(&group, 2, &majority);
    let in_majority = client(2).await;
    in_majority.put("1", "14").await;
    assert_eq!(in_majority.get("1").await, "14", "the majority must make progress");

    restrict_client(&group, 3, &minority);
    restrict_client(&group, 4, &minority);
    let put: JoinHandle<()> = tokio::spawn(async move { writer.put("1", "15").await });
    let get: JoinHandle<String> = tokio::spawn(async move { reader.get("1").await });
    sleep(NO_PROGRESS_PERIOD).await;
    assert!(!put.is_finished(), "a put completed in the minority");
    assert!(!get.is_finished(), "a get completed in the minority");
    assert_eq!(in_majority.get("1").await, "14");
    in_majority.put("1", "16").await;

    group.network().heal();
    sleep(Duration::from_secs(1)).await;
    timeout(COMPLETION_TIMEOUT, put).await.expect("the put did not complete after the partition healed").unwrap();
    let read =
        timeout(COMPLETION_TIMEOUT, get).await.expect("the get did not complete after the partition healed").unwrap();
    assert!(["15", "16"].contains(&read.as_str()), "read {read}");
    assert_eq!(client(5).await.get("1").await, "15");
    assert!(group.network().stats().cut_off > 0, "inconclusive: no partition affected a request");
    check(&history.operations(), STEPS_LIMIT).unwrap();
}

/// Partitions the elected master and one other master from the rest. Returns the minority and the majority.
fn split_off(group: &StoreGroup, elected: u64) -> (Vec<u64>, Vec<u64>) {
    let other = group.ids().into_iter().find(|id| *id != elected).unwrap();
    let (minority, majority): (Vec<u64>, Vec<u64>) =
        group.ids().into_iter().partition(|id| [elected, other].contains(id));
    group.network().partition(&[&minority, &majority]);
    (minority, majority)
}

/// Two pairs of masters cannot reach each other, and the fifth master reaches all. The elected master is first in one
/// pair and then the bridge, so it has a majority in both cases.
#[tokio::test(flavor = "multi_thread")]
async fn test_bridge() {
    let group = StoreGroup::start(&GroupOptions { size: 5, limits: LONG_LOG, seed: rand::random() }).await;
    let history = History::default();
    group.elected().await;
    let load = Load::start(connect(&group, 0, 5, &history).await, use_shared_keys);
    load.warm_up().await;
    for elected_place in [0, 4] {
        let (elected, epoch) = (group.elected().await, epoch(&group));
        let mut ids = group.ids();
        ids.retain(|id| *id != elected);
        ids.insert(elected_place, elected);
        group.network().partition(&[&ids[..2], &ids[2..4]]);
        sleep(BRIDGE_DURATION).await;
        timeout(PROGRESS_TIMEOUT, load.wait_for_operations(100))
            .await
            .expect("the group stopped serving during the bridge partition");
        let elections = self::epoch(&group) - epoch;
        println!("{elections} elections with the elected master at position {elected_place}");
        assert!(elections <= MAX_BRIDGE_ELECTIONS, "{elections} elections");
        group.network().heal();
    }
    let used = timeout(WAIT_TIMEOUT, load.finish()).await.expect("some operations never completed");
    read_all(&RecordingClient::new(0, group.client(0).await, &history), used).await;
    assert!(group.network().stats().cut_off > 0, "inconclusive: no cut link affected a request");
    check(&history.operations(), STEPS_LIMIT).unwrap();
}

/// Returns the highest lease epoch known to any running master.
fn epoch(group: &StoreGroup) -> u64 {
    let leases = group.ids().into_iter().filter_map(|id| group.store(id)?.lease());
    leases.map(|lease| lease.epoch).max().unwrap()
}
