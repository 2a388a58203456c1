use std::sync::Arc;
use std::time::Duration;

use cairn_proto::ids::SessionId;
use cairn_proto::records::Key;
use cairn_proto::{Refusal, RefusalCause, wire};

use super::ReservationManager;
use crate::fakes::ledger;
use crate::state::failure::Failure;
use crate::state::ledger::{Ledger, RequestId};
use crate::state::records::SessionRecord;
use crate::state::{State, encode, keys};
use crate::store::{Command, StoreSession};

const LONG_SILENCE: Duration = Duration::from_mins(5);

#[derive(Debug, PartialEq, Eq)]
enum Outcome {
    Done,
    Exists,
    Waits,
}
use Outcome::{Done, Exists, Waits};

fn outcome<T>(result: Result<T, Failure>) -> Outcome {
    match result {
        Ok(_) => Done,
        Err(Failure::Refused(Refusal::KeyExists { .. })) => Exists,
        Err(Failure::Refused(refusal)) if refusal.specific_cause() == Some(RefusalCause::KeyReserved) => Waits,
        Err(failure) => panic!("{failure}"),
    }
}

struct World {
    ledger: Ledger,
    manager: ReservationManager,
    sequence: u64,
}

impl World {
    async fn with_two_sessions() -> (Self, SessionId, SessionId) {
        let ledger = ledger();
        let open = async || {
            let mut command = Command::new();
            command.put_at_index(keys::SESSIONS, encode(&SessionRecord::default()));
            SessionId(ledger.commit(command).await.unwrap())
        };
        let (a, b) = (open().await, open().await);
        let manager = ReservationManager::load(ledger.clone(), Arc::default()).unwrap();
        (Self { ledger, manager, sequence: 0 }, a, b)
    }

    /// Drops all that an election drops.
    fn elect(&mut self) {
        drop(std::mem::take(&mut *self.ledger.reserved_keys()));
        self.manager = ReservationManager::load(self.ledger.clone(), Arc::default()).unwrap();
    }

    async fn reserve(&mut self, session: SessionId, key: &str) -> Outcome {
        self.sequence += 1;
        let (session, epoch, sequence) = (session.0, self.ledger.epoch().0, self.sequence);
        let request = wire::ReserveKeyRequest {
            session,
            epoch,
            sequence,
            key: key.into(),
            excludes_namesake: true,
            directory: 0,
        };
        outcome(self.manager.reserve(request, None).await)
    }

    async fn reserve_many(&mut self, session: SessionId) {
        for number in 1..=200 {
            assert_eq!(self.reserve(session, &format!("tree/{number}")).await, Done);
        }
    }

    async fn create(&mut self, client: SessionId, key: &str) -> Outcome {
        self.sequence += 1;
        let id = RequestId { client, sequence: self.sequence, lowest_unanswered: 0 };
        let plan = |session: &mut StoreSession| {
            session.put(keys::key(&Key::try_from(key).unwrap()), "entry");
            Ok(wire::DeleteResponse::default())
        };
        outcome(self.ledger.transact_once(id, plan).await)
    }

    async fn report(&self, session: SessionId, last_sequence: u64, held: &[(u64, &str)]) {
        let reported = |&(sequence, key): &(u64, &str)| wire::ReportedReservation {
            sequence,
            key: key.into(),
            is_granted: true,
            directory: 0,
        };
        let (session, epoch, reservations) = (session.0, self.ledger.epoch().0, held.iter().map(reported).collect());
        let request =
            wire::ReportReservationsRequest { session, epoch, reservations, last_sequence, is_periodic: true };
        self.manager.report(request, None).await.unwrap();
    }
}

#[tokio::test]
async fn only_the_holder_creates_a_reserved_key() {
    let (mut world, a, b) = World::with_two_sessions().await;
    assert_eq!([world.reserve(a, "f").await, world.reserve(b, "f").await], [Done, Exists]);
    assert_eq!([world.create(b, "f").await, world.create(b, "f/").await], [Waits, Waits]);
    assert_eq!([world.create(a, "f").await, world.create(b, "f").await], [Done, Done]);
    assert_eq!([world.create(b, "d/").await, world.reserve(a, "d").await], [Done, Exists]);
    assert!(world.ledger.reserved_keys().is_empty());
}

