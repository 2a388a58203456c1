//! Tests of commit, delete and rename: their effects and their refusals.

mod anchors;
mod batches;
mod change_names;
mod full_disks;
mod links_and_attributes;
mod markers;
mod objects;
mod pages;
mod write_once;

use std::time::Duration;

use bytes::Bytes;
use cairn_proto::ids::{BlobId, IncarnationId, NodeId, SegmentId, SessionId};
use cairn_proto::{Refusal, wire};

use crate::fakes::{TestCluster, inline_commit_request, refusal};
use crate::metadata::blobs::CommitPermissions;
use crate::state::keys;
use crate::store::{Epoch, Store};

fn blob_precondition(blob: &Bytes) -> wire::Precondition {
    wire::Precondition { condition: Some(wire::precondition::Condition::Blob(blob.clone())) }
}

fn absent() -> wire::Precondition {
    wire::Precondition { condition: Some(wire::precondition::Condition::Absent(wire::Absent {})) }
}

fn request_id(session: SessionId, sequence: u64) -> wire::RequestId {
    wire::RequestId { client: session.0, sequence, lowest_unanswered: sequence }
}

async fn prepare_commit(nodes: u8) -> (TestCluster, SessionId, wire::CommitBlobRequest) {
    let world = TestCluster::new(nodes).await;
    let session = world.session().await;
    let opened = world.open(session, 1, "a", false).await.unwrap();
    let request = world.written(session, 1, "a", &opened, 20_000);
    (world, session, request)
}

#[tokio::test(start_paused = true)]
async fn committed_blob_can_be_looked_up_and_listed() {
    let (world, _, request) = prepare_commit(6).await;
    assert!(matches!(refusal(world.look_up("a").await), Refusal::KeyNotFound { .. }));
    let reply = world.leader.blobs.commit(request.clone()).await.unwrap();
    let found = world.look_up("a").await.unwrap();
    assert_eq!(found.entry, reply.entry);
    let blob = found.blob.unwrap();
    assert_eq!((&blob.id, blob.size_bytes, &blob.extents), (&request.blob, 20_000, &request.extents));
    assert_eq!(found.segments.len(), 1);
    assert_eq!((found.segments[0].uses, found.segments[0].version), (1, 1));
    assert_eq!(found.nodes.len(), 6);
    let page = world.leader.blobs.list(wire::ListRequest { pattern: "?".into(), ..Default::default() }).await.unwrap();
    assert_eq!(page.keys, [wire::ListedKey { key: "a".into(), entry: reply.entry }]);
    assert!(world.leader.transactions.is_empty(), "the commit ends the transaction");
}

#[tokio::test(start_paused = true)]
async fn inline_segment_needs_no_node() {
    let world = TestCluster::new(6).await;
    let session = world.session().await;
    let opened = world.open(session, 1, "a", false).await.unwrap();
    let request = inline_commit_request(session, 1, "a", &opened, b"some bytes");
    world.leader.blobs.commit(request.clone()).await.unwrap();
    let world = world.elect_again().await;
    let found = world.look_up("a").await.unwrap();
    assert_eq!((&found.segments[0].contents[..], found.segments[0].uses), (&b"some bytes"[..], 1));
    assert!(found.nodes.is_empty());
    assert_eq!((world.count(keys::REPAIRS), world.count(keys::GARBAGE)), (0, 0));
    assert!(world.leader.transactions.is_empty(), "the commit ends the transaction");
}

#[tokio::test(start_paused = true)]
async fn corrupted_inline_data_is_refused() {
    let world = TestCluster::new(6).await;
    let session = world.session().await;
    let opened = world.open(session, 1, "a", false).await.unwrap();
    let mut request = inline_commit_request(session, 1, "a", &opened, b"some bytes");
    sealed(&mut request).contents = Bytes::from_static(b"same bytes");
    assert!(matches!(refusal(world.leader.blobs.commit(request).await), Refusal::InvalidRequest { .. }));
    assert_eq!((world.count(keys::BLOBS), world.count(keys::SEGMENTS)), (0, 0));
}

