//! Tests of the Raft log's durability after crashes and its detection of damage.

use std::path::{Path, PathBuf};
use std::{fs, io};

use bytes::Bytes;
use cairn_proto::ids::{CommandId, MasterId};
use cairn_proto::wire;
use openraft::EntryPayload;
use openraft::storage::{IOFlushed, RaftLogReader, RaftLogStorage};
use openraft::type_config::TypeConfigExt;
use openraft::vote::RaftVote;
use openraft::vote::leader_id_adv::LeaderId;
use tempfile::TempDir;

use super::super::{Epoch, LogWriting, Operation, Proposal};
use super::convert::log_id_from_wire;
use super::entry_convert::encode_proposal;
use super::{Entry, LogId, LogStore, Types, Vote};

fn log_id(index: u64) -> LogId {
    log_id_from_wire(&wire::LogId { term: 1, master: 1, index })
}

fn entry(index: u64) -> Entry {
    entry_of(index, 1000)
}

fn entry_of(index: u64, size_bytes: usize) -> Entry {
    let value = Bytes::from(vec![b'x'; size_bytes]);
    let operations = vec![Operation::Put { key: Bytes::from_static(b"key"), value }];
    let (leader, epoch, id) = (MasterId::generate(), Epoch(1), CommandId::generate());
    let proposal = Proposal { leader, epoch, id, number: None, operations };
    Entry { log_id: log_id(index), payload: EntryPayload::Normal(encode_proposal(proposal)) }
}

/// Appends entries one by one and waits until each is durable.
async fn append(log: &mut LogStore, indexes: std::ops::Range<u64>) {
    for index in indexes {
        append_with(log, entry(index)).await;
    }
}

async fn append_with(log: &mut LogStore, entry: Entry) {
    let (flushed, durable) = tokio::sync::oneshot::channel();
    log.append([entry], signal(flushed)).await.unwrap();
    durable.await.unwrap().unwrap();
}

fn signal(done: tokio::sync::oneshot::Sender<io::Result<()>>) -> IOFlushed<Types> {
    let (sender, receiver) = <Types as TypeConfigExt>::oneshot();
    tokio::spawn(async move {
        let result = receiver.await.unwrap();
        done.send(result).unwrap();
    });
    IOFlushed::signal(sender)
}

async fn indexes(log: &mut LogStore) -> Vec<u64> {
    let entries = log.get_log_reader().await.try_get_log_entries(..).await.unwrap();
    entries.iter().map(|entry| entry.log_id.index).collect()
}

/// Copies the log's files as a crash would leave them, without the flush that closing performs.
fn crash_image(log: &LogStore, dir: &Path) -> TempDir {
    log.wait_for_tables();
    let image = tempfile::tempdir().unwrap();
    copy_below(dir, image.path());
    image
}

fn copy_below(from: &Path, to: &Path) {
    for file in fs::read_dir(from).unwrap().map(Result::unwrap) {
        let to = to.join(file.file_name());
        if file.file_type().unwrap().is_dir() {
            fs::create_dir(&to).unwrap();
            copy_below(&file.path(), &to);
        } else if let Err(error) = fs::copy(file.path(), to) {
            // RocksDB may delete an obsolete file during the copy.
            assert_eq!(error.kind(), io::ErrorKind::NotFound, "{}", file.path().display());
        }
    }
}

/// Returns the crash image of a log with the given number of entries.
async fn crashed_log(entries: u64) -> TempDir {
    let dir = tempfile::tempdir().unwrap();
    let mut log = LogStore::open(dir.path(), true, LogWriting::Thread).unwrap();
    append(&mut log, 0..entries).await;
    crash_image(&log, dir.path())
}

fn refusal(dir: &Path) -> String {
    LogStore::open(dir, false, LogWriting::Thread)
        .map(drop)
        .expect_err("a damaged or incomplete log was opened")
        .to_string()
}

fn journal_files(dir: &Path) -> Vec<PathBuf> {
    let mut files: Vec<_> = fs::read_dir(dir.join("journal")).unwrap().map(|file| file.unwrap().path()).collect();
    files.sort();
    files
}

/// Modifies the used part of the newest journal segment.
fn change_journal(dir: &Path, change: impl FnOnce(&mut [u8])) {
    let path = journal_files(dir).pop().unwrap();
    let mut bytes = fs::read(&path).unwrap();
    let end = bytes.iter().rposition(|byte| *byte != 0).unwrap() + 1;
    change(&mut bytes[..end]);
    fs::write(&path, bytes).unwrap();
}

