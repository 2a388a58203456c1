//! Tests of fsck on a healthy cluster and on each kind of damage.

mod lost_files;

use std::collections::BTreeSet;
use std::time::Duration;

use cairn_proto::Refusal;
use cairn_proto::ids::{BlobId, SegmentId, SessionId};
use cairn_proto::records::{ExtentPage, Key, Segment};
use cairn_proto::wire::{self, FsckProblem, FsckProblemKind};
use tokio::sync::mpsc;

use super::FSCK_CHANNEL_CAPACITY;
use crate::fakes::{TestCluster, inline_commit_request};
use crate::state::keys;
use crate::state::records::PageRecord;
use crate::state::{State, encode};
use crate::store::{Command, Store};

/// Runs fsck, and returns its problems and final progress.
async fn run_checks(world: &TestCluster) -> (Vec<FsckProblem>, wire::FsckProgress) {
    let inspection = world.leader.fsck_runner.begin().unwrap();
    let (sender, mut messages) = mpsc::channel(FSCK_CHANNEL_CAPACITY);
    let running = tokio::spawn(inspection.run(sender));
    let (mut problems, mut last) = (Vec::new(), wire::FsckProgress::default());
    while let Some(message) = messages.recv().await {
        let message = message.unwrap();
        problems.extend(message.problems);
        last = message.progress.unwrap();
    }
    running.await.unwrap();
    assert!(last.finished);
    (problems, last)
}

fn kinds(problems: &[FsckProblem]) -> Vec<FsckProblemKind> {
    let mut kinds: Vec<FsckProblemKind> = problems.iter().map(FsckProblem::kind).collect();
    kinds.sort_unstable_by_key(|kind| *kind as i32);
    kinds
}

fn segment(request: &wire::CommitBlobRequest) -> SegmentId {
    SegmentId::from_wire(&request.sealed.as_ref().unwrap().id).unwrap()
}

/// Returns the number of the node that stores a chunk.
fn chunk_node(request: &wire::CommitBlobRequest, chunk: usize) -> u8 {
    request.sealed.as_ref().unwrap().chunks[chunk].node[0]
}

async fn change(world: &TestCluster, write: impl FnOnce(&mut Command)) {
    let mut command = Command::new();
    write(&mut command);
    world.tamper(command).await;
}

fn record(world: &TestCluster, id: SegmentId) -> Segment {
    let view = world.store.view().unwrap();
    State(view.as_ref()).segment(id).unwrap().unwrap().record
}

#[tokio::test(start_paused = true)]
async fn healthy_cluster_with_open_writes_has_no_problems() {
    let world = TestCluster::new(6).await;
    let session = world.session().await;
    for sequence in 1..=7 {
        world.put(session, sequence, &format!("key {sequence}")).await;
    }
    let opened = world.open(session, 8, "kept", false).await.unwrap();
    world.leader.blobs.commit(inline_commit_request(session, 8, "kept", &opened, b"some bytes")).await.unwrap();
    let opened = world.open(session, 9, "open", false).await.unwrap();
    world.written(session, 9, "open", &opened, 20_000);
    world.delete(session, 10, "key 1").await.unwrap();
    let rename = wire::RenameRequest {
        request: Some(wire::RequestId { client: session.0, sequence: 11, lowest_unanswered: 11 }),
        from: "key 2".to_owned(),
        to: "other".to_owned(),
        no_replace: false,
        parent_file: 0,
        awaited: None,
    };
    world.leader.blobs.rename(rename).await.unwrap();
    let (problems, progress) = run_checks(&world).await;
    assert_eq!(problems, []);
    assert_eq!((progress.keys, progress.blobs, progress.segments), (7, 8, 8));
    assert_eq!((progress.chunks, progress.unchecked_chunks, progress.deleted_blobs), (8 * 6, 0, 1));
}

