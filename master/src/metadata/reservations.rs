//! Grants reservations of keys, and keeps each session's record a superset of its reservations.

mod renames;
#[cfg(test)]
mod tests;

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use cairn_proto::ids::SessionId;
use cairn_proto::records::{DELIMITER, Key, Usage};
use cairn_proto::security::Right;
use cairn_proto::{Refusal, wire};
use parking_lot::Mutex;
use tokio::sync::{Mutex as AsyncMutex, OwnedMutexGuard};

use crate::cluster::transactions::TransactionTable;
use crate::metadata::access::permits;
use crate::metadata::blobs::{check_no_namesake, follow_directory};
use crate::state::failure::Failure;
use crate::state::format::is_usable;
use crate::state::key_reservations::{RESERVATIONS_LIMIT, Reservation, ReservationRecord};
use crate::state::key_rules::KeyRules;
use crate::state::ledger::Ledger;
use crate::state::{State, encode, keys};
use crate::store::{Command, CommitError, Expected};

/// Masters without this state format do not wait for their predecessor's leases on keys outside any directory.
const WATCHED_TREES_FORMAT: u8 = 11;
/// Maximum number of keys that a session adds to its record per heartbeat, each by a command. It then adds prefixes.
const KEYS_PER_HEARTBEAT_LIMIT: usize = 4;
/// Maximum number of heartbeats for which a busy session keeps a prefix, so that its record covers only recent work.
const PREFIX_HEARTBEATS_LIMIT: usize = 8;

/// The record of one session. Its lock orders the session's requests.
#[derive(Default)]
struct Recorder {
    record: ReservationRecord,
    /// [`Ledger::unsettled_commands`] before the last write of the record, if that write succeeded.
    settled: Option<u64>,
    /// The reservations since the last periodic report.
    grants: usize,
    /// The reservations that the record did not cover, since the session was last not busy.
    misses: usize,
    /// The periodic reports since the prefixes were last dropped.
    prefix_age: usize,
}

/// Handles the requests of the service `Reservations` during one election.
pub(crate) struct ReservationManager {
    ledger: Ledger,
    transactions: Arc<TransactionTable>,
    recorders: Mutex<HashMap<SessionId, Arc<AsyncMutex<Recorder>>>>,
    /// Held during the rename of a directory.
    rename_turn: AsyncMutex<()>,
}

impl ReservationManager {
    /// Creates the manager, and blocks the keys that the records of live sessions cover.
    pub(crate) fn load(ledger: Ledger, transactions: Arc<TransactionTable>) -> Result<Self, Failure> {
        let (view, mut recorders) = (ledger.view()?, HashMap::new());
        let state = State(view.as_ref());
        for (session, _) in state.sessions()? {
            if let Some(found) = state.message::<ReservationRecord>(&keys::reservations(session))? {
                let uncommitted = without_committed_keys(&found.record, &state)?;
                ledger.reserved_keys().await_report(session, uncommitted);
                recorders.insert(session, Arc::new(Recorder { record: found.record, ..Recorder::default() }.into()));
            }
        }
        Ok(Self { ledger, transactions, recorders: Mutex::new(recorders), rename_turn: AsyncMutex::default() })
    }

    /// Ends the reservations of an ended session.
    pub(crate) fn forget(&self, session: SessionId) {
        self.recorders.lock().remove(&session);
        self.ledger.reserved_keys().forget(session);
    }

    /// Registers or leases a tree for a live session, or releases leases.
    pub(crate) fn lease_tree(&self, request: &wire::LeaseTreeRequest) -> Result<wire::LeaseTreeResponse, Failure> {
        let view = self.ledger.view()?;
        let state = State(view.as_ref());
        if !request.releases {
            self.check_session(&state, SessionId(request.session))?;
        }
        if request.watched.is_some() && !is_usable(state, WATCHED_TREES_FORMAT, &self.ledger.member_formats())? {
            return Ok(wire::LeaseTreeResponse::default());
        }
        self.ledger.lease_tree(request)
    }

    /// Reserves a key that does not exist. On success, the session's durable record covers it.
    pub(crate) async fn reserve(
        &self,
        request: wire::ReserveKeyRequest,
        rights: Option<wire::Rights>,
    ) -> Result<wire::ReserveKeyResponse, Failure> {
        let (session, sequence, directory) = (SessionId(request.session), request.sequence, request.directory);
        let epoch = self.confirmed_epoch(request.epoch).await?;
        self.ledger.check_free_space()?;
        let mut recorder = self.recorder(session).await?;
        let key = {
            // The lock keeps a rename from beginning between these two steps.
            let mut table = self.ledger.reserved_keys();
            let key = self.current_key(&request.key, directory, rights.as_ref())?;
            let is_moved = key.as_str() != request.key;
            table.reserve(session, Reservation { sequence, directory, is_moved }, key.as_str())?;
            key
        };
        if let Err(failure) = self.secure(&request, &mut recorder, &key).await {
            self.ledger.reserved_keys().retain(session, |other| other != sequence);
            return Err(failure);
        }
        recorder.grants += 1;
        Ok(wire::ReserveKeyResponse { epoch })
    }

