use std::time::Duration;

use bytes::Bytes;
use cairn_codec::{Digest, Layout};
use cairn_proto::ids::{AccessKeyId, BlobId};
use cairn_proto::records::{Attributes, Extent, Segment};
use tokio::time::Instant;

use super::{small_layout, wait_until};
use crate::testing::{FakeCluster, FakeMaster, MasterFault, bytes, key, listen, options_for, put};
use crate::{BlobCommit, Client, ClientError, ClientOptions, Precondition};

fn commit_of(sealed: Segment) -> BlobCommit {
    let extent = Extent { segment: sealed.id, first_row: 0, rows: 1, length_bytes: sealed.length_bytes };
    BlobCommit {
        key: key("key"),
        precondition: Precondition::None,
        blob: BlobId::generate(),
        extents: vec![extent],
        size_bytes: sealed.length_bytes,
        sealed: Some(sealed),
        digest: Digest::ZERO,
        attributes: Attributes::default(),
        writer_killed_by_signal: 0,
    }
}

async fn sealed(client: &Client) -> Segment {
    let mut segment = client.begin(&key("key"), Precondition::None, None).await.unwrap();
    segment.write_row(0, Bytes::from(bytes(100))).await.unwrap();
    segment.seal().await.unwrap()
}

#[tokio::test(start_paused = true)]
async fn a_commit_whose_reply_is_lost_is_applied_once() {
    let cluster = FakeCluster::start(small_layout());
    let client = cluster.client().await;
    let sealed = sealed(&client).await;
    cluster.master.fail(MasterFault::LosesReplies(3));
    // The fake master refuses to commit a segment or blob twice.
    let entry = client.commit(commit_of(sealed)).await.unwrap();
    assert_eq!(client.entry(&key("key")).await, Ok(Some(entry)));
    assert_eq!(cluster.master.state.lock().commits_received, 4);
}

#[tokio::test(start_paused = true)]
async fn request_outlasts_its_deadline_only_while_a_rename_makes_progress() {
    let (cluster, deadline) = (FakeCluster::start(small_layout()), Duration::from_secs(2));
    let client = Client::connect(ClientOptions { deadline, ..cluster.options() }).await.unwrap();
    let started = Instant::now();
    let step = || {
        cluster.master.state.lock().denied =
            Some(cairn_proto::Refusal::renaming(started.elapsed().subsec_nanos().into()));
        started.elapsed() > deadline
    };
    step();
    let name = key("key");
    let (failed, ()) = tokio::join!(client.entry(&name), wait_until("the last step", step));
    assert!(failed.unwrap_err().to_string().contains("is being renamed"));
    assert!(started.elapsed() > deadline * 3 / 2);
}

#[tokio::test(start_paused = true)]
async fn lost_reply_is_retried_at_the_same_master() {
    let cluster = FakeCluster::start(small_layout());
    let stopped = FakeMaster::start(small_layout(), Vec::new());
    stopped.fail(MasterFault::Stopped);
    let masters = vec![cluster.master.address.clone(), stopped.address.clone()];
    let client = Client::connect(ClientOptions { masters, ..cluster.options() }).await.unwrap();
    let sealed = sealed(&client).await;
    cluster.master.fail(MasterFault::LosesReplies(1));
    let requests_before = stopped.state.lock().requests_received;
    client.commit(commit_of(sealed)).await.unwrap();
    assert_eq!(stopped.state.lock().requests_received, requests_before, "the stopped master must not be tried");
}

#[tokio::test(start_paused = true)]
async fn commit_without_reply_has_unknown_outcome() {
    let cluster = FakeCluster::start(small_layout());
    let options = ClientOptions { deadline: Duration::from_millis(300), ..cluster.options() };
    let client = Client::connect(options).await.unwrap();
    let sealed = sealed(&client).await;
    cluster.master.fail(MasterFault::LosesReplies(usize::MAX));
    let error = client.commit(commit_of(sealed)).await.unwrap_err();
    assert!(matches!(error, ClientError::OutcomeUnknown { .. }), "{error}");
    wait_until("an abort settles the outcome", || cluster.master.state.lock().aborted.len() == 1).await;
}

#[tokio::test(start_paused = true)]
async fn a_cancelled_commit_is_settled_by_an_abort() {
    let cluster = FakeCluster::start(small_layout());
    let client = cluster.client().await;
    let sealed = sealed(&client).await;
    cluster.master.fail(MasterFault::LosesReplies(usize::MAX));
    tokio::select! {
        result = client.commit(commit_of(sealed)) => panic!("no reply arrives: {result:?}"),
        () = wait_until("the commit is sent", || cluster.master.state.lock().commits_received > 0) => {}
    }
    wait_until("an abort settles the outcome", || cluster.master.state.lock().aborted.len() == 1).await;
}

