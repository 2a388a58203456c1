//! Tests with a short log: lagging followers catch up from a snapshot, and the log and snapshots stay small.

use std::path::Path;
use std::sync::Arc;

use cairn_master::store::Store;
use cairn_tests::history::History;
use cairn_tests::linearizability::{STEPS_LIMIT, check};
use cairn_tests::recording_client::RecordingClient;
use cairn_tests::scale::Scale;
use cairn_tests::store_group::{GroupOptions, StoreGroup, WAIT_TIMEOUT};
use tokio::task::JoinSet;
use tokio::time::timeout;

use crate::generic::GenericTest;
use crate::short_logs::wait_for_short_logs;
use crate::{SHORT_LOG, SHORT_LOG_ENTRIES};

const SNAPSHOT_LIMIT_BYTES: u64 = 256 << 10;
/// Number of concurrent requests in `put_many`.
const WRITERS: u64 = 32;

async fn start_three_masters(seed: u64) -> StoreGroup {
    let group = StoreGroup::start(&GroupOptions { size: 3, limits: SHORT_LOG, seed }).await;
    group.elected().await;
    group
}

async fn client(group: &StoreGroup, id: u64, history: &History) -> Arc<RecordingClient> {
    Arc::new(RecordingClient::new(id, group.client(id).await, history))
}

/// Concurrently puts each number below `puts` into the key `number % keys`.
async fn put_many(client: &Arc<RecordingClient>, puts: u64, keys: u64) {
    let mut writers = JoinSet::new();
    for writer in 0..WRITERS {
        let client = Arc::clone(client);
        writers.spawn(async move {
            for number in (writer..puts).step_by(usize::try_from(WRITERS).unwrap()) {
                client.put(&(number % keys).to_string(), number.to_string()).await;
            }
        });
    }
    writers.join_all().await;
}

/// Returns the size of a master's largest snapshot. Tolerates older snapshots being removed concurrently.
fn snapshot_bytes(dir: &Path) -> u64 {
    let snapshots = std::fs::read_dir(dir.join("snapshots")).unwrap().flatten();
    snapshots.map(|snapshot| directory_bytes(&snapshot.path())).max().unwrap_or(0)
}

fn directory_bytes(directory: &Path) -> u64 {
    let files = std::fs::read_dir(directory).into_iter().flatten().flatten();
    files.filter_map(|file| file.metadata().ok()).map(|metadata| metadata.len()).sum()
}

#[tokio::test(flavor = "multi_thread")]
async fn test_snapshot_rpc() {
    const PUTS: u64 = 5 * SHORT_LOG_ENTRIES / 2;
    let group = start_three_masters(1).await;
    let history = History::default();
    let (client_one, writer) = (client(&group, 1, &history).await, client(&group, 2, &history).await);
    client_one.put("a", "A").await;
    let elected = group.elected().await;
    let [absent, other] = group.ids().into_iter().filter(|id| *id != elected).collect::<Vec<_>>()[..] else {
        panic!("expected two masters besides the elected one");
    };
    group.network().partition(&[&[absent], &[elected, other]]);
    let behind = group.store(absent).unwrap().log_size().last_index;
    put_many(&writer, PUTS, 50).await;
    for number in 0..50 {
        client_one.put(&number.to_string(), number.to_string()).await;
    }
    client_one.put("b", "B").await;
    wait_for_short_logs(&group, &[elected, other], SHORT_LOG_ENTRIES).await;
    let kept_from = group.store(elected).unwrap().log_size().purged_index;
    assert!(kept_from > behind, "inconclusive: the log still has the entries that the lagging master needs");

    // The quorum now needs the lagging master, so nothing commits until it has caught up.
    group.network().partition(&[&[absent, elected], &[other]]);
    client_one.put("c", "C").await;
    client_one.put("d", "D").await;
    for (key, value) in [("a", "A"), ("b", "B"), ("1", "1"), ("49", "49")] {
        assert_eq!(client_one.get(key).await, value, "key {key:?}");
    }
    assert!(group.snapshots_installed(absent) > 0, "caught up without a snapshot");

    group.network().heal();
    client_one.put("e", "E").await;
    for (key, value) in [("c", "C"), ("e", "E"), ("1", "1")] {
        assert_eq!(client_one.get(key).await, value, "key {key:?}");
    }
    let applied = group.store(elected).unwrap().view().unwrap().applied_index();
    let last = group.store(other).unwrap();
    timeout(WAIT_TIMEOUT, last.wait_applied(applied)).await.expect("a master did not catch up");
    check(&history.operations(), STEPS_LIMIT).unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn test_snapshot_size() {
    const KEYS: u64 = 10;
    let puts = Scale::from_environment().puts;
    let group = start_three_masters(2).await;
    let history = History::default();
    let (before, writer) = (client(&group, 1, &history).await, client(&group, 2, &history).await);
    for _ in 0..20 {
        for value in ["0", "1"] {
            before.put("x", value).await;
            assert_eq!(before.get("x").await, value);
        }
    }
    put_many(&writer, puts, KEYS).await;
    wait_for_short_logs(&group, &group.ids(), SHORT_LOG_ENTRIES).await;
    for id in group.ids() {
        let store = group.store(id).unwrap();
        assert!(store.log_size().last_index > puts, "master {id} is missing some puts");
        let bytes = snapshot_bytes(&group.dir(id));
        println!("master {id}: {:?}, snapshots of {bytes} bytes", store.log_size());
        assert!(bytes > 0, "inconclusive: master {id} has no snapshot");
        assert!(bytes <= SNAPSHOT_LIMIT_BYTES, "snapshots of {bytes} bytes on master {id}");
    }
    let reader = client(&group, 3, &history).await;
    for key in 0..KEYS {
        let number: u64 = reader.get(&key.to_string()).await.parse().unwrap();
        assert_eq!(number % KEYS, key);
    }
    check(&history.operations(), STEPS_LIMIT).unwrap();
}

const SNAPSHOTS: GenericTest = GenericTest { snapshots: true, ..GenericTest::RELIABLE };

#[tokio::test(flavor = "multi_thread")]
#[ignore = "extends test_snapshot_unreliable_recover_concurrent_partition_linearizable"]
async fn test_snapshot_recover() {
    GenericTest { clients: 1, crashes: true, ..SNAPSHOTS }.run().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "extends test_snapshot_unreliable_recover_concurrent_partition_linearizable"]
async fn test_snapshot_recover_many_clients() {
    GenericTest { clients: 20, crashes: true, ..SNAPSHOTS }.run().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "extends test_snapshot_unreliable_recover_concurrent_partition_linearizable"]
async fn test_snapshot_unreliable() {
    GenericTest { unreliable: true, ..SNAPSHOTS }.run().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "extends test_snapshot_unreliable_recover_concurrent_partition_linearizable"]
async fn test_snapshot_unreliable_recover() {
    GenericTest { unreliable: true, crashes: true, ..SNAPSHOTS }.run().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "extends test_snapshot_unreliable_recover_concurrent_partition_linearizable"]
async fn test_snapshot_unreliable_recover_concurrent_partition() {
    GenericTest { unreliable: true, crashes: true, partitions: true, ..SNAPSHOTS }.run().await;
}
