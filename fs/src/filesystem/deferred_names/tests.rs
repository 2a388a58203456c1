use std::time::Duration;

use cairn_codec::{Digest, Layout};
use cairn_proto::ids::BlobId;
use cairn_proto::records::{Attributes, Key, KeyChange, KeyEvent};
use futures_util::FutureExt;
use tokio::time::sleep;

use super::DeferredNames;
use crate::client::{BlobCommit, ClientError, FileChange, Precondition, WatchEvent};
use crate::filesystem::blob_store::{BlobStore, OpenBlob, StoreWatch};
use crate::filesystem::fake_store::{Call, FakeStore};

/// A store with some files, and what defers changes of their names: it is told of changes made elsewhere.
async fn deferred() -> (FakeStore, DeferredNames<FakeStore>, <DeferredNames<FakeStore> as BlobStore>::Watch) {
    let store = FakeStore::new(Layout::new(2, 1, 4096, 1 << 20).unwrap());
    for name in ["a", "b", "c"] {
        store.put(name, name.as_bytes());
        store.know(name, true);
    }
    store.take_changes();
    let names = DeferredNames::new(store.clone());
    let mut watch = names.watch();
    store.tell(&Ok(WatchEvent::Begun { applied_index: 1 }));
    assert_eq!(watch.next().await, Ok(WatchEvent::Begun { applied_index: 1 }));
    (store, names, watch)
}

fn key(name: &str) -> Key {
    Key::try_from(name).unwrap()
}

fn no_answer() -> ClientError {
    ClientError::OutcomeUnknown { what: "change names", why: "the connection broke".to_owned() }
}

#[tokio::test(start_paused = true)]
async fn changes_are_seen_here_at_once_and_made_soon_in_one_request() {
    let (store, names, _watch) = deferred().await;
    let entry = names.entry(&key("b")).await.unwrap().unwrap();
    names.delete(&key("a")).await.unwrap();
    let attributes = Attributes { mode: 0o600, ..entry.attributes };
    let changed = names.set_attributes(&key("b"), &entry, attributes).await.unwrap();
    assert_eq!(changed.attributes, attributes);
    names.rename(&key("b"), &key("c"), false).await.unwrap();
    assert_eq!(store.keys(), ["a", "b", "c"]);

    assert_eq!(names.entry(&key("a")).await, Ok(None));
    assert!(names.open(&key("a")).await.unwrap().is_none());
    assert!(matches!(names.delete(&key("b")).await, Err(ClientError::KeyNotFound { .. })));
    assert_eq!(names.entry(&key("c")).await, Ok(Some(changed)));
    assert_eq!(store.calls(Call::ChangeNames), 0);
    sleep(Duration::from_millis(6)).await;
    assert_eq!((store.keys(), store.calls(Call::ChangeNames)), (vec!["c".to_owned()], 1));
    assert_eq!(store.attributes("c"), Some(attributes));
}

#[tokio::test(start_paused = true)]
async fn list_open_and_sync_wait_for_deferred_name_changes() {
    let (store, names, _watch) = deferred().await;
    names.delete(&key("a")).await.unwrap();
    assert_eq!(names.list(None, 10).await.unwrap().keys.len(), 2);
    names.rename(&key("b"), &key("a"), false).await.unwrap();
    assert_eq!(names.open(&key("a")).await.unwrap().unwrap().read(0, 9).await.unwrap(), "b");
    names.delete(&key("c")).await.unwrap();
    names.sync_names().await.unwrap();
    assert_eq!((store.keys(), store.calls(Call::ChangeNames)), (vec!["a".to_owned()], 3));
}

#[tokio::test(start_paused = true)]
async fn open_shows_new_attributes_without_waiting_for_them() {
    let (store, names, _watch) = deferred().await;
    let entry = names.entry(&key("a")).await.unwrap().unwrap();
    let attributes = Attributes { mode: 0o601, ..entry.attributes };
    let changed = names.set_attributes(&key("a"), &entry, attributes).await.unwrap();
    assert_eq!(names.open(&key("a")).await.unwrap().unwrap().entry(), changed);
    names.commit(commit("d"), FileChange::default()).await.unwrap();
    assert_eq!((store.attributes("a"), store.calls(Call::ChangeNames)), (Some(attributes), 0));
}

#[tokio::test(start_paused = true)]
async fn open_never_gives_the_file_that_a_rename_replaces() {
    let (_store, names, _watch) = deferred().await;
    names.rename(&key("b"), &key("a"), false).await.unwrap();
    assert_eq!(names.open(&key("a")).await.unwrap().unwrap().read(0, 9).await.unwrap(), "b");
}

