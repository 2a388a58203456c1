//! Tests of batched name changes.

use cairn_proto::ids::BlobId;
use cairn_proto::records::{KeyEntry, StampedEntry};
use cairn_proto::wire::name_change::Change;
use cairn_proto::{Refusal, wire};

use super::{prepare_commit, request_id};
use crate::fakes::refusal;
use crate::state::keys;
use crate::store::{Command, Epoch, Store};

fn any(change: Change) -> wire::NameChange {
    wire::NameChange { change: Some(change), ..wire::NameChange::default() }
}

fn delete(key: &str) -> wire::NameChange {
    any(Change::Delete(wire::DeleteRequest { key: key.into(), ..Default::default() }))
}

fn rename(from: &str, to: &str) -> wire::NameChange {
    any(Change::Rename(wire::RenameRequest { from: from.into(), to: to.into(), ..Default::default() }))
}

fn set_mode(key: &str, mode: u32) -> wire::NameChange {
    let attributes = Some(wire::Attributes { mode, ..Default::default() });
    any(Change::Attributes(wire::SetAttributesRequest { key: key.into(), attributes, ..Default::default() }))
}

fn request(id: wire::RequestId, changes: impl IntoIterator<Item = wire::NameChange>) -> wire::ChangeNamesRequest {
    wire::ChangeNamesRequest { request: Some(id), changes: changes.into_iter().collect() }
}

#[tokio::test(start_paused = true)]
async fn batch_applies_in_order_and_skips_refused_changes() {
    let (world, session, _) = prepare_commit(6).await;
    for (sequence, key) in (2..).zip(["a", "b", "c"]) {
        world.put(session, sequence, key).await;
    }
    let found = world.look_up("b").await.unwrap();
    let (entry, index) = (KeyEntry::try_from(found.entry.unwrap()).unwrap(), found.applied_index);
    let of_file = |file, change| wire::NameChange { file, ..change };
    let changes = [
        delete("a"),
        delete("a"),
        rename("b", "c"),
        of_file(entry.file, set_mode("c", 0o600)),
        of_file(entry.file + 1, set_mode("c", 0o777)),
        of_file(entry.file + 1, delete("c")),
        of_file(entry.file + 1, rename("c", "b")),
        of_file(entry.file, rename("c", "a")),
    ];
    let request = request(request_id(session, 5), changes);
    let reply = world.leader.blobs.change_names(request.clone()).await.unwrap();
    assert_eq!(reply.applied_index, index + 1);
    let refused = reply.refused.iter().map(|one| (one.position, Refusal::from_details(one.details.clone()).unwrap()));
    let (gone, other) = (Refusal::KeyNotFound { key: "a".into() }, Refusal::KeyChanged { key: "c".into() });
    assert_eq!(refused.collect::<Vec<_>>(), [(1, gone), (4, other.clone()), (5, other.clone()), (6, other)]);
    let now = world.look_up("a").await.unwrap().entry.unwrap();
    assert_eq!((now.blob, now.attributes.unwrap().mode), (entry.blob.to_wire(), 0o600));
    assert_eq!((world.count(keys::KEYS), world.count(keys::DELETED)), (1, 1));
    assert_eq!(
        world.leader.blobs.change_names(request).await.unwrap(),
        reply,
        "a retry must not apply the changes again"
    );
}

#[tokio::test(start_paused = true)]
async fn damaged_record_fails_only_its_own_change() {
    let (world, session, _) = prepare_commit(6).await;
    world.put(session, 2, "a").await;
    let mut damage = Command::new();
    damage.put(keys::key(&"damaged".try_into().unwrap()), "no record");
    world.store.commit(Epoch(1), damage).await.unwrap();
    let request = request(request_id(session, 3), [delete("damaged"), delete("a")]);
    let reply = world.leader.blobs.change_names(request).await.unwrap();
    assert_eq!(reply.refused.iter().map(|one| one.position).collect::<Vec<_>>(), [0]);
    assert_eq!(world.count(keys::KEYS), 1);
}

#[tokio::test(start_paused = true)]
async fn oversized_batch_is_refused() {
    let (world, session, _) = prepare_commit(6).await;
    let changes = (0..257).map(|number| delete(&number.to_string()));
    let refused = refusal(world.leader.blobs.change_names(request(request_id(session, 2), changes)).await);
    assert!(matches!(refused, Refusal::InvalidRequest { .. }), "{refused}");
}

#[tokio::test(start_paused = true)]
async fn change_time_increases_despite_clock_skew() {
    let (world, session, _) = prepare_commit(6).await;
    let first = world.put(session, 2, "a").await;
    let changed =
        async |key| StampedEntry::try_from(world.look_up(key).await.unwrap().entry.unwrap()).unwrap().changed.0;
    let apply = async |sequence, change| {
        let reply = world.leader.blobs.change_names(request(request_id(session, sequence), [change])).await;
        assert_eq!(reply.unwrap().refused, []);
    };
    let ahead = u64::MAX / 2;
    apply(3, wire::NameChange { changed_at_ns: ahead, ..set_mode("a", 0o600) }).await;
    assert_eq!(changed("a").await, ahead, "the client's change time must be kept");
    apply(4, wire::NameChange { changed_at_ns: 1, ..set_mode("a", 0o640) }).await;
    assert_eq!(changed("a").await, ahead + 1);
    apply(5, rename("a", "b")).await;
    assert_eq!(changed("b").await, ahead + 2);
    let overwrite = wire::CommitBlobRequest {
        request: Some(request_id(session, 6)),
        key: "b".into(),
        blob: BlobId::generate().to_wire(),
        sealed: None,
        precondition: None,
        ..first
    };
    world.leader.blobs.commit(overwrite).await.unwrap();
    assert_eq!(changed("b").await, ahead + 3);
}
