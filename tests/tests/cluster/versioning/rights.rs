//! Goal: the masters require the right to manage versions, from a client and from the caller of a gateway.

use std::path::{Path, PathBuf};

use cairn_fs::client::{
    Attributes, Client, ClientError, ClientOptions, CommitOptions, CommitTarget, Credentials, Key, LockChange,
    ObjectDeletion, Precondition, Protection, VersionAuthority,
};
use cairn_proto::ids::AccessKeyId;
use cairn_proto::records::{LockSetting, VersionId, VersioningMode};
use cairn_proto::wire::{
    BucketSetting, BucketSettingKind, ListObjectVersionsRequest, ObjectLock, Retention, RetentionMode, S3Signer,
};
use cairn_tests::{ClusterOptions, DevCluster};
use tokio::runtime::Runtime;

use super::fixture::Fixture;

fn key(text: &str) -> Key {
    text.try_into().unwrap()
}

/// Creates an access key with `--all` on every key, which manages the versions under `prefix`.
fn create_key(cluster: &DevCluster, name: &str, prefix: &str) -> PathBuf {
    let (authority, file) = (cluster.credentials("authority"), cluster.scratch_dir("keys").join(name));
    let [authority, output] = [&authority, &file].map(|path| path.to_str().unwrap());
    let create = ["access-key", "create", name, "--authority", authority, "-o", output];
    cluster.run(&[&create[..], &["--all", "", "--manage-versions", prefix]].concat()).expect_success();
    file
}

async fn connect(cluster: &DevCluster, credentials: &Path) -> Client {
    let protection = Some(Protection::new(&Credentials::read(credentials).unwrap(), false).unwrap());
    Client::connect(ClientOptions { protection, ..ClientOptions::new(cluster.addresses(), "test") }).await.unwrap()
}

async fn signer(administrator: &Client, name: &str) -> S3Signer {
    let key_id = administrator.access_keys().await.unwrap().into_iter().find(|key| key.name == name).unwrap().id;
    let id = AccessKeyId::from_wire(&key_id).unwrap();
    administrator.set_s3_secret(id, Some("only-for-this-test")).await.unwrap();
    S3Signer { key_id, secret_version: administrator.s3_secret(id).await.unwrap().secret_version }
}

async fn put(
    client: &Client,
    lock: ObjectLock,
    on_behalf_of: Option<S3Signer>,
) -> Result<Option<VersionId>, ClientError> {
    let (key, precondition) = (key("vault/a"), Precondition::None);
    let options = CommitOptions { lock: Some(lock), on_behalf_of, ..CommitOptions::default() };
    let target = CommitTarget { key: key.clone(), precondition, attributes: Attributes::default(), options };
    Ok(client.writer(key, precondition, None).commit_to(target).await?.version)
}

/// Sends each request that needs the right, after some that do not.
async fn manage(client: &Client, signer: Option<S3Signer>) -> Vec<Result<(), ClientError>> {
    let until_ms =
        client.list_object_versions(ListObjectVersionsRequest::default()).await.unwrap().date.now_ms + 3_600_000;
    let retention = Retention { mode: RetentionMode::Governance.into(), until_ms };
    let version =
        put(client, ObjectLock { retention: Some(retention), legal_hold: None }, signer.clone()).await.unwrap();
    let object = key("vault/a");
    let deletion = |version| [ObjectDeletion { key: object.clone(), version, precondition: Precondition::None }];
    let [plain, bypass] =
        [false, true].map(|bypasses_governance| VersionAuthority { bypasses_governance, on_behalf_of: signer.clone() });
    let marker = client.delete_objects(&deletion(None), &plain).await.remove(0).unwrap().version;
    let longer = LockChange::Retention(Retention { until_ms: until_ms + 60_000, ..retention });
    client.set_object_lock(&object, version, longer, &plain).await.unwrap();

    let mut results = vec![
        put(client, ObjectLock { retention: None, legal_hold: Some(true) }, signer.clone()).await.map(drop),
        client.set_object_lock(&object, version, LockChange::LegalHold(true), &plain).await,
        client.set_object_lock(&object, version, LockChange::LegalHold(false), &plain).await,
        client.set_object_lock(&object, version, LockChange::Retention(retention), &bypass).await,
        client.delete_objects(&deletion(marker), &plain).await.remove(0).map(drop),
        client.delete_objects(&deletion(version), &bypass).await.remove(0).map(drop),
    ];
    let rules = BucketSetting::new(BucketSettingKind::Lifecycle, "<LifecycleConfiguration/>".to_owned());
    for (bucket, setting) in [
        ("vault/", BucketSetting::from(LockSetting::default())),
        ("vault-2/", VersioningMode::Suspended.into()),
        ("vault-2/", BucketSetting { expires_versions: true, ..rules }),
    ] {
        results.push(client.set_bucket_setting(&key(bucket), &setting, signer.clone()).await);
    }
    results
}

#[test]
fn all_rights_do_not_include_managing_versions() {
    let Fixture { cluster, mut s3 } = Fixture::locked(ClusterOptions::small().secure(), None);
    s3.create_bucket("vault-2").unwrap();
    Runtime::new().unwrap().block_on(async {
        let gateway = connect(&cluster, &cluster.credentials("administrator")).await;
        for (name, prefix, is_allowed) in [("writer", "other/", false), ("manager", "vault*", true)] {
            let own = connect(&cluster, &create_key(&cluster, name, prefix)).await;
            for (client, signer) in [(&own, None), (&gateway, Some(signer(&gateway, name).await))] {
                for (step, result) in Box::pin(manage(client, signer)).await.iter().enumerate() {
                    let is_denied =
                        matches!(result, Err(ClientError::AccessDenied { why, .. }) if why.contains("manage-versions"));
                    assert!(if is_allowed { result.is_ok() } else { is_denied }, "{name}, step {step}: {result:?}");
                }
            }
        }
    });
    assert!(cluster.run(&["access-key", "list"]).expect_success().text().contains("manage-versions"));
}

#[test]
fn retain_changes_and_counts_the_permitted_versions_of_a_directory() {
    let Fixture { cluster, mut s3 } = Fixture::locked(ClusterOptions::small().secure(), None);
    for name in ["vault/a", "vault/b/1", "vault/b/2", "vault/c"] {
        s3.put_version(name, b"contents").unwrap();
    }
    let credentials = create_key(&cluster, "manager", "vault/b/");
    let retained = cluster.run(&["retain", "-r", "vault", "--hold", "--access-key", credentials.to_str().unwrap()]);
    let output = retained.expect_code(1).to_string();
    for text in ["2 versions placed under legal hold; 2 failed", "\"vault/a\"", "\"vault/c\""] {
        assert!(output.contains(text), "{text}: {output}");
    }
    assert_eq!(cluster.run(&["versions", "-r", "vault"]).expect_success().text().matches("legal hold").count(), 2);
}
