//! Tests of ETags and of the conditions that an S3 gateway puts on its commits.

use std::time::Duration;

use cairn_proto::ids::AccessKeyId;
use cairn_proto::records::{ETag, Precondition};
use cairn_proto::{Refusal, wire};

use super::blob_precondition;
use crate::fakes::{KeyClient, refusal};
use crate::state::failure::Failure;

const DAY: Duration = Duration::from_hours(24);
const ETAG: ETag = ETag { hash: [7; 16], parts: 2 };

async fn commit(
    client: &KeyClient,
    key: &str,
    change: impl FnOnce(&mut wire::CommitBlobRequest),
) -> Result<wire::KeyEntry, Failure> {
    let mut request = client.written(key).await?;
    change(&mut request);
    Ok(client.world.leader.blobs.commit(request).await?.entry.unwrap())
}

async fn etag(client: &KeyClient, key: &str) -> Option<ETag> {
    client.list(0).await.unwrap()[key].etag.clone().map(|etag| etag.try_into().unwrap())
}

async fn new_key(client: &KeyClient) -> wire::AccessKey {
    let key = wire::AccessKey { id: AccessKeyId::generate().to_wire(), name: "app".to_owned(), ..Default::default() };
    client.world.leader.access_keys.put(key.clone()).await.unwrap();
    key
}

async fn set_secret(client: &KeyClient, key: &wire::AccessKey, secret: &str) -> Result<(), Failure> {
    let request = wire::SetS3SecretRequest { id: key.id.clone(), secret: secret.to_owned(), ..Default::default() };
    client.world.leader.access_keys.set_s3_secret(request).await.map(drop)
}

#[tokio::test(start_paused = true)]
async fn etag_lasts_as_long_as_the_contents() {
    let client = KeyClient::new(DAY).await;
    let first = commit(&client, "a", |request| request.etag = Some(ETAG.into())).await.unwrap();
    client.change([KeyClient::chmod("a", 0o600), KeyClient::rename("a", "b")]).await;
    let recode = |request: &mut wire::CommitBlobRequest| {
        (request.recodes, request.precondition) = (true, Some(blob_precondition(&first.blob)));
    };
    commit(&client, "b", recode).await.unwrap();
    assert_eq!(etag(&client, "b").await, Some(ETAG));
    let before = client.index();
    client.put("b").await.unwrap();
    assert_eq!(etag(&client, "b").await, None);
    client.restore("b", before, Precondition::None).await.unwrap();
    assert_eq!(etag(&client, "b").await, Some(ETAG));
}

#[tokio::test(start_paused = true)]
async fn only_one_commit_can_consume_a_required_key() {
    let client = KeyClient::new(DAY).await;
    client.put("upload").await.unwrap();
    let consume = |request: &mut wire::CommitBlobRequest| {
        request.required_keys = vec!["upload".to_owned()];
        request.before = vec![wire::NameChange { change: Some(KeyClient::delete("upload")), ..Default::default() }];
    };
    commit(&client, "a", consume).await.unwrap();
    assert_eq!(refusal(commit(&client, "b", consume).await), Refusal::KeyNotFound { key: "upload".to_owned() });
    assert_eq!(client.list(0).await.unwrap().into_keys().collect::<Vec<_>>(), ["a"]);
}

#[tokio::test(start_paused = true)]
async fn commit_needs_a_valid_access_key_with_the_same_secret() {
    let client = KeyClient::new(DAY).await;
    let key = new_key(&client).await;
    let put = async |name, secret_version| {
        let signer = wire::S3Signer { key_id: key.id.clone(), secret_version };
        commit(&client, name, |request| request.on_behalf_of = Some(signer)).await
    };
    let set = async |secret| {
        set_secret(&client, &key, secret).await.unwrap();
        let request = wire::GetS3SecretRequest { id: key.id.clone(), ..Default::default() };
        client.world.leader.access_keys.s3_secret(&request).unwrap().secret_version
    };
    assert!(matches!(refusal(put("a", 0).await), Refusal::NotAuthenticated { .. }));
    let (replaced, current) = (set("0123456789abcdef").await, set("fedcba9876543210").await);
    assert!(matches!(refusal(put("a", replaced).await), Refusal::NotAuthenticated { .. }));
    put("b", current).await.unwrap();
    assert_eq!(client.world.look_up("b").await.unwrap().blob.unwrap().session, 0, "`worm` would allow a second commit");
    client.world.leader.access_keys.put(wire::AccessKey { disabled: true, ..key.clone() }).await.unwrap();
    assert!(matches!(refusal(put("c", current).await), Refusal::NotAuthenticated { .. }));
}

#[tokio::test(start_paused = true)]
async fn secret_survives_updates_of_its_key_and_is_never_listed() {
    let client = KeyClient::new(DAY).await;
    let (key, keys) = (new_key(&client).await, &client.world.leader.access_keys);
    assert!(matches!(refusal(set_secret(&client, &key, "short").await), Refusal::InvalidRequest { .. }));
    set_secret(&client, &key, "0123456789abcdef").await.unwrap();
    keys.put(wire::AccessKey { disabled: true, ..key.clone() }).await.unwrap();
    let find = || keys.s3_secret(&wire::GetS3SecretRequest { id: key.id.clone(), ..Default::default() }).unwrap();
    assert_eq!((find().secret.as_str(), find().is_valid), ("0123456789abcdef", false));
    let listing = keys.list().await.unwrap();
    assert!(listing.ids_with_s3_secret == [key.id.clone()] && !format!("{listing:?}").contains("0123456789abcdef"));
    set_secret(&client, &key, "").await.unwrap();
    assert_eq!(find(), wire::GetS3SecretResponse::default());
}
