//! Tests of symbolic links and extended attributes.

use std::time::Duration;

use cairn_proto::records::{Attributes, KeyEntry, Precondition, UserAttributeChange, UserAttributes};
use cairn_proto::wire::UserAttributeOutcome;
use cairn_proto::{Refusal, wire};

use crate::fakes::{KeyClient, inline_commit_request, refusal};
use crate::state::failure::Failure;

const DAY: Duration = Duration::from_hours(24);

fn set(value: &'static str) -> UserAttributeChange {
    UserAttributeChange::Set("user.a".as_bytes().try_into().unwrap(), value.into())
}

fn only(value: &'static str) -> UserAttributes {
    UserAttributes::default().with_change(&set(value)).unwrap()
}

fn request(client: &KeyClient, key: &str, change: &UserAttributeChange) -> wire::ChangeUserAttributesRequest {
    wire::ChangeUserAttributesRequest {
        request: client.id(),
        key: key.into(),
        change: Some(change.into()),
        ..Default::default()
    }
}

async fn send(client: &KeyClient, request: wire::ChangeUserAttributesRequest) -> Result<UserAttributeOutcome, Failure> {
    Ok(client.world.leader.blobs.change_user_attributes(request).await?.outcome())
}

async fn entry_at(client: &KeyClient, key: &str, at_index: u64, with_user_attributes: bool) -> wire::KeyEntry {
    let target = Some(wire::look_up_request::Target::Key(key.to_owned()));
    let request =
        wire::LookUpRequest { target, entry_only: true, with_user_attributes, at_index, ..Default::default() };
    client.world.leader.blobs.look_up(request).await.unwrap().entry.unwrap()
}

async fn read(client: &KeyClient, key: &str, at_index: u64) -> UserAttributes {
    UserAttributes::take_from(&mut entry_at(client, key, at_index, true).await).unwrap()
}

async fn inline_commit(client: &KeyClient, key: &str, attributes: Attributes) -> wire::CommitBlobRequest {
    let id = client.id();
    let opened = client.world.open(client.session, id.unwrap().sequence, key, false).await.unwrap();
    let request = inline_commit_request(client.session, id.unwrap().sequence, key, &opened, b"target");
    wire::CommitBlobRequest { request: id, attributes: Some(attributes.into()), ..request }
}

async fn link(client: &KeyClient, key: &str) -> Result<KeyEntry, Failure> {
    let request = inline_commit(client, key, Attributes::default().into_symlink()).await;
    Ok(checked(client.world.leader.blobs.commit(request).await?.entry.unwrap()))
}

fn checked(entry: wire::KeyEntry) -> KeyEntry {
    entry.try_into().unwrap()
}

#[tokio::test(start_paused = true)]
async fn attributes_follow_their_file_through_changes_and_history() {
    let client = KeyClient::new(DAY).await;
    client.put("a").await.unwrap();
    let without = client.index();
    send(&client, request(&client, "a", &set("1"))).await.unwrap();
    let first = client.index();
    client.put("a").await.unwrap();
    client.put("c").await.unwrap();
    send(&client, request(&client, "c", &set("replaced"))).await.unwrap();
    let batch = [KeyClient::rename("a", "b"), KeyClient::chmod("b", 0o600), KeyClient::rename("b", "c")];
    assert!(client.change(batch).await.is_empty());
    assert_eq!(read(&client, "c", 0).await, only("1"));
    assert_eq!(read(&client, "a", first).await, only("1"));
    assert!(read(&client, "a", without).await.is_empty());

    assert!(!client.put("a").await.unwrap().has_user_attributes, "a new file inherits nothing from the history");
    client.restore("a", first, Precondition::None).await.unwrap();
    assert_eq!(read(&client, "a", 0).await, only("1"));
    client.restore("a", without, Precondition::None).await.unwrap();
    assert!(read(&client, "a", 0).await.is_empty());
    assert_eq!(client.fsck().await, []);
}

#[tokio::test(start_paused = true)]
async fn calls_without_the_read_right_report_only_that_attributes_exist() {
    let client = KeyClient::new(DAY).await;
    let commit = wire::CommitBlobRequest {
        user_attributes: Some((&only("secret")).into()),
        ..client.written("a").await.unwrap()
    };
    let mut entries = vec![client.world.leader.blobs.commit(commit).await.unwrap().entry.unwrap()];
    let earlier = client.index();
    entries.push(client.put("a").await.unwrap());
    entries.push(entry_at(&client, "a", 0, false).await);
    entries.extend(client.list(0).await.unwrap().into_values());
    entries.extend(client.list(earlier).await.unwrap().into_values());
    entries.extend(client.versions("a").await.into_iter().map(|version| version.entry.unwrap()));
    assert!(entries.iter().all(|entry| entry.has_user_attributes && entry.user_attributes.is_empty()), "{entries:?}");
}

