//! Tests that applying entries in batches is equivalent to applying them one by one.

use std::collections::{BTreeMap, HashMap};
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use cairn_proto::ids::{BootId, CommandId, MasterId};
use cairn_proto::wire;
use openraft::EntryPayload;
use openraft::storage::{RaftSnapshotBuilder, RaftStateMachine};
use proptest::prelude::{Just, Strategy, any, prop_assert_eq, prop_oneof, proptest};

use super::super::super::apply::{Applied, Overlay, Write, apply, encode_lease};
use super::super::super::{CommandNumber, Epoch, Expected, LEASE_KEY, Operation, Outcome, Proposal, Versioned};
use super::super::Entry;
use super::super::convert::log_id_from_wire;
use super::super::entry_convert::encode_proposal;
use super::super::rpc_convert::snapshot_meta_to_wire;
use super::{AppliedMetadata, ApplyBatch, BASE_DEFERRAL_ENTRIES, StateMachine};
use crate::store::state::state_store::StateStore;

const EPOCH: Epoch = Epoch(3);

fn key(name: u8) -> Bytes {
    Bytes::from(vec![b'k', name])
}

fn proposal(sequence: u64, operations: Vec<Operation>) -> Proposal {
    Proposal {
        leader: MasterId::generate(),
        epoch: EPOCH,
        id: CommandId::generate(),
        number: Some(CommandNumber::new(sequence, 1).unwrap()),
        operations,
    }
}

fn append(sequence: u64, suffix: &'static str) -> Proposal {
    proposal(sequence, vec![Operation::Append { key: key(0), suffix: Bytes::from(suffix) }])
}

fn entry(index: u64, proposal: Proposal) -> Entry {
    let log_id = log_id_from_wire(&wire::LogId { term: 1, master: 1, index });
    Entry { log_id, payload: EntryPayload::Normal(encode_proposal(proposal)) }
}

fn lease(epoch: Epoch) -> Bytes {
    let (leader, boot) = (MasterId::generate().to_wire(), BootId::generate().to_wire());
    encode_lease(&wire::LeaderLease { leader, boot, epoch: epoch.0, ..wire::LeaderLease::default() })
}

/// A test state in which the lease for [`EPOCH`] was written at index 1.
struct Fixture {
    store: Arc<StateStore>,
    progress: AppliedMetadata,
}

impl Fixture {
    fn new(dir: &Path) -> Self {
        let store = Arc::new(StateStore::open(dir, true).unwrap());
        let progress = AppliedMetadata::read(&store).unwrap();
        let operations = vec![Operation::PutIf {
            key: Bytes::from_static(LEASE_KEY),
            value: lease(EPOCH),
            expected: Expected::Absent,
        }];
        let mut fixture = Self { store, progress };
        let taken = fixture.apply(1, vec![Proposal { number: None, ..proposal(1, operations) }]);
        assert_eq!(taken, [Outcome::Applied { index: 1 }]);
        fixture
    }

    /// Applies the proposals as one batch, starting at log index `index`.
    fn apply(&mut self, index: u64, proposals: Vec<Proposal>) -> Vec<Outcome> {
        let database = self.store.current();
        let mut batch = ApplyBatch { overlay: Overlay::new(&*database), changes: Vec::new(), numbered: false };
        let entries = (index..).zip(proposals).map(|(index, proposal)| entry(index, proposal));
        let outcomes = entries.map(|entry| self.progress.apply(&mut batch, &entry).unwrap()).collect();
        let ApplyBatch { overlay, mut changes, numbered } = batch;
        let position = snapshot_meta_to_wire(&self.progress.position, String::new());
        let recent = numbered.then_some(&self.progress.recent);
        self.store.write(&overlay.into_writes(), &mut changes, &position, &self.progress.masters, recent).unwrap();
        outcomes
    }

    fn value(&self, name: u8) -> Option<Bytes> {
        self.store.view().unwrap().get(&key(name)).unwrap().map(|found| found.value)
    }
}

