//! Tests of the short rows of logs and databases. The fake store verifies the layout and the digest of every commit.

use cairn_client::{ClientError, log_layout};
use cairn_codec::Layout;

use super::kernel::{APPEND, Kernel, WRITE, pattern};
use crate::filesystem::FileSystemOptions;
use crate::filesystem::testing::{Call, FakeStore};

const RECORD: usize = 4096;

/// A file that is open for appending, and its expected contents.
struct Log {
    kernel: Kernel,
    handle: u64,
    bytes: Vec<u8>,
}

impl Log {
    async fn open(size_bytes: usize) -> Self {
        let kernel = Kernel::on(FakeStore::new(Layout::DEFAULT), FileSystemOptions::default());
        let bytes = pattern(size_bytes, 1);
        kernel.store.put("log", &bytes);
        Self { handle: kernel.open("log", APPEND).await.unwrap(), kernel, bytes }
    }

    async fn write(&mut self, length: usize) {
        let record = pattern(length, u8::try_from(self.bytes.len() % 251).unwrap());
        self.kernel.write(self.handle, 0, &record).await.unwrap();
        self.bytes.extend(record);
    }

    async fn append(&mut self, count: usize, length: usize) {
        for _ in 0..count {
            self.write(length).await;
            self.kernel.files.sync(self.handle).await.unwrap();
        }
        assert!(self.kernel.committed_data("log").unwrap() == self.bytes);
    }

    /// Commits a change of the header and of one other page, as a database does.
    async fn update(&mut self, handle: u64, number: usize) {
        for offset in [0, (1 + number * 97 % (self.bytes.len() / RECORD - 1)) * RECORD] {
            let page = pattern(RECORD, u8::try_from(number % 251).unwrap());
            self.kernel.write(handle, offset as u64, &page).await.unwrap();
            self.bytes[offset..offset + RECORD].copy_from_slice(&page);
        }
        self.kernel.files.sync(handle).await.unwrap();
    }

    /// Returns a file of 2 MiB that updates have given short rows, and its handle for them.
    async fn database() -> (Self, u64) {
        let mut file = Self::open(2 << 20).await;
        let handle = file.kernel.open("log", WRITE).await.unwrap();
        for number in 0..8 {
            assert!(number > 4 || !file.has_short_rows(), "the updates have not cost as much as a copy");
            file.update(handle, number).await;
        }
        assert!(file.has_short_rows());
        (file, handle)
    }

    fn has_short_rows(&self) -> bool {
        let short = log_layout(&Layout::DEFAULT).unwrap();
        let extents = self.kernel.store.extents("log");
        let rows: u64 = extents.iter().map(|extent| extent.rows).sum();
        rows == short.row_count(self.bytes.len() as u64)
    }
}

#[tokio::test]
async fn s112_small_appends_get_short_rows_and_merge_them_from_memory() {
    let mut log = Log::open(0).await;
    log.append(80, RECORD).await;
    assert!(log.has_short_rows());
    let reads = log.kernel.store.calls(Call::Read);
    log.append(200, RECORD).await;
    assert_eq!(log.kernel.store.calls(Call::Read), reads);
    assert!(log.kernel.store.extents("log").len() <= 20);
    log.kernel.close(log.handle).await.unwrap();
    assert_eq!(log.kernel.store.open_segments(), 0);
}

#[tokio::test]
async fn s112_file_that_is_opened_for_each_append_becomes_a_log() {
    let mut log = Log::open(0).await;
    for _ in 0..12 {
        log.append(1, 5000).await;
        log.kernel.close(log.handle).await.unwrap();
        log.handle = log.kernel.open("log", APPEND).await.unwrap();
    }
    assert!(log.has_short_rows());
}

#[tokio::test]
async fn s112_larger_file_is_copied_only_after_its_appends_have_cost_as_much() {
    let mut log = Log::open(2 << 20).await;
    log.append(20, RECORD).await;
    assert!(!log.has_short_rows());
    log.append(20, RECORD).await;
    assert!(log.has_short_rows());
}

