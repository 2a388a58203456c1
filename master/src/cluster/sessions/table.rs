use std::collections::BTreeMap;
use std::ops::Bound;
use std::time::Duration;

use cairn_proto::Refusal;
use cairn_proto::ids::{SegmentId, SessionId};
use cairn_proto::wire::{ClientStatus, KeySample};
use parking_lot::Mutex;
use tokio::time::Instant;

use super::session::{ReadReport, Session};

/// The in-memory table of live sessions, with one entry per `session/` record.
#[derive(Debug, Default)]
pub(crate) struct SessionTable(Mutex<BTreeMap<SessionId, Session>>);

impl SessionTable {
    /// Creates the table from the sessions loaded at an election.
    pub(crate) fn new(sessions: impl IntoIterator<Item = (SessionId, Session)>) -> Self {
        Self(Mutex::new(sessions.into_iter().collect()))
    }

    /// Adds a newly opened session.
    pub(crate) fn insert(&self, id: SessionId, session: Session) {
        self.0.lock().insert(id, session);
    }

    /// Removes a session whose record was deleted.
    pub(crate) fn remove(&self, id: SessionId) {
        self.0.lock().remove(&id);
    }

    /// Fails with `SessionExpired` if the session has ended or is ending.
    pub(crate) fn check(&self, id: SessionId) -> Result<(), Refusal> {
        match self.0.lock().get(&id) {
            Some(session) if !session.is_ending() => Ok(()),
            _ => Err(expired(id)),
        }
    }

    /// Like [`Self::check`], and makes the end of the session revoke it on the nodes. Must precede its admission there.
    pub(crate) fn note_writer(&self, id: SessionId) -> Result<(), Refusal> {
        let mut table = self.0.lock();
        table.get_mut(&id).filter(|session| !session.is_ending()).map(Session::note_writer).ok_or_else(|| expired(id))
    }

    /// Returns whether a node may have admitted the session, or may still do so.
    pub(super) fn may_be_admitted(&self, id: SessionId) -> bool {
        self.0.lock().get(&id).is_some_and(|session| session.may_be_admitted() || !session.is_ending())
    }

    /// Records a heartbeat. Fails with `SessionExpired` if the session has ended or is ending.
    pub(crate) fn record_heartbeat(&self, id: SessionId, now: Instant, report: ReadReport) -> Result<(), Refusal> {
        let received = self.0.lock().get_mut(&id).is_some_and(|session| session.record_heartbeat(now, report));
        if received { Ok(()) } else { Err(expired(id)) }
    }

    /// Returns up to `limit` expired sessions that are not already ending.
    pub(crate) fn expired(&self, now: Instant, limit: usize) -> Vec<SessionId> {
        let table = self.0.lock();
        let expired = table.iter().filter(|(_, session)| !session.is_ending() && session.is_expired(now));
        expired.map(|(id, _)| *id).take(limit).collect()
    }

    /// Marks the session as ending if `condition` holds for it. Returns false if the condition fails, or if the session
    /// is unknown or already ending.
    pub(crate) fn begin_ending(&self, id: SessionId, condition: impl FnOnce(&Session) -> bool) -> bool {
        match self.0.lock().get_mut(&id) {
            Some(session) if !session.is_ending() && condition(session) => {
                session.set_ending(true);
                true
            }
            _ => false,
        }
    }

    /// Undoes [`Self::begin_ending`] after the command failed.
    pub(crate) fn cancel_ending(&self, id: SessionId) {
        if let Some(session) = self.0.lock().get_mut(&id) {
            session.set_ending(false);
        }
    }

    /// Returns whether every session has seen the deletion at log `index` and reads none of `segments`.
    ///
    /// A dormant session protects only the segments that it last reported. Otherwise one silent mount would stop the
    /// garbage collection of the whole cluster for as long as it keeps its open files.
    pub(crate) fn all_have_released(&self, index: u64, segments: &[SegmentId], now: Instant) -> bool {
        let has_released = |session: &Session| {
            session.has_released(index, segments) || (session.is_dormant(now) && !session.reads_any(segments))
        };
        self.0.lock().values().all(has_released)
    }

    /// Returns whether a session is overdue or has ended.
    pub(crate) fn is_silent(&self, id: SessionId, now: Instant) -> bool {
        self.0.lock().get(&id).is_none_or(|session| session.is_overdue(now))
    }

    /// Counts the sessions that have sent no heartbeat since the election. Returns 0 once `period` has passed.
    pub(crate) fn count_awaited(&self, now: Instant, period: Duration) -> usize {
        self.0.lock().values().filter(|session| session.is_awaited(now, period)).count()
    }

    /// Records the log index of the write limits that a session applies.
    pub(crate) fn set_limits_index(&self, id: SessionId, index: Option<u64>) {
        if let Some(session) = self.0.lock().get_mut(&id) {
            session.set_limits_index(index);
        }
    }

    /// Returns the lowest [`Session::limits_index`].
    pub(crate) fn lowest_limits_index(&self, now: Instant, period: Duration) -> Option<u64> {
        self.0.lock().values().filter_map(|session| session.limits_index(now, period)).min()
    }

    /// Returns whether all sessions but `except` that have been active within `period` have the limits of log `index`.
    pub(crate) fn all_know_limits(&self, index: u64, except: SessionId, now: Instant, period: Duration) -> bool {
        let knows = |session: &Session| session.reported_limits_index(now, period).is_none_or(|known| known >= index);
        self.0.lock().iter().all(|(id, session)| *id == except || knows(session))
    }

    /// Records the open writes in a session's heartbeat.
    pub(crate) fn set_open_writes(&self, id: SessionId, open_writes: KeySample) {
        if let Some(session) = self.0.lock().get_mut(&id) {
            session.set_open_writes(open_writes);
        }
    }

    /// Returns the open writes in a session's last heartbeat, if they are known.
    pub(super) fn open_writes(&self, id: SessionId) -> Option<KeySample> {
        self.0.lock().get(&id)?.open_writes().cloned()
    }

    /// Lists the sessions that have a [`Session::silence_to_record`].
    pub(super) fn silences_to_record(&self, now: Instant) -> Vec<(SessionId, Duration)> {
        self.0.lock().iter().filter_map(|(id, session)| Some((*id, session.silence_to_record(now)?))).collect()
    }

    /// Sets the silence that a session's record has, or `None` if that is unknown.
    pub(super) fn set_recorded_silence(&self, id: SessionId, silence: Option<Duration>) {
        if let Some(session) = self.0.lock().get_mut(&id) {
            session.set_recorded_silence(silence);
        }
    }

    /// Returns the [`Session::status`] of up to `limit` sessions after `after`.
    pub(super) fn statuses(&self, after: SessionId, limit: usize, now: Instant) -> Vec<ClientStatus> {
        let table = self.0.lock();
        let page = table.range((Bound::Excluded(after), Bound::Unbounded)).take(limit);
        page.map(|(id, session)| session.status(*id, now)).collect()
    }

    /// Returns the number of sessions.
    pub(crate) fn len(&self) -> usize {
        self.0.lock().len()
    }
}

fn expired(id: SessionId) -> Refusal {
    Refusal::SessionExpired { session: id.to_string() }
}