#[tokio::test(start_paused = true)]
async fn the_elected_master_is_followed() {
    let cluster = FakeCluster::start(small_layout());
    let other = FakeMaster::start(small_layout(), Vec::new());
    other.fail(MasterFault::NotElected(cluster.master.address.clone()));
    let options = ClientOptions { masters: vec![other.address.clone()], ..cluster.options() };
    let client = Client::connect(options).await.unwrap();
    put(&client, "key", &bytes(100)).await.unwrap();
    assert!(cluster.master.state.lock().entries.contains_key("key"));
}

#[tokio::test(start_paused = true)]
async fn stopped_master_is_skipped() {
    let cluster = FakeCluster::start(small_layout());
    let stopped = FakeMaster::start(small_layout(), Vec::new());
    stopped.fail(MasterFault::Stopped);
    let masters = vec![stopped.address.clone(), cluster.master.address.clone()];
    let client = Client::connect(ClientOptions { masters, ..cluster.options() }).await.unwrap();
    assert_eq!(client.entry(&key("key")).await, Ok(None));
}

#[tokio::test(start_paused = true)]
async fn without_any_master_the_cluster_is_unreachable() {
    let address = listen().0;
    let options = options_for(&address);
    let error = Client::connect(ClientOptions { deadline: Duration::from_millis(200), ..options }).await.unwrap_err();
    assert!(matches!(&error, ClientError::Unreachable { masters, .. } if masters.contains(&address)), "{error}");
}

#[tokio::test(start_paused = true)]
async fn request_fails_early_if_no_master_responds() {
    let address = listen().0;
    let mut options = options_for(&address);
    options.deadline = Duration::from_mins(2);
    options.unanswered_limit = Duration::from_millis(500);
    let start = Instant::now();
    let error = Client::connect(options).await.unwrap_err();
    assert!(matches!(error, ClientError::Unreachable { .. }), "{error}");
    assert!(start.elapsed() < Duration::from_secs(30), "{:?}", start.elapsed());
}

#[tokio::test(start_paused = true)]
async fn listing_has_a_shorter_timeout_if_no_master_responds() {
    let cluster = FakeCluster::start(small_layout());
    let limit = Duration::from_millis(500);
    let options = ClientOptions {
        deadline: Duration::from_mins(2),
        unanswered_limit: Duration::from_mins(2),
        unanswered_overview_limit: limit,
        ..cluster.options()
    };
    let client = Client::connect(options).await.unwrap();
    cluster.master.fail(MasterFault::Stopped);
    let start = Instant::now();
    let error = client.list("", None, 10).await.unwrap_err();
    assert!(matches!(error, ClientError::Unreachable { .. }), "{error}");
    assert!(start.elapsed() < Duration::from_secs(30), "{:?}", start.elapsed());
}

#[tokio::test(start_paused = true)]
async fn request_waits_for_an_election_until_its_deadline() {
    let cluster = FakeCluster::start(small_layout());
    cluster.master.fail(MasterFault::NotElected(String::new()));
    let deadline = Duration::from_secs(2);
    let options = ClientOptions { deadline, unanswered_limit: Duration::from_millis(1), ..cluster.options() };
    let start = Instant::now();
    let error = Client::connect(options).await.unwrap_err();
    assert!(matches!(error, ClientError::Unavailable { .. }), "{error}");
    assert!(start.elapsed() >= deadline / 2, "{:?}", start.elapsed());
}

#[tokio::test(start_paused = true)]
async fn request_after_failed_ones_gives_up_sooner() {
    let cluster = FakeCluster::start(small_layout());
    let deadline = Duration::from_secs(3);
    let client = Client::connect(ClientOptions { deadline, ..cluster.options() }).await.unwrap();
    cluster.master.fail(MasterFault::NotElected(String::new()));
    let mut waited = Vec::new();
    for _ in 0..2 {
        let start = Instant::now();
        client.look_up(&key("key")).await.map(|_| ()).unwrap_err();
        waited.push(start.elapsed());
    }
    assert!(waited[0] >= deadline / 2 && waited[1] < deadline / 2, "{waited:?}");
}

