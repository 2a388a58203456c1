//! Tests of opens whose blobs were fetched in advance. The watch reports nothing unless a test sends an event.

use std::sync::Arc;
use std::time::Duration;

use cairn_client::{ClientError, WatchEvent};
use tokio::time::sleep;

use super::kernel::Kernel;
use crate::filesystem::testing::Call;
use crate::filesystem::{FileSystem, FileSystemOptions, FsError};

/// With a paused clock, a sleep returns once all other tasks wait.
const MOMENT: Duration = Duration::from_millis(1);

/// Returns a mount that has read the files `0` to `3` after a listing, and has prefetched `4` to `7`.
async fn prefetching(trusts_watch: bool) -> Kernel {
    let mut kernel = Kernel::new();
    let (store, options) = (kernel.store.clone(), FileSystemOptions { trusts_watch, ..FileSystemOptions::default() });
    kernel.files = Arc::new(FileSystem::new(Arc::new(store.clone()), options));
    kernel.defer_names().await;
    for name in (0..8).map(|number| number.to_string()) {
        store.put(&name, b"old");
        store.set_cached(&name, true);
    }
    for name in &kernel.list().await.unwrap()[..4] {
        assert_eq!(kernel.cat(name).await.unwrap(), b"old");
    }
    sleep(MOMENT).await;
    assert_eq!(store.calls(Call::Open), 8);
    kernel
}

#[tokio::test(start_paused = true)]
async fn s110_prefetched_open_sees_changes_that_the_watch_has_not_reported() {
    let kernel = prefetching(false).await;
    kernel.store.put("4", b"new");
    assert_eq!(kernel.cat("4").await.unwrap(), b"new");
    kernel.store.remove("5");
    assert!(matches!(kernel.cat("5").await, Err(FsError::LookAgain | FsError::NotFound)));
    let denied = ClientError::AccessDenied { what: "look up the blob", why: "disabled".to_owned() };
    kernel.store.fail_next(Call::Open, denied.clone());
    assert_eq!(kernel.cat("6").await, Err(denied.into()));
}

#[tokio::test(start_paused = true)]
async fn s111_nocto_asks_the_store_only_if_the_watch_does_not_confirm_the_blob() {
    let kernel = prefetching(true).await;
    let cat = async |name| {
        let before = kernel.store.calls(Call::Open);
        (kernel.cat(name).await.unwrap(), kernel.store.calls(Call::Open) > before)
    };
    for name in ["4", "5", "6", "7"] {
        kernel.store.put(name, b"new");
    }
    assert_eq!(cat("4").await, (b"old".to_vec(), false));
    kernel.store.set_cached("5", true);
    assert_eq!(cat("5").await, (b"new".to_vec(), true));
    kernel.store.set_cached("6", false);
    assert_eq!(cat("6").await, (b"new".to_vec(), true));
    kernel.store.send_event(&Ok(WatchEvent::CutOff));
    sleep(MOMENT).await;
    assert_eq!(cat("7").await, (b"new".to_vec(), true));
}

#[tokio::test(start_paused = true)]
async fn s110_unopened_blob_is_released() {
    let kernel = prefetching(false).await;
    let bytes = kernel.store.bytes("7").unwrap();
    kernel.store.remove("7");
    assert!(!bytes.is_unique(), "inconclusive: the blob is not held");
    sleep(Duration::from_secs(6) + MOMENT).await;
    assert!(bytes.is_unique());
}
