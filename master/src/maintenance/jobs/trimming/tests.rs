//! Tests of the decision to trim, and of its order with commits.

use std::time::Duration;

use cairn_proto::ids::{BlobId, SegmentId, SessionId};
use cairn_proto::records::{Extent, ExtentPage, RowSet, Segment, Trim};
use cairn_proto::{Refusal, wire};

use super::plan::{Work, decide_work, plan_trim};
use crate::fakes::{TestCluster, refusal};
use crate::state::failure::Failure;
use crate::state::ledger::Ledger;
use crate::state::{State, keys};
use crate::store::{Command, CommitError, Epoch, StoreSession};

const ROW: u64 = 4 * 4096;

/// A segment of ten rows, which the key `whole` uses.
struct Fixture {
    world: TestCluster,
    ledger: Ledger,
    session: SessionId,
    sequence: u64,
    whole: wire::CommitBlobRequest,
    segment: SegmentId,
}

impl Fixture {
    async fn new() -> Self {
        let world = TestCluster::new(6).await;
        let (ledger, session) = (Ledger::new(world.store.clone(), Epoch(1)), world.session().await);
        let opened = world.open(session, 1, "whole", false).await.unwrap();
        let whole = world.written(session, 1, "whole", &opened, 10 * ROW);
        world.leader.blobs.commit(whole.clone()).await.unwrap();
        Self { world, ledger, session, sequence: 1, whole, segment: SegmentId::from_wire(&opened.segment).unwrap() }
    }

    /// Commits a file of one row, under the row's number. Odd rows get a paged blob.
    async fn share(&mut self, row: u64) -> Result<(), Failure> {
        self.sequence += 1;
        let extent = [Extent { segment: self.segment, first_row: row, rows: 1, length_bytes: ROW }];
        let mut request = wire::CommitBlobRequest {
            request: Some(wire::RequestId { client: self.session.0, sequence: self.sequence, lowest_unanswered: 1 }),
            key: row.to_string(),
            blob: BlobId::generate().to_wire(),
            sealed: None,
            size_bytes: ROW,
            ..self.whole.clone()
        };
        request.pages = ExtentPage::split(&extent).iter().map(wire::ExtentPage::from).collect();
        request.extents = if row.is_multiple_of(2) { request.pages.remove(0).extents } else { Vec::new() };
        self.world.leader.blobs.commit(request).await.map(drop)
    }

    async fn collect(&mut self, key: &str) {
        self.sequence += 1;
        self.world.delete(self.session, self.sequence, key).await.unwrap();
        let mut job = self.world.leader.collection();
        for pause in [0, 11, 0] {
            tokio::time::advance(Duration::from_secs(pause)).await;
            self.world.poll_nodes().await;
            self.world.heartbeat(self.session).unwrap();
            job.round().await.unwrap();
        }
    }

    fn work(&self) -> Option<(Segment, Work)> {
        decide_work(&State(self.ledger.view().unwrap().as_ref()), self.segment).unwrap()
    }

    fn measure(&self) -> (Segment, Trim) {
        let Some((segment, Work::Start(rows))) = self.work() else { panic!("no trim is due") };
        (segment, Trim::new(rows, Vec::new()))
    }
}

#[tokio::test(start_paused = true)]
async fn of_a_trim_and_a_commit_of_its_unused_rows_only_the_first_applies() {
    let mut fixture = Fixture::new().await;
    fixture.share(0).await.unwrap();
    assert_eq!(fixture.work(), None);
    fixture.collect("whole").await;
    for row in [4, 5] {
        let (segment, trim) = fixture.measure();
        let mut planned = StoreSession::new(fixture.ledger.view().unwrap());
        assert!(plan_trim(&mut planned, &segment, &trim).unwrap());
        fixture.share(row).await.unwrap();
        let late = fixture.ledger.commit(planned.into_command()).await;
        assert!(matches!(late, Err(CommitError::ConditionFailed { .. })), "{late:?}");
        assert!(!fixture.ledger.transact(|session| plan_trim(session, &segment, &trim)).await.unwrap().result);
    }
    let (segment, trim) = fixture.measure();
    assert_eq!(trim.rows, RowSet::from_iter([0..1, 4..6]));
    assert!(fixture.ledger.transact(|session| plan_trim(session, &segment, &trim)).await.unwrap().result);
    assert_eq!(fixture.work(), Some((segment, Work::Finish(trim))));
    for row in [6, 7] {
        assert!(matches!(refusal(fixture.share(row).await), Refusal::KeyChanged { .. }));
    }
    fixture.share(4).await.unwrap();
    for key in ["0", "4", "5"] {
        fixture.collect(key).await;
    }
    for prefix in [keys::SEGMENTS, keys::PARTIAL_USES, keys::TRIM_REQUESTS, &keys::trim(fixture.segment)] {
        assert_eq!(fixture.world.count(prefix), 0);
    }
}

#[tokio::test(start_paused = true)]
async fn users_that_an_older_master_did_not_index_prevent_a_trim_until_the_build() {
    let mut fixture = Fixture::new().await;
    fixture.share(2).await.unwrap();
    fixture.share(3).await.unwrap();
    fixture.collect("whole").await;
    let mut older = Command::new();
    for (key, _) in State(fixture.ledger.view().unwrap().as_ref()).page(keys::PARTIAL_USES, &[], 9).unwrap() {
        older.delete(key);
    }
    for gone in [[1; 16], [2; 16]] {
        older.put(keys::partial_use(fixture.segment, &gone), bytes::Bytes::new());
    }
    older.delete(keys::trim_request(fixture.segment));
    older.delete(keys::USE_INDEX);
    fixture.ledger.commit(older).await.unwrap();
    fixture.share(8).await.unwrap();
    assert_eq!(fixture.work(), None);
    fixture.world.leader.totals.round().await.unwrap();
    assert_eq!(fixture.measure().1.rows, RowSet::from_iter([2..4, 8..9]));
    assert_eq!([keys::PARTIAL_USES, keys::TRIM_REQUESTS].map(|prefix| fixture.world.count(prefix)), [3, 1]);
}

#[tokio::test(start_paused = true)]
async fn build_requests_the_trim_that_an_older_master_omitted() {
    let mut fixture = Fixture::new().await;
    fixture.share(2).await.unwrap();
    fixture.collect("whole").await;
    let mut older = Command::new();
    older.delete(keys::trim_request(fixture.segment));
    older.delete(keys::USE_INDEX);
    fixture.ledger.commit(older).await.unwrap();
    fixture.world.leader.totals.round().await.unwrap();
    assert_eq!([keys::USE_INDEX, keys::TRIM_REQUESTS].map(|prefix| fixture.world.count(prefix)), [1, 1]);
    fixture.world.assert_totals();
}
