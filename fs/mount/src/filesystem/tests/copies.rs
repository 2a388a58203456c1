//! Tests of `copy_file_range`.

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::kernel::{Kernel, READ, ROW, TRUNCATE, WRITE, pattern};
use crate::filesystem::testing::Call;
use crate::filesystem::{CopyRange, SeekTarget};

const ROW_BYTES: u64 = ROW as u64;

async fn share(kernel: &Kernel, (from, to): (u64, u64), offset: u64, length: u64) -> Option<u64> {
    let range = CopyRange { from, from_offset: offset, to, to_offset: offset, length };
    kernel.files.copy(range, false).await.unwrap()
}

/// Commits the file `from`, which has holes at its start, in its middle and at its end.
async fn put_sparse(kernel: &Kernel) -> Vec<u8> {
    let handle = kernel.open("from", WRITE).await.unwrap();
    for (row, seed) in [(2, 1), (9, 2), (14, 3)] {
        kernel.write(handle, row * ROW_BYTES, &pattern(3 * ROW, seed)).await.unwrap();
    }
    kernel.truncate("from", 20 * ROW_BYTES + 5).await.unwrap();
    kernel.close(handle).await.unwrap();
    kernel.store.bytes("from").unwrap().to_vec()
}

#[tokio::test]
async fn s45_copy_in_several_calls_transfers_no_data() {
    for (skips_holes, sets_size_first) in [(false, false), (false, true), (true, false), (true, true)] {
        let kernel = Kernel::new();
        let size = put_sparse(&kernel).await.len() as u64;
        let before = kernel.store.calls(Call::WriteRow) + kernel.store.calls(Call::Read);
        let handles = (kernel.open("from", READ).await.unwrap(), kernel.open("to", TRUNCATE).await.unwrap());
        if sets_size_first {
            kernel.truncate("to", size).await.unwrap();
        }
        let mut at = 0;
        while at < size {
            if skips_holes {
                let Some(data) = kernel.files.seek(handles.0, at, SeekTarget::Data).await.unwrap() else { break };
                at = data;
            }
            at += share(&kernel, handles, at, 2 * ROW_BYTES + 100).await.unwrap();
        }
        kernel.truncate("to", size).await.unwrap();
        kernel.close(handles.1).await.unwrap();
        assert_eq!(kernel.store.calls(Call::WriteRow) + kernel.store.calls(Call::Read), before);
        assert_eq!(kernel.store.extents("to"), kernel.store.extents("from"));
    }
}

#[tokio::test]
async fn s45_copy_does_not_continue_with_another_file_or_past_data() {
    let kernel = Kernel::new();
    kernel.put("from", &pattern(4 * ROW, 1)).await.unwrap();
    kernel.put("other", &pattern(4 * ROW, 2)).await.unwrap();
    let (source, other) = (kernel.open("from", READ).await.unwrap(), kernel.open("other", READ).await.unwrap());
    let copy = kernel.open("to", TRUNCATE).await.unwrap();
    assert_eq!(share(&kernel, (source, copy), 1, u64::MAX).await, None);
    assert_eq!(share(&kernel, (source, copy), 0, ROW_BYTES - 1).await, None);
    assert_eq!(share(&kernel, (source, copy), 0, ROW_BYTES + 1).await, Some(ROW_BYTES));
    for (from, offset) in [(other, ROW_BYTES), (source, 0), (source, ROW_BYTES + 1), (source, 2 * ROW_BYTES)] {
        assert_eq!(share(&kernel, (from, copy), offset, u64::MAX).await, None);
    }
    kernel.close(copy).await.unwrap();
    assert_eq!(kernel.committed_data("to").unwrap(), pattern(4 * ROW, 1)[..ROW]);
}

