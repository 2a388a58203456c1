//! Tests of session lifetime and expiry.

use std::time::Duration;

use cairn_proto::ids::{SegmentId, SessionId};
use cairn_proto::security::Peer;
use cairn_proto::{Refusal, wire};

use crate::fakes::{TestCluster, refusal, settings};
use crate::server::leader_state::Settings;
use crate::state::keys;
use crate::store::{Command, CommitError};

#[tokio::test(start_paused = true)]
async fn session_expires_without_heartbeats() {
    let world = TestCluster::new(1).await;
    let session = world.session().await;
    for _ in 0..5 {
        tokio::time::advance(Duration::from_secs(9)).await;
        world.leader.expire_sessions().await.unwrap();
        world.heartbeat(session).unwrap();
    }
    tokio::time::advance(Duration::from_secs(10)).await;
    world.leader.expire_sessions().await.unwrap();
    let refused = refusal(world.heartbeat(session));
    assert_eq!(refused, Refusal::SessionExpired { session: session.to_string() });
    assert_eq!((world.count(keys::SESSIONS), world.count(keys::REVOCATIONS)), (0, 0));
}

#[tokio::test(start_paused = true)]
async fn session_is_revoked_unless_it_is_known_to_have_left_nothing() {
    let world = TestCluster::new(6).await;
    let inherited = world.session().await;
    let world = world.elect_again().await;
    world.poll_nodes().await;
    let [reader, writer, locker] = [world.session().await, world.session().await, world.session().await];
    world.open(writer, 1, "a", false).await.unwrap();
    let mut lock = Command::new();
    lock.put(keys::locked_file(locker, 7), "");
    world.tamper(lock).await;
    for (session, revocations) in [(reader, 0), (inherited, 1), (writer, 2), (locker, 3)] {
        world.leader.close_session(session).await.unwrap();
        assert_eq!(world.count(keys::REVOCATIONS), revocations);
    }
}

#[tokio::test(start_paused = true)]
async fn a_new_master_grants_a_full_timeout() {
    let world = TestCluster::new(1).await;
    let session = world.session().await;
    tokio::time::advance(Duration::from_secs(9)).await;
    let world = world.elect_again().await;
    tokio::time::advance(Duration::from_secs(9)).await;
    world.leader.expire_sessions().await.unwrap();
    world.heartbeat(session).unwrap();
    tokio::time::advance(Duration::from_secs(10)).await;
    world.leader.expire_sessions().await.unwrap();
    assert!(world.heartbeat(session).is_err());
}

#[tokio::test(start_paused = true)]
async fn session_keeps_its_timeout_across_elections() {
    let world = TestCluster::new(1).await;
    let session = world.session().await;
    let hasty = Settings { session_timeout: Duration::from_secs(1), ..settings() };
    let world = world.elect_with_settings(hasty);
    let later = world.session().await;
    tokio::time::advance(Duration::from_secs(9)).await;
    world.leader.expire_sessions().await.unwrap();
    world.heartbeat(session).unwrap();
    assert!(world.heartbeat(later).is_err());
}

#[tokio::test(start_paused = true)]
async fn session_ids_are_never_reused() {
    let world = TestCluster::new(1).await;
    let first = world.session().await;
    world.leader.close_session(first).await.unwrap();
    world.leader.close_session(first).await.unwrap();
    let world = world.elect_again().await;
    assert!(world.session().await > first);
}

#[tokio::test(start_paused = true)]
async fn session_survives_a_failed_close() {
    let world = TestCluster::new(1).await;
    let session = world.session().await;
    world.store.fail_next(CommitError::Unavailable { why: "no leader".to_owned() });
    assert!(world.leader.close_session(session).await.is_err());
    world.heartbeat(session).unwrap();
    assert_eq!(world.count(keys::SESSIONS), 1);
}

#[tokio::test(start_paused = true)]
async fn expired_session_frees_its_locks_even_if_the_next_expiry_fails() {
    let world = TestCluster::new(6).await;
    let (first, second) = (world.session().await, world.session().await);
    world.open(first, 1, "held", true).await.unwrap();
    tokio::time::advance(Duration::from_secs(10)).await;
    world.store.fail_after(1, CommitError::Unavailable { why: "no leader".to_owned() });
    assert!(world.leader.expire_sessions().await.is_err());
    assert!(world.heartbeat(first).is_err());
    world.heartbeat(second).unwrap();
    world.poll_nodes().await;
    world.open(second, 1, "held", true).await.unwrap();
}

async fn mount_session(world: &TestCluster) -> SessionId {
    let request = wire::OpenSessionRequest { keeps_open_files: true, ..wire::OpenSessionRequest::default() };
    SessionId(world.leader.open_session(request, Peer::Stranger).await.unwrap().session)
}

