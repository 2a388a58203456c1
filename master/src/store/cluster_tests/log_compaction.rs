//! Tests that log compaction bounds the log and snapshot sizes, and that lagging masters catch up by snapshot.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use cairn_proto::wire;
use cairn_proto::wire::snapshot_piece::Piece;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio_stream::wrappers::ReceiverStream;

use super::super::{Command, Epoch, LogOptions, ReplicatedStore, Store};
use super::harness::{Cluster, LONG_LEASE};
use super::{FEW_ENTRIES, put};

const SMALL_LOG: LogOptions = LogOptions { keep_entries: 1000, snapshot_every_entries: 500 };
const LOG_LIMIT_ENTRIES: u64 = 2000;
const SNAPSHOT_LIMIT_BYTES: u64 = 256 << 10;
const KEYS: u32 = 10;
const WRITERS: u32 = 32;
/// Number of commands to write, many times the log retention.
const COMMANDS: u32 = 10_000;
const COMMANDS_AT_FULL_SIZE: u32 = 100_000;
/// Commands per batch while other masters catch up.
const BATCH: u32 = 500;
const TIMEOUT: Duration = Duration::from_mins(2);

fn commands() -> u32 {
    let is_full = std::env::var_os("CAIRN_FULL").is_some_and(|value| value == "1");
    if is_full { COMMANDS_AT_FULL_SIZE } else { COMMANDS }
}

/// Writes to ten keys from concurrent writers. Returns the highest log index.
async fn write(store: &Arc<ReplicatedStore>, epoch: Epoch, commands: u32) -> u64 {
    let mut writers = JoinSet::new();
    for writer in 0..WRITERS {
        let store = Arc::clone(store);
        writers.spawn(async move {
            let mut index = 0;
            for number in (writer..commands).step_by(WRITERS as usize) {
                let command = put(&format!("key/{}", number % KEYS), &number.to_string());
                index = store.commit(epoch, command).await.unwrap().index;
            }
            index
        });
    }
    writers.join_all().await.into_iter().max().unwrap()
}

fn size_bytes(dir: &Path) -> u64 {
    std::fs::read_dir(dir).unwrap().map(|file| file.unwrap().metadata().unwrap().len()).sum()
}

/// Returns the size of the largest snapshot and the number of snapshots. A snapshot may be deleted concurrently.
fn snapshots(dir: &Path) -> (u64, usize) {
    let all: Vec<_> = std::fs::read_dir(dir.join("snapshots")).unwrap().map(|entry| entry.unwrap().path()).collect();
    (all.iter().filter(|path| path.exists()).map(|path| size_bytes(path)).max().unwrap_or(0), all.len())
}

