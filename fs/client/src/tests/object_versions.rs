//! The fake master has no versioning, like those of earlier releases.

use cairn_proto::records::{VersionId, VersioningMode};
use cairn_proto::wire;

use super::small_layout;
use crate::testing::{FakeCluster, key, put};
use crate::{
    Attributes, CommitOptions, CommitTarget, LockChange, ObjectDeletion, Precondition, VersionAuthority, VersionLookup,
};

#[tokio::test(start_paused = true)]
async fn older_master_has_only_null_versions() {
    let cluster = FakeCluster::start(small_layout());
    let (client, key) = (cluster.client().await, key("b/a"));
    put(&client, "b/a", b"data").await.unwrap();
    assert_eq!(client.list_object_versions(wire::ListObjectVersionsRequest::default()).await, Ok(None));
    for (version, exists) in [(Some(VersionId::Numbered(7)), false), (Some(VersionId::Null), true), (None, false)] {
        let found = client.look_up_object_version(&key, version).await.unwrap();
        assert_eq!(matches!(found, VersionLookup::Found(_, None)), exists, "{version:?}");
        let deletion = ObjectDeletion { key: key.clone(), version, precondition: Precondition::None };
        let deleted = client.delete_objects(&[deletion], &VersionAuthority::default()).await.remove(0);
        assert_eq!(deleted.unwrap().existed, exists, "{version:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn older_master_cannot_ignore_a_lock() {
    let cluster = FakeCluster::start(small_layout());
    let (client, marker, key, precondition) = (cluster.client().await, key("b/"), key("b/a"), Precondition::None);
    let lock = Some(wire::ObjectLock { retention: None, legal_hold: Some(true) });
    let options = CommitOptions { lock, ..CommitOptions::default() };
    let target = CommitTarget { key: key.clone(), precondition, attributes: Attributes::default(), options };
    let mut writer = client.writer(key.clone(), precondition, None);
    writer.write(b"data").await.unwrap();
    let grants = vec![wire::Grant { manage_versions: true, ..Default::default() }];
    let results = [
        writer.commit_to(target).await.map(drop),
        client.set_object_lock(&key, None, LockChange::LegalHold(true), &VersionAuthority::default()).await,
        client.import_delete_marker(&key, precondition, &wire::VersionImport::default()).await,
        client.set_bucket_setting(&marker, &VersioningMode::Enabled.into(), None).await,
        client.put_access_key(wire::AccessKey { grants, ..Default::default() }).await,
    ];
    for result in results {
        assert!(result.as_ref().is_err_and(|error| error.to_string().contains("upgrade all masters")), "{result:?}");
    }
    assert_eq!(cluster.master.state.lock().commits_received, 0);
}
