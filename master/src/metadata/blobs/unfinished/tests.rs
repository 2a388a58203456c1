use std::time::Duration;

use cairn_proto::ids::BlobId;
use cairn_proto::records::Precondition;
use cairn_proto::wire::{self, UnfinishedId};

use crate::fakes::{FILE_BYTES, KeyClient, refusal};
use crate::state::failure::Failure;
use crate::state::keys;

async fn save(client: &KeyClient, key: &str, replaced: Option<&UnfinishedId>) -> Result<UnfinishedId, Failure> {
    // The open of a new key would check the quota.
    let request = wire::CommitBlobRequest { key: key.to_owned(), ..client.written("outside").await? };
    let precondition = Precondition::Blob(BlobId::from_wire(&request.blob).unwrap()).to_wire();
    let replaces_unfinished = replaced.cloned();
    let request = wire::CommitBlobRequest { precondition, saves_unfinished: true, replaces_unfinished, ..request };
    Ok(UnfinishedId {
        key: key.to_owned(),
        number: client.world.leader.blobs.commit(request).await?.applied_index,
        ..Default::default()
    })
}

async fn discard(client: &KeyClient, version: &UnfinishedId, only_abandons: bool) -> bool {
    let request =
        wire::DiscardUnfinishedRequest { request: client.id(), version: Some(version.clone()), only_abandons };
    client.world.leader.blobs.discard_unfinished(None, request).await.unwrap().existed
}

#[tokio::test(start_paused = true)]
async fn unfinished_version_is_invisible_and_stays_without_a_history_until_it_is_discarded() {
    let client = KeyClient::new(Duration::ZERO).await;
    let first = save(&client, "a", None).await.unwrap();
    let second = save(&client, "a", Some(&first)).await.unwrap();
    client.pass(Duration::from_mins(2)).await;
    client.settle().await;
    let counts = || [keys::KEYS, keys::UNFINISHED, keys::BLOBS, keys::SEGMENTS].map(|table| client.world.count(table));
    assert_eq!((counts(), client.fsck().await), ([0, 1, 1, 1], Vec::new()));

    let abandoned = async || client.world.leader.status().await.unwrap().abandoned_versions;
    assert!(abandoned().await.is_empty() && discard(&client, &second, true).await);
    assert_eq!(abandoned().await[0].number, second.number);
    assert!(!discard(&client, &first, false).await && discard(&client, &second, false).await);
    client.pass(Duration::from_mins(2)).await;
    client.settle().await;
    assert_eq!((counts(), client.fsck().await), ([0; 4], Vec::new()));
}

#[tokio::test(start_paused = true)]
async fn unfinished_version_counts_against_quotas_until_a_commit_or_a_purge_drops_it() {
    let client = KeyClient::new(Duration::from_hours(1)).await;
    client.set_quota("a/", Some(wire::QuotaLimits { bytes: Some(FILE_BYTES), keys: None })).await;
    client.pass(Duration::ZERO).await;
    let commit = client.written("a/1").await.unwrap();
    let first = save(&client, "a/1", None).await.unwrap();
    assert!(refusal(save(&client, "a/2", None).await).is_quota_exceeded());
    assert!(refusal(client.put("a/2").await).is_quota_exceeded());
    let replaces_unfinished = Some(save(&client, "a/1", Some(&first)).await.unwrap());
    assert_eq!(client.fsck().await, []);
    let commit = wire::CommitBlobRequest { request: client.id(), replaces_unfinished, ..commit };
    client.world.leader.blobs.commit(commit).await.unwrap();
    assert_eq!((client.world.count(keys::UNFINISHED), client.fsck().await), (0, Vec::new()));

    let outside = save(&client, "b", None).await.unwrap();
    assert!(refusal(save(&client, "a/3", Some(&outside)).await).is_quota_exceeded());
    assert_eq!(client.world.count(keys::UNFINISHED), 1, "a refused save keeps the previous one");

    client.purge("a/1").await;
    save(&client, "a/1", None).await.unwrap();
    assert_eq!(client.purge("a/1").await.dropped_versions, 1);
    client.put("a/2").await.unwrap();
    assert_eq!(client.fsck().await, []);
}