#[test]
fn refused_command_does_not_affect_its_batch() {
    let dir = tempfile::tempdir().unwrap();
    let mut fixture = Fixture::new(dir.path());
    let put = Operation::Put { key: key(1), value: key(1) };
    let refused = proposal(2, vec![put.clone(), Operation::If { key: key(2), expected: Expected::Present }]);
    let deposed = Proposal { epoch: Epoch(EPOCH.0 - 1), ..proposal(3, vec![put]) };
    let outcomes = fixture.apply(2, vec![append(1, "a"), refused, deposed, append(4, "b")]);
    let expected = [
        Outcome::Applied { index: 2 },
        Outcome::ConditionFailed { operation: 1 },
        Outcome::Deposed,
        Outcome::Applied { index: 5 },
    ];
    assert_eq!(outcomes, expected);
    assert_eq!((fixture.value(0).unwrap(), fixture.value(1)), (Bytes::from("ab"), None));
}

#[test]
fn duplicate_applies_once_within_and_across_batches() {
    let dir = tempfile::tempdir().unwrap();
    let mut fixture = Fixture::new(dir.path());
    let first = fixture.apply(2, vec![append(1, "a"), append(1, "a"), append(2, "b")]);
    let again = fixture.apply(5, vec![append(3, "c"), append(2, "b")]);
    let applied = |index| Outcome::Applied { index };
    assert_eq!(first, [applied(2), applied(2), applied(4)]);
    assert_eq!(again, [applied(5), applied(4)]);
    assert_eq!(fixture.value(0).unwrap(), "abc");
}

#[test]
fn lease_change_deposes_later_commands_in_batch() {
    let dir = tempfile::tempdir().unwrap();
    let mut fixture = Fixture::new(dir.path());
    let operations = vec![Operation::PutIf {
        key: Bytes::from_static(LEASE_KEY),
        value: lease(Epoch(EPOCH.0 + 1)),
        expected: Expected::Version(1),
    }];
    let taken = Proposal { number: None, epoch: Epoch(0), ..proposal(9, operations) };
    let outcomes = fixture.apply(2, vec![append(1, "a"), taken, append(2, "b")]);
    assert_eq!(outcomes, [Outcome::Applied { index: 2 }, Outcome::Applied { index: 3 }, Outcome::Deposed]);
    assert_eq!(fixture.value(0).unwrap(), "a");
}

#[tokio::test]
async fn snapshot_is_deferred_during_transfer() {
    let dir = tempfile::tempdir().unwrap();
    let store = Arc::new(StateStore::open(dir.path(), true).unwrap());
    let snapshots = tempfile::tempdir().unwrap();
    let mut machine = StateMachine::new(store, snapshots.path().to_owned()).unwrap();
    let mut builder = machine.try_create_snapshot_builder(false).await.unwrap();
    let sent = builder.build_snapshot().await.unwrap().snapshot;

    let transfer = sent.send();
    assert!(machine.try_create_snapshot_builder(false).await.is_none());
    assert!(machine.try_create_snapshot_builder(true).await.is_some(), "a forced snapshot must not be deferred");
    let far = wire::LogId { term: 1, master: 1, index: BASE_DEFERRAL_ENTRIES };
    machine.progress.position.last_log_id = Some(log_id_from_wire(&far));
    assert!(machine.try_create_snapshot_builder(false).await.is_some(), "the deferral must be bounded");
    machine.progress.position.last_log_id = None;
    drop(transfer);
    assert!(machine.try_create_snapshot_builder(false).await.is_some());
}

#[tokio::test]
async fn bad_block_is_recorded_before_raft_receives_the_error() {
    let (dir, root) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let store = Arc::new(StateStore::open(dir.path(), true).unwrap());
    store.damage().attach(root.path());
    let mut machine = StateMachine::new(Arc::clone(&store), root.path().to_owned()).unwrap();
    for (message, is_damage) in [("Too many open files", false), ("Corruption: block checksum mismatch", true)] {
        machine.apply(futures_util::stream::iter([Err(std::io::Error::other(message))])).await.unwrap_err();
        assert_eq!(store.damage().restart_helps(), is_damage, "{message}");
    }
}

/// A reference model that applies commands one by one to a map.
#[derive(Default)]
struct Model {
    state: BTreeMap<Bytes, Versioned>,
    outcomes: HashMap<u64, Outcome>,
}