#[tokio::test]
async fn durable_log_state_survives_reopening() {
    let dir = tempfile::tempdir().unwrap();
    let vote = Vote::from_leader_id(LeaderId { term: 7, node_id: 2 }, true);
    let mut log = LogStore::open(dir.path(), true, LogWriting::Thread).unwrap();
    append(&mut log, 0..20).await;
    log.save_vote(&vote).await.unwrap();
    log.truncate_after(Some(log_id(14))).await.unwrap();
    log.purge(log_id(4)).await.unwrap();
    append(&mut log, 15..17).await;
    log.save_committed(Some(log_id(10))).await.unwrap();
    drop(log);

    let mut log = LogStore::open(dir.path(), false, LogWriting::Thread).unwrap();
    assert_eq!(indexes(&mut log).await, (5..17).collect::<Vec<_>>());
    assert_eq!(log.get_log_reader().await.read_vote().await.unwrap(), Some(vote));
    assert_eq!(log.read_committed().await.unwrap(), Some(log_id(10)));
    let state = log.get_log_state().await.unwrap();
    assert_eq!((state.last_purged_log_id, state.last_log_id), (Some(log_id(4)), Some(log_id(16))));
    append(&mut log, 17..18).await;
}

#[tokio::test]
async fn purge_reclaims_disk_space() {
    let dir = tempfile::tempdir().unwrap();
    let mut log = LogStore::open(dir.path(), true, LogWriting::Thread).unwrap();
    for index in 0..40 {
        append_with(&mut log, entry_of(index, 1 << 20)).await;
    }
    assert!(journal_files(dir.path()).len() > 1);
    log.purge(log_id(37)).await.unwrap();
    log.tables().drop_purged(|| u64::MAX).unwrap();
    // Journal segments are released at the next purge.
    log.purge(log_id(38)).await.unwrap();
    assert_eq!(journal_files(dir.path()).len(), 1);

    let crashed = crash_image(&log, dir.path());
    let tables = fs::read_dir(crashed.path()).unwrap().map(Result::unwrap);
    let tables = tables.filter(|file| file.path().extension().is_some_and(|extension| extension == "sst"));
    let tables_bytes: u64 = tables.map(|file| file.metadata().unwrap().len()).sum();
    assert!(tables_bytes < 4 << 20, "{tables_bytes} bytes of tables for one entry of a MiB");
    let mut log = LogStore::open(crashed.path(), false, LogWriting::Thread).unwrap();
    assert_eq!(indexes(&mut log).await, [39]);
}

#[tokio::test]
async fn long_purge_survives_a_crash() {
    let (dir, last) = (tempfile::tempdir().unwrap(), super::log::RANGE_PURGE_ENTRIES);
    let mut log = LogStore::open(dir.path(), true, LogWriting::Thread).unwrap();
    log.append((0..last).map(|index| entry_of(index, 1)), IOFlushed::noop()).await.unwrap();
    append_with(&mut log, entry_of(last, 1)).await;
    log.purge(log_id(last - 1)).await.unwrap();
    let crashed = crash_image(&log, dir.path());
    let mut log = LogStore::open(crashed.path(), false, LogWriting::Thread).unwrap();
    assert_eq!(indexes(&mut log).await, [last]);
}

#[tokio::test]
async fn non_consecutive_append_is_refused() {
    let dir = tempfile::tempdir().unwrap();
    let mut log = LogStore::open(dir.path(), true, LogWriting::Thread).unwrap();
    append(&mut log, 0..3).await;
    for wrong in [2, 4] {
        log.append([entry(wrong)], IOFlushed::noop()).await.unwrap_err();
    }
    append(&mut log, 3..4).await;
    assert_eq!(indexes(&mut log).await, [0, 1, 2, 3]);
}

#[tokio::test]
async fn durable_log_state_survives_repeated_crashes_without_close() {
    let dir = tempfile::tempdir().unwrap();
    let vote = Vote::from_leader_id(LeaderId { term: 7, node_id: 2 }, true);
    let mut log = LogStore::open(dir.path(), true, LogWriting::Thread).unwrap();
    append(&mut log, 0..20).await;
    log.save_vote(&vote).await.unwrap();
    log.truncate_after(Some(log_id(14))).await.unwrap();
    log.purge(log_id(4)).await.unwrap();
    append(&mut log, 15..17).await;

    let mut image = crash_image(&log, dir.path());
    // Also crash repeatedly right after the replay.
    for _ in 0..3 {
        let mut log = LogStore::open(image.path(), false, LogWriting::Thread).unwrap();
        assert_eq!(indexes(&mut log).await, (5..17).collect::<Vec<_>>());
        assert_eq!(log.get_log_reader().await.read_vote().await.unwrap(), Some(vote));
        let state = log.get_log_state().await.unwrap();
        assert_eq!((state.last_purged_log_id, state.last_log_id), (Some(log_id(4)), Some(log_id(16))));
        image = crash_image(&log, image.path());
    }
}

