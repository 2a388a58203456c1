use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use cairn_proto::ids::SessionId;
use cairn_proto::{Refusal, wire};
use futures_util::FutureExt;
use tokio::sync::Notify;
use tokio::time::{Instant, advance};

use super::activity::QUIET_PERIOD;
use super::table::{Applicant, EXCLUSION_PERIOD, LEASE_PERIOD, LEASES_LIMIT, LeaseTable};
use super::{ChangeScope, Ledger};
use crate::state::keys;
use crate::store::{Command, CommitError, Epoch, MemoryStore};

const READER: u64 = 1;
const WRITER: u64 = 2;

fn at(name: &str) -> Bytes {
    keys::named(keys::KEYS, name)
}

fn deletion(key: Bytes) -> Command {
    let mut command = Command::new();
    command.delete(key);
    command
}

/// A ledger with the watch of `READER`.
struct Master {
    store: Arc<MemoryStore>,
    ledger: Ledger,
    recalls: Arc<Notify>,
}

impl Master {
    fn new() -> Self {
        let store = Arc::new(MemoryStore::elected());
        let ledger = Ledger::new(store.clone(), Epoch(1));
        Self { store, recalls: ledger.subscribe_to_recalls(READER), ledger }
    }

    fn request(number: u64, marker: &str) -> wire::LeaseTreeRequest {
        wire::LeaseTreeRequest { session: READER, holder: READER, number, marker: marker.into(), ..Default::default() }
    }

    fn lease_at(&self, position: u64, number: u64, [widest, narrowest]: [&str; 2]) -> wire::LeaseTreeResponse {
        let watched = Some(wire::WatchedTree { position, narrowest: narrowest.to_owned() });
        self.ledger.lease_tree(&wire::LeaseTreeRequest { watched, ..Self::request(number, widest) }).unwrap()
    }

    /// Returns the prefix that is leased to a reader whose watch is current.
    fn lease(&self, number: u64, prefixes: [&str; 2]) -> Option<String> {
        let response = self.lease_at(self.ledger.view().unwrap().applied_index(), number, prefixes);
        (response.lease_ms > 0).then_some(response.prefix)
    }

    fn release(&self, number: u64) {
        self.ledger.lease_tree(&wire::LeaseTreeRequest { releases: true, ..Self::request(number, "") }).unwrap();
    }

    /// Returns the time for which the change has waited.
    async fn change(&self, session: u64, key: Bytes) -> Duration {
        let start = Instant::now();
        self.ledger.propose(Some(SessionId(session)), deletion(key)).await.unwrap();
        start.elapsed()
    }
}

#[tokio::test(start_paused = true)]
async fn change_waits_until_the_holder_has_released_every_lease() {
    let master = Master::new();
    assert!(master.lease(1, ["a/", "a/"]).is_some() && master.lease(2, ["a/", "a/"]).is_some());
    for (session, name) in [(READER, "a/f"), (WRITER, "a"), (WRITER, "a/"), (WRITER, "ab/f")] {
        assert_eq!(master.change(session, at(name)).await, Duration::ZERO);
    }
    assert!(master.recalls.notified().now_or_never().is_none());
    let mut change = Box::pin(master.change(WRITER, at("a/b/f")));
    assert!(change.as_mut().now_or_never().is_none() && master.recalls.notified().now_or_never().is_some());
    assert_eq!(master.lease(3, ["a/", "a/b/"]), None);
    let reconnected = master.ledger.subscribe_to_recalls(READER);
    assert!(reconnected.notified().now_or_never().is_some());
    master.release(1);
    assert!(change.as_mut().now_or_never().is_none());
    master.release(2);
    assert_eq!(change.await, Duration::ZERO);
    advance(QUIET_PERIOD).await;
    assert!(master.lease(4, ["a/", "a/"]).is_some());
}

#[tokio::test(start_paused = true)]
async fn silent_holder_delays_one_change_by_one_period_and_is_excluded() {
    let master = Master::new();
    master.lease(1, ["", ""]).unwrap();
    assert_eq!(master.change(WRITER, at("f")).await, LEASE_PERIOD);
    assert_eq!(master.change(WRITER, at("f")).await, Duration::ZERO);
    advance(EXCLUSION_PERIOD / 2).await;
    assert_eq!(master.lease(2, ["a/", "a/"]), None);
    advance(EXCLUSION_PERIOD / 2).await;
    master.lease(3, ["", ""]).unwrap();

    // A recall that comes just before the end leaves no time for a release.
    advance(LEASE_PERIOD * 4 / 5).await;
    assert_eq!(master.change(WRITER, at("f")).await, LEASE_PERIOD / 5);
    assert!(master.lease(4, ["a/", "a/"]).is_some());
}

