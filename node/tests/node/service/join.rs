use std::path::Path;
use std::time::Duration;

use cairn_node::{Config, JoinError, RunError, RunningNode};
use cairn_proto::Refusal;
use cairn_proto::ids::ClusterId;
use cairn_proto::transport::ReservedAddress;
use tokio::time::timeout;

use super::cluster::{FakeMaster, JoinResponse, TestNode, config};
use crate::fixtures::SESSION;

#[tokio::test]
async fn first_join_binds_node_to_cluster() {
    let dir = tempfile::tempdir().unwrap();
    let cluster = ClusterId::generate();
    let master = FakeMaster::start(JoinResponse::Accept(cluster)).await;
    let node = TestNode::start_with(dir.path(), &master).await;
    let first = master.join(1).await;
    assert!(first.cluster.is_empty());
    let info = first.node.unwrap();
    assert_eq!((info.name.as_str(), info.address.parse().unwrap()), ("node-1", node.address));
    assert!(info.devices[0].limit_bytes > 0);
    node.stop().await.unwrap();
    assert_eq!(master.leaves()[0].node, info.id);

    let node = TestNode::start_with(dir.path(), &master).await;
    let second = master.join(2).await;
    assert_eq!(second.cluster, cluster.to_wire());
    let again = second.node.unwrap();
    assert_eq!((again.id, again.incarnation), (info.id, info.incarnation));
    assert_ne!(again.boot, info.boot);
    node.stop().await.unwrap();
}

#[tokio::test]
async fn wiped_node_joins_as_new_incarnation() {
    let dir = tempfile::tempdir().unwrap();
    let master = FakeMaster::start(JoinResponse::Accept(ClusterId::generate())).await;
    TestNode::start_with(dir.path(), &master).await.stop().await.unwrap();
    std::fs::remove_dir_all(dir.path().join("db")).unwrap();
    TestNode::start_with(dir.path(), &master).await.stop().await.unwrap();
    let (before, after) = (master.join(1).await.node.unwrap(), master.join(2).await.node.unwrap());
    assert_eq!(before.id, after.id);
    assert_ne!(before.incarnation, after.incarnation);
}

#[tokio::test]
async fn new_node_can_reuse_address_of_stopped_node() {
    let dirs = [tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap()];
    let held = ReservedAddress::on_loopback().unwrap();
    let master = FakeMaster::start(JoinResponse::Accept(ClusterId::generate())).await;
    let at = |dir: &Path| Config { listen: held.address(), ..config(dir, &[master.address.to_string()]) };
    TestNode::start_with_config(at(dirs[0].path()), &master).await.stop().await.unwrap();
    let mut node = TestNode::start_with_config(at(dirs[1].path()), &master).await;
    assert_eq!(node.address, held.address());
    node.admit(SESSION).await.expect("the new node must accept commands");
    node.stop().await.unwrap();
}

#[tokio::test]
async fn join_skips_dead_master_and_follows_redirect() {
    let dir = tempfile::tempdir().unwrap();
    let elected = FakeMaster::start(JoinResponse::Accept(ClusterId::generate())).await;
    let refusal = Refusal::NotElected { elected: elected.address.to_string() };
    let other = FakeMaster::start(JoinResponse::Refuse(refusal)).await;
    // A socket that is bound but not listening reserves the port and refuses connections.
    let dead = tokio::net::TcpSocket::new_v4().unwrap();
    dead.bind("127.0.0.1:0".parse().unwrap()).unwrap();
    let masters = [dead.local_addr().unwrap().to_string(), other.address.to_string()];
    let node = RunningNode::start(config(dir.path(), &masters)).await.unwrap();
    let run = tokio::spawn(node.run_until(std::future::pending()));
    timeout(Duration::from_secs(20), elected.join(1)).await.unwrap();
    run.abort();
}

#[tokio::test]
async fn node_of_another_cluster_stops_with_error() {
    let dir = tempfile::tempdir().unwrap();
    let refusal = Refusal::ForeignCluster { ours: "a".to_owned(), theirs: "b".to_owned() };
    let master = FakeMaster::start(JoinResponse::Refuse(refusal.clone())).await;
    let node = RunningNode::start(config(dir.path(), &[master.address.to_string()])).await.unwrap();
    let ended = timeout(Duration::from_secs(20), node.run_until(std::future::pending())).await.unwrap();
    match ended {
        Err(RunError::Join(JoinError::Refused { refusal: theirs, .. })) => assert_eq!(theirs, refusal),
        other => panic!("{other:?}"),
    }
}

#[tokio::test]
async fn node_rejoins_without_heartbeats() {
    let dir = tempfile::tempdir().unwrap();
    let master = FakeMaster::start(JoinResponse::Accept(ClusterId::generate())).await;
    let node = TestNode::start_with(dir.path(), &master).await;
    timeout(Duration::from_secs(20), master.join(2)).await.unwrap();
    master.answer(JoinResponse::Refuse(Refusal::NotElected { elected: String::new() }));
    node.stop().await.unwrap();
}

#[tokio::test]
async fn planned_stop_announces_maintenance_window() {
    let dir = tempfile::tempdir().unwrap();
    let master = FakeMaster::start(JoinResponse::Accept(ClusterId::generate())).await;
    TestNode::start_with(dir.path(), &master).await.stop().await.unwrap();
    let planned_stop = Some(Duration::from_mins(5));
    let planned = Config { planned_stop, ..config(dir.path(), &[master.address.to_string()]) };
    TestNode::start_with_config(planned, &master).await.stop().await.unwrap();
    assert_eq!(master.leaves().iter().map(|leave| leave.maintenance_ms).collect::<Vec<_>>(), [0, 300_000]);
}

#[tokio::test]
async fn planned_stop_reaches_newly_elected_master() {
    let (dir, accept) = (tempfile::tempdir().unwrap(), JoinResponse::Accept(ClusterId::generate()));
    let (old, new) = (FakeMaster::start(accept.clone()).await, FakeMaster::start(accept).await);
    let masters = [old.address.to_string(), new.address.to_string()];
    let planned = Config { planned_stop: Some(Duration::from_mins(5)), ..config(dir.path(), &masters) };
    let node = TestNode::start_with_config(planned, &old).await;
    old.answer(JoinResponse::Refuse(Refusal::NotElected { elected: String::new() }));
    node.stop().await.unwrap();
    assert_eq!(new.leaves()[0].maintenance_ms, 300_000);
}

#[tokio::test]
async fn second_node_on_same_directory_fails() {
    let dir = tempfile::tempdir().unwrap();
    let node = TestNode::start(dir.path()).await;
    let second = RunningNode::start(config(dir.path(), &["127.0.0.1:1".to_owned()])).await;
    let error = second.err().expect("the directory is in use");
    assert!(error.to_string().contains("in use by another node process"), "{error}");
    node.stop().await.unwrap();
}