#[tokio::test(start_paused = true)]
async fn reports_missing_different_and_orphaned_chunks() {
    let world = TestCluster::new(6).await;
    let session = world.session().await;
    let requests =
        [world.put(session, 1, "a").await, world.put(session, 2, "b").await, world.put(session, 3, "c").await];
    let [missing, different, _] = requests.each_ref().map(segment);
    world.nodes.with(chunk_node(&requests[0], 2), |node| node.sealed.remove(&missing));
    world.nodes.with(chunk_node(&requests[1], 4), |node| node.listed.get_mut(&different).unwrap().cells += 1);
    let orphan = SegmentId::generate();
    world.nodes.with(5, |node| node.sealed.insert(orphan, SessionId(999)));
    let (problems, _) = run_checks(&world).await;
    let reported: BTreeSet<(i32, String, Option<u32>, String)> = problems
        .iter()
        .map(|problem| (problem.kind, problem.key.clone(), problem.chunk_index, problem.node.clone()))
        .collect();
    let expected = BTreeSet::from([
        (
            FsckProblemKind::MissingChunk.into(),
            "a".to_owned(),
            Some(2),
            format!("node-{}", chunk_node(&requests[0], 2)),
        ),
        (
            FsckProblemKind::DifferentChunk.into(),
            "b".to_owned(),
            Some(4),
            format!("node-{}", chunk_node(&requests[1], 4)),
        ),
        (FsckProblemKind::Orphan.into(), String::new(), Some(0), "node-5".to_owned()),
    ]);
    assert_eq!(reported, expected);
    world.leader.repair.round().await.unwrap();
    assert!(
        !kinds(&run_checks(&world).await.0).contains(&FsckProblemKind::MissingChunk),
        "the missing chunk must be rebuilt"
    );
}

#[tokio::test(start_paused = true)]
async fn a_segment_with_too_few_chunks_is_lost() {
    let world = TestCluster::new(6).await;
    let session = world.session().await;
    let request = world.put(session, 1, "a").await;
    for chunk in 0..2 {
        world.nodes.with(chunk_node(&request, chunk), |node| node.sealed.clear());
    }
    assert_eq!(kinds(&run_checks(&world).await.0), [FsckProblemKind::MissingChunk; 2]);
    world.nodes.with(chunk_node(&request, 2), |node| node.sealed.clear());
    let (problems, _) = run_checks(&world).await;
    assert_eq!(
        kinds(&problems),
        [
            FsckProblemKind::MissingChunk,
            FsckProblemKind::MissingChunk,
            FsckProblemKind::MissingChunk,
            FsckProblemKind::LostSegment
        ]
    );
    assert!(problems.iter().all(|problem| problem.key == "a"));
}

#[tokio::test(start_paused = true)]
async fn hole_is_reported_until_repaired() {
    let world = TestCluster::new(6).await;
    let session = world.session().await;
    let mut opened = world.open(session, 1, "a", false).await.unwrap();
    opened.targets[1] = wire::NodeInfo::default();
    let request = world.written(session, 1, "a", &opened, 20_000);
    world.leader.blobs.commit(request).await.unwrap();
    world.leader.collection().round().await.unwrap();
    let (problems, _) = run_checks(&world).await;
    assert_eq!((kinds(&problems), problems[0].chunk_index), (vec![FsckProblemKind::Hole], Some(1)));
    world.leader.repair.round().await.unwrap();
    assert_eq!(run_checks(&world).await.0, []);
}

#[tokio::test(start_paused = true)]
async fn reports_unresponsive_nodes_and_unchecked_chunks() {
    let world = TestCluster::new(6).await;
    let session = world.session().await;
    world.put(session, 1, "a").await;
    world.put(session, 2, "b").await;
    world.delete(session, 3, "b").await.unwrap();
    world.nodes.with(3, |node| node.up = false);
    tokio::time::advance(Duration::from_secs(6)).await;
    world.poll_nodes().await;
    let (problems, progress) = run_checks(&world).await;
    assert_eq!(kinds(&problems), [FsckProblemKind::UnreachableNode]);
    assert_eq!((problems[0].node.as_str(), progress.unchecked_chunks), ("node-3", 2));
    // Garbage on the unresponsive node cannot be deleted yet.
    let mut job = world.leader.collection();
    for _ in 0..3 {
        let _late = world.heartbeat(session);
        job.round().await.unwrap();
        tokio::time::advance(Duration::from_secs(8)).await;
        world.poll_nodes().await;
    }
    let (problems, progress) = run_checks(&world).await;
    assert_eq!(kinds(&problems), [FsckProblemKind::UnreachableNode, FsckProblemKind::Garbage]);
    assert_eq!((progress.garbage_chunks, progress.unchecked_chunks), (1, 1));
}

