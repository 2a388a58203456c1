//! Tests of files that are written in many places. The fake store verifies the digest of every commit.

use cairn_codec::Layout;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::kernel::{CELL_BYTES, Kernel, ROW, WRITE, pattern};
use crate::filesystem::FileSystemOptions;
use crate::filesystem::testing::{Call, FakeStore};

const PIECE: usize = ROW / 4;

fn with_memory_for(rows: usize) -> Kernel {
    let options = FileSystemOptions { row_memory_bytes: rows * ROW, ..FileSystemOptions::default() };
    Kernel::on(FakeStore::new(Layout::new(2, 1, CELL_BYTES, 1 << 20).unwrap()), options)
}

/// Writes ranges of `rows` rows in turn, and returns the number of rows that the mount sent meanwhile.
async fn write_ranges(kernel: &Kernel, ranges: usize, rows: usize) -> usize {
    let (bytes, before) = (pattern(ranges * rows * ROW, 1), kernel.store.calls(Call::WriteRow));
    let handle = kernel.open("f", WRITE).await.unwrap();
    for within in (0..rows * ROW).step_by(PIECE) {
        for at in (within..bytes.len()).step_by(rows * ROW) {
            kernel.write(handle, at as u64, &bytes[at..at + PIECE]).await.unwrap();
        }
    }
    kernel.close(handle).await.unwrap();
    assert!(kernel.committed_data("f").unwrap() == bytes);
    kernel.store.calls(Call::WriteRow) - before
}

#[tokio::test]
async fn s14_ranges_of_ten_times_the_budget_are_sent_once_and_in_runs() {
    let kernel = with_memory_for(64);
    assert_eq!(write_ranges(&kernel, 4, 160).await, 640);
    assert_eq!(kernel.store.calls(Call::ReadRow), 0);
    assert!(kernel.store.extents("f").len() <= 64);
}

#[tokio::test]
async fn s14_slightly_more_ranges_than_the_budget_holds_cost_little_more() {
    let sent = write_ranges(&with_memory_for(64), 70, 8).await;
    assert!(sent < 2 * 70 * 8, "{sent} rows");
}

#[tokio::test]
async fn s14_ascending_writes_with_gaps_form_one_extent() {
    let kernel = with_memory_for(8);
    let handle = kernel.open("f", WRITE).await.unwrap();
    for row in 0..100 {
        kernel.write(handle, (row * ROW) as u64, &pattern(ROW - row % 3, 1)).await.unwrap();
    }
    kernel.close(handle).await.unwrap();
    assert_eq!((kernel.store.calls(Call::WriteRow), kernel.store.extents("f").len()), (100, 1));
}

/// `zip` completes each member's header after its data.
#[tokio::test]
async fn s14_writer_that_returns_to_complete_rows_resends_only_the_first() {
    let kernel = with_memory_for(8);
    let handle = kernel.open("f", WRITE).await.unwrap();
    for at in (0..100 * ROW as u64).step_by(ROW) {
        kernel.write(handle, at, &pattern(ROW, 1)).await.unwrap();
        kernel.write(handle, at, b"header").await.unwrap();
    }
    kernel.close(handle).await.unwrap();
    assert_eq!((kernel.store.calls(Call::WriteRow), kernel.store.extents("f").len()), (101, 1));
}

#[tokio::test]
async fn s14_idle_file_yields_memory_to_a_busy_one() {
    let kernel = with_memory_for(1024);
    let (idle, piece) = (kernel.open("idle", WRITE).await.unwrap(), pattern(ROW - 1, 1));
    for row in 0..800 {
        kernel.write(idle, (row * ROW) as u64, &piece).await.unwrap();
    }
    let sent = write_ranges(&kernel, 300, 6).await;
    assert!(sent < 300 * 6 + 800, "{sent} rows");
}

#[tokio::test]
async fn s18_rows_that_each_commit_changes_are_read_once() {
    let kernel = Kernel::new();
    kernel.store.put("f", &pattern(9 * ROW, 1));
    let handle = kernel.open("f", WRITE).await.unwrap();
    for round in 0..5 {
        for row in [0, 4, 7] {
            kernel.write(handle, row * ROW as u64 + round, b"page").await.unwrap();
        }
        kernel.files.sync(handle).await.unwrap();
    }
    assert_eq!((kernel.store.calls(Call::Read), kernel.store.calls(Call::WriteRow)), (3, 15));
}

#[tokio::test]
async fn s14_thousand_scattered_writers_share_the_budget() {
    let (kernel, piece, mut handles) = (with_memory_for(64), pattern(PIECE, 1), Vec::new());
    for number in 0..1000 {
        handles.push(kernel.open(&format!("f{number}"), WRITE).await.unwrap());
    }
    for (written, handle) in (1..).zip(&handles) {
        for row in [3, 0, 2, 1] {
            kernel.write(*handle, row * ROW as u64, &piece).await.unwrap();
        }
        assert!((4 * written - kernel.store.calls(Call::WriteRow)) * PIECE <= 64 * ROW);
    }
    for handle in handles {
        kernel.close(handle).await.unwrap();
    }
}

#[tokio::test]
async fn s11_random_changes_of_many_rows_match_a_model_with_any_budget() {
    for (seed, rows) in (0..).zip([1, 2, 3, 5, 12, 100].repeat(2)) {
        let (kernel, mut random, mut model) = (with_memory_for(rows), StdRng::seed_from_u64(seed), Vec::new());
        let (handle, source) = (kernel.open("f", WRITE).await.unwrap(), pattern(4 * ROW, 1));
        for step in 0..1000 {
            let unit = [1, PIECE, ROW][random.random_range(0..3)];
            let at = random.random_range(0..model.len() + 3 * ROW) / unit * unit;
            let end = at + random.random_range(1..=ROW + PIECE).next_multiple_of(unit);
            let existing = at.min(model.len())..end.min(model.len());
            match random.random_range(0..60) {
                0 => {
                    kernel.truncate("f", at as u64).await.unwrap();
                    model.resize(at, 0);
                }
                1 => kernel.files.sync(handle).await.unwrap(),
                2..6 => {
                    assert!(kernel.files.punch(handle, at as u64..end as u64, true).await.unwrap());
                    model[existing].fill(0);
                }
                6..24 => {
                    let read = kernel.files.read(handle, at as u64, end - at).await.unwrap();
                    assert!(read == model[existing], "seed {seed}, step {step}");
                }
                _ => {
                    model.resize(model.len().max(end), 0);
                    model[at..end].copy_from_slice(&source[step..][..end - at]);
                    kernel.write(handle, at as u64, &model[at..end]).await.unwrap();
                }
            }
        }
        kernel.close(handle).await.unwrap();
        assert!(kernel.committed_data("f").unwrap() == model, "seed {seed}");
    }
}
