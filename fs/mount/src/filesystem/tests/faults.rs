//! Tests that inject a store failure at each step of a write.

use std::time::Duration;

use cairn_client::ClientError;
use nix::errno::Errno;
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};

use super::kernel::{APPEND, Kernel, READ, ROW, TRUNCATE, WRITE, pattern};
use crate::filesystem::testing::Call;

fn no_space() -> ClientError {
    ClientError::NoSpace { why: "node-1 is full".to_owned() }
}

fn damaged() -> ClientError {
    ClientError::Protocol { peer: "node-1".to_owned(), why: "a damaged response".to_owned() }
}

fn unknown() -> ClientError {
    ClientError::OutcomeUnknown { what: "commit", why: "no answer".to_owned() }
}

#[tokio::test]
async fn s05_open_for_writing_fails_without_space_masters_or_nodes() {
    let kernel = Kernel::new();
    kernel.store.put("old", b"old");
    let unreachable = || ClientError::Unreachable { what: "open", masters: "a".into(), why: "refused".into() };
    let too_few = || ClientError::TooFewNodes { needed: "5".into(), serving: "4".into(), missing: "node-1".into() };
    for (error, errno) in
        [(no_space(), Errno::ENOSPC), (unreachable(), Errno::EHOSTUNREACH), (too_few(), Errno::EHOSTUNREACH)]
    {
        for (name, mode) in [("new", WRITE), ("old", TRUNCATE), ("old", APPEND)] {
            kernel.store.fail_next(Call::Begin, error.clone());
            let opened = kernel.open(name, mode).await;
            if let (Ok(&handle), "old", Errno::ENOSPC) = (opened.as_ref(), name, errno) {
                kernel.store.fail_next(Call::Begin, error.clone());
                assert_eq!(kernel.write(handle, 0, b"new").await.unwrap_err().errno(), errno);
                kernel.files.release(handle).await.unwrap();
            } else {
                assert_eq!(opened.unwrap_err().errno(), errno, "{name}");
            }
        }
    }
    assert!(kernel.store.all_faults_triggered());
    assert_eq!(kernel.list().await.unwrap(), ["old"]);
    assert_eq!(kernel.cat("old").await.unwrap(), b"old");
}

#[tokio::test]
async fn s93_loss_is_sticky_and_key_keeps_last_commit() {
    for (call, error, errno) in [
        (Call::WriteRow, damaged(), Errno::EIO),
        (Call::Seal, damaged(), Errno::EIO),
        (Call::Commit, damaged(), Errno::EIO),
        (Call::Commit, unknown(), Errno::ETIMEDOUT),
    ] {
        let kernel = Kernel::new();
        kernel.store.put("f", b"old");
        let handle = kernel.open("f", TRUNCATE).await.unwrap();
        kernel.write(handle, 0, b"first").await.unwrap();
        kernel.store.fail_next(call, error);
        assert_eq!(kernel.flush(handle).await.unwrap_err().errno(), errno, "{call:?}");
        assert!(kernel.store.all_faults_triggered());
        assert_eq!(kernel.write(handle, 0, b"again").await.unwrap_err().errno(), errno, "{call:?}");
        assert_eq!(kernel.flush(handle).await.unwrap_err().errno(), errno, "{call:?}");
        assert_eq!(kernel.files.sync(handle).await.unwrap_err().errno(), errno, "{call:?}");
        // The name resolves to the last commit, and the file can be written again.
        assert_eq!(kernel.cat("f").await.unwrap(), b"old", "{call:?}");
        kernel.put("f", b"anew").await.unwrap();
        kernel.files.release(handle).await.unwrap();
        assert_eq!(kernel.committed_data("f").unwrap(), b"anew", "{call:?}");
        assert_eq!(kernel.store.open_segments(), 0, "{call:?}");
    }
}

