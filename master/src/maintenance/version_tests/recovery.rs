//! Object versions after a restore of the metadata.

use cairn_proto::ids::SegmentId;
use cairn_proto::wire::{self, BucketSettingKind};

use super::{HOUR, blob_of, expire, put, records, set, versioned};
use crate::fakes::{FILE_BYTES, KeyClient, refusal};
use crate::maintenance::adoption::AdoptionMode;
use crate::state::failure::Failure;

/// Stores a file and its changed commit only on the nodes.
async fn lose_commit(client: &KeyClient, change: impl FnOnce(&mut wire::CommitBlobRequest)) -> wire::CommitBlobRequest {
    let (world, session) = (&client.world, client.world.session().await);
    let opened = world.open(session, 1, "b/a", false).await.unwrap();
    let mut commit = world.written(session, 1, "b/a", &opened, FILE_BYTES);
    change(&mut commit);
    world.nodes.store_commit(&commit);
    world.leader.close_session(session).await.unwrap();
    commit
}

async fn adopt(client: &KeyClient, commit: &wire::CommitBlobRequest) -> Result<wire::AdoptOrphanResponse, Failure> {
    let segment = SegmentId::from_wire(&commit.sealed.as_ref().unwrap().id).unwrap();
    client.world.leader.adoption.adopt(segment, AdoptionMode::KeepBoth).await
}

#[tokio::test(start_paused = true)]
async fn expiry_is_paused_until_the_rules_are_set_after_the_acceptance() {
    let client = versioned(HOUR).await;
    let paused = async || client.world.leader.status().await.unwrap().versioning.unwrap().paused_buckets.unwrap().keys;
    put(&client, "b/a").await;
    put(&client, "b/a").await;
    client.world.mark_state_older().await;
    set(&client, BucketSettingKind::Lifecycle, "rules").await;
    client.world.leader.accept_older_state(None).await.unwrap();
    assert!(client.world.leader.buckets.due_passes("").await.unwrap().passes[0].versions_paused);
    assert_eq!((expire(&client, "b/a").await, paused().await), (2, vec!["b/".to_owned()]));
    set(&client, BucketSettingKind::Lifecycle, "rules").await;
    assert_eq!((expire(&client, "b/a").await, paused().await.len()), (1, 0));
}

#[tokio::test(start_paused = true)]
async fn orphans_become_ordered_versions_and_replace_none() {
    for mode in ["enabled", "suspended"] {
        let client = versioned(HOUR).await;
        set(&client, BucketSettingKind::Versioning, mode).await;
        let (mut blobs, mut commits) = (vec![blob_of(&put(&client, "b/a").await).to_wire()], Vec::new());
        for _ in 0..4 {
            commits.push(lose_commit(&client, |commit| commit.appends = true).await);
        }
        for position in [3, 1, 0, 2, 3] {
            let adopted = adopt(&client, &commits[position]).await.unwrap();
            assert_eq!((adopted.key.as_str(), adopted.displaced_to.as_str()), ("b/a", ""));
        }
        blobs.extend(commits.into_iter().map(|commit| commit.blob));
        assert_eq!(records(&client, "b/a").iter().rev().map(|it| blob_of(it).to_wire()).collect::<Vec<_>>(), blobs);
        assert_eq!(client.fsck().await, []);
    }
}

#[tokio::test(start_paused = true)]
async fn imported_orphans_keep_their_ids_and_get_no_default_retention() {
    let client = versioned(HOUR).await;
    set(&client, BucketSettingKind::ObjectLock, "compliance 1d").await;
    for number in [20, 30, 10] {
        let import = wire::VersionImport { number, is_latest: number == 30, ..Default::default() };
        adopt(&client, &lose_commit(&client, |commit| commit.imports = Some(import)).await).await.unwrap();
    }
    let found: Vec<_> = records(&client, "b/a").iter().map(|it| (it.id, it.lock.retention.is_some())).collect();
    assert_eq!((found, client.fsck().await), (vec![(30, false), (20, false), (10, false)], Vec::new()));
}

#[tokio::test(start_paused = true)]
async fn only_adoptable_locked_orphans_block_the_acceptance() {
    let client = versioned(HOUR).await;
    let (leader, lock) = (&client.world.leader, Some(wire::ObjectLock { legal_hold: Some(true), retention: None }));
    let held = lose_commit(&client, |commit| commit.lock = lock).await;
    lose_commit(&client, |commit| (commit.lock, commit.size_bytes) = (lock, 1)).await;
    client.world.mark_state_older().await;
    assert!(leader.adoption.list(None).await.unwrap().orphans[0].is_locked);
    assert!(refusal(leader.accept_older_state(None).await).to_string().contains("\"b/a\" is a locked version"));
    assert!(refusal(adopt(&client, &held).await).to_string().contains("--lock"), "the lock must not be dropped");
    set(&client, BucketSettingKind::ObjectLock, "enabled").await;
    adopt(&client, &held).await.unwrap();
    assert!(records(&client, "b/a")[0].lock.legal_hold());
    leader.accept_older_state(None).await.unwrap();
}
