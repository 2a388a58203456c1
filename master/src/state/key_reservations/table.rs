use std::collections::{BTreeMap, HashMap};
use std::time::Duration;

use cairn_proto::Refusal;
use cairn_proto::ids::SessionId;
use cairn_proto::records::{DELIMITER, Key};
use tokio::time::Instant;

use super::ReservationRecord;

/// Maximum number of reservations per session.
pub(crate) const RESERVATIONS_LIMIT: usize = 16_384;
/// The time after an election for which the prefixes of a silent session stop other sessions. Without a limit, a host
/// that failed together with the master would block a whole tree until its session ends. Clients wait longer than this.
const PREFIX_LEASE: Duration = Duration::from_secs(10);

/// One exclusive create of a session.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Reservation {
    pub(crate) sequence: u64,
    /// The file number of the marker whose renames the key follows, or 0.
    pub(crate) directory: u64,
    /// True if the session may know the file by another key.
    pub(crate) is_moved: bool,
}

/// A reservation that has two keys while its directory is being renamed.
#[derive(Debug)]
pub(crate) struct Move {
    pub(crate) session: SessionId,
    /// The default for a stored key of a silent session, which keeps both keys until it reports.
    pub(crate) reservation: Reservation,
    pub(crate) from: String,
    pub(crate) to: String,
}

/// The reason why a session cannot create a key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Obstacle {
    /// Another session reserves the key.
    Reserved,
    /// Another session may reserve the key, and its report is expected.
    Unreported,
}

impl Obstacle {
    /// Returns the response to an exclusive create of `key`.
    pub(crate) fn refuse_exclusive(self, key: &str) -> Refusal {
        match self {
            Self::Reserved => Refusal::KeyExists { key: key.to_owned() },
            Self::Unreported => Refusal::key_reserved(key),
        }
    }
}

/// The reservations that the master of one election knows.
#[derive(Debug, Default)]
pub(crate) struct ReservationTable {
    /// The reserved keys of every session that must send reports.
    by_session: HashMap<SessionId, BTreeMap<String, Reservation>>,
    /// A key has a second holder only after an election, if that session has yet to learn that its commit applied.
    holders: HashMap<String, Vec<SessionId>>,
    /// The records of the sessions that have not reported since the election.
    unreported: HashMap<SessionId, ReservationRecord>,
    /// The end of the [`PREFIX_LEASE`] of those records.
    lease_end: Option<Instant>,
    /// The old and new marker of the directory that is being renamed. New reservations below them wait.
    renaming: Option<[String; 2]>,
}

impl ReservationTable {
    /// Adds a record that an earlier master wrote.
    pub(crate) fn await_report(&mut self, session: SessionId, record: ReservationRecord) {
        self.by_session.entry(session).or_default();
        self.unreported.insert(session, record);
        self.lease_end = Some(Instant::now() + PREFIX_LEASE);
    }

    pub(crate) fn wants_reports(&self, session: SessionId) -> bool {
        self.by_session.contains_key(&session)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.holders.is_empty() && self.unreported.is_empty()
    }

    pub(crate) fn holds(&self, session: SessionId, key: &str) -> bool {
        self.holders.get(key).is_some_and(|holders| holders.contains(&session))
    }

    pub(crate) fn keys_of(&self, session: SessionId) -> Vec<String> {
        self.by_session.get(&session).into_iter().flat_map(BTreeMap::keys).cloned().collect()
    }

    /// Returns what prevents `session` from creating `key`.
    pub(crate) fn obstacle(&self, session: SessionId, key: &str) -> Option<Obstacle> {
        if let Some(holders) = self.holders.get(key) {
            return (!holders.contains(&session)).then_some(Obstacle::Reserved);
        }
        let mut others = self.unreported.iter().filter(|(other, _)| **other != session);
        if self.awaits_reports() {
            others.any(|(_, record)| record.covers(key)).then_some(Obstacle::Unreported)
        } else {
            others.any(|(_, record)| record.has_key(key)).then_some(Obstacle::Reserved)
        }
    }

    fn awaits_reports(&self) -> bool {
        self.lease_end.is_some_and(|end| Instant::now() < end)
    }

    /// Reserves `key`, unless another session may hold it. The caller must then check that the key does not exist.
    pub(crate) fn reserve(&mut self, session: SessionId, reservation: Reservation, key: &str) -> Result<(), Refusal> {
        let is_shared = self.holders.get(key).is_some_and(|holders| holders.len() > 1);
        if let Some(obstacle) = self.obstacle(session, key).or(is_shared.then_some(Obstacle::Unreported)) {
            return Err(obstacle.refuse_exclusive(key));
        }
        // A client excludes its own programs by key, which is not enough for a file that has moved.
        let is_own_rival = self
            .get(session, key)
            .is_some_and(|held| held.sequence != reservation.sequence && (held.is_moved || reservation.is_moved));
        if is_own_rival
            || self.unreported.get(&session).is_some_and(|record| record.has_key(key))
            || self.renaming.as_ref().is_some_and(|[from, to]| key.starts_with(from) || is_in(key, to))
        {
            return Err(Refusal::key_reserved(key));
        }
        if self.by_session.get(&session).is_some_and(|held| held.len() >= RESERVATIONS_LIMIT) {
            let why = format!("session {session} has reached the limit of {RESERVATIONS_LIMIT} files being created");
            return Err(Refusal::NotReady { why });
        }
        self.insert(session, reservation, key);
        Ok(())
    }

