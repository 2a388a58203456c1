//! Tests that the other parts of the master treat object versions like files, and respect their locks.

mod recovery;

use std::time::Duration;

use cairn_proto::ids::{BlobId, NodeId};
use cairn_proto::records::VersionId;
use cairn_proto::wire::{self, BucketSettingKind, FsckProblemKind};

use crate::fakes::{FILE_BYTES, KeyClient, refusal};
use crate::state::objects::ObjectVersion;
use crate::state::{State, encode, keys};
use crate::store::{Command, Store};

const HOUR: Duration = Duration::from_hours(1);

/// Starts a cluster whose bucket `b` has versioning. The bucket's marker has [`FILE_BYTES`] too.
async fn versioned(history: Duration) -> KeyClient {
    let client = KeyClient::new(history).await;
    client.put("b/").await.unwrap();
    set(&client, BucketSettingKind::Versioning, "enabled").await;
    client
}

async fn set(client: &KeyClient, kind: BucketSettingKind, document: &str) {
    let mut setting = wire::BucketSetting::new(kind, document.to_owned());
    setting.expires_versions = kind == BucketSettingKind::Lifecycle;
    let (request, marker, setting) = (client.id(), "b/".to_owned(), Some(setting));
    let request = wire::SetBucketSettingRequest { request, marker, setting, ..Default::default() };
    client.world.leader.buckets.set(None, &request).await.unwrap();
}

async fn hold(client: &KeyClient, version: &ObjectVersion, is_held: bool) {
    set(client, BucketSettingKind::ObjectLock, "enabled").await;
    let request = wire::SetObjectLockRequest {
        request: client.id(),
        key: version.key.to_string(),
        version_id: version.id,
        change: Some(wire::set_object_lock_request::Change::LegalHold(is_held)),
        ..Default::default()
    };
    client.world.leader.blobs.set_object_lock(&request).await.unwrap();
}

/// Returns the records of `key`, newest first.
fn records(client: &KeyClient, key: &str) -> Vec<ObjectVersion> {
    State(client.world.store.view().unwrap().as_ref()).object_versions(key, u64::MAX, usize::MAX).unwrap()
}

async fn put(client: &KeyClient, key: &str) -> ObjectVersion {
    client.put(key).await.unwrap();
    records(client, key).remove(0)
}

fn blob_of(version: &ObjectVersion) -> BlobId {
    version.entry.unwrap().entry.blob
}

/// Reports all records of `key` as expired, and returns the number of those that remain.
async fn expire(client: &KeyClient, key: &str) -> usize {
    let pass = client.world.leader.buckets.due_passes("").await.unwrap().passes.pop();
    let expired = |version: ObjectVersion| wire::ExpiredVersion {
        key: key.to_owned(),
        number: version.id,
        entry: version.entry.map(Into::into),
    };
    let expired_versions = records(client, key).into_iter().rev().map(expired).collect();
    let request =
        wire::AdvanceLifecyclePassRequest { request: client.id(), pass, expired_versions, expired: Vec::new() };
    client.world.leader.blobs.advance_pass(&request).await.unwrap();
    records(client, key).len()
}

#[tokio::test(start_paused = true)]
async fn noncurrent_versions_are_used_space_with_and_without_a_snapshot() {
    let client = versioned(HOUR).await;
    put(&client, "b/a").await;
    client.snapshot("first").await;
    put(&client, "b/a").await;
    client.change([KeyClient::delete("b/a")]).await;
    client.set_quota("b/a", Some(wire::QuotaLimits::default())).await;
    client.settle().await;
    let quota = client.world.leader.quotas.list(wire::ListQuotasRequest::default()).await.unwrap().remove(0);
    assert_eq!((quota.used_keys, quota.used_bytes), (2, 2 * FILE_BYTES));
    let status = client.world.leader.status().await.unwrap();
    let space = wire::SpaceAccounts { files_bytes: FILE_BYTES, noncurrent_bytes: 2 * FILE_BYTES, ..Default::default() };
    assert_eq!((status.space, status.history.unwrap().held_bytes), (Some(space), 0));
    let counts = status.versioning.unwrap();
    assert_eq!((counts.noncurrent_versions, counts.noncurrent_bytes, counts.delete_markers), (2, 2 * FILE_BYTES, 1));
    assert_eq!((status.stored_bytes, status.redundancy[0].blobs), (FILE_BYTES, 3));
    assert_eq!(client.fsck().await, []);
}

#[tokio::test(start_paused = true)]
async fn purge_follows_renames_backwards_and_keeps_locked_versions() {
    for history in [Duration::ZERO, HOUR] {
        let client = versioned(history).await;
        let locked = put(&client, "b/first").await;
        hold(&client, &locked, true).await;
        put(&client, "b/first").await;
        client.change([KeyClient::rename("b/first", "b/second")]).await;
        client.change([KeyClient::rename("b/second", "b/third")]).await;
        put(&client, "b/third").await;
        let counts = || ["b/first", "b/second", "b/third"].map(|key| records(&client, key).len());

        let purged = client.purge("b/second").await;
        assert_eq!((purged.locked_versions, purged.held_versions, purged.renamed_blobs), (1, 1, 1));
        assert_eq!((purged.locked[0].key.as_str(), counts()), ("b/first", [2, 0, 2]));

        hold(&client, &locked, false).await;
        put(&client, "b/second").await;
        client.change([KeyClient::delete("b/second"), KeyClient::rename("b/third", "outside")]).await;
        let purged = client.purge("outside").await;
        assert_eq!((purged.held_versions, purged.renamed_blobs, counts()), (0, 0, [0, 2, 0]));
        client.settle().await;
        assert_eq!((client.world.count(keys::BLOBS), client.fsck().await), (2, Vec::new()));
    }
}

