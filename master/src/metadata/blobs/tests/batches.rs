//! Tests of the changes of many keys in one command.

use std::time::Duration;

use cairn_proto::ids::BlobId;
use cairn_proto::records::Precondition;
use cairn_proto::wire;
use cairn_proto::wire::batched_change::Call;
use cairn_proto::wire::batched_change_result::Response;

use crate::fakes::KeyClient;
use crate::metadata::blobs::Blobs;
use crate::state::keys;

fn request(client: &KeyClient, calls: impl IntoIterator<Item = Call>) -> wire::ChangeKeysRequest {
    let changes = calls.into_iter().map(|call| wire::BatchedChange { call: Some(call) }).collect();
    wire::ChangeKeysRequest { request: client.id(), changes }
}

async fn apply(blobs: &Blobs, request: wire::ChangeKeysRequest) -> Vec<Option<Response>> {
    let response = blobs.apply_batch(request, false, |_, _, _| Ok(None)).await.unwrap();
    response.results.into_iter().map(|result| result.response).collect()
}

fn applied(results: &[Option<Response>]) -> Vec<bool> {
    results.iter().map(Option::is_some).collect()
}

fn delete(key: &str, precondition: Precondition) -> Call {
    Call::Delete(wire::DeleteRequest { request: None, key: key.into(), precondition: precondition.to_wire() })
}

async fn copy(client: &KeyClient, from: &str, to: &str) -> wire::CommitBlobRequest {
    let found = client.world.look_up(from).await.unwrap();
    let source = found.blob.unwrap();
    wire::CommitBlobRequest {
        key: to.into(),
        blob: BlobId::generate().to_wire(),
        extents: source.extents,
        parts: vec![source.id],
        size_bytes: source.size_bytes,
        digest: source.digest,
        attributes: found.entry.unwrap().attributes,
        ..Default::default()
    }
}

#[tokio::test(start_paused = true)]
async fn batch_is_one_command_and_omitted_changes_leave_nothing() {
    let client = KeyClient::new(Duration::from_hours(1)).await;
    for key in ["a", "b", "c"] {
        client.put(key).await.unwrap();
    }
    client.set_quota("q/", Some(wire::QuotaLimits { keys: Some(1), ..Default::default() })).await;
    client.pass(Duration::from_secs(1)).await;
    let calls = [
        delete("a", Precondition::None),
        delete("b", Precondition::Blob(BlobId::generate())),
        Call::CommitBlob(copy(&client, "c", "a").await),
        Call::CommitBlob(copy(&client, "c", "q/first").await),
        // The quota refuses this one after its blob is planned.
        Call::CommitBlob(copy(&client, "c", "q/second").await),
        Call::CommitBlob(wire::CommitBlobRequest { publishes: true, ..copy(&client, "c", "p/public").await }),
        Call::CommitBlob(copy(&client, "c", "last").await),
    ];
    let (request, before, blobs) = (request(&client, calls), client.index(), &client.world.leader.blobs);
    let results = apply(blobs, request.clone()).await;
    assert_eq!(applied(&results), [true, false, false, true, false, false, true]);
    assert_eq!(results[0], Some(Response::Delete(wire::DeleteResponse { applied_index: before + 1 })));
    assert_eq!(apply(blobs, request).await, results);
    assert_eq!((client.index(), client.world.count(keys::BLOBS)), (before + 1, 5));
    assert_eq!(client.list(0).await.unwrap().into_keys().collect::<Vec<_>>(), ["b", "c", "last", "q/first"]);
    assert_eq!(client.fsck().await, []);
}

#[tokio::test(start_paused = true)]
async fn batch_replaces_only_what_the_sender_may_delete() {
    let client = KeyClient::new(Duration::from_hours(1)).await;
    for key in ["a", "b", "c"] {
        client.put(key).await.unwrap();
    }
    let rename = wire::RenameRequest { from: "a".into(), to: "b".into(), ..Default::default() };
    let calls = [
        Call::Rename(rename),
        Call::CommitBlob(copy(&client, "a", "c").await),
        Call::CommitBlob(copy(&client, "a", "d").await),
    ];
    let grants = vec![wire::Grant { read: true, write: true, ..Default::default() }];
    let blobs = client.world.leader.blobs.clone().with_rights(Some(wire::Rights { grants }));
    assert_eq!(applied(&apply(&blobs, request(&client, calls)).await), [false, false, true]);
}

#[tokio::test(start_paused = true)]
async fn master_that_cannot_use_batches_still_replays_one() {
    let client = KeyClient::new(Duration::from_hours(1)).await;
    client.put("a").await.unwrap();
    let (blobs, new_request) = (&client.world.leader.blobs, || request(&client, [delete("a", Precondition::None)]));
    let first = new_request();
    let results = apply(blobs, first.clone()).await;
    client.world.store.member_formats.lock().push(None);
    assert_eq!(apply(blobs, first).await, results);
    let refused = blobs.apply_batch(new_request(), false, |_, _, _| Ok(None)).await.unwrap_err();
    assert!(refused.to_string().contains("needs support from all masters"), "{refused}");
}

#[tokio::test(start_paused = true)]
async fn batch_removes_no_directory_in_which_it_has_created_a_key() {
    let client = KeyClient::new(Duration::from_hours(1)).await;
    client.put("a").await.unwrap();
    let remove = |marker: &str| {
        Call::RemoveDirectory(wire::RemoveDirectoryRequest { marker: marker.into(), ..Default::default() })
    };
    let request = request(&client, [Call::CommitBlob(copy(&client, "a", "d/x").await), remove("d/"), remove("e/")]);
    let blobs = &client.world.leader.blobs;
    let response = blobs.apply_batch(request, false, |_, _, _| Ok(Some(wire::DirectoryChangeResponse::default())));
    let results: Vec<_> = response.await.unwrap().results.into_iter().map(|result| result.response).collect();
    assert_eq!(applied(&results), [true, false, true]);
}

#[tokio::test(start_paused = true)]
async fn purges_share_their_commands_and_keep_their_own_results() {
    let client = KeyClient::new(Duration::from_hours(1)).await;
    client.put("held").await.unwrap();
    client.snapshot("kept").await;
    for key in ["twice", "twice", "moved"] {
        client.put(key).await.unwrap();
    }
    client.change([KeyClient::rename("moved", "outside")]).await;
    let purge = |key: &str| Call::Purge(wire::PurgeRequest { request: None, key: key.into() });
    let (request, before) = (request(&client, ["held", "twice", "moved", "none"].map(purge)), client.index());
    let outline = |result: Option<Response>| match result {
        Some(Response::Purge(it)) => (it.deleted, it.dropped_versions, it.snapshots.len(), it.renamed_blobs),
        other => panic!("not a purge: {other:?}"),
    };
    let results: Vec<_> = apply(&client.world.leader.blobs, request).await.into_iter().map(outline).collect();
    assert_eq!(results, [(true, 0, 1, 0), (true, 2, 0, 0), (false, 1, 0, 1), (false, 0, 0, 0)]);
    assert_eq!(client.index(), before + 2);
    assert_eq!(client.fsck().await, []);
}