#[tokio::test(start_paused = true)]
async fn change_applies_once_and_only_to_the_expected_file() {
    let client = KeyClient::new(DAY).await;
    let file = checked(client.put("a").await.unwrap()).file;
    let create = UserAttributeChange::Create("user.a".as_bytes().try_into().unwrap(), "1".into());
    let other = wire::ChangeUserAttributesRequest { file: file + 1, ..request(&client, "a", &create) };
    assert_eq!(refusal(send(&client, other).await), Refusal::KeyChanged { key: "a".to_owned() });
    let own = wire::ChangeUserAttributesRequest { file, ..request(&client, "a", &create) };
    for _ in 0..2 {
        assert_eq!(send(&client, own.clone()).await.unwrap(), UserAttributeOutcome::Applied);
    }
    assert_eq!(send(&client, request(&client, "a", &create)).await.unwrap(), UserAttributeOutcome::Exists);
    assert_eq!(client.versions("a").await.len(), 2);
}

#[tokio::test(start_paused = true)]
async fn type_belongs_to_the_blob_and_a_link_never_shares_a_file_number() {
    let client = KeyClient::new(DAY).await;
    let file = checked(client.put("a").await.unwrap());
    send(&client, request(&client, "a", &set("1"))).await.unwrap();
    client.change([KeyClient::chmod("a", 0o120_777)]).await;
    assert_eq!(checked(entry_at(&client, "a", 0, false).await).attributes.mode, 0o777);

    let (first, second) = (link(&client, "a").await.unwrap(), link(&client, "a").await.unwrap());
    assert!(read(&client, "a", 0).await.is_empty());
    client.change([KeyClient::chmod("a", 0o700)]).await;
    assert_eq!(checked(entry_at(&client, "a", 0, false).await).attributes.mode, 0o120_700);
    let as_link = client.index();

    let precondition = Precondition::Blob(second.blob).to_wire();
    let append = inline_commit(&client, "a", Attributes::default()).await;
    let append = wire::CommitBlobRequest { appends: true, precondition: precondition.clone(), ..append };
    assert!(matches!(refusal(client.world.leader.blobs.commit(append).await), Refusal::InvalidRequest { .. }));
    let recode = inline_commit(&client, "a", Attributes::default()).await;
    let recode = wire::CommitBlobRequest { recodes: true, precondition, ..recode };
    let recoded = checked(client.world.leader.blobs.commit(recode).await.unwrap().entry.unwrap());
    assert!(recoded.attributes.is_symlink() && recoded.file == second.file);

    let overwritten = checked(client.put("a").await.unwrap());
    let restored = checked(client.restore("a", as_link, Precondition::None).await.unwrap());
    assert!(!overwritten.attributes.is_symlink() && restored.attributes.is_symlink());
    assert!([file, first, second, overwritten, restored].is_sorted_by(|one, next| one.file < next.file));
}

#[tokio::test(start_paused = true)]
async fn full_disk_refuses_only_changes_that_grow_the_attributes() {
    let client = KeyClient::new(DAY).await;
    client.put("a").await.unwrap();
    send(&client, request(&client, "a", &set("12"))).await.unwrap();
    client.world.store.set_shortage(Some("master-2 is full"));
    assert!(matches!(refusal(send(&client, request(&client, "a", &set("123"))).await), Refusal::NoSpace { .. }));
    assert_eq!(send(&client, request(&client, "a", &set("1"))).await.unwrap(), UserAttributeOutcome::Applied);
}

#[tokio::test(start_paused = true)]
async fn recoding_by_a_client_must_have_every_chunk() {
    let client = KeyClient::new(DAY).await;
    let precondition = Precondition::Blob(checked(client.put("a").await.unwrap()).blob).to_wire();
    let commit = async |recodes| {
        let mut request = client.written("a").await.unwrap();
        let chunk = request.sealed.as_mut().unwrap().chunks.last_mut().unwrap();
        chunk.node.clear();
        chunk.incarnation.clear();
        let request = wire::CommitBlobRequest { recodes, precondition: precondition.clone(), ..request };
        client.world.leader.blobs.commit(request).await
    };
    assert!(matches!(refusal(commit(true).await), Refusal::TooFewNodes { .. }));
    commit(false).await.unwrap();
}
