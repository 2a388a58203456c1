//! Tests of operations that time out while the masters do not respond.

use std::ffi::OsStr;
use std::task::Poll;

use futures_util::poll;
use tokio_util::sync::CancellationToken;

use super::kernel::{APPEND, CALLER, Kernel, READ, ROW, TRUNCATE, WRITE, pattern};
use crate::filesystem::testing::Call;
use crate::filesystem::{AttributeChange, FsError, run_for_caller};

/// Runs `operation`, lets `completed_requests` store requests complete, and delays the next request until the caller
/// has timed out. Returns the delayed call and the operation's result, or `None` if the operation needed no further
/// request.
async fn run_with_timeout<T>(
    kernel: &Kernel,
    completed_requests: usize,
    operation: impl Future<Output = Result<T, FsError>>,
) -> Option<(Call, Result<T, FsError>)> {
    let timed_out = CancellationToken::new();
    kernel.store.pause_after(completed_requests);
    let mut operation = Box::pin(run_for_caller(timed_out.clone(), operation));
    let halted = loop {
        if let Poll::Ready(ended) = poll!(operation.as_mut()) {
            kernel.store.resume();
            assert!(ended.is_ok(), "the operation must succeed if no request is delayed");
            return None;
        }
        if let Some(halted) = kernel.store.paused_call() {
            break halted;
        }
        tokio::task::yield_now().await;
    };
    timed_out.cancel();
    // The operation sees the cancellation before the store responds.
    let ended = poll!(operation.as_mut());
    kernel.store.resume();
    let ended = if let Poll::Ready(ended) = ended { ended } else { operation.await };
    Some((halted, ended))
}

/// The visible state of the files, and the resources that an operation could leak.
#[derive(Debug, PartialEq)]
struct VisibleState {
    files: Vec<(String, Vec<u8>)>,
    mode: u32,
    here: Vec<String>,
    inodes: usize,
    open_segments: usize,
}

async fn visible_state(kernel: &Kernel) -> VisibleState {
    let keys = kernel.store.keys();
    VisibleState {
        files: keys.iter().map(|key| (key.clone(), kernel.committed_data(key).unwrap())).collect(),
        mode: kernel.store.attributes("f").unwrap().mode,
        here: kernel.list().await.unwrap(),
        inodes: kernel.files.inode_count(),
        open_segments: kernel.store.open_segments(),
    }
}

/// Delays each store request of `operation` in turn, and checks that the timed-out operation has no effect.
async fn check<T>(what: &str, operation: impl AsyncFn(&Kernel) -> Result<T, FsError>) {
    for completed_requests in 0.. {
        let kernel = Kernel::new();
        kernel.store.put("f", b"precious");
        kernel.store.put("g", b"other");
        let before = visible_state(&kernel).await;
        let Some((halted, ended)) = run_with_timeout(&kernel, completed_requests, operation(&kernel)).await else {
            assert!(completed_requests > 0, "{what} must send a request to the store");
            return;
        };
        // A commit in flight is never cancelled, so its outcome is unknown.
        if !matches!(halted, Call::WriteRow | Call::Seal | Call::Commit) {
            assert_eq!(ended.err(), Some(FsError::Abandoned), "{what}, {halted:?}");
            assert_eq!(visible_state(&kernel).await, before, "{what}, {halted:?}");
        }
    }
}

/// Sends a single SETATTR request. `LookAgain` counts as success, because the change has been made by then.
async fn change_once(kernel: &Kernel, change: AttributeChange) -> Result<(), FsError> {
    let file = kernel.files.lookup(OsStr::new("f"), CALLER).await?;
    let changed = kernel.files.change(file.inode, change).await;
    kernel.files.forget(file.inode, 1);
    match changed {
        Ok(_) | Err(FsError::LookAgain) => Ok(()),
        Err(error) => Err(error),
    }
}

#[tokio::test]
async fn s60_operation_reported_as_failed_is_not_applied_later() {
    for mode in [READ, WRITE, APPEND, TRUNCATE] {
        check(&format!("{mode:?}"), async |kernel| kernel.open("f", mode).await).await;
    }
    let size = |size_bytes| AttributeChange { size_bytes: Some(size_bytes), ..AttributeChange::default() };
    let mode = AttributeChange { mode: Some(0o400), ..AttributeChange::default() };
    for change in [size(0), size(3), size(20), mode] {
        check(&format!("{change:?}"), async |kernel| change_once(kernel, change).await).await;
    }
    check("creating", async |kernel| kernel.files.create(OsStr::new("new"), 0o644, (0, 0), WRITE).await).await;
    check("unlinking", async |kernel| kernel.unlink("f").await).await;
    check("renaming", async |kernel| kernel.rename("f", "g").await).await;
}

#[tokio::test]
async fn s60_timed_out_truncate_leaves_open_file_unchanged() {
    let kernel = Kernel::new();
    let log = kernel.open("log", APPEND).await.unwrap();
    kernel.write(log, 0, b"precious").await.unwrap();
    kernel.files.sync(log).await.unwrap();
    run_with_timeout(&kernel, 0, kernel.open("log", TRUNCATE)).await.unwrap().1.unwrap_err();
    run_with_timeout(&kernel, 0, kernel.truncate("log", 3)).await.unwrap().1.unwrap_err();
    assert_eq!(kernel.read(log).await.unwrap(), b"precious");
    kernel.write(log, 0, b" more").await.unwrap();
    kernel.close(log).await.unwrap();
    assert_eq!(kernel.committed_data("log").unwrap(), b"precious more");
    assert_eq!(kernel.store.open_segments(), 0);
}

#[tokio::test]
async fn s60_timeout_while_reading_rows_for_truncate_leaves_file_intact() {
    let kernel = Kernel::new();
    let (log, bytes) = (kernel.open("log", WRITE).await.unwrap(), pattern(3 * ROW, 1));
    kernel.write(log, 0, &bytes).await.unwrap();
    kernel.files.sync(log).await.unwrap();
    let (halted, ended) = run_with_timeout(&kernel, 1, kernel.truncate("log", 3)).await.unwrap();
    assert_eq!((halted, ended), (Call::Read, Err(FsError::Abandoned)));
    kernel.close(log).await.unwrap();
    assert_eq!(kernel.committed_data("log").unwrap(), bytes);
}