impl Model {
    fn write(&mut self, writes: Vec<Write>) {
        for (key, written) in writes {
            match written {
                Some(versioned) => self.state.insert(key, versioned),
                None => self.state.remove(&key),
            };
        }
    }

    fn run(&mut self, sequence: u64, operations: &[Operation], index: u64) -> Outcome {
        if let Some(outcome) = self.outcomes.get(&sequence) {
            return *outcome;
        }
        let outcome = match apply(&self.state, EPOCH, operations, index).unwrap() {
            Applied::Writes(writes) => {
                self.write(writes);
                Outcome::Applied { index }
            }
            Applied::ConditionFailed { operation } => {
                Outcome::ConditionFailed { operation: u32::try_from(operation).unwrap() }
            }
            Applied::Deposed => Outcome::Deposed,
        };
        self.outcomes.insert(sequence, outcome);
        outcome
    }
}

fn expected() -> impl Strategy<Value = Expected> {
    prop_oneof![
        Just(Expected::Absent),
        Just(Expected::Present),
        (1_u64..30).prop_map(Expected::Version),
        (0_u64..6).prop_map(Expected::AtMostBytes),
        (0_u64..3, 2_u64..20).prop_map(|(records, since)| Expected::PrefixUnchanged { records, since }),
    ]
}

fn operation() -> impl Strategy<Value = Operation> {
    let name = 0_u8..4;
    prop_oneof![
        (name.clone(), any::<u8>())
            .prop_map(|(name, byte)| Operation::Put { key: key(name), value: vec![byte].into() }),
        (name.clone(), expected()).prop_map(|(name, expected)| Operation::PutIf {
            key: key(name),
            value: key(name),
            expected
        }),
        (name.clone(), expected()).prop_map(|(name, expected)| Operation::If { key: key(name), expected }),
        name.clone().prop_map(|name| Operation::Delete { key: key(name) }),
        name.prop_map(|name| Operation::Append { key: key(name), suffix: Bytes::from_static(b"+") }),
    ]
}

/// Generates batches of numbered commands, including duplicates.
fn writes() -> impl Strategy<Value = Vec<Vec<(u64, Vec<Operation>)>>> {
    let command = (1_u64..40, proptest::collection::vec(operation(), 1..4));
    proptest::collection::vec(proptest::collection::vec(command, 1..8), 1..12)
}

/// Returns the number of test cases. Each opens a database.
fn cases() -> u32 {
    if std::env::var_os("CAIRN_FULL").is_some_and(|value| value == "1") { 256 } else { 64 }
}

proptest! {
    #![proptest_config(proptest::test_runner::Config::with_cases(cases()))]

    #[test]
    fn batched_apply_matches_sequential_apply(writes in writes()) {
        let dir = tempfile::tempdir().unwrap();
        let mut fixture = Fixture::new(dir.path());
        let mut model = Model::default();
        let lease = fixture.store.view().unwrap().get(LEASE_KEY).unwrap().unwrap();
        model.state.insert(Bytes::from_static(LEASE_KEY), lease);
        let mut index = 2;
        for commands in writes {
            let numbered = (index..).zip(&commands);
            let expected: Vec<_> = numbered.map(|(index, (number, steps))| model.run(*number, steps, index)).collect();
            let proposals: Vec<_> =
                commands.into_iter().map(|(number, operations)| proposal(number, operations)).collect();
            let count = proposals.len() as u64;
            let before = fixture.store.view().unwrap();
            let shown = before.scan(b"", b"z", 100).unwrap();
            prop_assert_eq!(fixture.apply(index, proposals), expected);
            index += count;
            let view = fixture.store.view().unwrap();
            let state: BTreeMap<_, _> = view.scan(b"", b"z", 100).unwrap().into_iter().collect();
            prop_assert_eq!(&state, &model.state);
            for name in 0..4 {
                let found = view.get(&key(name)).unwrap();
                prop_assert_eq!(found.as_ref(), model.state.get(&key(name)));
                let found = before.get(&key(name)).unwrap();
                let expected = shown.iter().find(|(shown, _)| *shown == key(name)).map(|(_, found)| found);
                prop_assert_eq!(found.as_ref(), expected);
            }
        }
    }
}
