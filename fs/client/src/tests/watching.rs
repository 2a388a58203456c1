use std::time::Duration;

use cairn_proto::ids::BlobId;
use cairn_proto::records::KeyEvent;
use cairn_proto::wire::ChangeKind;
use cairn_proto::{Refusal, wire};
use tokio::time::Instant;

use super::small_layout;
use crate::testing::{FakeCluster, FakeMaster, MasterFault, StreamEnd, WatchScript, bytes, key, put};
use crate::{Client, ClientError, ClientOptions, Precondition, WatchEvent};

fn change(index: u64, name: &str, kind: ChangeKind) -> wire::KeyChange {
    let attributes = Some(wire::Attributes::default());
    let entry = wire::KeyEntry {
        blob: BlobId::generate().to_wire(),
        serial: index,
        size_bytes: 1,
        attributes,
        ..wire::KeyEntry::default()
    };
    let entry = (kind != ChangeKind::Removed).then_some(entry);
    wire::KeyChange { index, key: name.to_owned(), kind: kind.into(), entry }
}

fn message(applied_index: u64, changes: Vec<wire::KeyChange>) -> wire::WatchResponse {
    wire::WatchResponse { changes, applied_index, ..Default::default() }
}

fn created(index: u64, name: &str) -> wire::WatchResponse {
    message(index, vec![change(index, name, ChangeKind::Created)])
}

fn script_watch(master: &FakeMaster, messages: Vec<wire::WatchResponse>, end: StreamEnd) {
    master.state.lock().watches.push_back(WatchScript { messages, end });
}

/// Returns the index and key of each change in an event, and the event's applied index.
fn changes_in(event: WatchEvent) -> (Vec<(u64, String)>, u64) {
    let WatchEvent::Changes { changes, applied_index } = event else { panic!("expected changes, got {event:?}") };
    (changes.into_iter().map(|change| (change.index, change.key.to_string())).collect(), applied_index)
}

fn requested_positions(master: &FakeMaster) -> Vec<Option<u64>> {
    master.state.lock().watched.iter().map(|request| request.after_index).collect()
}

#[tokio::test(start_paused = true)]
async fn watch_reports_its_start_and_later_changes() {
    let cluster = FakeCluster::start(small_layout());
    let changes = vec![change(12, "a", ChangeKind::Removed), change(12, "b", ChangeKind::Created)];
    script_watch(
        &cluster.master,
        vec![message(11, vec![]), message(12, changes), message(15, vec![])],
        StreamEnd::Silence,
    );
    cluster.master.state.lock().index = 15;
    let client = cluster.client().await;
    let mut watch = client.watch("*");
    assert_eq!(watch.next().await, Ok(WatchEvent::Begun { applied_index: 11 }));
    let WatchEvent::Changes { changes, applied_index: 12 } = watch.next().await.unwrap() else { panic!("no change") };
    assert_eq!((changes[0].key.as_str(), changes[0].event), ("a", KeyEvent::Removed));
    assert_eq!(changes[1].event.entry().unwrap().serial, 12);
    assert_eq!(changes_in(watch.next().await.unwrap()), (vec![], 15));
    assert_eq!(cluster.master.state.lock().watched[0].pattern, "*");
    assert_eq!(client.entry(&key("key")).await, Ok(None), "the fake refuses an index that it has not reached");
}

#[tokio::test(start_paused = true)]
async fn changes_in_the_first_message_follow_the_start_event() {
    let cluster = FakeCluster::start(small_layout());
    script_watch(&cluster.master, vec![created(12, "a")], StreamEnd::Silence);
    let mut watch = cluster.client().await.watch("");
    assert_eq!(watch.next().await, Ok(WatchEvent::Begun { applied_index: 11 }));
    assert_eq!(changes_in(watch.next().await.unwrap()), (vec![(12, "a".to_owned())], 12));
}