#[tokio::test(start_paused = true)]
async fn purge_of_an_imported_key_keeps_the_versions_of_later_keys() {
    let client = versioned(HOUR).await;
    let imports = Some(wire::VersionImport { number: 1 << 50, is_latest: true, ..Default::default() });
    let commit = wire::CommitBlobRequest { imports, ..client.written("b/old").await.unwrap() };
    client.world.leader.blobs.commit(commit).await.unwrap();
    client.change([KeyClient::rename("b/old", "b/new")]).await;
    put(&client, "b/new").await;
    client.purge("b/old").await;
    assert_eq!(["b/old", "b/new"].map(|key| records(&client, key).len()), [0, 2]);
}

#[tokio::test(start_paused = true)]
async fn expiry_spares_current_and_locked_versions_and_their_marker() {
    let client = versioned(HOUR).await;
    set(&client, BucketSettingKind::Lifecycle, "rules").await;
    let locked = put(&client, "b/a").await;
    hold(&client, &locked, true).await;
    put(&client, "b/a").await;
    put(&client, "b/a").await;
    assert_eq!(expire(&client, "b/a").await, 2);
    client.change([KeyClient::delete("b/a")]).await;
    assert_eq!(expire(&client, "b/a").await, 2);
    assert!(client.world.look_up("b/a").await.is_err());
    hold(&client, &locked, false).await;
    assert_eq!((expire(&client, "b/a").await, client.fsck().await), (0, Vec::new()));
}

#[tokio::test(start_paused = true)]
async fn lost_version_is_reported_under_its_key_and_never_dropped() {
    let client = versioned(HOUR).await;
    let version = put(&client, "b/a").await;
    client.change([KeyClient::rename("b/a", "outside")]).await;
    client.change([KeyClient::delete("outside")]).await;
    for number in 1..=3 {
        client.world.nodes.with(number, |node| node.sealed.clear());
    }
    client.world.sweep().await;
    client.world.leader.repair.round().await.unwrap();
    client.settle().await;
    assert_eq!((client.versions("b/a").await.len(), records(&client, "b/a").len()), (0, 2));
    let mut status = client.world.leader.status().await.unwrap();
    status.lost_keys.sort();
    assert_eq!((status.lost_blobs, status.versioning.unwrap().lost_blobs), (2, 1));
    assert_eq!(status.lost_keys, ["b/", "b/a"]);
    let problems = client.fsck().await;
    let lost = problems.iter().find(|it| it.kind() == FsckProblemKind::LostSegment && it.key == "b/a").unwrap();
    assert_eq!((lost.version_id.parse::<VersionId>(), lost.former_version), (Ok(version.version_id()), false));
}

#[tokio::test(start_paused = true)]
async fn forced_removal_is_refused_only_if_a_locked_version_needs_the_node() {
    let client = versioned(Duration::ZERO).await;
    let locked = put(&client, "b/a").await;
    hold(&client, &locked, true).await;
    client.change([KeyClient::rename("b/a", "outside")]).await;
    let remove_dead = async |number: u8| {
        client.world.nodes.with(number, |node| node.up = false);
        client.pass(Duration::from_secs(6)).await;
        client.world.leader.administration.remove(NodeId::from_bytes([number; 16]), true).await
    };
    for number in [1, 2] {
        assert_eq!(remove_dead(number).await.unwrap().lost_blobs, 0);
    }
    assert!(refusal(remove_dead(3).await).to_string().contains("locked versions"));
    client.change([KeyClient::delete("outside")]).await;
    assert!(refusal(remove_dead(3).await).to_string().contains("locked versions"));
    hold(&client, &locked, false).await;
    assert_eq!(remove_dead(3).await.unwrap().lost_blobs, 2);
}

#[tokio::test(start_paused = true)]
async fn fsck_finds_each_kind_of_wrong_record() {
    for expected in ["versions that use the blob", "latest version is missing", "contradicts", "differs", "counts no"] {
        let client = versioned(Duration::ZERO).await;
        let (old, latest) = (put(&client, "b/a").await, put(&client, "b/a").await);
        let view = client.world.store.view().unwrap();
        let blob = wire::Blob::from(&State(view.as_ref()).blob(blob_of(&old)).unwrap().unwrap().record);
        let mut command = Command::new();
        match expected {
            "versions that use the blob" => command.delete(old.store_key()),
            "latest version is missing" => command.delete(latest.store_key()),
            "contradicts" => command.delete(keys::named(keys::OBJECT_HEADS, "b/a")),
            "differs" => command.delete(keys::key(&latest.key)),
            _ => command.put(keys::blob(blob_of(&old)), encode(&wire::Blob { object_versions: 0, ..blob })),
        };
        client.world.tamper(command).await;
        let problems = client.fsck().await;
        let mut wrong = problems.iter().filter(|problem| problem.kind() == FsckProblemKind::WrongObjectVersion);
        assert!(wrong.any(|problem| problem.detail.contains(expected)), "{expected}: {problems:?}");
        client.world.assert_totals();
    }
}