#[tokio::test(start_paused = true)]
async fn commit_applies_once_across_an_election() {
    let (world, _, request) = prepare_commit(6).await;
    let first = world.leader.blobs.commit(request.clone()).await.unwrap();
    assert_eq!(world.leader.blobs.commit(request.clone()).await.unwrap(), first);
    let world = world.elect_again().await;
    assert_eq!(world.leader.blobs.commit(request).await.unwrap(), first);
    assert_eq!((world.count(keys::BLOBS), world.count(keys::DELETED)), (1, 0));
}

#[tokio::test(start_paused = true)]
async fn commit_retry_succeeds_after_the_session_ends() {
    let (world, session, request) = prepare_commit(6).await;
    let first = world.leader.blobs.commit(request.clone()).await.unwrap();
    world.leader.close_session(session).await.unwrap();
    assert_eq!(world.leader.blobs.commit(request).await.unwrap(), first);
}

#[tokio::test(start_paused = true)]
async fn commit_fails_after_the_session_expires() {
    let (world, _, request) = prepare_commit(6).await;
    tokio::time::advance(Duration::from_secs(11)).await;
    world.leader.expire_sessions().await.unwrap();
    let refused = refusal(world.leader.blobs.commit(request).await);
    assert!(matches!(refused, Refusal::SessionExpired { .. }), "{refused}");
    assert_eq!((world.count(keys::BLOBS), world.count(keys::SEGMENTS), world.count(keys::KEYS)), (0, 0, 0));
}

#[tokio::test(start_paused = true)]
async fn a_deposed_master_commits_nothing() {
    let (world, _, request) = prepare_commit(6).await;
    world.store.depose(Epoch(9));
    assert!(world.leader.blobs.commit(request).await.is_err());
    assert_eq!((world.count(keys::BLOBS), world.count(keys::SEGMENTS)), (0, 0));
}

