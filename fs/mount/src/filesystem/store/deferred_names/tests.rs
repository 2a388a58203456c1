use std::sync::Arc;
use std::time::Duration;

use cairn_client::{
    Anchoring, BlobCommit, ClientError, FileChange, PageDetail, Precondition, RequestContext, WatchEvent,
};
use cairn_codec::{Digest, Layout};
use cairn_proto::ids::BlobId;
use cairn_proto::records::{AttributeMask, Attributes, Key, KeyChange, KeyEntry, KeyEvent, StampedEntry};
use cairn_proto::{Origin, wire};
use futures_util::FutureExt;
use tokio::time::{sleep, timeout};

use super::Store;
use super::watch::FilteredWatch;
use crate::filesystem::store::blob_store::BlobStore;
use crate::filesystem::testing::{Call, FakeStore};

/// Returns a fake store with three files, a deferring store on top of it, and a connected watch.
async fn deferred() -> (FakeStore, Store, FilteredWatch) {
    let store = FakeStore::new(Layout::new(2, 1, 4096, 1 << 20).unwrap());
    for name in ["a", "b", "c"] {
        store.put(name, name.as_bytes());
        store.set_cached(name, true);
    }
    store.allow_deferred_changes();
    let names = Store::new(Arc::new(store.clone()));
    let mut watch = names.watch();
    store.send_event(&Ok(WatchEvent::Begun { applied_index: 1 }));
    assert_eq!(watch.next().await, Ok(WatchEvent::Begun { applied_index: 1 }));
    (store, names, watch)
}

fn key(name: &str) -> Key {
    Key::try_from(name).unwrap()
}

fn stored_modes(store: &FakeStore) -> [u32; 3] {
    ["a", "b", "c"].map(|name| store.attributes(name).unwrap().mode)
}

fn outcome_unknown() -> ClientError {
    ClientError::OutcomeUnknown { what: "change names", why: "the connection broke".to_owned() }
}

#[tokio::test(start_paused = true)]
async fn deferred_changes_are_visible_immediately_and_sent_in_one_batch() {
    let (store, names, _watch) = deferred().await;
    chmod(&names, "a", 0o600).await;
    let changed = chmod(&names, "b", 0o640).await;
    assert_eq!(changed.attributes.mode, 0o640);
    assert_eq!(entry(&names, "b").await, changed);
    assert_eq!(store.calls(Call::ChangeNames), 0);
    sleep(Duration::from_millis(6)).await;
    assert_eq!((stored_modes(&store), store.calls(Call::ChangeNames)), ([0o600, 0o640, 0o644], 1));
}

#[tokio::test(start_paused = true)]
async fn commands_share_a_batch_unless_they_change_the_same_file() {
    let (store, names, _watch) = deferred().await;
    for (steps, requests) in [([(1, "a"), (2, "b"), (1, "a")], 1), ([(1, "a"), (2, "b"), (2, "a")], 3)] {
        for (command, name) in steps {
            let origin = Origin::new(wire::Origin { command, ..wire::Origin::default() });
            RequestContext::with_origin(Some(origin), chmod(&names, name, 0o600)).await;
        }
        names.sync_names().await.unwrap();
        assert_eq!(store.calls(Call::ChangeNames), requests);
    }
}

#[tokio::test(start_paused = true)]
async fn list_and_sync_wait_for_deferred_changes() {
    let (store, names, _watch) = deferred().await;
    chmod(&names, "a", 0o600).await;
    assert_eq!(first_listed_mode(&names).await, 0o600);
    chmod(&names, "c", 0o600).await;
    names.sync_names().await.unwrap();
    assert_eq!((stored_modes(&store), store.calls(Call::ChangeNames)), ([0o600, 0o644, 0o600], 2));
}

#[tokio::test(start_paused = true)]
async fn open_shows_new_attributes_without_waiting_for_them() {
    let (store, names, _watch) = deferred().await;
    let changed = chmod(&names, "a", 0o601).await;
    assert_eq!(names.open(&key("a")).await.unwrap().unwrap().entry(), changed);
    assert_eq!(store.calls(Call::ChangeNames), 0);
    names.sync_key(&key("a")).await.unwrap();
    assert_eq!(store.attributes("a"), Some(changed.attributes));
}

#[tokio::test(start_paused = true)]
async fn rename_is_applied_after_earlier_changes_and_before_it_returns() {
    let (store, names, _watch) = deferred().await;
    names.delete(&key("a")).await.unwrap();
    chmod(&names, "b", 0o600).await;
    names.rename_into(&key("b"), &key("a"), true, None).await.unwrap();
    assert_eq!((store.bytes("a").unwrap(), store.attributes("a").unwrap().mode), ("b".into(), 0o600));
}