    pub(crate) fn is_unreported(&self, session: SessionId) -> bool {
        self.unreported.contains_key(&session)
    }

    /// Replaces the record of `session` by the reservations that earlier masters have `granted` to it.
    pub(crate) fn restore(&mut self, session: SessionId, granted: &[(Reservation, Key)]) {
        let Some(record) = self.unreported.remove(&session) else { return };
        for (reservation, key) in granted.iter().filter(|(_, key)| record.covers(key.as_str())) {
            let key = key.as_str();
            if self.awaits_reports() || record.has_key(key) || self.obstacle(session, key).is_none() {
                self.insert(session, *reservation, key);
            }
        }
    }

    /// Extends the reservations below the marker `from` to their keys below `to`, and returns them in the order of
    /// their sessions. Fails without effect if a report of some is expected, or if a new key is reserved.
    pub(crate) fn begin_rename(&mut self, from: &str, to: &str) -> Result<Vec<Move>, Refusal> {
        if self.awaits_reports() && self.unreported.values().any(|record| record.covers_any_below(from)) {
            return Err(Refusal::key_reserved(from));
        }
        let mut moves = Vec::new();
        for (&session, held) in &self.by_session {
            let below = held.range(from.to_owned()..).take_while(|(key, _)| key.starts_with(from));
            for (key, &reservation) in below.filter(|(_, reservation)| reservation.directory != 0) {
                let to = format!("{to}{}", &key[from.len()..]);
                if self.obstacle(session, &to).is_some()
                    || self.get(session, &to).is_some_and(|own| own.sequence != reservation.sequence)
                {
                    return Err(Refusal::key_reserved(&to));
                }
                moves.push(Move { session, reservation, from: key.clone(), to });
            }
        }
        for moved in &moves {
            self.insert(moved.session, Reservation { is_moved: true, ..moved.reservation }, &moved.to);
        }
        for (&session, record) in &mut self.unreported {
            for key in record.keys_below(from) {
                let to = format!("{to}{}", &key[from.len()..]);
                record.add_key(&to);
                moves.push(Move { session, reservation: Reservation::default(), from: key, to });
            }
        }
        self.renaming = Some([from, to].map(str::to_owned));
        Ok(moves)
    }

    /// Returns the keys that other sessions reserve in the directory `marker`, or with its name. Fails if a report of
    /// some is expected.
    pub(crate) fn rivals_in(&self, session: SessionId, marker: &str) -> Result<Vec<String>, Refusal> {
        let others = self.unreported.iter().filter(|(other, _)| **other != session).map(|(_, record)| record);
        if self.awaits_reports() && others.clone().any(|record| record.covers_any_below(marker)) {
            return Err(Refusal::key_reserved(marker));
        }
        let known = self.holders.keys().cloned().chain(others.flat_map(|record| record.keys_below("")));
        Ok(known.filter(|key| is_in(key, marker) && self.obstacle(session, key).is_some()).collect())
    }

    /// Admits new reservations below the renamed directory again.
    pub(crate) fn end_rename(&mut self) {
        self.renaming = None;
    }

    /// Leaves a reservation only its `current` key, or none if its file was committed during the rename.
    pub(crate) fn finish_move(&mut self, moved: &Move, current: &str) {
        let is_held = |key: &&String| {
            self.get(moved.session, key).is_some_and(|held| held.sequence == moved.reservation.sequence)
        };
        let held: Vec<_> = [&moved.from, &moved.to].into_iter().filter(is_held).collect();
        for key in held.iter().filter(|key| held.len() == 1 || key.as_str() != current) {
            self.release(moved.session, key);
        }
    }

    /// Ends the reservations of `session` whose sequence numbers `keeps` rejects.
    pub(crate) fn retain(&mut self, session: SessionId, keeps: impl Fn(u64) -> bool) {
        let held = self.by_session.get(&session).into_iter().flatten();
        let ended: Vec<String> = held.filter(|(_, held)| !keeps(held.sequence)).map(|(key, _)| key.clone()).collect();
        for key in ended {
            self.release(session, &key);
        }
    }

    pub(crate) fn release(&mut self, session: SessionId, key: &str) {
        if self.by_session.get_mut(&session).and_then(|held| held.remove(key)).is_some()
            && let Some(holders) = self.holders.get_mut(key)
        {
            holders.retain(|holder| *holder != session);
            if holders.is_empty() {
                self.holders.remove(key);
            }
        }
    }

    /// Removes a session whose record is deleted.
    pub(crate) fn forget(&mut self, session: SessionId) {
        self.retain(session, |_| false);
        self.by_session.remove(&session);
        self.unreported.remove(&session);
    }

    fn get(&self, session: SessionId, key: &str) -> Option<&Reservation> {
        self.by_session.get(&session)?.get(key)
    }

    fn insert(&mut self, session: SessionId, reservation: Reservation, key: &str) {
        if !self.holds(session, key) {
            self.holders.entry(key.to_owned()).or_default().push(session);
        }
        // A delayed request must not let a report end the session's later reservation of the key.
        let known = self.by_session.entry(session).or_default().entry(key.to_owned()).or_insert(reservation);
        if known.sequence < reservation.sequence {
            *known = reservation;
        }
    }
}

/// Returns whether `key` is below `marker`, or is the file with the name of that directory.
fn is_in(key: &str, marker: &str) -> bool {
    key.starts_with(marker) || marker.strip_suffix(DELIMITER) == Some(key)
}