/// The fake store verifies the digest of every commit.
#[tokio::test]
async fn s45_unfinished_copies_mix_with_other_changes() {
    for seed in 0..300 {
        let (kernel, mut random) = (Kernel::new(), StdRng::seed_from_u64(seed));
        let (source, mut model, mut copied) = (put_sparse(&kernel).await, Vec::<u8>::new(), 0_usize);
        let handles = (kernel.open("from", READ).await.unwrap(), kernel.open("to", TRUNCATE).await.unwrap());
        for _ in 0..10 {
            let at: usize = random.random_range(0..=model.len() + 10);
            match random.random_range(0..10) {
                0 => kernel.files.sync(handles.1).await.unwrap(),
                1 => {
                    kernel.truncate("to", at as u64).await.unwrap();
                    model.resize(at, 0);
                }
                2 if at < model.len() => {
                    let end = model.len().min(at + 3 * ROW);
                    assert!(kernel.files.punch(handles.1, at as u64..end as u64, true).await.unwrap());
                    model[at..end].fill(0);
                }
                2..5 => {
                    kernel.write(handles.1, at as u64, b"own").await.unwrap();
                    model.resize(model.len().max(at + 3), 0);
                    model[at..at + 3].copy_from_slice(b"own");
                }
                _ => {
                    let length = share(&kernel, handles, copied as u64, random.random_range(1..8 * ROW_BYTES)).await;
                    let end = copied + usize::try_from(length.unwrap_or(0)).unwrap();
                    if end > copied {
                        model.resize(model.len().max(end), 0);
                        model[copied..end].copy_from_slice(&source[copied..end]);
                    }
                    copied = end;
                }
            }
        }
        kernel.files.sync(handles.1).await.unwrap();
        assert!(kernel.committed_data("to").unwrap() == model, "seed {seed}");
    }
}

#[tokio::test]
async fn s45_whole_file_copy_transfers_no_data() {
    let kernel = Kernel::new();
    let bytes = pattern(5 * ROW + 17, 3);
    kernel.put("from", &bytes).await.unwrap();
    let before = kernel.store.calls(Call::WriteRow) + kernel.store.calls(Call::Read);
    kernel.cp("from", "to").await.unwrap();
    assert_eq!(kernel.store.calls(Call::WriteRow) + kernel.store.calls(Call::Read), before);
    assert_eq!(kernel.committed_data("to").unwrap(), bytes);
    kernel.unlink("from").await.unwrap();
    assert_eq!(kernel.other_mount().cat("to").await.unwrap(), bytes);
}

#[tokio::test]
async fn s45_writing_to_copy_leaves_source_unchanged() {
    let kernel = Kernel::new();
    let bytes = pattern(3 * ROW + 5, 1);
    kernel.put("from", &bytes).await.unwrap();
    let (source, copy) = (kernel.open("from", READ).await.unwrap(), kernel.open("to", TRUNCATE).await.unwrap());
    kernel.copy(source, copy).await.unwrap();
    kernel.close(source).await.unwrap();
    kernel.write(copy, bytes.len() as u64, b"more").await.unwrap();
    kernel.write(copy, 7, b"other").await.unwrap();
    kernel.close(copy).await.unwrap();
    let mut changed = [&bytes[..], b"more"].concat();
    changed[7..12].copy_from_slice(b"other");
    assert_eq!(kernel.committed_data("to").unwrap(), changed);
    assert_eq!(kernel.committed_data("from").unwrap(), bytes);
}

#[tokio::test]
async fn s45_a_copy_over_an_existing_file_replaces_it_at_the_commit() {
    let kernel = Kernel::new();
    kernel.put("from", b"new").await.unwrap();
    kernel.put("to", &pattern(2 * ROW, 9)).await.unwrap();
    let (source, copy) = (kernel.open("from", READ).await.unwrap(), kernel.open("to", TRUNCATE).await.unwrap());
    kernel.copy(source, copy).await.unwrap();
    assert_eq!(kernel.committed_data("to").unwrap(), pattern(2 * ROW, 9));
    assert_eq!(kernel.read(copy).await.unwrap(), b"new");
    kernel.close(copy).await.unwrap();
    kernel.close(source).await.unwrap();
    assert_eq!(kernel.committed_data("to").unwrap(), b"new");
}

#[tokio::test]
async fn s45_copy_from_uncommitted_source_or_onto_data_yields_source_bytes() {
    let kernel = Kernel::new();
    let (source, copy) = (kernel.open("from", WRITE).await.unwrap(), kernel.open("to", WRITE).await.unwrap());
    kernel.write(source, 0, b"uncommitted").await.unwrap();
    kernel.copy(source, copy).await.unwrap();
    kernel.flush(copy).await.unwrap();
    assert_eq!(kernel.committed_data("to").unwrap(), b"uncommitted");
    kernel.write(source, 0, b"UN").await.unwrap();
    kernel.flush(source).await.unwrap();
    kernel.copy(source, copy).await.unwrap();
    kernel.close(source).await.unwrap();
    kernel.close(copy).await.unwrap();
    assert_eq!(kernel.committed_data("to").unwrap(), b"UNcommitted");
}
