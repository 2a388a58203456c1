use std::sync::Arc;

use cairn_proto::Refusal;
use cairn_proto::ids::{AccessKeyId, BlobId, SessionId};
use cairn_proto::security::{Guard, Needs, Peer, Right, Role};
use cairn_proto::wire::{AccessKey, Grant, OpenSessionRequest};
use tokio_util::sync::CancellationToken;

use super::AccessGuard;
use crate::clock::SystemClock;
use crate::fakes::{FakeNodes, elected_store, settings};
use crate::server::leader_state::Dependencies;
use crate::server::leadership::Leadership;

async fn leadership() -> Arc<Leadership> {
    let (store, node_client) = (elected_store().await, Arc::new(FakeNodes::default()));
    let dependencies = Dependencies { store, clock: Arc::new(SystemClock), node_client };
    let leadership = Arc::new(Leadership::new(dependencies, settings()));
    let following = Arc::clone(&leadership);
    tokio::spawn(async move { following.follow(CancellationToken::new()).await });
    while leadership.leader().is_err() {
        tokio::task::yield_now().await;
    }
    leadership
}

fn needs(role: Role) -> Needs<'static> {
    Needs { role, session: None, keys: Vec::new(), blobs: Vec::new(), segment: None }
}

fn on(right: Right, key: &str) -> Needs<'_> {
    Needs { keys: vec![(right, key)], ..needs(Role::Client) }
}

async fn put(leadership: &Leadership, key: AccessKey) -> Peer {
    let id = AccessKeyId::from_wire(&key.id).unwrap();
    leadership.leader().unwrap().access_keys.put(key).await.unwrap();
    Peer::Key(id)
}

fn key(name: &str) -> AccessKey {
    AccessKey { id: AccessKeyId::generate().to_wire(), name: name.to_owned(), ..AccessKey::default() }
}

#[track_caller]
fn assert_denied(response: Result<(), Refusal>, expected_text: &str) {
    match response {
        Err(Refusal::AccessDenied { why } | Refusal::NotAuthenticated { why }) => {
            assert!(why.contains(expected_text), "{why}");
        }
        other => panic!("expected a refusal that contains {expected_text:?}, got {other:?}"),
    }
}

#[tokio::test]
async fn each_peer_kind_is_limited_to_its_roles() {
    let leadership = leadership().await;
    let guard = AccessGuard::new(Arc::clone(&leadership), false);
    let boss = put(&leadership, AccessKey { administrator: true, ..key("boss") }).await;
    let user = put(&leadership, AccessKey { grants: vec![Grant::default()], ..key("user") }).await;
    let table = [
        //                        member client administrator node master
        (Peer::Stranger, [false, false, false, false, false]),
        (Peer::Master, [true, true, true, false, true]),
        (Peer::Node, [true, false, false, true, false]),
        (Peer::Administrator, [true, true, true, false, false]),
        (boss, [true, true, true, false, false]),
        (user, [true, true, false, false, false]),
        (Peer::Key(AccessKeyId::generate()), [false; 5]),
    ];
    let roles = [Role::Member, Role::Client, Role::Administrator, Role::Node, Role::Master];
    for (peer, expected) in table {
        let admitted = roles.map(|role| guard.admit(peer, &needs(role)).is_ok());
        assert_eq!(admitted, expected, "{peer:?}");
    }
}