#[tokio::test(start_paused = true)]
async fn broken_watch_resumes_at_another_master() {
    let cluster = FakeCluster::start(small_layout());
    let next = FakeMaster::start(small_layout(), Vec::new());
    script_watch(&cluster.master, vec![message(11, vec![]), created(12, "a")], StreamEnd::Break);
    let elected = next.address.clone();
    script_watch(
        &cluster.master,
        vec![created(13, "b")],
        StreamEnd::Refusal(Refusal::NotElected { elected: elected.clone() }),
    );
    script_watch(&next, vec![created(14, "c")], StreamEnd::Silence);
    let masters = vec![cluster.master.address.clone(), elected.clone()];
    let client = Client::connect(ClientOptions { masters, ..cluster.options() }).await.unwrap();
    let mut watch = client.watch("");
    assert_eq!(watch.next().await, Ok(WatchEvent::Begun { applied_index: 11 }));
    assert_eq!(changes_in(watch.next().await.unwrap()), (vec![(12, "a".to_owned())], 12));
    assert_eq!(changes_in(watch.next().await.unwrap()), (vec![(13, "b".to_owned())], 13));
    cluster.master.fail(MasterFault::NotElected(elected));
    assert_eq!(changes_in(watch.next().await.unwrap()), (vec![(14, "c".to_owned())], 14));
    assert_eq!(requested_positions(&cluster.master), [None, Some(12)]);
    assert_eq!(requested_positions(&next), [Some(13)]);
}

#[tokio::test(start_paused = true)]
async fn lost_history_is_reported_and_the_watch_restarts() {
    let cluster = FakeCluster::start(small_layout());
    let lost = Refusal::HistoryLost { lost: "20".to_owned() };
    script_watch(&cluster.master, vec![message(11, vec![])], StreamEnd::Refusal(lost));
    script_watch(&cluster.master, vec![message(25, vec![]), created(26, "a")], StreamEnd::Silence);
    let mut watch = cluster.client().await.watch("");
    assert_eq!(watch.next().await, Ok(WatchEvent::Begun { applied_index: 11 }));
    assert_eq!(watch.next().await, Ok(WatchEvent::HistoryLost { applied_index: 25 }));
    assert_eq!(changes_in(watch.next().await.unwrap()), (vec![(26, "a".to_owned())], 26));
    assert_eq!(requested_positions(&cluster.master), [None, None]);
}

#[tokio::test(start_paused = true)]
async fn silent_master_is_detected_and_no_change_is_missed() {
    let cluster = FakeCluster::start(small_layout());
    script_watch(&cluster.master, vec![message(11, vec![])], StreamEnd::Silence);
    script_watch(&cluster.master, vec![created(12, "a")], StreamEnd::Silence);
    let mut watch = cluster.client().await.watch("");
    let start = Instant::now();
    assert_eq!(watch.next().await, Ok(WatchEvent::Begun { applied_index: 11 }));
    assert_eq!(watch.next().await, Ok(WatchEvent::CutOff));
    assert!(start.elapsed() >= Duration::from_secs(3), "disconnection reported after only {:?}", start.elapsed());
    assert_eq!(changes_in(watch.next().await.unwrap()), (vec![(12, "a".to_owned())], 12));
    assert_eq!(requested_positions(&cluster.master), [None, Some(11)]);
}