async fn entry(names: &Store, name: &str) -> KeyEntry {
    names.stamped_entry(&key(name)).await.unwrap().unwrap().entry
}

async fn first_listed_mode(names: &Store) -> u32 {
    names.list_names(None, None, 10, PageDetail::Entries).await.unwrap().entries.keys[0].1.entry.attributes.mode
}

async fn chmod(names: &Store, name: &str, mode: u32) -> KeyEntry {
    set_mode(names, name, names.stamped_entry(&key(name)).await.unwrap().unwrap(), mode).await
}

async fn set_mode(names: &Store, name: &str, current: StampedEntry, mode: u32) -> KeyEntry {
    let attributes = Attributes { mode, ..current.entry.attributes };
    names.set_masked_attributes(&key(name), &current, attributes, AttributeMask::MODE).await.unwrap().entry
}

/// Returns the commit of an empty file.
fn commit(name: &str) -> BlobCommit {
    BlobCommit {
        key: key(name),
        precondition: Precondition::None,
        blob: BlobId::generate(),
        extents: Vec::new(),
        sealed: None,
        size_bytes: 0,
        digest: Digest::ZERO,
        attributes: Attributes::default(),
        writer_killed_by_signal: 0,
    }
}

#[tokio::test(start_paused = true)]
async fn commit_is_not_sent_before_earlier_changes_are_settled() {
    let (store, names, _watch) = deferred().await;
    chmod(&names, "b", 0o600).await;
    names.commit_blob(commit("d"), FileChange::default(), None, Anchoring::default()).await.unwrap();
    assert_eq!(stored_modes(&store), [0o644, 0o600, 0o644]);

    store.pause_after(1);
    chmod(&names, "a", 0o600).await;
    let refused = timeout(
        2 * FakeStore::REQUEST_TIMEOUT,
        names.commit_blob(commit("e"), FileChange::default(), None, Anchoring::default()),
    )
    .await;
    assert!(matches!(refused, Ok(Err(ClientError::Unavailable { .. }))), "{refused:?}");
    store.resume();
    names.sync_names().await.unwrap();
    assert_eq!(store.keys(), ["a", "b", "c", "d"]);
}

#[tokio::test(start_paused = true)]
async fn attributes_of_unknown_outcome_are_sent_again_only_if_the_file_is_unchanged() {
    let (store, names, _watch) = deferred().await;
    store.fail_next(Call::ChangeNames, outcome_unknown());
    for name in ["a", "b"] {
        chmod(&names, name, 0o600).await;
        chmod(&names, name, 0o640).await;
    }
    // Change times come from the wall clock, which keeps running while the test's clock is paused.
    let shown = names.stamped_entry(&key("b")).await.unwrap().unwrap().changed;
    while store.stamped_entry(&key("b")).await.unwrap().unwrap().changed < shown {
        store.put("b", b"theirs");
    }
    assert_eq!(names.sync_key(&key("a")).await, Ok(()));
    assert_eq!(names.sync_key(&key("b")).await, Err(outcome_unknown()));
    assert_eq!(["a", "b"].map(|name| store.attributes(name).unwrap().mode), [0o640, 0o644]);
}

#[tokio::test(start_paused = true)]
async fn lost_attributes_are_reported_once_to_the_file_and_listed_at_the_end() {
    let (store, names, _watch) = deferred().await;
    let refused = ClientError::AccessDenied { what: "change names", why: "the key was disabled".to_owned() };
    store.fail_next(Call::ChangeNames, refused.clone());
    chmod(&names, "a", 0o600).await;
    names.rename_into(&key("a"), &key("d"), false, None).await.unwrap();
    assert_eq!(names.sync_key(&key("b")).await, Ok(()));
    assert_eq!(names.sync_key(&key("d")).await, Err(refused));
    assert_eq!(names.sync_key(&key("d")).await, Ok(()));

    store.pause_after(1);
    chmod(&names, "b", 0o600).await;
    let lost = names.lost_changes(Duration::from_secs(10)).await;
    assert_eq!(
        lost.iter().map(|(key, error)| format!("{key}: {error}")).collect::<Vec<_>>(),
        [
            "a: cannot change the file's attributes: cannot change names: the key was disabled",
            "b: cannot change the file's attributes: no master has confirmed the change"
        ]
    );
}