#[tokio::test]
async fn s112_large_appends_and_overwrites_keep_the_layout() {
    let mut log = Log::open(0).await;
    log.append(10, 50_000).await;
    let handle = log.kernel.open("log", WRITE).await.unwrap();
    for _ in 0..10 {
        log.kernel.write(handle, 0, &log.bytes[..50_000]).await.unwrap();
        log.append(1, RECORD).await;
    }
    assert!(!log.has_short_rows());
}

#[tokio::test]
async fn s112_single_overwrite_keeps_the_layout() {
    let mut journal = Log::open(100_000).await;
    let handle = journal.kernel.open("log", WRITE).await.unwrap();
    journal.update(handle, 0).await;
    assert!(!journal.has_short_rows());
}

#[tokio::test]
async fn s112_small_overwrites_store_only_their_short_rows_and_rarely_open_the_blob() {
    let (mut file, handle) = Log::database().await;
    let calls = |file: &Log| [Call::WriteRow, Call::Open].map(|call| file.kernel.store.calls(call));
    let before = calls(&file);
    // These write more than the bulk that ends short rows.
    for number in 8..208 {
        file.update(handle, number).await;
    }
    let [rows, opens] = [0, 1].map(|index| calls(&file)[index] - before[index]);
    assert!(rows <= 400 && opens <= 10, "{rows} rows, {opens} opens");
    assert!(file.has_short_rows() && file.kernel.committed_data("log").unwrap() == file.bytes);
    file.kernel.write(handle, 0, &file.bytes).await.unwrap();
    file.append(1, 1).await;
    assert!(!file.has_short_rows());
}

#[tokio::test]
async fn s112_overwrite_of_a_replaced_file_never_replaces_the_later_version() {
    for updates in 0..10 {
        let mut file = Log::open(2 << 20).await;
        let handle = file.kernel.open("log", WRITE).await.unwrap();
        for number in 0..updates {
            file.update(handle, number).await;
        }
        file.kernel.store.put("log", b"theirs");
        let written = file.kernel.write(handle, 1 << 20, b"mine").await;
        assert!(written.is_err() || file.kernel.files.sync(handle).await.is_err(), "after {updates} updates");
        assert_eq!(file.kernel.committed_data("log").unwrap(), b"theirs");
    }
}

#[tokio::test]
async fn s112_log_that_is_written_in_bulk_gets_ordinary_rows_again() {
    for (count, length) in [(1, 3 << 20), (30, 100_000)] {
        let mut log = Log::open(0).await;
        log.append(20, RECORD).await;
        log.append(count, length).await;
        assert!(!log.has_short_rows());
    }
}

#[tokio::test]
async fn s112_small_write_after_a_large_one_is_no_small_append() {
    let mut log = Log::open(0).await;
    log.append(20, RECORD).await;
    log.write(1 << 20).await;
    log.append(1, RECORD).await;
    assert!(!log.has_short_rows());
}

#[tokio::test]
async fn s112_failed_change_of_the_layout_does_not_fail_the_append() {
    for call in [Call::Begin, Call::WriteRow] {
        let mut log = Log::open(0).await;
        log.append(8, RECORD).await;
        log.kernel.store.fail_next(call, ClientError::NoSpace { why: "injected".to_owned() });
        log.append(10, RECORD).await;
        assert!(log.kernel.store.all_faults_triggered() && !log.has_short_rows());
    }
}

#[tokio::test]
async fn s67_s112_append_that_changes_the_layout_is_reapplied_after_a_conflict() {
    let mut log = Log::open(0).await;
    log.append(8, RECORD).await;
    log.write(RECORD).await;
    let other = log.kernel.other_mount();
    let theirs = other.open("log", APPEND).await.unwrap();
    other.write(theirs, 0, &vec![7; 20_000]).await.unwrap();
    other.close(theirs).await.unwrap();
    log.bytes.splice(8 * RECORD..8 * RECORD, vec![7; 20_000]);
    log.append(3, RECORD).await;
    assert!(log.has_short_rows());
}