#[tokio::test(start_paused = true)]
async fn invalid_watch_messages_are_refused() {
    for message in [
        created(11, "already reported"),
        message(13, vec![change(13, "a", ChangeKind::Created), change(12, "b", ChangeKind::Created)]),
        message(12, vec![change(13, "a", ChangeKind::Created)]),
        message(12, vec![change(12, "", ChangeKind::Removed)]),
        message(12, vec![wire::KeyChange { entry: None, ..change(12, "a", ChangeKind::Created) }]),
        message(10, vec![]),
    ] {
        let cluster = FakeCluster::start(small_layout());
        script_watch(&cluster.master, vec![self::message(11, vec![]), message], StreamEnd::Silence);
        let mut watch = cluster.client().await.watch("");
        assert_eq!(watch.next().await, Ok(WatchEvent::Begun { applied_index: 11 }));
        let error = watch.next().await.unwrap_err();
        assert!(matches!(error, ClientError::Protocol { .. }), "{error}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_watch_that_is_refused_fails_with_the_reason() {
    let cluster = FakeCluster::start(small_layout());
    script_watch(&cluster.master, vec![], StreamEnd::Refusal(Refusal::TooManyWatchers { limit: "3".to_owned() }));
    let error = cluster.client().await.watch("").next().await.unwrap_err();
    assert!(matches!(&error, ClientError::Refused { why, .. } if why.contains('3')), "{error}");
}

#[tokio::test(start_paused = true)]
async fn own_changes_are_recognised_in_the_watch() {
    let cluster = FakeCluster::start(small_layout());
    let client = cluster.client().await;
    put(&client, "key", &bytes(100)).await.unwrap();
    let committed = cluster.master.state.lock().index;
    client.delete(&key("key"), Precondition::None).await.unwrap();
    let deleted = cluster.master.state.lock().index;
    assert!(client.made_change(committed) && client.made_change(deleted));
    put(&cluster.client().await, "key", &bytes(100)).await.unwrap();
    let foreign = cluster.master.state.lock().index;
    assert!(!client.made_change(foreign));
}

#[tokio::test(start_paused = true)]
async fn known_entries_are_served_while_all_keys_are_watched() {
    let cluster = FakeCluster::start(small_layout());
    let begun = cluster.master.state.lock().index;
    script_watch(&cluster.master, vec![message(begun, vec![])], StreamEnd::Silence);
    let client = cluster.client().await;
    put(&client, "before", &bytes(100)).await.unwrap();
    let mut watch = client.watch("");
    assert_eq!(watch.next().await, Ok(WatchEvent::Begun { applied_index: begun }));
    assert_eq!(client.known_entry(&key("before")), None);
    let before = client.entry(&key("before")).await.unwrap();
    assert_eq!(client.known_entry(&key("before")), before);
    put(&client, "key", &bytes(100)).await.unwrap();
    let known = client.known_entry(&key("key"));
    assert_eq!(known.map(|entry| entry.size_bytes), Some(100));
    assert_eq!(client.entry(&key("key")).await.unwrap(), known);
    client.delete(&key("key"), Precondition::None).await.unwrap();
    assert_eq!(client.known_entry(&key("key")), None);
    put(&client, "key", &bytes(200)).await.unwrap();
    let found = client.look_up(&key("key")).await.unwrap().unwrap();
    assert_eq!(client.known_entry(&key("key")), Some(*found.entry()));
    drop(watch);
    assert_eq!(client.known_entry(&key("before")), None);
}

#[tokio::test(start_paused = true)]
async fn every_page_of_a_listing_is_cached() {
    let cluster = FakeCluster::start(small_layout());
    let begun = cluster.master.state.lock().index;
    script_watch(&cluster.master, vec![message(begun, vec![])], StreamEnd::Silence);
    let (client, writer) = (cluster.client().await, cluster.client().await);
    let mut watch = client.watch("");
    assert_eq!(watch.next().await, Ok(WatchEvent::Begun { applied_index: begun }));
    for name in ["first", "last"] {
        put(&writer, name, &bytes(100)).await.unwrap();
    }
    let first = client.list("", None, 1).await.unwrap();
    let last = client.list("", first.continue_after.as_ref(), 1).await.unwrap();
    assert_eq!(client.known_entry(&key("last")), Some(last.keys[0].1));
    let cached = async {
        while client.known_entry(&key("first")) != Some(first.keys[0].1) {
            tokio::task::yield_now().await;
        }
    };
    tokio::time::timeout(Duration::from_mins(1), cached).await.expect("the first page is cached");
}

#[tokio::test(start_paused = true)]
async fn parts_of_a_response_are_joined_unless_the_stream_ends_between_them() {
    let cluster = FakeCluster::start(small_layout());
    let part = |name| wire::WatchResponse { continues: true, applied_index: 0, ..created(12, name) };
    let not_ready = StreamEnd::Refusal(Refusal::NotReady { why: "stopping".to_owned() });
    script_watch(&cluster.master, vec![message(11, vec![]), part("a")], not_ready);
    script_watch(&cluster.master, vec![part("a"), part("b"), message(12, vec![])], StreamEnd::Silence);
    let mut watch = cluster.client().await.watch("");
    assert_eq!(watch.next().await, Ok(WatchEvent::Begun { applied_index: 11 }));
    assert_eq!(changes_in(watch.next().await.unwrap()), (vec![(12, "a".to_owned()), (12, "b".to_owned())], 12));
}