#[tokio::test]
async fn s21_lack_of_space_at_any_step_fails_one_call_and_loses_nothing() {
    for seed in 0..60 {
        let (kernel, mut random) = (Kernel::new(), SmallRng::seed_from_u64(seed));
        let (handle, mut expected) = (kernel.open("f", WRITE).await.unwrap(), Vec::new());
        for step in 0..30 {
            if kernel.store.all_faults_triggered() {
                let calls = [Call::Begin, Call::MakeRoom, Call::WriteRow, Call::Seal, Call::Commit, Call::Save];
                kernel.store.fail_next(calls[random.random_range(0..calls.len())], no_space());
            }
            match random.random_range(0..5) {
                0 if kernel.files.sync(handle).await.is_ok() => {
                    assert_eq!(kernel.committed_data("f").unwrap(), expected);
                }
                0 => {}
                1 => kernel.files.save_open_files().await,
                _ => {
                    let offset = random.random_range(0..=expected.len() + ROW);
                    let data = pattern(random.random_range(1..3 * ROW), step);
                    while let Err(error) = kernel.write(handle, offset as u64, &data).await {
                        assert_eq!(error.errno(), Errno::ENOSPC);
                    }
                    expected.resize(expected.len().max(offset + data.len()), 0);
                    expected[offset..offset + data.len()].copy_from_slice(&data);
                }
            }
            assert_eq!(kernel.read(handle).await.unwrap(), expected, "seed {seed}, step {step}");
        }
        if kernel.files.sync(handle).await.is_err() {
            kernel.files.sync(handle).await.unwrap();
        }
        assert_eq!(kernel.committed_data("f").unwrap(), expected, "seed {seed}");
    }
}

#[tokio::test(start_paused = true)]
async fn s21_closed_file_keeps_its_data_until_there_is_space() {
    let kernel = Kernel::new();
    let (handle, files) = (kernel.open("f", WRITE).await.unwrap(), kernel.files.clone());
    tokio::spawn(async move { files.store_periodically().await });
    kernel.write(handle, 0, b"accepted").await.unwrap();
    (0..3).for_each(|_| kernel.store.fail_next(Call::Commit, no_space()));
    assert_eq!(kernel.close(handle).await.unwrap_err().errno(), Errno::ENOSPC);
    assert_eq!((kernel.committed_data("f"), kernel.cat("f").await.unwrap()), (None, b"accepted".into()));
    tokio::time::sleep(Duration::from_secs(7)).await;
    assert_eq!((kernel.committed_data("f").unwrap(), kernel.files.lost_files()), (b"accepted".into(), vec![]));
}

#[tokio::test(start_paused = true)]
async fn s21_unmount_waits_for_the_space_of_a_closed_file() {
    let kernel = Kernel::new();
    let handle = kernel.open("f", WRITE).await.unwrap();
    kernel.write(handle, 0, b"accepted").await.unwrap();
    (0..4).for_each(|_| kernel.store.fail_next(Call::Commit, no_space()));
    kernel.close(handle).await.unwrap_err();
    assert_eq!(
        (kernel.files.drain(true).await.lost, kernel.committed_data("f").unwrap()),
        (vec![], b"accepted".into())
    );
}

#[tokio::test]
async fn s21_appends_outlast_a_lack_of_space_while_they_are_reapplied() {
    let kernel = Kernel::new();
    kernel.store.put("log", b"1");
    let (handle, data) = (kernel.open("log", APPEND).await.unwrap(), pattern(3 * ROW, 1));
    kernel.write(handle, 1, &data).await.unwrap();
    kernel.store.put("log", b"12");
    kernel.store.fail_next(Call::Begin, no_space());
    assert_eq!(kernel.flush(handle).await.unwrap_err().errno(), Errno::ENOSPC);
    kernel.close(handle).await.unwrap();
    assert_eq!(kernel.committed_data("log").unwrap(), [b"12", &data[..]].concat());
}

#[tokio::test]
async fn s93_loss_fails_the_sync_of_each_later_handle_until_one_has_reported_it() {
    let kernel = Kernel::new();
    kernel.store.put("f", b"old");
    let writer = kernel.open("f", WRITE).await.unwrap();
    kernel.write(writer, 0, b"lost").await.unwrap();
    kernel.store.fail_next(Call::Commit, damaged());
    kernel.files.release(writer).await.unwrap();
    for handle in [kernel.open("f", READ).await.unwrap(), kernel.open("f", WRITE).await.unwrap()] {
        assert_eq!(kernel.files.sync(handle).await.unwrap_err().errno(), Errno::EIO);
        kernel.files.sync(handle).await.unwrap();
    }
    kernel.files.sync(kernel.open("f", WRITE).await.unwrap()).await.unwrap();
}