#[tokio::test]
async fn journal_stays_bounded_and_survives_crashes() {
    let dir = tempfile::tempdir().unwrap();
    let mut log = LogStore::open(dir.path(), true, LogWriting::Thread).unwrap();
    for index in 0..120 {
        append_with(&mut log, entry_of(index, 1 << 20)).await;
        assert!(journal_files(dir.path()).len() <= 6, "{:?} after {index}", journal_files(dir.path()));
        if index % 30 == 29 {
            let image = crash_image(&log, dir.path());
            let mut log = LogStore::open(image.path(), false, LogWriting::Thread).unwrap();
            assert_eq!(indexes(&mut log).await, (0..=index).collect::<Vec<_>>());
            assert_eq!(journal_files(image.path()).len(), 1, "opening must flush all records to tables");
        }
    }
    let oldest = journal_files(dir.path()).remove(0);
    assert!(!oldest.ends_with("00000000000000000001"), "{}", oldest.display());
}

#[tokio::test]
async fn torn_last_record_is_accepted() {
    let image = crashed_log(20).await;
    change_journal(image.path(), |used| {
        let sector = (used.len() - 1) / 512 * 512;
        used[sector..].fill(0);
    });

    let mut log = LogStore::open(image.path(), false, LogWriting::Thread).unwrap();
    assert_eq!(indexes(&mut log).await, (0..19).collect::<Vec<_>>());
    append(&mut log, 19..21).await;
    let image = crash_image(&log, image.path());
    let mut log = LogStore::open(image.path(), false, LogWriting::Thread).unwrap();
    assert_eq!(indexes(&mut log).await, (0..21).collect::<Vec<_>>());
}

#[tokio::test]
async fn damage_before_the_last_record_is_refused() {
    let image = crashed_log(20).await;
    change_journal(image.path(), |used| used[used.len() / 2] ^= 0x40);

    let error = refusal(image.path());
    assert!(error.contains("is corrupt, but the later record"), "{error}");
}

#[tokio::test]
async fn legacy_log_is_upgraded_but_lost_journal_is_refused() {
    let dir = tempfile::tempdir().unwrap();
    let mut log = LogStore::open(dir.path(), true, LogWriting::Thread).unwrap();
    append(&mut log, 0..20).await;
    drop(log);
    fs::remove_dir_all(dir.path().join("journal")).unwrap();
    let error = refusal(dir.path());
    assert!(error.contains("of the journal in"), "{error}");

    // Simulate a log from a version without journal support.
    rocksdb::DB::open_default(dir.path()).unwrap().delete(b"j").unwrap();
    let mut log = LogStore::open(dir.path(), false, LogWriting::Thread).unwrap();
    append(&mut log, 20..22).await;
    let image = crash_image(&log, dir.path());
    let mut log = LogStore::open(image.path(), false, LogWriting::Thread).unwrap();
    assert_eq!(indexes(&mut log).await, (0..22).collect::<Vec<_>>());
}

#[tokio::test]
async fn journal_without_stored_position_is_refused() {
    let image = crashed_log(2).await;
    rocksdb::DB::open_default(image.path()).unwrap().delete(b"j").unwrap();
    let error = refusal(image.path());
    assert!(error.contains("no journal position"), "{error}");
}

#[tokio::test]
async fn undecodable_vote_or_entry_is_refused() {
    let damaged: [(&[u8], &[u8]); 3] = [
        (b"v", b"\xff\xff"),
        (b"e\x00\x00\x00\x00\x00\x00\x00\x02", b"\xff\xff"),
        (b"e\x00\x00\x00\x00\x00\x00\x00\x07", b"\xff\xff"),
    ];
    for (key, value) in damaged {
        let dir = tempfile::tempdir().unwrap();
        let mut log = LogStore::open(dir.path(), true, LogWriting::Thread).unwrap();
        append(&mut log, 0..3).await;
        drop(log);
        rocksdb::DB::open_default(dir.path()).unwrap().put(key, value).unwrap();
        let error = refusal(dir.path());
        assert!(error.contains("the Raft log is damaged"), "{error}");
    }
}

#[tokio::test]
async fn missing_log_is_not_recreated() {
    let dir = tempfile::tempdir().unwrap();
    LogStore::open(dir.path(), false, LogWriting::Thread).map(drop).unwrap_err();
}
