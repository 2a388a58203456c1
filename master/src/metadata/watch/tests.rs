//! Tests of watch events, their order, and the loss of history.

use std::time::Duration;

use cairn_proto::records::Key;
use cairn_proto::wire::ChangeKind::{self, Attributes, Created, Removed, Replaced};
use cairn_proto::{Refusal, wire};
use tokio::time::{Instant, timeout};

use super::{WatchRequest, Watcher};
use crate::fakes::{TestCluster, refusal};
use crate::state::encode;
use crate::state::keys;
use crate::store::{Command, Epoch, LeaderStatus, Store};

fn watch(world: &TestCluster, pattern: &str, after_index: Option<u64>) -> Watcher {
    let request = wire::WatchRequest { pattern: pattern.to_owned(), after_index, ..Default::default() };
    world.leader.watchers.admit(WatchRequest::try_from(request).unwrap()).unwrap()
}

fn changes_of(message: &wire::WatchResponse) -> Vec<(&str, ChangeKind)> {
    message.changes.iter().map(|change| (change.key.as_str(), change.kind())).collect()
}

/// Reads messages up to the current applied index, and merges them into one.
async fn catch_up(world: &TestCluster, watcher: &mut Watcher) -> wire::WatchResponse {
    let applied_index = world.store.view().unwrap().applied_index();
    let mut all = wire::WatchResponse::default();
    while all.applied_index < applied_index {
        let message = watcher.next().await.unwrap();
        all.changes.extend(message.changes);
        all.applied_index = message.applied_index;
    }
    all
}

