//! Tests of the write-once (`worm`) overwrite policy.

use bytes::Bytes;
use cairn_proto::security::Peer;
use cairn_proto::{Refusal, wire};

use super::{blob_precondition, request_id};
use crate::fakes::{TestCluster, refusal, settings};
use crate::server::leader_state::Settings;

async fn write_once() -> TestCluster {
    let cluster = wire::ClusterSettings { overwrite: Some(wire::OverwritePolicy::Worm.into()), ..settings().cluster };
    TestCluster::with_settings(6, Settings { cluster, ..settings() }).await
}

fn exists(key: &str) -> Refusal {
    Refusal::KeyExists { key: key.to_owned() }
}

#[tokio::test(start_paused = true)]
async fn open_session_reports_write_once() {
    let reported = async |world: TestCluster| {
        world.leader.open_session(wire::OpenSessionRequest::default(), Peer::Stranger).await.unwrap().write_once
    };
    assert!(reported(write_once().await).await);
    assert!(!reported(TestCluster::new(6).await).await);
}

#[tokio::test(start_paused = true)]
async fn existing_key_cannot_be_opened_or_committed() {
    let world = write_once().await;
    let session = world.session().await;
    let opened = world.open(session, 2, "a", false).await.unwrap();
    let late = world.written(session, 2, "a", &opened, 9000);
    let first = world.put(session, 1, "a").await;
    assert_eq!(refusal(world.open(session, 3, "a", false).await), exists("a"));
    assert_eq!(refusal(world.leader.blobs.commit(late).await), exists("a"));
    assert_eq!(world.look_up("a").await.unwrap().entry.unwrap().blob, first.blob);
}

#[tokio::test(start_paused = true)]
async fn session_can_recommit_only_its_own_file() {
    let world = write_once().await;
    let session = world.session().await;
    let first = world.put(session, 1, "a").await;
    let again = async |session, sequence, blob: &Bytes| {
        let opened = world.open(session, sequence, "other", false).await.unwrap();
        let request = world.written(session, sequence, "a", &opened, 30_000);
        let request = wire::CommitBlobRequest { precondition: Some(blob_precondition(blob)), ..request };
        world.leader.blobs.commit(request.clone()).await.map(|_| request)
    };
    let second = again(session, 2, &first.blob).await.unwrap();
    let stranger = world.session().await;
    assert_eq!(refusal(again(stranger, 1, &second.blob).await), exists("a"));
    assert_eq!(world.look_up("a").await.unwrap().entry.unwrap().blob, second.blob);
}

#[tokio::test(start_paused = true)]
async fn rename_cannot_overwrite_but_can_reuse_a_deleted_key() {
    let world = write_once().await;
    let session = world.session().await;
    let (first, _) = (world.put(session, 1, "a").await, world.put(session, 2, "b").await);
    let rename = async |sequence, from: &str, to: &str| {
        let (request, from, to) = (Some(request_id(session, sequence)), from.to_owned(), to.to_owned());
        world
            .leader
            .blobs
            .rename(wire::RenameRequest { request, from, to, no_replace: false, parent_file: 0, awaited: None })
            .await
    };
    assert_eq!(refusal(rename(3, "b", "a").await), exists("a"));
    rename(4, "a", "a").await.unwrap();
    assert_eq!(world.look_up("a").await.unwrap().entry.unwrap().blob, first.blob);
    world.delete(session, 5, "a").await.unwrap();
    rename(6, "b", "a").await.unwrap();
    world.put(session, 7, "b").await;
}