#[tokio::test(start_paused = true)]
async fn change_hidden_by_queued_attributes_invalidates_the_kernel_afterwards() {
    let (store, names, mut watch) = deferred().await;
    store.pause_after(1);
    let shown = chmod(&names, "a", 0o600).await;
    let grown = KeyEntry { size_bytes: 9, ..shown };
    let changes = vec![KeyChange { index: 2, key: key("a"), event: KeyEvent::Replaced(grown) }];
    let event = WatchEvent::Changes { changes, applied_index: 2 };
    store.send_event(&Ok(event.clone()));
    assert_eq!(watch.next().await, Ok(event));
    store.resume();
    assert_eq!(watch.next().await, Ok(WatchEvent::HistoryLost { applied_index: 2 }));
}

#[tokio::test(start_paused = true)]
async fn change_without_response_is_retried() {
    let (store, names, _watch) = deferred().await;
    store.fail_next(Call::ChangeNames, outcome_unknown());
    chmod(&names, "a", 0o600).await;
    names.sync_names().await.unwrap();
    assert_eq!((stored_modes(&store)[0], store.calls(Call::ChangeNames)), (0o600, 2));
}

#[tokio::test(start_paused = true)]
async fn refused_change_restores_entry_and_fails_next_sync() {
    let (store, names, mut watch) = deferred().await;
    chmod(&names, "a", 0o600).await;
    let refused = ClientError::AccessDenied { what: "change names", why: "the key was disabled".to_owned() };
    store.fail_next(Call::ChangeNames, refused.clone());
    assert_eq!(watch.next().await, Ok(WatchEvent::HistoryLost { applied_index: 1 }));
    assert_eq!(entry(&names, "a").await.attributes.mode, 0o644);
    assert_eq!(names.sync_names().await, Err(refused));
    assert_eq!(names.sync_names().await, Ok(()));
}

#[tokio::test(start_paused = true)]
async fn callers_block_when_oldest_change_is_overdue() {
    let (store, names, _watch) = deferred().await;
    let chmod_cached = async |name| set_mode(&names, name, names.known_stamped_entry(&key(name)).unwrap(), 0o600).await;
    store.pause_after(0);
    chmod_cached("a").await;
    sleep(Duration::from_millis(1100)).await;
    let mut waiting = Box::pin(chmod_cached("b"));
    assert!(waiting.as_mut().now_or_never().is_none());
    assert!(chmod_cached("c").now_or_never().is_none());
    store.resume();
    waiting.await;
    names.sync_names().await.unwrap();
    assert_eq!(stored_modes(&store), [0o600, 0o600, 0o644], "a cancelled change must not be applied");
}

#[tokio::test(start_paused = true)]
async fn change_is_not_deferred_without_watch() {
    let (store, names, watch) = deferred().await;
    drop(watch);
    chmod(&names, "a", 0o600).await;
    assert_eq!((stored_modes(&store)[0], store.calls(Call::ChangeNames)), (0o600, 0));
}

#[tokio::test(start_paused = true)]
async fn deletion_is_applied_after_earlier_changes_and_before_it_returns() {
    let (store, names, _watch) = deferred().await;
    chmod(&names, "a", 0o600).await;
    names.delete(&key("a")).await.unwrap();
    assert_eq!(store.keys(), ["b", "c"]);
    assert_eq!(names.sync_names().await, Ok(()));
}

#[tokio::test(start_paused = true)]
async fn listing_during_outage_is_invalidated_afterwards() {
    let (store, names, mut watch) = deferred().await;
    (0..8).for_each(|_| store.fail_next(Call::ChangeNames, outcome_unknown()));
    chmod(&names, "a", 0o600).await;
    assert_eq!(first_listed_mode(&names).await, 0o644);
    names.sync_names().await.unwrap();
    assert_eq!(watch.next().await, Ok(WatchEvent::HistoryLost { applied_index: 1 }));
}

#[tokio::test(start_paused = true)]
async fn watch_omits_own_queued_changes() {
    let (store, names, mut watch) = deferred().await;
    store.pause_after(1);
    let shown = chmod(&names, "a", 0o600).await;
    let replaced = |name| KeyChange { index: 2, key: key(name), event: KeyEvent::Replaced(shown) };
    let changes = vec![replaced("a"), replaced("b")];
    store.send_event(&Ok(WatchEvent::Changes { changes, applied_index: 2 }));
    let reported = WatchEvent::Changes { changes: vec![replaced("b")], applied_index: 2 };
    assert_eq!(watch.next().await, Ok(reported));
}
