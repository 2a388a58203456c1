//! Operations whose callers are told that they failed while the masters do not answer.

use std::ffi::OsStr;
use std::pin::pin;
use std::task::Poll;

use futures_util::poll;
use tokio_util::sync::CancellationToken;

use super::kernel::{APPEND, CALLER, Kernel, READ, ROW, TRUNCATE, WRITE, pattern};
use crate::filesystem::fake_store::Call;
use crate::filesystem::{AttributeChange, FsError, run_for_caller};

/// Runs an operation of which so many requests to the store are answered, and the next one only after the caller was told
/// that it took too long. `None`: it needs no more requests. Says which request it was, too.
async fn late<T>(
    kernel: &Kernel,
    answered_requests: usize,
    operation: impl Future<Output = Result<T, FsError>>,
) -> Option<(Call, Result<T, FsError>)> {
    let answered = CancellationToken::new();
    kernel.store.halt_after(answered_requests);
    let mut operation = pin!(run_for_caller(answered.clone(), operation));
    let halted = loop {
        if let Poll::Ready(ended) = poll!(operation.as_mut()) {
            kernel.store.go_on();
            assert!(ended.is_ok(), "with all answers it succeeds");
            return None;
        }
        if let Some(halted) = kernel.store.halted_call() {
            break halted;
        }
        tokio::task::yield_now().await;
    };
    answered.cancel();
    // It hears of that before the store answers.
    let ended = poll!(operation.as_mut());
    kernel.store.go_on();
    let ended = if let Poll::Ready(ended) = ended { ended } else { operation.await };
    Some((halted, ended))
}

/// What everybody sees, and whether anything is left of an operation.
#[derive(Debug, PartialEq)]
struct Seen {
    files: Vec<(String, Vec<u8>)>,
    mode: u32,
    here: Vec<String>,
    inodes: usize,
    open_segments: usize,
}

async fn seen(kernel: &Kernel) -> Seen {
    let keys = kernel.store.keys();
    Seen {
        files: keys.iter().map(|key| (key.clone(), kernel.elsewhere(key).unwrap())).collect(),
        mode: kernel.store.attributes("f").unwrap().mode,
        here: kernel.list().await.unwrap(),
        inodes: kernel.files.inode_count(),
        open_segments: kernel.store.open_segments(),
    }
}

/// Has each request of an operation be the one that is answered too late.
async fn check<T>(what: &str, operation: impl AsyncFn(&Kernel) -> Result<T, FsError>) {
    for answered_requests in 0.. {
        let kernel = Kernel::new();
        kernel.store.put("f", b"precious");
        kernel.store.put("g", b"other");
        let before = seen(&kernel).await;
        let Some((halted, ended)) = late(&kernel, answered_requests, operation(&kernel)).await else {
            assert!(answered_requests > 0, "{what} asks the store");
            return;
        };
        // A commit that is under way is not broken off: what becomes of it is unknown.
        if !matches!(halted, Call::WriteRow | Call::Seal | Call::Commit) {
            assert_eq!(ended.err(), Some(FsError::Abandoned), "{what}, {halted:?}");
            assert_eq!(seen(&kernel).await, before, "{what}, {halted:?}");
        }
    }
}

/// One request of the kernel; where it is told to look the name up again, the change is made.
async fn change_once(kernel: &Kernel, change: AttributeChange) -> Result<(), FsError> {
    let file = kernel.files.look_up(OsStr::new("f"), CALLER).await?;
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
async fn s60_a_file_that_another_program_writes_is_as_it_was_after_a_late_truncation() {
    let kernel = Kernel::new();
    let log = kernel.open("log", APPEND).await.unwrap();
    kernel.write(log, 0, b"precious").await.unwrap();
    kernel.files.sync(log).await.unwrap();
    late(&kernel, 0, kernel.open("log", TRUNCATE)).await.unwrap().1.unwrap_err();
    late(&kernel, 0, kernel.truncate("log", 3)).await.unwrap().1.unwrap_err();
    assert_eq!(kernel.read(log).await.unwrap(), b"precious");
    kernel.write(log, 0, b" more").await.unwrap();
    kernel.close(log).await.unwrap();
    assert_eq!(kernel.elsewhere("log").unwrap(), b"precious more");
    assert_eq!(kernel.store.open_segments(), 0);
}

#[tokio::test]
async fn s60_a_file_is_whole_after_reading_what_is_left_of_it_took_too_long() {
    let kernel = Kernel::new();
    let (log, bytes) = (kernel.open("log", WRITE).await.unwrap(), pattern(3 * ROW, 1));
    kernel.write(log, 0, &bytes).await.unwrap();
    kernel.files.sync(log).await.unwrap();
    let (halted, ended) = late(&kernel, 1, kernel.truncate("log", 3)).await.unwrap();
    assert_eq!((halted, ended), (Call::Read, Err(FsError::Abandoned)));
    kernel.close(log).await.unwrap();
    assert_eq!(kernel.elsewhere("log").unwrap(), bytes);
}
