//! Property test of the orphan sweep. In any order of writes, session ends and sweeps, every referenced chunk exists at
//! all times, and all other chunks are eventually deleted.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use cairn_proto::ids::{SegmentId, SessionId};
use cairn_proto::wire;
use proptest::collection::vec;
use proptest::prelude::{ProptestConfig, Strategy, any, prop_oneof, proptest};
use proptest::strategy::Just;
use tokio::runtime::Builder;

use crate::fakes::{TestCluster, sized};
use crate::state::keys;
use crate::state::{State, decode_segment};
use crate::store::Store;

const NODES: u8 = 7;

/// Returns the number of test cases. Each runs up to 59 steps on a new cluster.
fn cases() -> u32 {
    sized(8, 256)
}

#[derive(Debug, Clone)]
enum Step {
    OpenSession,
    CloseSession(usize),
    /// Seals a segment on nodes.
    Write(usize),
    Commit(usize),
    Abort(usize),
    Delete(usize),
    /// Adds a chunk of an unknown segment to a node.
    AddOrphan(u8),
    /// Adds a chunk of a recorded segment to a node that should not have one.
    Misplace(usize),
    Sweep,
    Collect,
    Elect,
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        1 => Just(Step::OpenSession),
        1 => any::<usize>().prop_map(Step::CloseSession),
        4 => any::<usize>().prop_map(Step::Write),
        3 => any::<usize>().prop_map(Step::Commit),
        1 => any::<usize>().prop_map(Step::Abort),
        1 => any::<usize>().prop_map(Step::Delete),
        1 => (1..=NODES).prop_map(Step::AddOrphan),
        1 => any::<usize>().prop_map(Step::Misplace),
        4 => Just(Step::Sweep),
        2 => Just(Step::Collect),
        1 => Just(Step::Elect),
    ]
}

/// A test cluster and the state of its clients.
struct Model {
    world: TestCluster,
    sessions: Vec<SessionId>,
    written: Vec<(SessionId, u64, wire::CommitBlobRequest)>,
    keys: Vec<String>,
    sequence: u64,
}

impl Model {
    async fn apply(mut self, step: &Step) -> Self {
        self.sequence += 1;
        match step {
            Step::OpenSession => self.sessions.push(self.world.session().await),
            Step::CloseSession(which) if self.sessions.len() > 1 => {
                let session = self.sessions.remove(which % self.sessions.len());
                self.world.leader.close_session(session).await.unwrap();
            }
            Step::Write(which) => self.write(*which).await,
            Step::Commit(which) if !self.written.is_empty() => {
                let (_, _, request) = self.written.remove(which % self.written.len());
                // The commit fails if the session has ended.
                if self.world.leader.blobs.commit(request.clone()).await.is_ok() {
                    self.keys.push(request.key);
                }
            }
            Step::Abort(which) if !self.written.is_empty() => self.abort(*which).await,
            Step::Delete(which) if !self.keys.is_empty() => {
                let key = self.keys.remove(which % self.keys.len());
                let session = self.sessions[0];
                self.world.delete(session, self.sequence, &key).await.unwrap();
            }
            Step::AddOrphan(node) => {
                self.world.nodes.with(*node, |node| node.sealed.insert(SegmentId::generate(), SessionId(u64::MAX)));
            }
            Step::Misplace(which) => self.misplace(*which),
            Step::Sweep => self.sweep().await,
            Step::Collect => self.collect().await,
            Step::Elect => self.world = self.world.elect_again().await,
            _ => {}
        }
        self
    }

    async fn write(&mut self, which: usize) {
        let session = self.sessions[which % self.sessions.len()];
        let (sequence, key) = (self.sequence, format!("key {}", self.sequence));
        let opened = self.world.open(session, sequence, &key, false).await.unwrap();
        let request = self.world.written(session, sequence, &key, &opened, 20_000);
        self.written.push((session, sequence, request));
    }

    async fn abort(&mut self, which: usize) {
        let (session, sequence, request) = self.written.remove(which % self.written.len());
        let abort = wire::AbortTransactionRequest {
            transaction: Some(wire::TransactionId { session: session.0, sequence }),
            segment: request.sealed.unwrap().id,
            nodes: Vec::new(),
            unused: false,
        };
        // The abort fails if the session has ended.
        drop(self.world.leader.abort_transaction(abort.try_into().unwrap()).await);
    }