#[tokio::test(start_paused = true)]
async fn masters_without_an_elected_one_are_unavailable() {
    let cluster = FakeCluster::start(small_layout());
    cluster.master.fail(MasterFault::NotElected(String::new()));
    let options = ClientOptions { deadline: Duration::from_millis(200), ..cluster.options() };
    let error = Client::connect(options).await.unwrap_err();
    assert!(matches!(error, ClientError::Unavailable { .. }), "{error}");
}

#[tokio::test(start_paused = true)]
async fn an_expired_session_loses_its_writes_and_is_replaced() {
    let cluster = FakeCluster::start(small_layout());
    let client = cluster.client().await;
    let sealed = sealed(&client).await;
    cluster.master.state.lock().sessions.clear();
    let error = client.commit(commit_of(sealed)).await.unwrap_err();
    assert!(matches!(error, ClientError::SessionLost { .. }), "{error}");
    put(&client, "key", &bytes(100)).await.unwrap();
    cluster.master.state.lock().sessions.clear();
    client.delete(&key("key"), Precondition::None).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn an_open_transaction_is_reported_and_a_committed_one_is_not() {
    let cluster = FakeCluster::start(small_layout());
    let client = cluster.client().await;
    let sealed = sealed(&client).await;
    let reported = || cluster.master.state.lock().heartbeats.last().map(|beat| beat.transactions.len());
    wait_until("a heartbeat with the open transaction", || reported() == Some(1)).await;
    client.commit(commit_of(sealed)).await.unwrap();
    wait_until("a heartbeat without the transaction", || reported() == Some(0)).await;
}

#[tokio::test(start_paused = true)]
async fn a_client_follows_the_settings_of_the_cluster() {
    let cluster = FakeCluster::start(small_layout());
    let client = cluster.client().await;
    assert!(!client.is_write_once().await.unwrap());
    {
        let mut state = cluster.master.state.lock();
        (state.write_once, state.layout) = (true, Layout::DEFAULT);
        state.heartbeats.clear();
    }
    // The second heartbeat is sent only after the response to the first was processed.
    wait_until("two heartbeats", || cluster.master.state.lock().heartbeats.len() > 1).await;
    assert!(client.is_write_once().await.unwrap());
    assert_eq!(client.default_layout().await.unwrap(), Layout::DEFAULT);
}

#[tokio::test(start_paused = true)]
async fn an_exclusive_write_of_an_existing_key_is_refused_at_open() {
    let cluster = FakeCluster::start(small_layout());
    let client = cluster.client().await;
    put(&client, "key", b"x").await.unwrap();
    let error = client.begin(&key("key"), Precondition::Absent, None).await.unwrap_err();
    assert_eq!(error, ClientError::KeyExists { key: "key".to_owned() });
}

#[tokio::test(start_paused = true)]
async fn keys_are_listed_page_by_page() {
    let cluster = FakeCluster::start(small_layout());
    let client = cluster.client().await;
    for name in ["c", "a", "b"] {
        put(&client, name, b"").await.unwrap();
    }
    let first = client.list("", None, 2).await.unwrap();
    let names = |page: &crate::ListPage| page.keys.iter().map(|(key, _)| key.to_string()).collect::<Vec<_>>();
    assert_eq!(names(&first), ["a", "b"]);
    let rest = client.list("", first.continue_after.as_ref(), 2).await.unwrap();
    assert_eq!((names(&rest), rest.continue_after), (vec!["c".to_owned()], None));
}

#[tokio::test(start_paused = true)]
async fn explicit_layout_overrides_the_default() {
    let cluster = FakeCluster::start(small_layout());
    let client = cluster.client().await;
    let layout = Layout::new(5, 1, 8192, 1 << 20).unwrap();
    let segment = client.begin(&key("key"), Precondition::None, Some(layout)).await.unwrap();
    assert_eq!(segment.layout(), &layout);
    segment.abort().await;
    assert_eq!(cluster.master.state.lock().aborted.len(), 1);
}

#[tokio::test(start_paused = true)]
async fn call_that_the_master_lacks_causes_a_clear_error() {
    let cluster = FakeCluster::start(small_layout());
    let client = cluster.client().await;
    let listed = client.view().list_directory("", None, 1).await.map(drop);
    for result in [
        listed,
        client.remove_directory(&key("a/")).await.map(drop),
        client.set_s3_secret(AccessKeyId::generate(), None).await,
    ] {
        let error = result.unwrap_err();
        assert!(matches!(&error, ClientError::Refused { why, .. } if why.contains("upgrade all masters")), "{error}");
    }
}
