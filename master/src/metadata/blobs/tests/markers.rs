//! A directory keeps its marker, and a file its mode and owner.

use std::time::Duration;

use cairn_proto::ids::BlobId;
use cairn_proto::records::{AttributeMerge, Precondition};
use cairn_proto::{RefusalCause, wire};

use crate::fakes::{KeyClient, refusal};
use crate::state::failure::Failure;

fn empty(client: &KeyClient, key: &str, mode: u32) -> wire::CommitBlobRequest {
    wire::CommitBlobRequest {
        request: client.id(),
        key: key.to_owned(),
        blob: BlobId::generate().to_wire(),
        digest: vec![0; 32].into(),
        attributes: Some(wire::Attributes { mode, ..Default::default() }),
        ..Default::default()
    }
}

async fn commit(client: &KeyClient, request: wire::CommitBlobRequest) -> Result<wire::KeyEntry, Failure> {
    Ok(client.world.leader.blobs.commit(request).await?.entry.unwrap())
}

#[tokio::test(start_paused = true)]
async fn commit_copy_and_rename_of_a_file_leave_the_marker() {
    let client = KeyClient::new(Duration::ZERO).await;
    let marker = commit(&client, empty(&client, "vault/", 0o700)).await.unwrap();
    let blank = commit(&client, empty(&client, "blank", 0o644)).await.unwrap();
    client.put("report").await.unwrap();
    client.put("data/").await.unwrap();
    let refused = refusal(client.put("vault/").await);
    assert_eq!(refused.specific_cause(), Some(RefusalCause::IsDirectory));
    assert!(refused.to_string().contains(r#"as "vault/NAME""#), "{refused}");
    let copy = wire::CommitBlobRequest { parts: vec![blank.blob], ..empty(&client, "vault/", 0o644) };
    assert_eq!(refusal(commit(&client, copy).await), refused);
    for from in ["report", "blank", "data/"] {
        let (from, to) = (from.to_owned(), "vault/".to_owned());
        let request = wire::RenameRequest { request: client.id(), from, to, ..Default::default() };
        assert_eq!(refusal(client.world.leader.blobs.rename(request).await), refused);
    }
    assert_eq!(
        client.change([KeyClient::rename("report", "vault/"), KeyClient::rename("blank", "data/")]).await,
        [0, 1]
    );
    assert_eq!(client.world.look_up("vault/").await.unwrap().entry, Some(marker));
}

#[tokio::test(start_paused = true)]
async fn markers_are_updated_copied_and_restored() {
    let client = KeyClient::new(Duration::from_hours(1)).await;
    let other = commit(&client, empty(&client, "other/", 0o750)).await.unwrap();
    commit(&client, empty(&client, "vault/", 0o700)).await.unwrap();
    let index = client.snapshot("closed").await;
    let repeated = commit(&client, empty(&client, "vault/", 0o755)).await.unwrap();
    assert_eq!(repeated.attributes.unwrap().mode, 0o700);
    let copy = wire::CommitBlobRequest { parts: vec![other.blob], ..empty(&client, "vault/", 0o750) };
    commit(&client, copy).await.unwrap();
    assert!(client.change([KeyClient::chmod("vault/", 0o711), KeyClient::rename("other/", "vault/")]).await.is_empty());
    assert_eq!(client.restore("vault/", index, Precondition::None).await.unwrap().attributes.unwrap().mode, 0o700);
}

#[tokio::test(start_paused = true)]
async fn key_with_contents_is_restored_except_over_another_marker() {
    let client = KeyClient::new(Duration::from_hours(1)).await;
    client.put("data/").await.unwrap();
    let size_bytes = client.put("data/").await.unwrap().size_bytes;
    let index = client.snapshot("full").await;
    let restore = async || client.restore("data/", index, Precondition::None).await.map(|entry| entry.size_bytes);
    commit(&client, empty(&client, "data/", 0o644)).await.unwrap();
    assert_eq!(restore().await.unwrap(), size_bytes);
    client.change([KeyClient::delete("data/")]).await;
    commit(&client, empty(&client, "data/", 0o700)).await.unwrap();
    assert_eq!(refusal(restore().await).specific_cause(), Some(RefusalCause::IsDirectory));
    client.change([KeyClient::delete("data/")]).await;
    assert_eq!(restore().await.unwrap(), size_bytes);
}

#[tokio::test(start_paused = true)]
async fn overwrite_keeps_or_narrows_the_access() {
    let client = KeyClient::new(Duration::ZERO).await;
    for (key, merge, expected) in [
        ("kept", AttributeMerge::KEEP_ACCESS, 0o750),
        ("narrowed", AttributeMerge::NARROW_ACCESS, 0o640),
        ("directory/", AttributeMerge::KEEP_ACCESS, 0o2750),
    ] {
        commit(&client, empty(&client, key, 0o2750)).await.unwrap();
        let new = wire::Attributes { mode: 0o644, uid: 7, gid: 7, mtime_seconds: 9, mtime_nanoseconds: 0 };
        let (attributes, attribute_merge) = (Some(new), Some((&merge).into()));
        let request = wire::CommitBlobRequest { attributes, attribute_merge, ..empty(&client, key, 0) };
        let stored = commit(&client, request).await.unwrap().attributes;
        assert_eq!(stored, Some(wire::Attributes { mode: expected, uid: 0, gid: 0, ..new }), "{key}");
    }
}

#[tokio::test(start_paused = true)]
async fn marker_stays_while_its_directory_has_files() {
    let client = KeyClient::new(Duration::ZERO).await;
    for key in ["vault/", "other/"] {
        commit(&client, empty(&client, key, 0o700)).await.unwrap();
    }
    client.put("vault/a").await.unwrap();
    let changes =
        [KeyClient::delete("vault/"), KeyClient::rename("vault/", "new/"), KeyClient::rename("other/", "vault/")];
    assert_eq!(client.change(changes).await, [0, 1, 2]);
    assert!(client.change([KeyClient::delete("vault/a"), KeyClient::delete("vault/")]).await.is_empty());
}

#[tokio::test(start_paused = true)]
async fn s3_deletion_of_a_marker_outlasts_an_election_and_waits_for_the_last_key() {
    let mut client = KeyClient::new(Duration::from_hours(1)).await;
    for key in ["b/", "b/d/", "b/d/e/", "b/d/e/x/1", "b/d/f", "b/kept/", "b/kept/f"] {
        commit(&client, empty(&client, key, 0o700)).await.unwrap();
    }
    let delete = async |client: &KeyClient, keys: &[&str]| {
        let deletions = keys.iter().map(|key| wire::ObjectDeletion { key: (*key).to_owned(), ..Default::default() });
        let request =
            wire::DeleteObjectsRequest { request: client.id(), deletions: deletions.collect(), ..Default::default() };
        let deleted = client.world.leader.blobs.delete_objects(&request).await.unwrap().deleted;
        assert!(deleted.iter().all(|result| result.existed), "{deleted:?}");
        client.list(0).await.unwrap().into_keys().collect::<Vec<_>>()
    };
    assert_eq!(delete(&client, &["b/d/", "b/d/e/", "b/d/f", "b/kept/"]).await.len(), 6);
    client.change([KeyClient::chmod("b/kept/", 0o750)]).await;
    client = client.elect_again().await;
    assert_eq!(delete(&client, &["b/d/e/x/1", "b/kept/f"]).await, ["b/", "b/kept/"]);
    assert_eq!(client.fsck().await, []);
}