#[tokio::test(start_paused = true)]
async fn a_commit_checks_its_precondition() {
    let (world, session, mut request) = prepare_commit(6).await;
    request.precondition = Some(blob_precondition(&BlobId::generate().to_wire()));
    let refused = refusal(world.leader.blobs.commit(request.clone()).await);
    assert_eq!(refused, Refusal::KeyNotFound { key: "a".into() });
    let old = world.put(session, 2, "a").await;
    request.request = Some(request_id(session, 3));
    let refused = refusal(world.leader.blobs.commit(request.clone()).await);
    assert_eq!(refused, Refusal::KeyChanged { key: "a".into() });
    (request.request, request.precondition) = (Some(request_id(session, 4)), Some(absent()));
    let refused = refusal(world.leader.blobs.commit(request.clone()).await);
    assert_eq!(refused, Refusal::KeyExists { key: "a".into() });
    (request.request, request.precondition) = (Some(request_id(session, 5)), Some(blob_precondition(&old.blob)));
    world.leader.blobs.commit(request).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn overwrite_marks_the_old_blob_deleted() {
    let (world, session, _) = prepare_commit(6).await;
    let old = world.put(session, 2, "a").await;
    let new = world.put(session, 3, "a").await;
    let found = world.look_up("a").await.unwrap();
    let (entry, index) = (found.entry.unwrap(), found.applied_index);
    assert_eq!(entry.blob, new.blob);
    let target = Some(wire::look_up_request::Target::Blob(old.blob));
    let request = wire::LookUpRequest { target, min_applied_index: 0, entry_only: false, ..Default::default() };
    let blob = world.leader.blobs.look_up(request).await.unwrap().blob.unwrap();
    assert_eq!((blob.state(), blob.deleted_index), (wire::BlobState::Deleted, index));
    assert_ne!(blob.serial, entry.serial);
    assert_eq!(world.count(keys::DELETED), 1);
}

#[tokio::test(start_paused = true)]
async fn an_append_shares_the_sealed_rows() {
    let (world, session, _) = prepare_commit(6).await;
    let first = world.put(session, 2, "a").await;
    let opened = world.open(session, 3, "a", false).await.unwrap();
    let mut append = world.written(session, 3, "a", &opened, 5000);
    let row = 4 * 4096;
    let shared = wire::Extent { rows: 1, length_bytes: row, ..first.extents[0].clone() };
    append.extents.insert(0, shared);
    append.size_bytes += row;
    append.precondition = Some(blob_precondition(&first.blob));
    world.leader.blobs.commit(append).await.unwrap();
    let found = world.look_up("a").await.unwrap();
    let uses: Vec<(bool, u64)> =
        found.segments.iter().map(|segment| (segment.id == first.extents[0].segment, segment.uses)).collect();
    assert_eq!(uses, [(true, 2), (false, 1)]);
}

#[tokio::test(start_paused = true)]
async fn reused_segments_must_belong_to_the_source_blob() {
    let (world, session, _) = prepare_commit(6).await;
    let [secret, other] = [world.put(session, 2, "secret").await, world.put(session, 3, "other").await];
    let blobs = &world.leader.blobs;
    let copy = |sequence, source: &Bytes| wire::CommitBlobRequest {
        request: Some(request_id(session, sequence)),
        key: format!("copy-{sequence}"),
        blob: BlobId::generate().to_wire(),
        sealed: None,
        precondition: Some(absent()),
        source: source.clone(),
        ..secret.clone()
    };
    let keyed = CommitPermissions { requires_source: true, may_replace: true };
    for stolen in [copy(4, &other.blob), copy(5, &BlobId::generate().to_wire())] {
        // The check also applies to senders with unrestricted access.
        assert!(matches!(refusal(blobs.commit(stolen).await), Refusal::InvalidRequest { .. }));
    }
    assert!(matches!(refusal(blobs.commit_from(keyed, copy(6, &Bytes::new())).await), Refusal::InvalidRequest { .. }));
    blobs.commit_from(keyed, copy(7, &secret.blob)).await.unwrap();
    let adding = CommitPermissions { may_replace: false, ..keyed };
    let again = wire::CommitBlobRequest { precondition: None, key: "copy-7".into(), ..copy(8, &secret.blob) };
    assert_eq!(refusal(blobs.commit_from(adding, again).await), Refusal::KeyExists { key: "copy-7".into() });
    // A sender that may read every key needs no source.
    blobs.commit(copy(9, &Bytes::new())).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn an_empty_blob_needs_no_segment_and_ends_its_exclusive_transaction() {
    let world = TestCluster::new(6).await;
    let session = world.session().await;
    world.open(session, 1, "a", true).await.unwrap();
    let request = wire::CommitBlobRequest {
        request: Some(request_id(session, 1)),
        key: "a".into(),
        precondition: Some(absent()),
        blob: BlobId::generate().to_wire(),
        digest: vec![0; 32].into(),
        attributes: Some(wire::Attributes::default()),
        ..Default::default()
    };
    world.leader.blobs.commit(request).await.unwrap();
    assert_eq!(world.look_up("a").await.unwrap().blob.unwrap().size_bytes, 0);
    assert!(world.leader.transactions.is_empty());
}

#[tokio::test(start_paused = true)]
async fn holes_are_committed_and_queued_for_repair_in_the_same_command() {
    let (world, _, mut request) = prepare_commit(6).await;
    let sealed = request.sealed.as_mut().unwrap();
    (sealed.chunks[2].node, sealed.chunks[2].incarnation) = (Bytes::new(), Bytes::new());
    world.leader.blobs.commit(request).await.unwrap();
    assert_eq!(world.count(keys::REPAIRS), 1);
    assert_eq!(world.count(keys::GARBAGE), 1, "the chunk on the node that did not seal in time must become garbage");
}

#[tokio::test(start_paused = true)]
async fn commit_with_too_many_holes_is_refused() {
    let (world, _, mut request) = prepare_commit(6).await;
    for chunk in &mut request.sealed.as_mut().unwrap().chunks[2..4] {
        (chunk.node, chunk.incarnation) = (Bytes::new(), Bytes::new());
    }
    let refused = refusal(world.leader.blobs.commit(request).await);
    assert!(matches!(refused, Refusal::TooFewNodes { .. }), "{refused}");
    assert_eq!(world.count(keys::BLOBS), 0);
}

#[tokio::test(start_paused = true)]
async fn empty_chunk_is_not_a_hole() {
    let world = TestCluster::new(6).await;
    let session = world.session().await;
    let opened = world.open(session, 1, "a", false).await.unwrap();
    let mut request = world.written(session, 1, "a", &opened, 100);
    for chunk in &mut request.sealed.as_mut().unwrap().chunks[1..4] {
        (chunk.node, chunk.incarnation) = (Bytes::new(), Bytes::new());
    }
    world.leader.blobs.commit(request).await.unwrap();
    assert_eq!(world.count(keys::REPAIRS), 0);
}

async fn commit_refusal(change: impl FnOnce(&TestCluster, &mut wire::CommitBlobRequest)) -> Refusal {
    let (world, _, mut request) = prepare_commit(6).await;
    change(&world, &mut request);
    let refused = refusal(world.leader.blobs.commit(request).await);
    assert_eq!((world.count(keys::BLOBS), world.count(keys::SEGMENTS), world.count(keys::KEYS)), (0, 0, 0));
    refused
}

fn sealed(request: &mut wire::CommitBlobRequest) -> &mut wire::Segment {
    request.sealed.as_mut().unwrap()
}

#[tokio::test(start_paused = true)]
async fn invalid_segment_is_refused() {
    let invalid = |refusal: Refusal| assert!(matches!(refusal, Refusal::InvalidRequest { .. }), "{refusal}");
    invalid(commit_refusal(|_, request| sealed(request).chunks[1] = sealed(request).chunks[0].clone()).await);
    invalid(commit_refusal(|_, request| sealed(request).chunks[1].node = NodeId::generate().to_wire()).await);
    invalid(commit_refusal(|_, request| sealed(request).chunks[0].cells -= 1).await);
    invalid(commit_refusal(|_, request| sealed(request).chunks[5].length_bytes -= 1).await);
    invalid(commit_refusal(|_, request| sealed(request).transaction.as_mut().unwrap().session += 1).await);
    invalid(commit_refusal(|_, request| sealed(request).uses = 1).await);
    invalid(commit_refusal(|_, request| request.extents[0].segment = SegmentId::generate().to_wire()).await);
    invalid(commit_refusal(|_, request| request.size_bytes += 1).await);
    invalid(commit_refusal(|_, request| request.extents = vec![request.extents[0].clone(); 65]).await);
    let layout = commit_refusal(|_, request| sealed(request).layout.as_mut().unwrap().cell_size_bytes = 5).await;
    assert!(matches!(layout, Refusal::InvalidLayout { .. }), "{layout}");
}

#[tokio::test(start_paused = true)]
async fn chunk_with_wrong_incarnation_is_refused() {
    let life = IncarnationId::generate().to_wire();
    let refused = commit_refusal(|_, request| sealed(request).chunks[3].incarnation = life).await;
    assert!(matches!(refused, Refusal::WrongIncarnation { .. }), "{refused}");
}

#[tokio::test(start_paused = true)]
async fn commit_fails_if_a_node_was_wiped_after_the_seal() {
    let (world, _, request) = prepare_commit(6).await;
    world.nodes.with(2, |node| node.incarnation = IncarnationId::generate());
    world.leader.nodes.join(None, world.nodes.info(2)).await.unwrap();
    let refused = refusal(world.leader.blobs.commit(request).await);
    assert!(matches!(refused, Refusal::WrongIncarnation { .. }), "{refused}");
}

#[tokio::test(start_paused = true)]
async fn a_segment_is_committed_by_one_blob_only() {
    let (world, session, request) = prepare_commit(6).await;
    world.leader.blobs.commit(request.clone()).await.unwrap();
    let again = wire::CommitBlobRequest {
        request: Some(request_id(session, 2)),
        key: "b".into(),
        blob: BlobId::generate().to_wire(),
        ..request.clone()
    };
    assert!(matches!(refusal(world.leader.blobs.commit(again).await), Refusal::InvalidRequest { .. }));
    let other = wire::CommitBlobRequest { request: Some(request_id(session, 3)), key: "b".into(), ..request };
    let refused = refusal(world.leader.blobs.commit(other).await);
    assert!(matches!(refused, Refusal::InvalidRequest { .. }), "a blob id is never used twice: {refused}");
}

#[tokio::test(start_paused = true)]
async fn an_aborted_transaction_cannot_be_committed_even_by_the_next_master() {
    let (world, session, request) = prepare_commit(6).await;
    let abort = wire::AbortTransactionRequest {
        transaction: Some(wire::TransactionId { session: session.0, sequence: 1 }),
        segment: request.sealed.as_ref().unwrap().id.clone(),
        nodes: Vec::new(),
        unused: false,
    };
    world.leader.abort_transaction(abort.clone().try_into().unwrap()).await.unwrap();
    world.leader.abort_transaction(abort.try_into().unwrap()).await.unwrap();
    let world = world.elect_again().await;
    assert!(matches!(refusal(world.leader.blobs.commit(request).await), Refusal::InvalidRequest { .. }));
    assert_eq!((world.count(keys::BLOBS), world.count(keys::GARBAGE)), (0, 1));
}

#[tokio::test(start_paused = true)]
async fn an_abort_after_the_commit_changes_nothing() {
    let (world, session, request) = prepare_commit(6).await;
    world.leader.blobs.commit(request.clone()).await.unwrap();
    let abort = wire::AbortTransactionRequest {
        transaction: Some(wire::TransactionId { session: session.0, sequence: 1 }),
        segment: request.sealed.as_ref().unwrap().id.clone(),
        nodes: request.sealed.unwrap().chunks.iter().map(|chunk| chunk.node.clone()).collect(),
        unused: false,
    };
    world.leader.abort_transaction(abort.try_into().unwrap()).await.unwrap();
    assert_eq!(world.count(keys::GARBAGE), 0);
    assert!(world.look_up("a").await.is_ok());
}

#[tokio::test(start_paused = true)]
async fn a_deletion_removes_the_key_once() {
    let (world, session, _) = prepare_commit(6).await;
    world.put(session, 2, "a").await;
    world.delete(session, 3, "a").await.unwrap();
    assert!(matches!(refusal(world.look_up("a").await), Refusal::KeyNotFound { .. }));
    world.delete(session, 3, "a").await.unwrap();
    assert_eq!(refusal(world.delete(session, 4, "a").await), Refusal::KeyNotFound { key: "a".into() });
    world.put(session, 5, "a").await;
    assert!(world.delete(session, 4, "a").await.is_err(), "a retry must get the stored refusal");
    assert!(world.look_up("a").await.is_ok());
}

fn rename(session: SessionId, sequence: u64, from: &str, to: &str, no_replace: bool) -> wire::RenameRequest {
    wire::RenameRequest {
        request: Some(request_id(session, sequence)),
        from: from.into(),
        to: to.into(),
        no_replace,
        parent_file: 0,
        awaited: None,
    }
}

#[tokio::test(start_paused = true)]
async fn rename_moves_the_entry_and_deletes_the_replaced_blob() {
    let (world, session, _) = prepare_commit(6).await;
    let a = world.put(session, 2, "a").await;
    world.put(session, 3, "b").await;
    let blobs = &world.leader.blobs;
    let refused = refusal(blobs.rename(rename(session, 4, "a", "b", true)).await);
    assert_eq!(refused, Refusal::KeyExists { key: "b".into() });
    blobs.rename(rename(session, 5, "a", "b", false)).await.unwrap();
    assert_eq!(world.look_up("b").await.unwrap().entry.unwrap().blob, a.blob);
    assert!(world.look_up("a").await.is_err());
    assert_eq!((world.count(keys::KEYS), world.count(keys::DELETED)), (1, 1));
    blobs.rename(rename(session, 6, "b", "b", false)).await.unwrap();
    assert_eq!((world.count(keys::KEYS), world.count(keys::DELETED)), (1, 1));
    let refused = refusal(blobs.rename(rename(session, 7, "a", "c", false)).await);
    assert_eq!(refused, Refusal::KeyNotFound { key: "a".into() });
}

#[tokio::test(start_paused = true)]
async fn set_attributes_fails_if_the_blob_changed() {
    let (world, session, _) = prepare_commit(6).await;
    let old = world.put(session, 2, "a").await;
    let attributes = wire::Attributes { mode: 0o600, mtime_seconds: 5, ..Default::default() };
    let request = |sequence, blob: &Bytes| wire::SetAttributesRequest {
        mask: None,
        request: Some(request_id(session, sequence)),
        key: "a".into(),
        blob: blob.clone(),
        attributes: Some(attributes),
    };
    let reply = world.leader.blobs.set_attributes(request(3, &old.blob)).await.unwrap();
    assert_eq!(world.look_up("a").await.unwrap().entry, reply.entry);
    assert_eq!(reply.entry.unwrap().attributes, Some(attributes));
    world.put(session, 4, "a").await;
    let refused = refusal(world.leader.blobs.set_attributes(request(5, &old.blob)).await);
    assert_eq!(refused, Refusal::KeyChanged { key: "a".into() });
}

#[tokio::test(start_paused = true)]
async fn lookup_waits_for_min_applied_index() {
    let (world, session, _) = prepare_commit(6).await;
    world.put(session, 2, "a").await;
    let seen = world.store.view().unwrap().applied_index();
    let request = |min_applied_index| wire::LookUpRequest {
        target: Some(wire::look_up_request::Target::Key("a".into())),
        min_applied_index,
        entry_only: true,
        ..Default::default()
    };
    let response = world.leader.blobs.look_up(request(seen)).await.unwrap();
    assert!(response.applied_index >= seen && response.blob.is_none());
    let refused = refusal(world.leader.blobs.look_up(request(seen + 1)).await);
    assert!(matches!(refused, Refusal::NotReady { .. }), "{refused}");
}

#[tokio::test(start_paused = true)]
async fn concurrent_commits_to_one_key_leave_one_live_blob() {
    let world = TestCluster::new(6).await;
    let mut writing = tokio::task::JoinSet::new();
    let leader = &world.leader;
    for _ in 0..8 {
        let session = world.session().await;
        let opened = world.open(session, 1, "a", false).await.unwrap();
        let request = world.written(session, 1, "a", &opened, 9000);
        let leader = std::sync::Arc::clone(leader);
        writing.spawn(async move { leader.blobs.commit(request).await.unwrap() });
    }
    let mut serials = std::collections::HashSet::new();
    while let Some(reply) = writing.join_next().await {
        serials.insert(reply.unwrap().entry.unwrap().serial);
    }
    assert_eq!(serials.len(), 8);
    assert_eq!((world.count(keys::KEYS), world.count(keys::BLOBS), world.count(keys::DELETED)), (1, 8, 7));
    assert!(world.look_up("a").await.is_ok());
}

/// Commits an empty blob and returns the key's new entry.
async fn put_empty(
    world: &TestCluster,
    session: SessionId,
    sequence: u64,
    key: &str,
    change: impl FnOnce(&mut wire::CommitBlobRequest),
) -> Result<wire::KeyEntry, crate::state::failure::Failure> {
    let mut request = wire::CommitBlobRequest {
        request: Some(request_id(session, sequence)),
        key: key.into(),
        blob: BlobId::generate().to_wire(),
        digest: vec![0; 32].into(),
        attributes: Some(wire::Attributes::default()),
        ..Default::default()
    };
    change(&mut request);
    Ok(world.leader.blobs.commit(request).await?.entry.unwrap())
}

#[tokio::test(start_paused = true)]
async fn a_file_keeps_its_number_until_it_is_deleted_or_replaced_by_a_rename() {
    let world = TestCluster::new(6).await;
    let session = world.session().await;
    let number = world.open(session, 1, "a", false).await.unwrap().file;
    let checked = |entry: wire::KeyEntry| cairn_proto::records::KeyEntry::try_from(entry).unwrap();
    let first = checked(put_empty(&world, session, 2, "a", |request| request.file = number).await.unwrap());
    assert_eq!(first.file, number);
    let appended = put_empty(&world, session, 3, "a", |request| {
        (request.precondition, request.appends) = (Some(blob_precondition(&first.blob.to_wire())), true);
    });
    let appended = checked(appended.await.unwrap());
    assert!(appended.file == number && appended.begins_with(&first));
    let rewritten = checked(put_empty(&world, session, 4, "a", |_| {}).await.unwrap());
    assert!(rewritten.file == number && !rewritten.begins_with(&appended) && !rewritten.begins_with(&first));

    let other = checked(put_empty(&world, session, 5, "b", |_| {}).await.unwrap());
    assert_ne!(other.file, number);
    let rename = wire::RenameRequest {
        request: Some(request_id(session, 6)),
        from: "a".into(),
        to: "b".into(),
        no_replace: false,
        parent_file: 0,
        awaited: None,
    };
    world.leader.blobs.rename(rename).await.unwrap();
    assert_eq!(checked(world.look_up("b").await.unwrap().entry.unwrap()), rewritten);
    world.delete(session, 7, "b").await.unwrap();
    let anew = checked(put_empty(&world, session, 8, "b", |_| {}).await.unwrap());
    assert!(anew.file != number && anew.file != other.file);
    let invented = put_empty(&world, session, 9, "c", |request| request.file = u64::MAX);
    assert_ne!(checked(invented.await.unwrap()).file, u64::MAX);
}