async fn rename(world: &TestCluster, client: u64, sequence: u64, from: &str, to: &str) {
    let request = wire::RenameRequest {
        request: Some(wire::RequestId { client, sequence, lowest_unanswered: sequence }),
        from: from.to_owned(),
        to: to.to_owned(),
        no_replace: false,
        parent_file: 0,
        awaited: None,
    };
    world.leader.blobs.rename(request).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn each_change_is_delivered_once_in_log_order() {
    let world = TestCluster::new(6).await;
    let session = world.session().await;
    let mut watcher = watch(&world, "", None);
    world.put(session, 1, "a").await;
    let again = world.put(session, 2, "a").await;
    let attributes = wire::SetAttributesRequest {
        mask: None,
        request: Some(wire::RequestId { client: session.0, sequence: 3, lowest_unanswered: 3 }),
        key: "a".to_owned(),
        blob: again.blob.clone(),
        attributes: Some(wire::Attributes { mode: 0o600, ..wire::Attributes::default() }),
    };
    world.leader.blobs.set_attributes(attributes).await.unwrap();
    rename(&world, session.0, 4, "a", "b").await;
    world.delete(session, 5, "b").await.unwrap();
    assert!(world.delete(session, 6, "b").await.is_err(), "a refusal changes no key");
    let all = catch_up(&world, &mut watcher).await;
    let expected = [("a", Created), ("a", Replaced), ("a", Attributes), ("a", Removed), ("b", Created), ("b", Removed)];
    assert_eq!(changes_of(&all), expected);
    assert_eq!(all.changes[1].entry.as_ref().unwrap().blob, again.blob);
    assert_eq!(all.changes[2].entry.as_ref().unwrap().attributes.unwrap().mode, 0o600);
    assert_eq!(all.changes[5].entry, None);
    assert!(all.changes.is_sorted_by_key(|change| change.index));
    assert_eq!(all.changes[3].index, all.changes[4].index, "a rename is one command");
}

#[tokio::test(start_paused = true)]
async fn progress_is_sent_initially_and_every_second() {
    let world = TestCluster::new(6).await;
    let session = world.session().await;
    world.put(session, 1, "a").await;
    let mut watcher = watch(&world, "", None);
    let start = Instant::now();
    let begin = watcher.next().await.unwrap();
    assert_eq!((begin.changes.len(), begin.applied_index), (0, world.store.view().unwrap().applied_index()));
    assert_eq!(start.elapsed(), Duration::ZERO);
    let other = world.session().await;
    let progress = watcher.next().await.unwrap();
    assert_eq!((progress.changes.len(), progress.applied_index), (0, other.0), "no key changed");
    assert_eq!(start.elapsed(), Duration::from_secs(1));
}

#[tokio::test(start_paused = true)]
async fn change_is_delivered_immediately() {
    let world = TestCluster::new(6).await;
    let session = world.session().await;
    let mut watcher = watch(&world, "", None);
    watcher.next().await.unwrap();
    let waiting = tokio::spawn(async move { timeout(Duration::from_millis(100), watcher.next()).await });
    tokio::task::yield_now().await;
    world.put(session, 1, "a").await;
    let message = waiting.await.unwrap().expect("the change wakes the watcher").unwrap();
    assert_eq!(changes_of(&message), [("a", Created)]);
}

#[tokio::test(start_paused = true)]
async fn only_matching_keys_are_delivered() {
    let world = TestCluster::new(6).await;
    let session = world.session().await;
    let mut watcher = watch(&world, "photo-*", None);
    for (sequence, key) in (1..).zip(["photo-1", "note", "photo-2", "a-photo-3"]) {
        world.put(session, sequence, key).await;
    }
    rename(&world, session.0, 5, "photo-1", "gone").await;
    let all = catch_up(&world, &mut watcher).await;
    assert_eq!(changes_of(&all), [("photo-1", Created), ("photo-2", Created), ("photo-1", Removed)]);
    let malformed = wire::WatchRequest { pattern: "[a".to_owned(), ..Default::default() };
    assert!(matches!(WatchRequest::try_from(malformed), Err(Refusal::InvalidRequest { .. })));
}

#[tokio::test(start_paused = true)]
async fn watch_resumes_after_an_election() {
    let world = TestCluster::new(6).await;
    let session = world.session().await;
    let mut watcher = watch(&world, "", None);
    world.put(session, 1, "a").await;
    let seen = catch_up(&world, &mut watcher).await.applied_index;
    drop(watcher);
    world.put(session, 2, "b").await;
    let world = world.elect_again().await;
    world.put(session, 3, "c").await;
    let mut watcher = watch(&world, "", Some(seen));
    assert_eq!(changes_of(&catch_up(&world, &mut watcher).await), [("b", Created), ("c", Created)]);
}

#[tokio::test(start_paused = true)]
async fn watcher_ahead_of_the_master_waits() {
    let world = TestCluster::new(6).await;
    let session = world.session().await;
    let ahead = world.store.view().unwrap().applied_index() + 1;
    let mut watcher = watch(&world, "", Some(ahead));
    assert!(
        timeout(Duration::from_secs(5), watcher.next()).await.is_err(),
        "there is no change after the watcher's position"
    );
    world.delete(session, 1, "nothing").await.unwrap_err();
    assert_eq!(watcher.next().await.unwrap().applied_index, ahead);
}

#[tokio::test(start_paused = true)]
async fn watch_fails_if_its_history_is_lost() {
    let world = TestCluster::new(6).await;
    let session = world.session().await;
    let mut watcher = watch(&world, "", None);
    watcher.next().await.unwrap();
    world.put(session, 1, "a").await;
    world.store.lose_history();
    let lost = world.store.view().unwrap().applied_index();
    let expected = Refusal::HistoryLost { lost: lost.to_string() };
    assert_eq!(refusal(watcher.next().await), expected);
    assert_eq!(refusal(watch(&world, "", Some(lost - 1)).next().await), expected);
    assert_eq!(watch(&world, "", Some(lost)).next().await.unwrap().applied_index, lost);
}

#[tokio::test(start_paused = true)]
async fn slow_watcher_loses_history_without_blocking_others() {
    let world = TestCluster::new(6).await;
    let (mut slow, mut quick) = (watch(&world, "", None), watch(&world, "", None));
    slow.next().await.unwrap();
    for _ in 0..70 {
        let mut command = Command::new();
        for number in 0..1000 {
            let key = Key::try_from(format!("key-{number}")).unwrap();
            command.put(keys::key(&key), encode(&wire::KeyEntry::default()));
        }
        world.store.commit(Epoch(1), command).await.unwrap();
        assert_eq!(catch_up(&world, &mut quick).await.changes.len(), 1000);
    }
    assert!(matches!(refusal(slow.next().await), Refusal::HistoryLost { .. }));
}

#[tokio::test(start_paused = true)]
async fn watch_ends_when_the_master_is_deposed() {
    let world = TestCluster::new(6).await;
    let mut watcher = watch(&world, "", None);
    watcher.next().await.unwrap();
    let start = Instant::now();
    let elected = Some("other:1".to_owned());
    world.store.set_leader_status(LeaderStatus::Following { elected });
    assert_eq!(refusal(watcher.next().await), Refusal::NotElected { elected: "other:1".to_owned() });
    assert_eq!(start.elapsed(), Duration::ZERO);
}

#[tokio::test(start_paused = true)]
async fn watch_fails_after_the_lease_expires() {
    let world = TestCluster::new(6).await;
    let session = world.session().await;
    let mut watcher = watch(&world, "", None);
    watcher.next().await.unwrap();
    world.put(session, 1, "a").await;
    let LeaderStatus::Elected { serve_until, .. } = *world.store.leader_status().borrow() else {
        panic!("expected this master to be elected")
    };
    tokio::time::advance(serve_until - Instant::now()).await;
    assert!(matches!(refusal(watcher.next().await), Refusal::NotElected { .. }));
}

#[tokio::test(start_paused = true)]
async fn frequent_changes_are_batched_without_loss() {
    let world = TestCluster::new(6).await;
    let session = world.session().await;
    let mut watcher = watch(&world, "", None);
    watcher.next().await.unwrap();
    for sequence in 1..=20 {
        world.put(session, sequence, "a").await;
    }
    assert_eq!(watcher.next().await.unwrap().changes.len(), 20);
}

#[tokio::test(start_paused = true)]
async fn watcher_limit_is_enforced() {
    let world = TestCluster::new(6).await;
    let mut all = Vec::new();
    let refused = loop {
        let request = WatchRequest::try_from(wire::WatchRequest::default()).unwrap();
        match world.leader.watchers.admit(request) {
            Ok(watcher) => all.push(watcher),
            Err(refused) => break refused,
        }
    };
    assert_eq!(refused, Refusal::TooManyWatchers { limit: all.len().to_string() });
    all.pop();
    all.push(watch(&world, "", None));
    assert_eq!(all.last_mut().unwrap().next().await.unwrap().changes, []);
}
