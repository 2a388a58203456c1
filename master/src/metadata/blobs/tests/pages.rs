//! Tests of paged blobs: commits, lookups, rights and garbage collection.

use std::collections::HashSet;
use std::time::Duration;

use bytes::Bytes;
use cairn_proto::ids::{BlobId, SegmentId, SessionId};
use cairn_proto::records::{Extent, ExtentPage, open_id_of_paged_blob};
use cairn_proto::{Refusal, wire};

use crate::fakes::{TestCluster, refusal};
use crate::metadata::blobs::CommitPermissions;
use crate::state::{State, keys};
use crate::store::Store;

const ROW: u64 = 4 * 4096;
const PAGE_PREFIXES: [&[u8]; 4] = [keys::PAGES, b"page-extents/", keys::PAGE_USES, keys::UNUSED_PAGES];

/// A client that changes one file row by row.
struct Writer<'a> {
    world: &'a TestCluster,
    session: SessionId,
    sequence: u64,
    extents: Vec<Extent>,
}

impl<'a> Writer<'a> {
    async fn new(world: &'a TestCluster) -> Self {
        Self { world, session: world.session().await, sequence: 0, extents: Vec::new() }
    }

    /// Writes a row that replaces extent `at` or follows the last. Returns the commit, without the unchanged pages.
    async fn write(&mut self, key: &str, at: usize) -> wire::CommitBlobRequest {
        self.sequence += 1;
        let opened = self.world.open(self.session, self.sequence, key, false).await.unwrap();
        let written = self.world.written(self.session, self.sequence, key, &opened, ROW);
        let stored: HashSet<_> = ExtentPage::split(&self.extents).iter().map(ExtentPage::id).collect();
        let row = Extent::try_from(written.extents[0].clone()).unwrap();
        self.extents.splice(at..self.extents.len().min(at + 1), [row]);
        let page = |page: &ExtentPage| {
            let sent = wire::ExtentPage::from(page);
            if stored.contains(&page.id()) { wire::ExtentPage { extents: Vec::new(), ..sent } } else { sent }
        };
        let pages = ExtentPage::split(&self.extents).iter().map(page).collect();
        let size_bytes = self.extents.iter().map(|extent| extent.length_bytes).sum();
        wire::CommitBlobRequest { extents: Vec::new(), pages, size_bytes, ..written }
    }

    async fn commit(&mut self, at: usize) -> wire::CommitBlobRequest {
        let request = self.write("f", at).await;
        self.world.leader.blobs.commit(request.clone()).await.unwrap();
        request
    }

    /// Runs garbage collection past the grace period, while the session reports `open`.
    async fn collect(&self, open: &[SegmentId]) {
        let mut job = self.world.leader.collection();
        for pause in [0, 11, 0, 0, 0] {
            tokio::time::advance(Duration::from_secs(pause)).await;
            self.world.poll_nodes().await;
            self.world.heartbeat_with(self.session, open).unwrap();
            job.round().await.unwrap();
        }
    }
}

async fn look_up(world: &TestCluster, known_pages: Vec<Bytes>) -> wire::LookUpResponse {
    let target = Some(wire::look_up_request::Target::Key("f".to_owned()));
    let request = wire::LookUpRequest { target, reads_pages: true, known_pages, ..wire::LookUpRequest::default() };
    world.leader.blobs.look_up(request).await.unwrap()
}

#[tokio::test(start_paused = true)]
async fn a_commit_rewrites_no_earlier_segment_and_few_other_records() {
    let world = TestCluster::new(6).await;
    let mut writer = Writer::new(&world).await;
    for at in 0..700 {
        writer.commit(at).await;
    }
    let index = world.store.view().unwrap().applied_index();
    writer.commit(350).await;
    let view = world.store.view().unwrap();
    let written = |prefix: &[u8]| {
        let records = State(view.as_ref()).page(prefix, prefix, usize::MAX).unwrap();
        records.iter().filter(|(_, found)| found.version > index).count()
    };
    assert_eq!(written(keys::SEGMENTS), 1);
    assert!(written(b"page-extents/") <= 5 && written(keys::PAGE_USES) < 400);

    let all = look_up(&world, Vec::new()).await;
    assert_eq!(all.segments.len(), 700);
    let rest = look_up(&world, all.blob.unwrap().pages[1..].to_vec()).await;
    assert_eq!((rest.pages.len(), rest.segments.len()), (1, all.pages[0].extents.len()));
}