    /// Checks that a key in the table can be created, and makes the session's record cover it.
    async fn secure(
        &self,
        request: &wire::ReserveKeyRequest,
        recorder: &mut Recorder,
        key: &Key,
    ) -> Result<(), Failure> {
        let (session, excludes_namesake) = (SessionId(request.session), request.excludes_namesake);
        let marker = Key::try_from(format!("{key}{DELIMITER}")).ok();
        self.ledger
            .wait_for_writers([Some(keys::key(key)), marker.as_ref().map(keys::key)].into_iter().flatten())
            .await;
        self.check_creatable(session, key, excludes_namesake)?;
        let is_covered = recorder.record.covers(key.as_str());
        if is_covered && self.is_settled(recorder) {
            return Ok(());
        }
        let mut record = recorder.record.clone();
        recorder.misses += usize::from(!is_covered);
        if recorder.misses <= KEYS_PER_HEARTBEAT_LIMIT {
            record.add_key(key.as_str());
        } else {
            record.add_prefix_of(key.as_str());
        }
        self.write(session, recorder, record).await?;
        // An unsettled command may have renamed the directory or created the key.
        if self.current_key(key.as_str(), request.directory, None)? != *key {
            return Err(Refusal::NotReady { why: "the directory has just been renamed; try again".to_owned() }.into());
        }
        self.check_creatable(session, key, excludes_namesake)
    }

    fn current_key(&self, key: &str, directory: u64, rights: Option<&wire::Rights>) -> Result<Key, Failure> {
        let key = Key::try_from(key).map_err(Refusal::from)?;
        self.ledger.read_keys(self.ledger.view()?, |state| follow_directory(state, &key, directory, rights))
    }

    fn check_creatable(&self, session: SessionId, key: &Key, excludes_namesake: bool) -> Result<(), Failure> {
        // Before the view: a commit ends its transaction after it has applied.
        let is_locked = self.transactions.holder(key).is_some_and(|holder| holder.session != session);
        self.ledger.read_keys(self.ledger.view()?, |state| {
            self.check_session(state, session)?;
            if is_locked || state.exists(&keys::key(key))? {
                return Err(Refusal::KeyExists { key: key.to_string() }.into());
            }
            if excludes_namesake {
                check_no_namesake(state, key)?;
            }
            for quota in state.quotas_over(&KeyRules::read(state)?, key.as_str())? {
                quota.check(Usage { bytes: 1, keys: 1 })?;
            }
            Ok(())
        })
    }

    /// Applies a session's list of its reservations. `rights` are those of the sender.
    pub(crate) async fn report(
        &self,
        request: wire::ReportReservationsRequest,
        rights: Option<wire::Rights>,
    ) -> Result<wire::ReportReservationsResponse, Failure> {
        if request.reservations.len() > RESERVATIONS_LIMIT {
            let why = format!("a report may list at most {RESERVATIONS_LIMIT} reservations");
            return Err(Refusal::InvalidRequest { why }.into());
        }
        let (session, epoch) = (SessionId(request.session), self.confirmed_epoch(request.epoch).await?);
        if epoch != request.epoch {
            // The client may still accept a reservation from an earlier master, so its list is not final.
            return Ok(wire::ReportReservationsResponse { epoch });
        }
        // A rename in flight would miss the restored reservations.
        let is_first = self.ledger.reserved_keys().is_unreported(session);
        let _turn = if is_first { Some(self.rename_turn.lock().await) } else { None };
        let mut recorder = self.recorder(session).await?;
        if self.ledger.reserved_keys().is_unreported(session) {
            self.restore(session, &request.reservations, rights.as_ref()).await?;
        }
        let listed: HashSet<u64> = request.reservations.iter().map(|reported| reported.sequence).collect();
        let keeps = |sequence| sequence > request.last_sequence || listed.contains(&sequence);
        self.ledger.reserved_keys().retain(session, keeps);
        if request.is_periodic {
            self.trim_record(session, &mut recorder).await?;
        }
        Ok(wire::ReportReservationsResponse { epoch })
    }

