use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use cairn_proto::wire::QueuedFile;
use futures_util::FutureExt;
use tokio::sync::watch;
use tokio::task::{JoinSet, yield_now};
use tonic::async_trait;

use super::{CommandQueue, Ledger, Planned};
use crate::fakes;
use crate::state::queues::{FileRecord, QueueEdit, QueueId};
use crate::state::records::NumberRecord;
use crate::state::{State, encode};
use crate::store::{
    ChangeHistory, Command, CommitError, Committed, Epoch, LeaderStatus, MemoryStore, ReadError, Store, StoreSession,
    View,
};

/// An in-memory store that yields before applying each command, and counts commands.
struct YieldingStore {
    inner: MemoryStore,
    commands: AtomicU64,
    applied: AtomicU64,
    max_in_flight: AtomicU64,
}

#[async_trait]
impl Store for YieldingStore {
    async fn commit(&self, epoch: Epoch, command: Command) -> Result<Committed, CommitError> {
        let in_flight = self.commands.fetch_add(1, Ordering::Relaxed) + 1 - self.applied.load(Ordering::Relaxed);
        self.max_in_flight.fetch_max(in_flight, Ordering::Relaxed);
        yield_now().await;
        self.applied.fetch_add(1, Ordering::Relaxed);
        self.inner.commit(epoch, command).await
    }

    fn view(&self) -> Result<Box<dyn View>, ReadError> {
        self.inner.view()
    }

    async fn read_index(&self) -> Option<u64> {
        self.inner.read_index().await
    }

    async fn wait_applied(&self, index: u64) {
        self.inner.wait_applied(index).await;
    }

    fn leader_status(&self) -> watch::Receiver<LeaderStatus> {
        self.inner.leader_status()
    }

    fn changes(&self) -> Arc<ChangeHistory> {
        self.inner.changes()
    }

    fn shortage(&self) -> Option<String> {
        self.inner.shortage()
    }
}

fn busy() -> (Arc<YieldingStore>, Ledger) {
    let store = Arc::new(YieldingStore {
        inner: MemoryStore::elected(),
        commands: AtomicU64::new(0),
        applied: AtomicU64::new(0),
        max_in_flight: AtomicU64::new(0),
    });
    (Arc::clone(&store), Ledger::new(store, Epoch(1)))
}

fn number(view: &dyn View, key: &[u8]) -> u64 {
    State(view).number(key).unwrap().map_or(0, |found| found.record)
}

fn increment(session: &mut StoreSession, key: &'static [u8]) -> u64 {
    let value = number(session, key) + 1;
    session.put(key, encode(&NumberRecord { value }));
    value
}

#[tokio::test]
async fn writers_of_one_record_are_serialized_without_conflicts() {
    let (store, ledger) = busy();
    let mut running = JoinSet::new();
    for _ in 0..100 {
        let ledger = ledger.clone();
        running.spawn(async move { ledger.transact(|session| Ok(increment(session, b"count"))).await.unwrap() });
    }
    let mut results: Vec<u64> = running.join_all().await.into_iter().map(|done| done.result).collect();
    results.sort_unstable();
    assert_eq!(results, (1..=100).collect::<Vec<_>>());
    assert_eq!(store.commands.load(Ordering::Relaxed), 100);
    assert_eq!(store.max_in_flight.load(Ordering::Relaxed), 1);
}

#[tokio::test]
async fn readers_of_one_record_commit_concurrently() {
    let (store, ledger) = busy();
    let rest_on = |key: &'static [u8]| {
        ledger.transact(move |session| {
            number(session, b"shared");
            Ok(increment(session, key))
        })
    };
    let (first, second) = tokio::join!(rest_on(b"first"), rest_on(b"second"));
    assert_eq!((first.unwrap().result, second.unwrap().result), (1, 1));
    assert_eq!(store.max_in_flight.load(Ordering::Relaxed), 2);
}

#[tokio::test]
async fn replanned_command_waits_for_its_new_keys() {
    let (_store, ledger) = busy();
    let (one, two) = (&b"one"[..], &b"two"[..]);
    let follow = |session: &mut StoreSession| {
        let key = if number(session, b"count") == 0 { one } else { two };
        Ok(increment(session, key))
    };
    let (counted, other, followed) = tokio::join!(
        ledger.transact(|session| Ok(increment(session, b"count"))),
        ledger.transact(|session| Ok(increment(session, two))),
        ledger.transact(follow)
    );
    assert_eq!((counted.unwrap().result, other.unwrap().result, followed.unwrap().result), (1, 1, 2));
}

#[tokio::test]
async fn write_that_bypasses_the_queue_causes_a_retry() {
    let (store, ledger) = busy();
    let mut first = true;
    let plan = |session: &mut StoreSession| {
        let value = increment(session, b"count");
        if std::mem::take(&mut first) {
            let mut command = Command::new();
            command.put(&b"count"[..], encode(&NumberRecord { value: 41 }));
            store.inner.commit(Epoch(1), command).now_or_never().unwrap().unwrap();
        }
        Ok(value)
    };
    assert_eq!(ledger.transact(plan).await.unwrap().result, 42);
}

#[tokio::test]
async fn a_plan_that_writes_nothing_is_not_committed() {
    let (store, ledger) = busy();
    let done = ledger.transact(|session| Ok(number(session, b"count"))).await.unwrap();
    assert_eq!((done.result, done.index), (0, store.view().unwrap().applied_index()));
    assert_eq!(store.commands.load(Ordering::Relaxed), 0);
}

#[tokio::test]
async fn cancelled_transaction_leaves_the_command_queue() {
    let ledger = fakes::ledger();
    let mut command = Command::new();
    command.put(&b"count"[..], "1");
    let held = ledger.queue.enter(crate::store::Claims::of(&command));
    let waiting = ledger.transact(|session| Ok(increment(session, b"count")));
    assert!(waiting.now_or_never().is_none());
    drop(held);
    assert_eq!(ledger.transact(|session| Ok(increment(session, b"count"))).await.unwrap().result, 1);
    assert_eq!(ledger.queue.keys(), 0);
}

/// Otherwise the results of a busy worker starve the rename of a large directory.
#[test]
fn plan_that_queues_a_file_keeps_its_turn_when_it_is_repeated_later() {
    let store = MemoryStore::elected();
    let claims = |due_ms| {
        let plan = |session: &mut StoreSession| {
            let (mut edit, file) = (QueueEdit::default(), QueuedFile { key: "a".to_owned(), ..Default::default() });
            edit.insert(session, QueueId(1), FileRecord::of_change(file, due_ms, 0));
            edit.finish(session);
            Ok(())
        };
        Planned::run(store.view().unwrap(), plan).unwrap().command.unwrap().1
    };
    assert!(CommandQueue::default().enter(claims(1)).covers(&claims(2)));
}