async fn stay_silent(world: &TestCluster, time: Duration) {
    tokio::time::advance(time).await;
    world.leader.expire_sessions().await.unwrap();
    world.poll_nodes().await;
}

#[tokio::test(start_paused = true)]
async fn unresponsive_mount_keeps_its_writes_until_open_file_timeout() {
    let world = TestCluster::new(6).await;
    let mount = mount_session(&world).await;
    let opened = world.open(mount, 1, "held", true).await.unwrap();
    stay_silent(&world, Duration::from_mins(5)).await;
    let refused = refusal(world.open(world.session().await, 1, "held", true).await);
    assert_eq!(refused, Refusal::KeyExists { key: "held".to_owned() });
    let world = world.elect_again().await;
    stay_silent(&world, Duration::from_secs(299)).await;
    world.leader.blobs.commit(world.written(mount, 1, "held", &opened, 20_000)).await.unwrap();
    stay_silent(&world, Duration::from_secs(1)).await;
    assert_eq!(refusal(world.heartbeat(mount)), Refusal::SessionExpired { session: mount.to_string() });
}

#[tokio::test(start_paused = true)]
async fn unresponsive_mount_protects_only_the_blobs_it_reads() {
    let world = TestCluster::new(6).await;
    let (mount, other) = (mount_session(&world).await, world.session().await);
    let read = world.put(other, 1, "read").await.sealed.unwrap().id;
    world.put(other, 2, "unread").await;
    world.heartbeat_with(mount, &[SegmentId::from_wire(&read).unwrap()]).unwrap();
    world.delete(other, 3, "read").await.unwrap();
    world.delete(other, 4, "unread").await.unwrap();
    let mut collection = world.leader.collection();
    for _ in 0..3 {
        collection.round().await.unwrap();
        stay_silent(&world, Duration::from_secs(11)).await;
    }
    assert_eq!(world.count(keys::SEGMENTS), 1);
    stay_silent(&world, Duration::from_mins(10)).await;
    collection.round().await.unwrap();
    assert_eq!(world.count(keys::SEGMENTS), 0);
}

async fn seconds_left(world: &TestCluster) -> u64 {
    world.leader.sessions.list(SessionId(0)).await.unwrap()[0].expires_in_ms / 1000
}

#[tokio::test(start_paused = true)]
async fn silence_adds_up_across_elections_until_a_heartbeat() {
    let mut world = TestCluster::new(1).await;
    let mount = mount_session(&world).await;
    // The last election leaves one session timeout.
    for (silent, left) in [(200, 400), (0, 400), (200, 200), (199, 10)] {
        stay_silent(&world, Duration::from_secs(silent)).await;
        world = world.elect_again().await;
        assert_eq!(seconds_left(&world).await, left);
    }
    stay_silent(&world, Duration::from_secs(9)).await;
    world.heartbeat(mount).unwrap();
    stay_silent(&world, Duration::ZERO).await;
    assert_eq!(seconds_left(&world.elect_again().await).await, 600);
}

#[tokio::test(start_paused = true)]
async fn silence_is_void_after_a_master_that_did_not_record_it() {
    let world = TestCluster::new(1).await;
    mount_session(&world).await;
    stay_silent(&world, Duration::from_secs(500)).await;
    assert_eq!(seconds_left(&world.elect_again().await.elect_again().await).await, 600);
}

#[tokio::test(start_paused = true)]
async fn eviction_is_durable_and_safe_to_repeat() {
    let world = TestCluster::new(6).await;
    let mount = mount_session(&world).await;
    let opened = world.open(mount, 1, "held", true).await.unwrap();
    world.store.fail_next(CommitError::Unavailable { why: "no leader".to_owned() });
    world.leader.evict_session(mount).await.unwrap_err();
    world.heartbeat(mount).unwrap();
    world.leader.evict_session(mount).await.unwrap();
    let world = world.elect_again().await;
    let refused = refusal(world.leader.blobs.commit(world.written(mount, 1, "held", &opened, 20_000)).await);
    assert_eq!(refused, Refusal::SessionExpired { session: mount.to_string() });
    world.leader.evict_session(mount).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn pages_list_each_session_once() {
    let (world, mut opened, mut listed) = (TestCluster::new(1).await, Vec::new(), Vec::new());
    for _ in 0..=super::listing::PAGE_SESSIONS_LIMIT {
        opened.push(world.session().await);
    }
    for _ in 0..3 {
        let page = world.leader.sessions.list(listed.last().copied().unwrap_or(SessionId(0))).await.unwrap();
        listed.extend(page.iter().map(|client| SessionId(client.session)));
    }
    assert_eq!(listed, opened);
}