#[tokio::test]
async fn s20_file_is_listed_as_lost_when_commit_at_release_fails() {
    let kernel = Kernel::new();
    let handle = kernel.open("f", WRITE).await.unwrap();
    kernel.write(handle, 0, b"lost").await.unwrap();
    kernel.store.fail_next(Call::Commit, damaged());
    kernel.files.release(handle).await.unwrap();
    let lost = kernel.files.lost_files();
    assert_eq!(lost.len(), 1);
    assert_eq!((lost[0].key.as_str(), lost[0].error.errno()), ("f", Errno::EIO));
    assert_eq!(kernel.files.drain(false).await.lost, lost);
}

#[tokio::test]
async fn s22_commit_without_response_is_all_or_nothing() {
    for arrives in [false, true] {
        let kernel = Kernel::new();
        kernel.store.put("f", b"old");
        let handle = kernel.open("f", TRUNCATE).await.unwrap();
        let bytes = pattern(2 * ROW + 5, 1);
        kernel.write(handle, 0, &bytes).await.unwrap();
        if arrives {
            kernel.store.lose_next_commit_response(unknown());
        } else {
            kernel.store.fail_next(Call::Commit, unknown());
        }
        assert_eq!(kernel.close(handle).await.unwrap_err().errno(), Errno::ETIMEDOUT);
        assert!(kernel.store.all_faults_triggered());
        let expected = if arrives { &bytes[..] } else { b"old" };
        assert_eq!(kernel.committed_data("f").unwrap(), expected);
        assert_eq!(kernel.cat("f").await.unwrap(), expected);
    }
}

#[tokio::test]
async fn failed_read_does_not_fail_session() {
    let kernel = Kernel::new();
    kernel.store.put("f", &pattern(2 * ROW, 1));
    let handle = kernel.open("f", APPEND).await.unwrap();
    kernel.store.fail_next(Call::Read, no_space());
    kernel.read(handle).await.unwrap_err();
    kernel.write(handle, 0, b"end").await.unwrap();
    kernel.close(handle).await.unwrap();
    assert_eq!(kernel.committed_data("f").unwrap(), [&pattern(2 * ROW, 1)[..], b"end"].concat());
}

#[tokio::test]
async fn failed_unlink_leaves_file_unchanged() {
    let kernel = Kernel::new();
    kernel.store.put("f", b"old");
    let handle = kernel.open("f", APPEND).await.unwrap();
    kernel.store.fail_next(Call::Delete, no_space());
    kernel.unlink("f").await.unwrap_err();
    kernel.write(handle, 0, b"er").await.unwrap();
    kernel.close(handle).await.unwrap();
    assert_eq!(kernel.committed_data("f").unwrap(), b"older");
}

/// The nodes may have restarted since the open, and would then refuse the original segment.
#[tokio::test(start_paused = true)]
async fn a_file_that_is_written_long_after_its_open_gets_a_new_segment() {
    let kernel = Kernel::new();
    kernel.store.put("f", b"old");
    let handle = kernel.open("f", APPEND).await.unwrap();
    let begun = kernel.store.calls(Call::Begin);
    tokio::time::advance(Duration::from_mins(1)).await;
    kernel.write(handle, 0, b"er").await.unwrap();
    kernel.close(handle).await.unwrap();
    assert_eq!(kernel.store.calls(Call::Begin), begun + 1);
    assert_eq!(kernel.committed_data("f").unwrap(), b"older");
    assert_eq!(kernel.store.open_segments(), 0);
}

#[tokio::test(start_paused = true)]
async fn s26_an_unlinked_file_can_be_written_long_after_its_open() {
    let kernel = Kernel::new();
    kernel.store.put("f", b"old");
    let handle = kernel.open("f", APPEND).await.unwrap();
    kernel.unlink("f").await.unwrap();
    tokio::time::advance(Duration::from_mins(1)).await;
    kernel.write(handle, 0, &pattern(2 * ROW, 1)).await.unwrap();
    assert_eq!(kernel.read(handle).await.unwrap(), [b"old", &pattern(2 * ROW, 1)[..]].concat());
    kernel.close(handle).await.unwrap();
    assert_eq!(kernel.store.open_segments(), 0);
}
