//! Tests of the periodic commits and saves of open files.

use std::time::Duration;

use cairn_client::ClientError;
use tokio::time::sleep;

use super::kernel::{APPEND, Kernel, ROW, TRUNCATE, WRITE, pattern};
use crate::filesystem::testing::Call;

fn storing_kernel() -> Kernel {
    let kernel = Kernel::new();
    let files = kernel.files.clone();
    tokio::spawn(async move { files.store_periodically().await });
    kernel
}

async fn pass(seconds: u64) {
    sleep(Duration::from_secs(seconds)).await;
}

#[tokio::test(start_paused = true)]
async fn s91_s113_changes_are_stored_after_30_s_and_not_before() {
    let kernel = storing_kernel();
    kernel.store.put("out", b"earlier");
    pass(17).await;
    let (log, out) = (kernel.open("log", APPEND).await.unwrap(), kernel.open("out", TRUNCATE).await.unwrap());
    for handle in [log, out] {
        kernel.write(handle, 0, b"line").await.unwrap();
    }
    pass(29).await;
    assert_eq!([Call::Commit, Call::Save].map(|call| kernel.store.calls(call)), [0, 0]);
    pass(2).await;
    assert_eq!(kernel.committed_data("log").unwrap(), b"line");
    assert_eq!(
        (kernel.committed_data("out").unwrap(), kernel.store.unfinished("out")),
        (b"earlier".into(), vec!["line".into()])
    );
    pass(300).await;
    assert_eq!([Call::Commit, Call::Save].map(|call| kernel.store.calls(call)), [1, 1]);
    kernel.close(out).await.unwrap();
    assert_eq!((kernel.committed_data("out").unwrap(), kernel.store.unfinished("out").len()), (b"line".into(), 0));
}

#[tokio::test(start_paused = true)]
async fn s113_saves_send_no_full_row_again() {
    let (kernel, data) = (storing_kernel(), pattern(40 * ROW, 1));
    let handle = kernel.open("f", WRITE).await.unwrap();
    for start in (0..data.len()).step_by(10 * ROW) {
        kernel.write(handle, start as u64, &data[start..start + 10 * ROW]).await.unwrap();
        pass(31).await;
        assert_eq!(kernel.store.unfinished("f"), [&data[..start + 10 * ROW]]);
    }
    kernel.close(handle).await.unwrap();
    assert_eq!((kernel.committed_data("f").unwrap(), kernel.store.calls(Call::WriteRow)), (data, 40));
}

#[tokio::test(start_paused = true)]
async fn s113_refused_save_does_not_fail_the_writer() {
    let (kernel, data) = (storing_kernel(), pattern(5 * ROW, 1));
    let (handle, middle) = (kernel.open("f", WRITE).await.unwrap(), 3 * ROW + 7);
    kernel.write(handle, 0, &data[..middle]).await.unwrap();
    kernel.store.fail_next(Call::Save, ClientError::NoSpace { why: "a quota".to_owned() });
    pass(31).await;
    assert!(kernel.store.all_faults_triggered() && kernel.store.unfinished("f").is_empty());
    kernel.write(handle, middle as u64, &data[middle..]).await.unwrap();
    pass(31).await;
    assert_eq!(kernel.store.unfinished("f"), [&data[..]]);
    kernel.close(handle).await.unwrap();
    assert_eq!(kernel.committed_data("f").unwrap(), data);
}

#[tokio::test(start_paused = true)]
async fn s113_unfinished_version_ends_with_an_unlink_but_outlasts_a_failure() {
    let kernel = storing_kernel();
    let (deleted, failed) = (kernel.open("a", WRITE).await.unwrap(), kernel.open("b", WRITE).await.unwrap());
    for handle in [deleted, failed] {
        kernel.write(handle, 0, b"data").await.unwrap();
    }
    pass(31).await;
    kernel.store.fail_next(Call::Commit, ClientError::Refused { what: "commit", why: "a fault".to_owned() });
    kernel.close(failed).await.unwrap_err();
    kernel.unlink("a").await.unwrap();
    pass(61).await;
    assert_eq!(["a", "b"].map(|key| kernel.store.unfinished(key).len()), [0, 1]);
}