#[tokio::test]
async fn access_key_is_limited_to_its_prefixes() {
    let leadership = leadership().await;
    let guard = AccessGuard::new(Arc::clone(&leadership), false);
    let grants = vec![Grant { prefix: "photos/".to_owned(), read: true, list: true, ..Grant::default() }];
    let record = AccessKey { grants, ..key("web") };
    let web = put(&leadership, record.clone()).await;
    assert_eq!(guard.admit(web, &on(Right::Read, "photos/a")), Ok(()));
    assert_eq!(guard.admit(web, &on(Right::List, "photos/")), Ok(()));
    assert_denied(guard.admit(web, &on(Right::List, "")), "access key \"web\" may not list \"\"");
    assert_denied(guard.admit(web, &on(Right::Write, "photos/a")), "may not write \"photos/a\"");
    assert_eq!(guard.admit(Peer::Administrator, &on(Right::Write, "photos/a")), Ok(()));

    put(&leadership, AccessKey { disabled: true, ..record }).await;
    assert_denied(guard.admit(web, &on(Right::Read, "photos/a")), "is disabled");
    let unknown = Peer::Key(AccessKeyId::generate());
    assert_denied(guard.admit(unknown, &on(Right::Read, "photos/a")), "unknown access key");
}

#[tokio::test]
async fn only_the_opener_can_use_a_session() {
    let leadership = leadership().await;
    let guard = AccessGuard::new(Arc::clone(&leadership), false);
    let (one, other) = (put(&leadership, key("one")).await, put(&leadership, key("other")).await);
    let leader = leadership.leader().unwrap();
    let open = async |opener: Peer| {
        SessionId(leader.open_session(OpenSessionRequest::default(), opener).await.unwrap().session)
    };
    let (own, of_stranger) = (open(one).await, open(Peer::Stranger).await);
    let within = |session| Needs { session: Some(session), ..needs(Role::Client) };
    assert_eq!(guard.admit(one, &within(own)), Ok(()));
    assert_denied(guard.admit(other, &within(own)), "another identity");
    assert_denied(guard.admit(Peer::Administrator, &within(own)), "another identity");
    // A session that was opened before the cluster enabled TLS is open to every client.
    assert_eq!(guard.admit(other, &within(of_stranger)), Ok(()));
    // The service, not the guard, reports an expired session.
    assert_eq!(guard.admit(other, &within(SessionId(1 << 40))), Ok(()));
}

#[tokio::test]
async fn unelected_master_redirects_access_key_holders() {
    let dependencies = Dependencies {
        store: elected_store().await,
        clock: Arc::new(SystemClock),
        node_client: Arc::new(FakeNodes::default()),
    };
    // `Leadership::follow` is not running, so this master is never elected.
    let guard = AccessGuard::new(Arc::new(Leadership::new(dependencies, settings())), false);
    let key = Peer::Key(AccessKeyId::generate());
    for role in [Role::Client, Role::Administrator] {
        let refused = guard.admit(key, &needs(role)).unwrap_err();
        assert!(matches!(refused, Refusal::NotElected { .. }), "{refused}");
    }
    assert_eq!(guard.admit(key, &needs(Role::Member)), Ok(()));
    assert_eq!(guard.admit(Peer::Administrator, &needs(Role::Administrator)), Ok(()));
}

#[tokio::test]
async fn master_that_is_not_elected_redirects_a_revoked_administrator() {
    let elected = leadership().await;
    put(&elected, AccessKey { administrator: true, ..key("boss") }).await;
    put(&elected, AccessKey { disabled: true, ..AccessKey::of_initial_administrator() }).await;
    let guard = AccessGuard::new(Arc::new(Leadership::new(elected.dependencies().clone(), settings())), false);
    let refused = guard.admit(Peer::Administrator, &needs(Role::Administrator)).unwrap_err();
    assert!(matches!(refused, Refusal::NotElected { .. }), "{refused}");
    assert_eq!(guard.admit(Peer::Master, &needs(Role::Administrator)), Ok(()));
}

#[tokio::test]
async fn plaintext_mode_admits_unauthenticated_peers() {
    let guard = AccessGuard::new(leadership().await, true);
    for role in [Role::Member, Role::Client, Role::Administrator, Role::Node, Role::Master] {
        assert_eq!(guard.admit(Peer::Stranger, &needs(role)), Ok(()));
    }
    let unknown = Needs { blobs: vec![BlobId::generate()], ..needs(Role::Client) };
    assert_denied(guard.admit(Peer::Key(AccessKeyId::generate()), &unknown), "unknown access key");
}