#[tokio::test(start_paused = true)]
async fn reports_broken_references_between_records() {
    let world = TestCluster::new(6).await;
    let session = world.session().await;
    let mut requests = Vec::new();
    for (sequence, key) in (1..).zip(["a", "b", "c", "d", "e"]) {
        requests.push(world.put(session, sequence, key).await);
    }
    let blob = |number: usize| BlobId::from_wire(&requests[number].blob).unwrap();
    let uses = Segment { uses: 2, ..record(&world, segment(&requests[2])) };
    let shorter = Segment { length_bytes: 10_000, ..record(&world, segment(&requests[4])) };
    change(&world, |command| {
        command.delete(keys::blob(blob(0)));
        command.delete(keys::key(&Key::try_from("b").unwrap()));
        command.put(keys::segment(uses.id), encode(&wire::Segment::from(&uses)));
        command.delete(keys::segment(segment(&requests[3])));
        command.put(keys::segment(shorter.id), encode(&wire::Segment::from(&shorter)));
        command.put(keys::blob(BlobId::generate()), &b"\x01\xff"[..]);
    })
    .await;
    let (problems, _) = run_checks(&world).await;
    let expected = [
        // One for the segment of the removed blob, and one for the segment whose count was changed.
        FsckProblemKind::WrongUses,
        FsckProblemKind::WrongUses,
        FsckProblemKind::KeyWithoutBlob,
        FsckProblemKind::BlobWithoutKey,
        FsckProblemKind::BlobWithoutSegment,
        FsckProblemKind::WrongExtents,
        FsckProblemKind::DamagedRecord,
    ];
    assert_eq!(kinds(&problems), expected, "{problems:#?}");
}

#[tokio::test(start_paused = true)]
async fn only_one_fsck_runs_at_a_time() {
    let world = TestCluster::new(1).await;
    let first = world.leader.fsck_runner.begin().unwrap();
    assert!(matches!(world.leader.fsck_runner.begin(), Err(Refusal::NotReady { .. })));
    drop(first);
    run_checks(&world).await;
}

#[tokio::test(start_paused = true)]
async fn fsck_ends_when_the_client_disconnects() {
    let world = TestCluster::new(6).await;
    let inspection = world.leader.fsck_runner.begin().unwrap();
    let (sender, messages) = mpsc::channel(FSCK_CHANNEL_CAPACITY);
    drop(messages);
    inspection.run(sender).await;
    assert!(world.leader.fsck_runner.begin().is_ok());
}

#[tokio::test(start_paused = true)]
async fn damage_to_each_record_of_an_extent_page_is_reported() {
    use FsckProblemKind::{DamagedRecord, WrongExtents, WrongUses};
    for (damage, expected) in [
        ("none", &[][..]),
        ("segment uses", &[WrongUses, WrongUses]),
        ("page uses", &[WrongUses]),
        ("page", &[WrongUses, WrongExtents]),
        ("extents", &[WrongUses, DamagedRecord]),
    ] {
        let world = TestCluster::new(6).await;
        let session = world.session().await;
        let opened = world.open(session, 1, "a", false).await.unwrap();
        let written = world.written(session, 1, "a", &opened, 20_000);
        let page = ExtentPage::new(vec![written.extents[0].clone().try_into().unwrap()]);
        let request = wire::CommitBlobRequest { extents: Vec::new(), pages: vec![(&page).into()], ..written };
        world.leader.blobs.commit(request.clone()).await.unwrap();
        let record = State(world.store.view().unwrap().as_ref()).page_record(page.id()).unwrap().unwrap();
        change(&world, |command| {
            match damage {
                "segment uses" => command.delete(keys::page_uses(segment(&request))),
                "page uses" => command.put(keys::page(page.id()), encode(&PageRecord { uses: 2, ..record })),
                "page" => command.delete(keys::page(page.id())),
                "extents" => command.delete(keys::page_extents(page.id())),
                _ => command.delete(keys::unused_page(page.id())),
            };
        })
        .await;
        assert_eq!(kinds(&run_checks(&world).await.0), expected, "{damage}");
    }
}

#[tokio::test(start_paused = true)]
async fn fsck_and_status_name_a_lost_file_by_its_current_key() {
    let world = TestCluster::new(6).await;
    let session = world.session().await;
    let committed = world.put(session, 1, "draft").await;
    let request = Some(wire::RequestId { client: session.0, sequence: 2, lowest_unanswered: 2 });
    let rename = wire::RenameRequest { request, from: "draft".into(), to: "final".into(), ..Default::default() };
    world.leader.blobs.rename(rename).await.unwrap();
    world.nodes.with(chunk_node(&committed, 0), |node| node.sealed.clear());
    assert_eq!(run_checks(&world).await.0[0].key, "final");

    let mut lost = record(&world, segment(&committed));
    lost.chunks.iter_mut().for_each(|chunk| chunk.place = None);
    change(&world, |command| {
        command.put(keys::segment(lost.id), encode(&wire::Segment::from(&lost)));
    })
    .await;
    assert_eq!(world.leader.status().await.unwrap().lost_keys, ["final"]);
}