    /// Enters the reservations that earlier masters have granted, except for keys that exist by now.
    async fn restore(
        &self,
        session: SessionId,
        listed: &[wire::ReportedReservation],
        rights: Option<&wire::Rights>,
    ) -> Result<(), Failure> {
        let mut permitted = Vec::new();
        for reported in listed.iter().filter(|reported| reported.is_granted) {
            let (sequence, directory) = (reported.sequence, reported.directory);
            match self.possible_keys(&reported.key, directory, rights) {
                Ok(possible) => {
                    for key in possible.into_iter().filter(|key| permits(rights, Right::Write, key.as_str())) {
                        permitted
                            .push((Reservation { sequence, directory, is_moved: key.as_str() != reported.key }, key));
                    }
                }
                // The commit will be refused for the same reason.
                Err(Failure::Refused(_)) => {}
                Err(failure) => return Err(failure),
            }
        }
        let records: Vec<_> = permitted.iter().map(|(_, key)| keys::key(key)).collect();
        self.ledger.reserved_keys().restore(session, &permitted);
        self.ledger.wait_for_writers(records.clone()).await;
        let view = self.ledger.view()?;
        for ((_, key), at) in permitted.iter().zip(&records) {
            if State(view.as_ref()).exists(at)? {
                self.ledger.reserved_keys().release(session, key.as_str());
            }
        }
        Ok(())
    }

    /// Reduces the record to the keys that are reserved now, and the recent prefixes of a busy session.
    async fn trim_record(&self, session: SessionId, recorder: &mut Recorder) -> Result<(), Failure> {
        let held = self.ledger.reserved_keys().keys_of(session);
        let is_busy = recorder.grants > KEYS_PER_HEARTBEAT_LIMIT;
        recorder.prefix_age = if is_busy { (recorder.prefix_age + 1) % PREFIX_HEARTBEATS_LIMIT } else { 0 };
        (recorder.grants, recorder.misses) = (0, if is_busy { recorder.misses } else { 0 });
        let record = recorder.record.with_keys(&held, recorder.prefix_age > 0);
        if record != recorder.record || !self.is_settled(recorder) {
            self.write(session, recorder, record).await?;
        }
        if recorder.record.is_empty() {
            self.ledger.reserved_keys().forget(session);
        }
        Ok(())
    }

    async fn write(
        &self,
        session: SessionId,
        recorder: &mut Recorder,
        record: ReservationRecord,
    ) -> Result<(), Failure> {
        let mut command = Command::new();
        command.require(keys::session(session), Expected::Present);
        if record.is_empty() {
            command.delete(keys::reservations(session));
        } else {
            command.put(keys::reservations(session), encode(&record));
        }
        let unsettled = self.ledger.unsettled_commands();
        recorder.settled = None;
        match self.ledger.commit(command).await {
            Ok(_) => (recorder.record, recorder.settled) = (record, Some(unsettled)),
            Err(CommitError::ConditionFailed { .. }) => return Err(self.expired(session)),
            Err(error) => return Err(error.into()),
        }
        Ok(())
    }

    /// Returns whether the record is stored, and no command with an unknown outcome can still apply.
    fn is_settled(&self, recorder: &Recorder) -> bool {
        recorder.settled == Some(self.ledger.unsettled_commands())
    }

    async fn recorder(&self, session: SessionId) -> Result<OwnedMutexGuard<Recorder>, Failure> {
        let recorder = Arc::clone(self.recorders.lock().entry(session).or_default());
        let recorder = recorder.lock_owned().await;
        if recorder.settled.is_none() {
            self.check_session(&State(self.ledger.view()?.as_ref()), session)?;
        }
        Ok(recorder)
    }

    fn check_session(&self, state: &State<'_>, session: SessionId) -> Result<(), Failure> {
        if state.exists(&keys::session(session))? { Ok(()) } else { Err(self.expired(session)) }
    }

    /// Removes what a request has added after the cleanup of its session, and returns its error.
    fn expired(&self, session: SessionId) -> Failure {
        self.forget(session);
        Refusal::SessionExpired { session: session.to_string() }.into()
    }

    /// Returns this master's epoch. A client never returns to a deposed master, because a majority confirms each change.
    async fn confirmed_epoch(&self, known: u64) -> Result<u64, Failure> {
        if known != self.ledger.epoch().0 {
            self.ledger.linearizable_view().await?;
        }
        Ok(self.ledger.epoch().0)
    }
}

/// Returns `record` without the keys that exist. Their reservations ended with their commits.
fn without_committed_keys(record: &ReservationRecord, state: &State<'_>) -> Result<ReservationRecord, Failure> {
    let mut absent = Vec::new();
    // A rename can make a reserved key too long to exist.
    for key in record.keys_below("") {
        if !Key::try_from(key.as_str()).map_or(Ok(false), |key| state.exists(&keys::key(&key)))? {
            absent.push(key);
        }
    }
    Ok(record.with_keys(&absent, true))
}