/// Waits until the log is within its limit, since the last snapshot may still be in progress.
async fn wait_for_compaction(store: &ReplicatedStore) {
    let short = tokio::time::timeout(TIMEOUT, async {
        while store.group().log_entries() > LOG_LIMIT_ENTRIES {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    });
    short.await.unwrap_or_else(|_| panic!("the log holds {} entries", store.group().log_entries()));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "extends test_snapshot_size"]
async fn log_and_snapshot_sizes_stay_bounded() {
    let cluster = Cluster::start_with(1, SMALL_LOG, LONG_LEASE).await;
    let (elected, epoch) = cluster.stable_leader().await;
    let half = commands() / 2;
    for (more, puts) in [(half, half), (half, 2 * half)] {
        let index = write(&elected, epoch, more).await;
        assert!(index >= u64::from(puts));
        wait_for_compaction(&elected).await;
        let (largest, count) = snapshots(&cluster.dir(0));
        println!("{puts} puts: {} entries in the log, snapshot of {largest} bytes", elected.group().log_entries());
        assert!(count > 0 && largest > 0, "no snapshot was taken");
        assert!(largest <= SNAPSHOT_LIMIT_BYTES, "a snapshot of {largest} bytes");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn restart_purges_the_log_up_to_its_snapshot() {
    let mut cluster = Cluster::start(1, FEW_ENTRIES).await;
    while cluster.store(0).group().purged_index() == 0 {
        cluster.commit(put("key/a", "1")).await;
    }
    let index = cluster.commit(put("key/a", "2")).await;
    // A later entry makes the commit index durable.
    cluster.commit(put("key/a", "3")).await;
    cluster.kill(0).await;
    cluster.restart(0).await;
    // Fewer commands than an interval, so no periodic snapshot follows.
    for _ in 0..FEW_ENTRIES.snapshot_every / 2 {
        cluster.commit(put("key/a", "4")).await;
    }
    assert!(cluster.store(0).group().purged_index() >= index);
}

#[tokio::test(flavor = "multi_thread")]
async fn idle_master_drops_the_tombstones_of_many_deletions() {
    let cluster = Cluster::start_with(1, LogOptions::default(), LONG_LEASE).await;
    let (elected, epoch) = cluster.stable_leader().await;
    let (mut puts, mut deletions) = (Command::new(), Command::new());
    for key in (0..2000).map(|number| format!("queue/{number}")) {
        puts.put(key.clone(), "");
        deletions.delete(key);
    }
    for command in [puts, deletions] {
        elected.commit(epoch, command).await.unwrap();
    }
    let skipped = || {
        rocksdb::perf::set_perf_stats(rocksdb::PerfStatsLevel::EnableCount);
        let mut counters = rocksdb::PerfContext::default();
        counters.reset();
        assert_eq!(elected.view().unwrap().scan(b"queue/", b"queue0", 1).unwrap(), []);
        counters.metric(rocksdb::PerfMetric::InternalDeleteSkippedCount)
    };
    let dropped = tokio::time::timeout(TIMEOUT, async {
        while skipped() > 0 {
            tokio::time::sleep(Duration::from_millis(200)).await;
        }
    });
    dropped.await.expect("a scan of the empty queue must stop crossing tombstones");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "extends follower_catches_up_by_snapshot_after_log_purge"]
async fn lagging_and_new_masters_catch_up_by_snapshot_under_load() {
    let mut cluster = Cluster::start_with(3, SMALL_LOG, LONG_LEASE).await;
    let (elected, epoch) = cluster.stable_leader().await;
    let leader = cluster.number_of(&elected);
    let absent = (leader + 1) % 3;
    cluster.kill(absent).await;
    let index = write(&elected, epoch, commands()).await;
    wait_for_compaction(&elected).await;
    let (caught_up, until) = watch::channel(false);
    let background_writes = tokio::spawn({
        let elected = Arc::clone(&elected);
        async move {
            let mut last = index;
            while !*until.borrow() {
                last = write(&elected, epoch, BATCH).await;
            }
            last
        }
    });
    cluster.restart(absent).await;
    let new = cluster.add().await;
    cluster.disable_elections();
    for number in [absent, new] {
        tokio::time::timeout(TIMEOUT, cluster.store(number).wait_applied(index))
            .await
            .expect("the master must catch up");
        assert!(cluster.state_generation(number) > 1, "{number} caught up without a snapshot");
    }
    caught_up.send_replace(true);
    let last = background_writes.await.unwrap();
    for number in [absent, new] {
        tokio::time::timeout(TIMEOUT, cluster.store(number).wait_applied(last)).await.expect("the master must keep up");
    }
    let value = |store: &ReplicatedStore| store.view().unwrap().get(b"key/3").unwrap();
    assert_eq!(value(&cluster.store(absent)), value(&elected));
    assert_eq!(value(&cluster.store(new)), value(&elected));
    cluster.wait_for_voters(leader, 4).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn interrupted_snapshot_transfer_is_cleaned_up_and_retried() {
    let mut cluster = Cluster::start_with(3, SMALL_LOG, LONG_LEASE).await;
    let (elected, epoch) = cluster.stable_leader().await;
    let leader = cluster.number_of(&elected);
    let absent = (leader + 1) % 3;
    cluster.kill(absent).await;
    let index = write(&elected, epoch, 3000).await;
    let (pieces, stream) = mpsc::channel(4);
    let files = vec![wire::SnapshotFile { name: "half".to_owned(), size_bytes: 2 << 20, crc32c: 0 }];
    cluster.restart(absent).await;
    cluster.disable_elections();
    let header = wire::SnapshotHeader { header: Some(cluster.header(leader, absent)), files, ..Default::default() };
    for piece in [Piece::Header(header), Piece::Data(vec![0; 1 << 20].into())] {
        pieces.send(wire::SnapshotPiece { piece: Some(piece) }).await.unwrap();
    }
    let mut client = cluster.client(absent);
    let broken = tokio::spawn(async move { client.install_snapshot(ReceiverStream::new(stream)).await });
    drop(pieces);
    let broken = broken.await.unwrap().unwrap_err();
    assert!(matches!(broken.code(), tonic::Code::InvalidArgument | tonic::Code::Unavailable), "{broken}");
    tokio::time::timeout(TIMEOUT, cluster.store(absent).wait_applied(index)).await.expect("the master must catch up");
    let left = || std::fs::read_dir(cluster.dir(absent).join("incoming")).unwrap().map(|entry| entry.unwrap().path());
    assert!(left().all(|path| !path.join("half").exists()), "the interrupted transfer left files behind");
}
