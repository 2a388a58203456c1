use std::collections::{BTreeMap, HashMap};
use std::time::Duration;

use cairn_proto::Refusal;
use cairn_proto::ids::SessionId;
use tokio::time::Instant;

use super::ReservationRecord;

/// Maximum number of reservations per session.
pub(crate) const RESERVATIONS_LIMIT: usize = 16_384;
/// The time after an election for which the prefixes of a silent session stop other sessions. Without a limit, a host
/// that failed together with the master would block a whole tree until its session ends.
const REPORT_TIMEOUT: Duration = Duration::from_secs(10);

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
    /// The sequence number of each reserved key, for every session that must send reports.
    by_session: HashMap<SessionId, BTreeMap<String, u64>>,
    /// A key has a second holder only after an election, if that session has yet to learn that its commit applied.
    holders: HashMap<String, Vec<SessionId>>,
    /// The records of the sessions that have not reported since the election, with the time at which a report is late.
    unreported: HashMap<SessionId, (ReservationRecord, Instant)>,
}

impl ReservationTable {
    /// Adds a record that an earlier master wrote.
    pub(crate) fn await_report(&mut self, session: SessionId, record: ReservationRecord, now: Instant) {
        self.by_session.entry(session).or_default();
        self.unreported.insert(session, (record, now + REPORT_TIMEOUT));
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
    pub(crate) fn obstacle(&self, session: SessionId, key: &str, now: Instant) -> Option<Obstacle> {
        if let Some(holders) = self.holders.get(key) {
            return (!holders.contains(&session)).then_some(Obstacle::Reserved);
        }
        self.unreported.iter().filter(|(other, _)| **other != session).find_map(|(_, (record, late))| {
            if now < *late {
                record.covers(key).then_some(Obstacle::Unreported)
            } else {
                record.has_key(key).then_some(Obstacle::Reserved)
            }
        })
    }

    /// Reserves `key`, unless another session may hold it. The caller must then check that the key does not exist.
    pub(crate) fn reserve(
        &mut self,
        session: SessionId,
        sequence: u64,
        key: &str,
        now: Instant,
    ) -> Result<(), Refusal> {
        let is_shared = self.holders.get(key).is_some_and(|holders| holders.len() > 1);
        if let Some(obstacle) = self.obstacle(session, key, now).or(is_shared.then_some(Obstacle::Unreported)) {
            return Err(obstacle.refuse_exclusive(key));
        }
        if self.by_session.get(&session).is_some_and(|held| held.len() >= RESERVATIONS_LIMIT) {
            let why = format!("session {session} has reached the limit of {RESERVATIONS_LIMIT} files being created");
            return Err(Refusal::NotReady { why });
        }
        self.insert(session, sequence, key);
        Ok(())
    }

    pub(crate) fn is_unreported(&self, session: SessionId) -> bool {
        self.unreported.contains_key(&session)
    }

    /// Replaces the record of `session` by the reservations that earlier masters have `granted` to it.
    pub(crate) fn restore(&mut self, session: SessionId, granted: &[(u64, &str)], now: Instant) {
        let Some((record, late)) = self.unreported.remove(&session) else { return };
        for &(sequence, key) in granted {
            let was_protected = record.has_key(key) || now < late;
            if record.covers(key) && (was_protected || !self.holders.contains_key(key)) {
                self.insert(session, sequence, key);
            }
        }
    }

    /// Extends the reservations below the directory `from` to their keys below `to`, until their sessions follow.
    pub(crate) fn follow_rename(&mut self, from: &str, to: &str) {
        let mut moved = Vec::new();
        for (session, held) in &self.by_session {
            let below = held.range(from.to_owned()..).map_while(|(key, at)| Some((key.strip_prefix(from)?, *at)));
            let below = below.take(RESERVATIONS_LIMIT.saturating_sub(held.len()));
            moved.extend(below.map(|(rest, sequence)| (*session, sequence, format!("{to}{rest}"))));
        }
        for (session, sequence, key) in moved {
            if !self.holders.contains_key(&key) {
                self.insert(session, sequence, &key);
            }
        }
    }

    /// Ends the reservations of `session` whose sequence numbers `keeps` rejects.
    pub(crate) fn retain(&mut self, session: SessionId, keeps: impl Fn(u64) -> bool) {
        let held = self.by_session.get(&session).into_iter().flatten();
        let ended: Vec<String> = held.filter(|(_, sequence)| !keeps(**sequence)).map(|(key, _)| key.clone()).collect();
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

    fn insert(&mut self, session: SessionId, sequence: u64, key: &str) {
        if !self.holds(session, key) {
            self.holders.entry(key.to_owned()).or_default().push(session);
        }
        // A delayed request must not let a report end the session's later reservation of the key.
        let known = self.by_session.entry(session).or_default().entry(key.to_owned()).or_default();
        *known = sequence.max(*known);
    }
}