#[tokio::test(start_paused = true)]
async fn widest_tree_is_leased_that_is_quiet_and_whose_changes_the_holder_has() {
    let master = Master::new();
    master.change(WRITER, at("a/busy/f")).await;
    let index = master.ledger.latest_index();
    master.change(READER, at("a/busy/f")).await;
    assert_eq!(master.lease(1, ["", "a/b/c/"]).as_deref(), Some("a/b/"));
    assert_eq!(master.lease(2, ["a/bu", "a/busy/"]), None);
    advance(QUIET_PERIOD).await;
    assert_eq!(master.lease_at(index - 1, 3, ["a/busy/", "a/busy/"]).lease_ms, 0);
    assert_eq!(master.lease_at(index, 4, ["a/bu", "a/busy/"]).prefix, "a/bu");
    assert_eq!(master.change(WRITER, at("a/bus")).await, LEASE_PERIOD);
}

#[tokio::test(start_paused = true)]
async fn no_lease_is_granted_without_a_watch_or_while_an_outcome_is_unknown() {
    let mut master = Master::new();
    master.store.fail_next(CommitError::OutcomeUnknown { why: "timeout".to_owned() });
    master.ledger.propose(None, deletion(at("a/f"))).await.unwrap_err();
    advance(QUIET_PERIOD).await;
    assert_eq!(master.lease(1, ["a/", "a/"]), None);
    master.change(WRITER, at("b/f")).await;
    advance(QUIET_PERIOD).await;
    assert_eq!(master.lease_at(master.ledger.latest_index() - 1, 2, ["a/", "a/"]).lease_ms, 0);
    assert!(master.lease(3, ["a/", "a/"]).is_some());
    master.recalls = Arc::default();
    assert_eq!(master.lease(4, ["a/", "a/"]), None);
}

#[tokio::test(start_paused = true)]
async fn changes_of_rights_and_of_extents_recall_all_leases_and_outdate_the_blobs() {
    let master = Master::new();
    master.lease(1, ["a/", "a/"]).unwrap();
    assert_eq!(master.change(READER, keys::named(keys::ACCESS_KEYS, "id")).await, LEASE_PERIOD);
    advance(EXCLUSION_PERIOD).await;
    assert_eq!(master.lease_at(u64::MAX, 2, ["a/", "a/"]).blobs_since, master.ledger.latest_index());

    let start = Instant::now();
    let commit = async { Ok(master.ledger.commit(deletion(Bytes::from_static(b"blob/1"))).await?) };
    let index = master.ledger.changing_extents(commit).await.unwrap();
    assert_eq!(start.elapsed(), LEASE_PERIOD);
    advance(EXCLUSION_PERIOD).await;
    assert_eq!(master.lease_at(index, 3, ["a/", "a/"]).blobs_since, index);

    master.release(3);
    let refused = async { Err::<(), _>(Refusal::invalid("refused").into()) };
    master.ledger.changing_extents(refused).await.unwrap_err();
    advance(QUIET_PERIOD).await;
    assert_eq!(master.lease_at(index, 4, ["a/", "a/"]).blobs_since, index);
}

#[tokio::test(start_paused = true)]
async fn ticket_leases_a_new_tree_until_another_session_changes_it() {
    let master = Master::new();
    // A client without a holder's number cannot release.
    let request = |marker, ticket| {
        let request = wire::LeaseTreeRequest { holder: 0, ticket, ..Master::request(0, marker) };
        master.ledger.lease_tree(&request).unwrap()
    };
    let (unused, leased) = (request("a/", None).ticket, request("b/", None).ticket);
    assert_eq!(master.change(WRITER, at("a/f")).await, Duration::ZERO);
    assert_eq!(request("a/", unused).lease_ms, 0);
    assert!(request("b/", leased).lease_ms > 0);
    assert_eq!(master.change(READER, at("b/f")).await, Duration::ZERO);
    assert_eq!(master.change(WRITER, at("b/f")).await, LEASE_PERIOD);
    assert_eq!(request("c/", None).ticket, None);
    advance(EXCLUSION_PERIOD).await;
    assert_eq!(request("b/", leased).lease_ms, 0);
    assert!(request("c/", None).ticket.is_some());
}

#[test]
fn new_master_waits_for_the_leases_of_its_predecessor() {
    let now = Instant::now();
    let mut table = LeaseTable::new(Epoch(2), 7, now);
    let scope = ChangeScope::of(&deletion(at("a")));
    assert_eq!(table.recall(None, &scope, now), Some(now + LEASE_PERIOD));
    assert_eq!(table.recall(None, &scope, now + LEASE_PERIOD), None);
    assert_eq!(
        [6, 7].map(|position| table.activity.is_quiet(SessionId(READER), &at(""), position, now)),
        [false, true]
    );
}

#[test]
fn full_table_keeps_the_running_leases() {
    let now = Instant::now();
    let mut table = LeaseTable::new(Epoch(1), 0, now);
    let _recalls = table.subscribe(READER);
    let applicant = Applicant { session: SessionId(READER), holder: READER, number: 1 };
    let mut lease = |number: usize, now| table.lease_watched(applicant, at(&format!("{number}/")), 0, now);
    assert!((0..LEASES_LIMIT).all(|number| lease(number, now)));
    assert!(!lease(LEASES_LIMIT, now) && lease(0, now));
    assert!(lease(LEASES_LIMIT, now + LEASE_PERIOD));
}