/// An empty file.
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
async fn changes_go_with_the_next_commit_also_of_a_key_that_they_free() {
    let (store, names, _watch) = deferred().await;
    names.rename(&key("b"), &key("c"), false).await.unwrap();
    names.commit(commit("b"), FileChange::default()).await.unwrap();
    assert_eq!((store.bytes("b").unwrap(), store.bytes("c").unwrap()), ("".into(), "b".into()));
    assert_eq!((store.calls(Call::Commit), store.calls(Call::ChangeNames)), (1, 0));

    names.delete(&key("a")).await.unwrap();
    store.fail_next(Call::Commit, ClientError::KeyExists { key: "d".to_owned() });
    names.commit(commit("d"), FileChange::default()).await.unwrap_err();
    names.sync_names().await.unwrap();
    assert_eq!(store.keys(), ["b", "c"], "what a failed commit left is made without it");
}

#[tokio::test(start_paused = true)]
async fn a_change_that_no_master_answers_is_asked_for_again() {
    let (store, names, _watch) = deferred().await;
    store.fail_next(Call::ChangeNames, no_answer());
    names.rename(&key("b"), &key("a"), false).await.unwrap();
    names.sync_names().await.unwrap();
    assert_eq!((store.bytes("a").unwrap(), store.calls(Call::ChangeNames)), ("b".into(), 2));
}

#[tokio::test(start_paused = true)]
async fn a_change_that_is_refused_shows_the_name_again_and_fails_the_next_sync() {
    let (store, names, mut watch) = deferred().await;
    names.delete(&key("a")).await.unwrap();
    let refused = ClientError::AccessDenied { what: "change names", why: "the key was disabled".to_owned() };
    store.fail_next(Call::ChangeNames, refused.clone());
    assert_eq!(watch.next().await, Ok(WatchEvent::HistoryLost { applied_index: 1 }));
    assert!(names.entry(&key("a")).await.unwrap().is_some());
    assert_eq!(names.sync_names().await, Err(refused));
    assert_eq!(names.sync_names().await, Ok(()));
}

#[tokio::test(start_paused = true)]
async fn while_masters_are_late_everybody_waits_for_them() {
    let (store, names, _watch) = deferred().await;
    store.halt_after(0);
    names.delete(&key("a")).await.unwrap();
    sleep(Duration::from_millis(1100)).await;
    let (second, third) = (key("b"), key("c"));
    let mut deleting = Box::pin(names.delete(&second));
    assert!(deleting.as_mut().now_or_never().is_none());
    drop(names.delete(&third).now_or_never());
    store.go_on();
    deleting.await.unwrap();
    names.sync_names().await.unwrap();
    assert_eq!(store.keys(), ["c"], "what nobody waited for is not done");
}

#[tokio::test(start_paused = true)]
async fn without_a_watch_or_the_right_to_it_a_change_is_waited_for() {
    let (store, names, watch) = deferred().await;
    drop(watch);
    names.delete(&key("a")).await.unwrap();
    assert_eq!((store.keys().len(), store.calls(Call::Delete)), (2, 1));
}

#[tokio::test(start_paused = true)]
async fn deferred_delete_and_rename_spare_files_rewritten_by_others() {
    let (store, names, _watch) = deferred().await;
    names.delete(&key("a")).await.unwrap();
    names.rename(&key("b"), &key("c"), false).await.unwrap();
    store.put("a", b"theirs");
    store.put("b", b"theirs");
    names.sync_names().await.unwrap_err();
    assert_eq!(["a", "b", "c"].map(|name| store.bytes(name).unwrap()), ["theirs", "theirs", "c"]);
}

#[tokio::test(start_paused = true)]
async fn a_listing_that_did_not_wait_for_the_masters_is_read_again() {
    let (store, names, mut watch) = deferred().await;
    (0..8).for_each(|_| store.fail_next(Call::ChangeNames, no_answer()));
    names.delete(&key("a")).await.unwrap();
    assert_eq!(names.list(None, 10).await.unwrap().keys.len(), 3);
    names.sync_names().await.unwrap();
    assert_eq!(watch.next().await, Ok(WatchEvent::HistoryLost { applied_index: 1 }));
}

#[tokio::test(start_paused = true)]
async fn a_watch_tells_of_changes_by_others_alone() {
    let (store, names, mut watch) = deferred().await;
    store.halt_after(0);
    names.delete(&key("a")).await.unwrap();
    let removed = |name| KeyChange { index: 2, key: key(name), event: KeyEvent::Removed };
    let changes = vec![removed("a"), removed("b")];
    store.tell(&Ok(WatchEvent::Changes { changes, applied_index: 2 }));
    let told = WatchEvent::Changes { changes: vec![removed("b")], applied_index: 2 };
    assert_eq!(watch.next().await, Ok(told));
}
