//! Tests that inject a store failure at each step of a write.

use std::time::Duration;

use cairn_client::ClientError;
use nix::errno::Errno;

use super::kernel::{APPEND, Kernel, ROW, TRUNCATE, WRITE, pattern};
use crate::filesystem::testing::Call;

fn no_space() -> ClientError {
    ClientError::NoSpace { why: "node-1 is full".to_owned() }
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
            assert_eq!(kernel.open(name, mode).await.unwrap_err().errno(), errno, "{name}");
        }
    }
    assert!(kernel.store.all_faults_triggered());
    assert_eq!(kernel.list().await.unwrap(), ["old"]);
    assert_eq!(kernel.cat("old").await.unwrap(), b"old");
}

#[tokio::test]
async fn s21_failure_is_sticky_and_key_keeps_last_commit() {
    for (call, error, errno) in [
        (Call::WriteRow, no_space(), Errno::ENOSPC),
        (Call::Seal, no_space(), Errno::ENOSPC),
        (Call::Commit, no_space(), Errno::ENOSPC),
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
async fn s21_failed_row_write_is_reported_to_writer() {
    let kernel = Kernel::new();
    let handle = kernel.open("f", WRITE).await.unwrap();
    kernel.write(handle, 0, &pattern(ROW, 1)).await.unwrap();
    kernel.store.fail_next(Call::WriteRow, no_space());
    assert_eq!(kernel.write(handle, ROW as u64, &pattern(ROW, 2)).await.unwrap_err().errno(), Errno::ENOSPC);
    assert_eq!(kernel.close(handle).await.unwrap_err().errno(), Errno::ENOSPC);
    assert_eq!(kernel.committed_data("f"), None);
    assert_eq!(kernel.list().await.unwrap(), [""; 0]);
}

#[tokio::test]
async fn s21_failed_second_commit_keeps_first() {
    let kernel = Kernel::new();
    let handle = kernel.open("f", WRITE).await.unwrap();
    kernel.write(handle, 0, b"first").await.unwrap();
    kernel.flush(handle).await.unwrap();
    kernel.store.fail_next(Call::Begin, no_space());
    kernel.write(handle, 5, b" second").await.unwrap();
    assert_eq!(kernel.close(handle).await.unwrap_err().errno(), Errno::ENOSPC);
    assert_eq!(kernel.cat("f").await.unwrap(), b"first");
}

#[tokio::test]
async fn s20_file_is_listed_as_lost_when_commit_at_release_fails() {
    let kernel = Kernel::new();
    let handle = kernel.open("f", WRITE).await.unwrap();
    kernel.write(handle, 0, b"lost").await.unwrap();
    kernel.store.fail_next(Call::Commit, no_space());
    kernel.files.release(handle).await.unwrap();
    let lost = kernel.files.lost_files();
    assert_eq!(lost.len(), 1);
    assert_eq!((lost[0].key.as_str(), lost[0].error.errno()), ("f", Errno::ENOSPC));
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