#[tokio::test(start_paused = true)]
async fn only_segments_that_no_kept_version_uses_are_collected() {
    let world = TestCluster::new(6).await;
    let mut writer = Writer::new(&world).await;
    let mut read = None;
    for at in 0..200 {
        read = Some(writer.commit(at).await);
    }
    let read = open_id_of_paged_blob(BlobId::from_wire(&read.unwrap().blob).unwrap());
    for at in [5, 5, 5, 150] {
        writer.commit(at).await;
    }
    writer.collect(&[read]).await;
    assert_eq!((world.count(keys::BLOBS), world.count(keys::SEGMENTS)), (2, 202));
    writer.collect(&[]).await;
    assert_eq!((world.count(keys::BLOBS), world.count(keys::SEGMENTS)), (1, 200));
    assert!(writer.extents.iter().all(|extent| world.nodes.holders(extent.segment) == 6));

    world.delete(writer.session, writer.sequence + 1, "f").await.unwrap();
    writer.collect(&[]).await;
    assert_eq!((PAGE_PREFIXES.map(|prefix| world.count(prefix)), world.count(keys::SEGMENTS)), ([0; 4], 0));
    assert!(writer.extents.iter().all(|extent| world.nodes.holders(extent.segment) == 0));
}

#[tokio::test(start_paused = true)]
async fn a_segment_that_a_page_uses_outlives_the_blob_that_sealed_it() {
    let world = TestCluster::new(6).await;
    let mut writer = Writer::new(&world).await;
    let first = world.put(writer.session, 1, "f").await;
    writer.sequence = 1;
    let first = Extent::try_from(first.extents[0].clone()).unwrap();
    writer.extents = vec![Extent { rows: 1, length_bytes: ROW, ..first }, Extent::hole(2, 2 * ROW)];
    writer.commit(2).await;
    assert_eq!(look_up(&world, Vec::new()).await.entry.unwrap().hole_bytes, 2 * ROW);
    writer.collect(&[]).await;
    assert_eq!((world.count(keys::BLOBS), world.nodes.holders(first.segment)), (1, 6));
}

#[tokio::test(start_paused = true)]
async fn lookup_without_pages_is_refused_for_a_paged_blob() {
    let world = TestCluster::new(6).await;
    let mut writer = Writer::new(&world).await;
    world.put(writer.session, 1, "plain").await;
    writer.sequence = 1;
    writer.commit(0).await;
    assert!(refusal(world.look_up("f").await).to_string().contains("reads_pages"));
    assert!(world.look_up("plain").await.is_ok());
}

#[tokio::test(start_paused = true)]
async fn an_access_key_reuses_only_pages_and_segments_of_its_sources() {
    let world = TestCluster::new(6).await;
    let mut writer = Writer::new(&world).await;
    let mut source = Bytes::new();
    for at in 0..200 {
        source = writer.commit(at).await.blob;
    }
    let restricted = CommitPermissions { requires_source: true, may_replace: true };
    let commit = async |request| world.leader.blobs.commit_from(restricted, request).await;
    let extents = writer.extents.clone();
    let with_page_ids = writer.write("stolen", 0).await;
    assert!(refusal(commit(with_page_ids).await).to_string().contains("cannot reuse extent page"));
    writer.extents.clone_from(&extents);
    let with_extents = writer.write("stolen", 0).await;
    let pages = ExtentPage::split(&writer.extents).iter().map(wire::ExtentPage::from).collect();
    assert!(
        refusal(commit(wire::CommitBlobRequest { pages, ..with_extents }).await).to_string().contains("reuse segment")
    );
    writer.extents = extents;
    commit(wire::CommitBlobRequest { parts: vec![source], ..writer.write("copy", 0).await }).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn inconsistent_pages_are_refused() {
    let world = TestCluster::new(6).await;
    let mut writer = Writer::new(&world).await;
    let changes: [fn(&mut wire::CommitBlobRequest); 5] = [
        |request| request.size_bytes += 1,
        |request| request.pages.push(request.pages[0].clone()),
        |request| request.pages[0].extents[0].first_row = 1,
        |request| request.pages.push((&ExtentPage::new(vec![Extent::hole(1, ROW)])).into()),
        |request| (request.pages, request.sealed, request.size_bytes) = (Vec::new(), None, u64::MAX),
    ];
    for (number, change) in changes.into_iter().enumerate() {
        let mut request = writer.write(&format!("f{number}"), 0).await;
        change(&mut request);
        let refused = refusal(world.leader.blobs.commit(request).await);
        assert!(matches!(refused, Refusal::InvalidRequest { .. }), "change {number}: {refused}");
    }
    assert_eq!(PAGE_PREFIXES.map(|prefix| world.count(prefix)), [0; 4]);
}