    /// Adds a chunk to a node that the segment record does not reference, as after a node restart on older data.
    fn misplace(&self, which: usize) {
        let named: Vec<(SegmentId, BTreeSet<u8>)> = named(&self.world).into_iter().collect();
        let Some((segment, nodes)) = named.get(which % named.len().max(1)) else { return };
        let other = (1..=NODES)
            .find(|number| !nodes.contains(number))
            .expect("the cluster has more nodes than a segment has chunks");
        self.world.nodes.with(other, |node| node.sealed.insert(*segment, SessionId(u64::MAX)));
    }

    /// Runs a few rounds of the sweep.
    async fn sweep(&self) {
        let mut sweep = self.world.repeated_sweep().await;
        for _ in 0..NODES {
            sweep.round().await.unwrap();
        }
    }

    async fn collect(&self) {
        tokio::time::advance(Duration::from_secs(1)).await;
        self.world.poll_nodes().await;
        for session in &self.sessions {
            self.world.heartbeat(*session).unwrap();
        }
        self.world.leader.collection().round().await.unwrap();
    }

    /// Ends every session and runs all jobs until they are idle.
    async fn run_until_idle(&mut self) {
        for session in std::mem::take(&mut self.sessions) {
            self.world.leader.close_session(session).await.unwrap();
        }
        let mut collection = self.world.leader.collection();
        for _ in 0..4 {
            tokio::time::advance(Duration::from_secs(11)).await;
            self.world.poll_nodes().await;
            let mut sweep = self.world.repeated_sweep().await;
            while sweep.round().await.unwrap() {}
            collection.round().await.unwrap();
        }
    }
}

/// Returns the nodes that each segment record references.
fn named(world: &TestCluster) -> BTreeMap<SegmentId, BTreeSet<u8>> {
    let mut named = BTreeMap::new();
    let view = world.store.view().unwrap();
    let visit = |key: &[u8], found: &crate::state::Stored<bytes::Bytes>| {
        let segment = decode_segment(key, &found.record)?;
        let places = segment.chunks.iter().filter_map(|chunk| chunk.place);
        named.insert(segment.id, places.map(|place| place.node.as_bytes()[0]).collect());
        Ok(())
    };
    State(view.as_ref()).each(keys::SEGMENTS, visit).unwrap();
    named
}

/// Returns the nodes that store a chunk of each segment.
fn held(world: &TestCluster) -> BTreeMap<SegmentId, BTreeSet<u8>> {
    let mut held: BTreeMap<SegmentId, BTreeSet<u8>> = BTreeMap::new();
    for number in 1..=NODES {
        for segment in world.nodes.with(number, |node| node.sealed.keys().copied().collect::<Vec<_>>()) {
            held.entry(segment).or_default().insert(number);
        }
    }
    held
}

async fn check(steps: &[Step]) {
    let world = TestCluster::new(NODES).await;
    let session = world.session().await;
    let mut model = Model { world, sessions: vec![session], written: Vec::new(), keys: Vec::new(), sequence: 0 };
    for step in steps {
        model = model.apply(step).await;
        let held = held(&model.world);
        for (segment, nodes) in named(&model.world) {
            let there = held.get(&segment).cloned().unwrap_or_default();
            assert!(
                nodes.is_subset(&there),
                "{segment} is stored on {there:?} but recorded on {nodes:?} after {step:?}"
            );
        }
    }
    model.run_until_idle().await;
    assert_eq!(held(&model.world), named(&model.world), "only referenced chunks should remain");
    let left = [keys::GARBAGE, keys::REVOCATIONS, keys::DELETED, b"job/"].map(|prefix| model.world.count(prefix));
    assert_eq!(left, [0; 4]);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(cases()))]

    #[test]
    fn sweep_keeps_referenced_chunks_and_eventually_deletes_all_orphans(steps in vec(step(), 1..60)) {
        let runtime = Builder::new_current_thread().enable_all().start_paused(true).build().unwrap();
        runtime.block_on(check(&steps));
    }
}