#[tokio::test]
async fn a_report_ends_only_the_reservations_that_it_could_list() {
    let (mut world, a, b) = World::with_two_sessions().await;
    assert_eq!([world.reserve(a, "old").await, world.reserve(a, "new").await], [Done, Done]);
    world.report(a, 1, &[]).await;
    assert_eq!([world.reserve(b, "old").await, world.reserve(b, "new").await], [Done, Exists]);
    world.report(a, 2, &[]).await;
    assert!(!State(world.ledger.view().unwrap().as_ref()).exists(&keys::reservations(a)).unwrap());
    assert!(!world.ledger.reserved_keys().wants_reports(a));
}

#[tokio::test(start_paused = true)]
async fn a_committed_key_of_a_silent_session_moves_with_its_directory() {
    let (mut world, a, b) = World::with_two_sessions().await;
    assert_eq!([world.reserve(a, "old/open").await, world.reserve(a, "old/closed").await], [Done, Done]);
    assert_eq!(world.create(a, "old/closed").await, Done);
    world.elect();
    tokio::time::advance(LONG_SILENCE).await;
    assert_eq!(outcome(world.manager.follow_rename("old/", "new/", async { Ok(()) }).await), Done);
    assert_eq!([world.create(b, "new/closed").await, world.create(b, "new/open").await], [Done, Waits]);
}

#[tokio::test(start_paused = true)]
async fn a_stored_key_stays_reserved_until_its_session_ends() {
    let (mut world, a, b) = World::with_two_sessions().await;
    world.reserve(a, "lock").await;
    world.elect();
    assert_eq!([world.reserve(b, "lock").await, world.reserve(b, "locked").await], [Waits, Done]);
    tokio::time::advance(LONG_SILENCE).await;
    assert_eq!([world.reserve(b, "lock").await, world.create(b, "lock").await], [Exists, Waits]);
    world.manager.forget(a);
    assert_eq!(world.reserve(b, "lock").await, Done);
}

#[tokio::test(start_paused = true)]
async fn a_burst_needs_few_commands_and_survives_an_election() {
    let (mut world, a, b) = World::with_two_sessions().await;
    let before = world.ledger.latest_index();
    world.reserve_many(a).await;
    assert!(world.ledger.latest_index() - before <= 6);
    world.elect();
    assert_eq!([world.reserve(b, "tree/200").await, world.reserve(b, "other").await], [Waits, Done]);
    world.report(a, 200, &[(200, "tree/200"), (1, "never granted")]).await;
    assert_eq!(world.reserve(b, "never granted").await, Done);
    assert_eq!([world.reserve(b, "tree/200").await, world.reserve(b, "tree/199").await], [Exists, Done]);
}

#[tokio::test(start_paused = true)]
async fn a_late_session_loses_only_the_keys_that_others_took_under_its_prefix() {
    let (mut world, a, b) = World::with_two_sessions().await;
    world.reserve_many(a).await;
    world.elect();
    assert_eq!([world.reserve(b, "tree/50").await, world.create(b, "tree/60").await], [Waits, Waits]);
    assert_eq!(outcome(world.manager.follow_rename("tree/", "moved/", async { Ok(()) }).await), Waits);
    tokio::time::advance(LONG_SILENCE).await;
    assert_eq!([world.reserve(b, "tree/50").await, world.create(b, "tree/60").await], [Done, Done]);
    world.report(a, 200, &[(50, "tree/50"), (60, "tree/60"), (70, "tree/70")]).await;
    assert_eq!(world.ledger.reserved_keys().keys_of(a), ["tree/70"]);
    assert_eq!([world.create(a, "tree/50").await, world.create(a, "tree/70").await], [Waits, Done]);
}

#[tokio::test]
async fn a_rename_reserves_both_keys_and_a_failed_one_leaves_the_old_key() {
    let (mut world, a, b) = World::with_two_sessions().await;
    let reserve = async |session: SessionId, key: &str| {
        let (session, epoch, key) = (session.0, world.ledger.epoch().0, key.into());
        let request = wire::ReserveKeyRequest { session, epoch, key, directory: 7, ..Default::default() };
        outcome(world.manager.reserve(request, None).await)
    };
    assert_eq!(reserve(a, "old/f").await, Done);
    let rename = async {
        assert_eq!([reserve(b, "old/f").await, reserve(b, "new/f").await], [Exists, Exists]);
        assert_eq!(reserve(b, "old/g").await, Waits);
        Err::<(), _>(Refusal::KeyExists { key: "new/".into() }.into())
    };
    assert_eq!(outcome(world.manager.follow_rename("old/", "new/", rename).await), Exists);
    assert_eq!([world.reserve(b, "old/f").await, world.reserve(b, "new/f").await], [Exists, Done]);
    assert_eq!(world.reserve(b, "old/g").await, Done);
}
