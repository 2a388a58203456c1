//! A file never replaces the marker of a directory.

use std::time::Duration;

use cairn_proto::ids::BlobId;
use cairn_proto::records::Precondition;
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
    commit(&client, empty(&client, "vault/", 0o755)).await.unwrap();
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
