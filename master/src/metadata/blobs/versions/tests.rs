//! Tests of object versions in the bucket `b/`, on a master with the store in memory.

mod buckets;
mod changes;
mod imports;
mod listing;
mod locks;
mod past;

use std::time::Duration;

use cairn_proto::ids::BlobId;
use cairn_proto::records::{LockSetting, Precondition, VersionId, VersioningMode};
use cairn_proto::wire::RetentionMode;
use cairn_proto::{Refusal, RefusalCause, wire};

use crate::fakes::{KeyClient, refusal};
use crate::state::failure::Failure;
use crate::store::LeaderStatus;

const DAY: Duration = Duration::from_hours(24);
const DAY_MS: u64 = 86_400_000;
const NULL: u64 = VersionId::Null.to_wire();

/// Starts a cluster with the given history period, and a bucket without versioning. Its quota lets fsck check the usage.
async fn plain(period: Duration) -> KeyClient {
    let client = KeyClient::new(period).await;
    // Retention outlasts the usual lease.
    let (epoch, serve_until) = (client.world.leader.epoch(), tokio::time::Instant::now() + 1000 * DAY);
    client.world.store.set_leader_status(LeaderStatus::Elected { epoch, serve_until });
    commit(&client, empty(&client, "b/")).await.unwrap();
    limit_keys(&client, 1_000_000).await;
    client
}

/// Starts a cluster without history, so that only versions keep data.
async fn versioned() -> KeyClient {
    let client = plain(Duration::ZERO).await;
    set(&client, VersioningMode::Enabled).await.unwrap();
    client
}

async fn locked(document: &str) -> KeyClient {
    let client = Box::pin(versioned()).await;
    set(&client, LockSetting::parse(document).unwrap()).await.unwrap();
    client
}

async fn set(client: &KeyClient, setting: impl Into<wire::BucketSetting>) -> Result<(), Failure> {
    client.set_bucket_setting("b/", setting.into()).await
}

async fn limit_keys(client: &KeyClient, keys: u64) {
    client.set_quota("b/", Some(wire::QuotaLimits { keys: Some(keys), bytes: None })).await;
    client.world.leader.quotas.count().await.unwrap();
}

/// Returns the commit of an empty file.
fn empty(client: &KeyClient, key: &str) -> wire::CommitBlobRequest {
    wire::CommitBlobRequest {
        request: client.id(),
        key: key.to_owned(),
        blob: BlobId::generate().to_wire(),
        digest: vec![0; 32].into(),
        attributes: Some(wire::Attributes { mode: 0o644, ..Default::default() }),
        ..Default::default()
    }
}

/// Returns a commit of new data that is conditional on the key's current blob.
async fn rewrite(client: &KeyClient, key: &str) -> wire::CommitBlobRequest {
    let current = BlobId::from_wire(&client.world.look_up(key).await.unwrap().entry.unwrap().blob).unwrap();
    wire::CommitBlobRequest {
        precondition: Precondition::Blob(current).to_wire(),
        ..client.written(key).await.unwrap()
    }
}

/// Sends a commit, and returns its version id.
async fn commit(client: &KeyClient, request: wire::CommitBlobRequest) -> Result<u64, Failure> {
    Ok(client.world.leader.blobs.commit(request).await?.version_id)
}

async fn put(client: &KeyClient, key: &str) -> u64 {
    commit(client, client.written(key).await.unwrap()).await.unwrap()
}

fn retention(mode: RetentionMode, until_ms: u64) -> wire::Retention {
    wire::Retention { mode: mode.into(), until_ms }
}

fn deletions(client: &KeyClient, key: &str, ids: &[u64]) -> wire::DeleteObjectsRequest {
    let deletion = |id: &u64| wire::ObjectDeletion { key: key.to_owned(), version_id: *id, precondition: None };
    let deletions = ids.iter().map(deletion).collect();
    wire::DeleteObjectsRequest { request: client.id(), deletions, ..Default::default() }
}

/// Sends a batch, and returns the first refusal, or else the version id of the first deletion.
async fn send(client: &KeyClient, request: wire::DeleteObjectsRequest) -> Result<u64, Failure> {
    let deleted = client.world.leader.blobs.delete_objects(&request).await?.deleted;
    match deleted.iter().find(|one| !one.refusal.is_empty()) {
        Some(refused) => Err(Refusal::from_details(refused.refusal.clone()).unwrap().into()),
        None => Ok(deleted[0].version_id),
    }
}

/// Destroys a version, or adds a delete marker if `id` is 0.
async fn delete(client: &KeyClient, key: &str, id: u64) -> Result<u64, Failure> {
    send(client, deletions(client, key, &[id])).await
}

async fn look_up(client: &KeyClient, key: &str, version_id: u64) -> Result<wire::LookUpResponse, Failure> {
    let target = Some(wire::look_up_request::Target::Key(key.to_owned()));
    let request = wire::LookUpRequest { target, version_id, with_version: true, ..Default::default() };
    client.world.leader.blobs.look_up(request).await
}

async fn set_attribute(client: &KeyClient, key: &str, version_id: u64, name: &'static str) -> Result<u64, Failure> {
    let attribute = wire::UserAttribute { name: name.into(), value: "value".into() };
    let change = Some(wire::change_user_attributes_request::Change::Set(attribute));
    let request =
        wire::ChangeUserAttributesRequest { request: client.id(), key: key.into(), file: 0, change, version_id };
    Ok(client.world.leader.blobs.change_user_attributes(request).await?.version_id)
}

/// Lists the versions of `key`, and checks that exactly the first is the latest.
async fn versions(client: &KeyClient, key: &str) -> Vec<wire::ObjectVersion> {
    let request =
        wire::ListObjectVersionsRequest { prefix: key.into(), is_exact: true, client_ms: 1, ..Default::default() };
    let rows = client.world.leader.blobs.list_object_versions(request).await.unwrap().versions;
    let versions: Vec<_> = rows.iter().map(|row| row.version.unwrap()).collect();
    assert!(versions.iter().enumerate().all(|(position, one)| one.is_latest == (position == 0)), "{versions:?}");
    versions
}

async fn ids(client: &KeyClient, key: &str) -> Vec<u64> {
    versions(client, key).await.iter().map(|version| version.id().to_wire()).collect()
}

/// Returns for each version of `key` whether it is a delete marker.
async fn markers(client: &KeyClient, key: &str) -> Vec<bool> {
    versions(client, key).await.iter().map(|version| version.is_delete_marker).collect()
}

#[track_caller]
fn assert_cause<T>(result: Result<T, Failure>, cause: RefusalCause) {
    let refused = refusal(result);
    assert_eq!(refused.specific_cause(), Some(cause), "{refused}");
}

/// Collects the garbage, and checks the metadata. Refused commits leave orphans.
async fn assert_consistent(client: &KeyClient) {
    client.settle().await;
    let mut problems = client.fsck().await;
    problems.retain(|problem| problem.kind() != wire::FsckProblemKind::Orphan);
    assert!(problems.is_empty(), "{problems:?}");
    client.world.assert_totals();
}
