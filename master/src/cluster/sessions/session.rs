use std::collections::HashSet;
use std::time::Duration;

use cairn_proto::ids::{SegmentId, SessionId};
use cairn_proto::wire::{ClientStatus, KeySample};
use tokio::time::Instant;

use crate::state::records::SilenceRecord;
use crate::state::settings_record::whole_ms;
use crate::store::Epoch;

/// The number of times per session timeout that an overdue mount's silence is recorded. An election loses one step.
const SILENCE_STEPS: u32 = 6;

/// A heartbeat's report of the segments that the client may still read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ReadReport {
    /// The log index up to which the report is complete.
    pub as_of_index: u64,
    /// The ids of the blobs that open handles may still read. A client may list the segments of an unpaged blob.
    pub open_segments: HashSet<SegmentId>,
}

/// The elected master's in-memory state of a live session.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Session {
    /// The timeout that the client was given when it opened the session. Elections do not change it.
    timeout: Duration,
    /// If longer than `timeout`, an overdue session keeps its open files and ends only after this long without a
    /// heartbeat.
    open_file_timeout: Duration,
    /// The time of the last heartbeat, or of the election if that was later.
    last_heartbeat: Instant,
    /// Whether a command that ends the session is in flight. Heartbeats are then refused.
    ending: bool,
    /// Whether a node may have admitted the session, in this election or an earlier one.
    may_be_admitted: bool,
    report: ReadReport,
    /// Whether the session predates this election and has not sent a heartbeat since.
    is_unreported: bool,
    /// The log index of the write limits that the client applies, or `None` if it applies none.
    limits_index: Option<u64>,
    /// The time without a heartbeat that earlier masters have recorded.
    earlier_silence: Duration,
    /// The silence that the session's record has for this election, or `None` if the record must be written again.
    recorded_silence: Option<Duration>,
    /// The open writes in the last heartbeat, unless an election has lost them.
    open_writes: Option<KeySample>,
}

impl Session {
    /// Creates a session whose timeout starts at `now`. A client cannot have seen blobs that were deleted before it
    /// registered, so the session starts with an empty report as of its own log index.
    pub(crate) fn new(id: SessionId, timeout: Duration, now: Instant) -> Self {
        let report = ReadReport { as_of_index: id.0, open_segments: HashSet::new() };
        Self {
            timeout,
            open_file_timeout: Duration::ZERO,
            last_heartbeat: now,
            ending: false,
            may_be_admitted: false,
            report,
            is_unreported: false,
            limits_index: Some(id.0),
            earlier_silence: Duration::ZERO,
            recorded_silence: Some(Duration::ZERO),
            open_writes: Some(KeySample::default()),
        }
    }

    /// Creates a session that was loaded from its record at an election.
    pub(crate) fn loaded(id: SessionId, timeout: Duration, now: Instant) -> Self {
        Self { is_unreported: true, may_be_admitted: true, open_writes: None, ..Self::new(id, timeout, now) }
    }

    /// Continues the `silence` in a loaded session's record, if it is valid for the master of `epoch`.
    #[must_use]
    pub(super) fn with_silence(mut self, silence: Option<SilenceRecord>, epoch: Epoch) -> Self {
        let Some(silence) = silence else { return self };
        if matches!(epoch.0.checked_sub(silence.epoch), Some(0 | 1)) {
            (self.earlier_silence, self.open_writes) = (Duration::from_millis(silence.silent_ms), silence.open_writes);
        }
        Self { recorded_silence: None, ..self }
    }

    /// Lets the session keep its open files for `open_file_timeout` without a heartbeat.
    #[must_use]
    pub(crate) fn with_open_file_timeout(self, open_file_timeout: Duration) -> Self {
        Self { open_file_timeout, ..self }
    }

    /// Returns whether the session is overdue and lasts only to keep its open files.
    pub(crate) fn is_dormant(&self, now: Instant) -> bool {
        self.open_file_timeout > self.timeout && self.is_overdue(now)
    }

    /// Returns whether both the session timeout and the open file timeout have passed.
    pub(crate) fn is_expired(&self, now: Instant) -> bool {
        self.time_left(now).is_zero()
    }

    /// Returns the time until the session expires. Every client gets one session timeout to find a new master.
    fn time_left(&self, now: Instant) -> Duration {
        let allowed = self.timeout.max(self.open_file_timeout.saturating_sub(self.earlier_silence));
        allowed.saturating_sub(now.saturating_duration_since(self.last_heartbeat))
    }

    /// Returns the time for which elected masters are known to have received no heartbeat.
    fn silence(&self, now: Instant) -> Duration {
        self.earlier_silence + now.saturating_duration_since(self.last_heartbeat)
    }

    /// Returns the silence to store if the session's record is outdated. Zero deletes the stored silence.
    pub(super) fn silence_to_record(&self, now: Instant) -> Option<Duration> {
        let is_recorded = self.open_file_timeout > self.timeout && self.silence(now) >= self.timeout;
        let silence = if is_recorded { self.silence(now) } else { Duration::ZERO };
        let is_current = |recorded: Duration| (recorded..=recorded + self.timeout / SILENCE_STEPS).contains(&silence);
        (!self.recorded_silence.is_some_and(is_current)).then_some(silence)
    }

    pub(super) fn set_recorded_silence(&mut self, silence: Option<Duration>) {
        self.recorded_silence = silence;
    }

    pub(super) fn open_writes(&self) -> Option<&KeySample> {
        self.open_writes.as_ref()
    }

    pub(super) fn set_open_writes(&mut self, open_writes: KeySample) {
        self.open_writes = Some(open_writes);
    }

    /// Returns the part of the client's status that is in memory.
    pub(super) fn status(&self, id: SessionId, now: Instant) -> ClientStatus {
        ClientStatus {
            session: id.0,
            silent_ms: whole_ms(self.silence(now)),
            is_unreported: self.is_unreported,
            expires_in_ms: whole_ms(self.time_left(now)),
            open_writes: self.open_writes.clone(),
            ..ClientStatus::default()
        }
    }

    /// Returns whether the session has sent no heartbeat since the election, and `period` has not yet passed.
    pub(crate) fn is_awaited(&self, now: Instant, period: Duration) -> bool {
        self.is_unreported && now.saturating_duration_since(self.last_heartbeat) < period
    }

    /// Records a heartbeat, and its report unless a newer report is known. Returns false if the session is ending.
    pub(crate) fn record_heartbeat(&mut self, now: Instant, report: ReadReport) -> bool {
        if self.ending {
            return false;
        }
        self.last_heartbeat = now;
        self.earlier_silence = Duration::ZERO;
        self.is_unreported = false;
        if report.as_of_index >= self.report.as_of_index {
            self.report = report;
        }
        true
    }

    /// Records the log index of the write limits that the client applies.
    pub(crate) fn set_limits_index(&mut self, index: Option<u64>) {
        self.limits_index = index;
    }

    /// Returns that index if the client is a mount that has been silent for less than `period`.
    pub(crate) fn limits_index(&self, now: Instant, period: Duration) -> Option<u64> {
        self.reported_limits_index(now, period).filter(|_| !self.open_file_timeout.is_zero())
    }

    /// Like [`Self::limits_index`], for any kind of client.
    pub(super) fn reported_limits_index(&self, now: Instant, period: Duration) -> Option<u64> {
        self.limits_index.filter(|_| now.saturating_duration_since(self.last_heartbeat) < period)
    }

    /// Returns whether the session timeout has passed since the last heartbeat.
    pub(crate) fn is_overdue(&self, now: Instant) -> bool {
        now.saturating_duration_since(self.last_heartbeat) >= self.timeout
    }

    /// Returns whether a command that ends the session is in flight.
    pub(crate) fn is_ending(&self) -> bool {
        self.ending
    }

    /// Sets whether a command that ends the session is in flight.
    pub(crate) fn set_ending(&mut self, ending: bool) {
        self.ending = ending;
    }

    pub(super) fn may_be_admitted(&self) -> bool {
        self.may_be_admitted
    }

    pub(super) fn note_writer(&mut self) {
        self.may_be_admitted = true;
    }

    /// Returns whether the client has seen the deletion at log `index` and reads none of `segments`.
    pub(crate) fn has_released(&self, index: u64, segments: &[SegmentId]) -> bool {
        self.report.as_of_index >= index && !self.reads_any(segments)
    }

    /// Returns whether the latest report lists any of `segments`.
    pub(crate) fn reads_any(&self, segments: &[SegmentId]) -> bool {
        segments.iter().any(|segment| self.report.open_segments.contains(segment))
    }
}

#[cfg(test)]
mod tests {
    use super::{ReadReport, Session};
    use cairn_proto::ids::{SegmentId, SessionId};
    use std::time::Duration;
    use tokio::time::Instant;

    const TIMEOUT: Duration = Duration::from_secs(30);

    fn report(as_of_index: u64, open: &[SegmentId]) -> ReadReport {
        ReadReport { as_of_index, open_segments: open.iter().copied().collect() }
    }

    #[test]
    fn session_is_overdue_after_its_timeout() {
        let start = Instant::now();
        let mut session = Session::new(SessionId(5), TIMEOUT, start);
        assert!(!session.is_overdue(start + Duration::from_secs(29)));
        assert!(session.is_overdue(start + TIMEOUT));
        assert!(session.record_heartbeat(start + Duration::from_secs(29), report(9, &[])));
        assert!(!session.is_overdue(start + Duration::from_secs(58)));
    }

    #[test]
    fn a_heartbeat_does_not_revive_an_ending_session() {
        let now = Instant::now();
        let mut session = Session::new(SessionId(5), TIMEOUT, now);
        session.set_ending(true);
        assert!(!session.record_heartbeat(now, report(9, &[])));
    }

    #[test]
    fn deleted_segment_is_released_only_by_a_later_report() {
        let now = Instant::now();
        let segment = SegmentId::generate();
        let mut session = Session::new(SessionId(5), TIMEOUT, now);
        assert!(session.has_released(5, &[segment]), "deleted before the client registered");
        assert!(!session.has_released(6, &[segment]));
        session.record_heartbeat(now, report(6, &[segment]));
        assert!(!session.has_released(6, &[segment]));
        session.record_heartbeat(now, report(7, &[]));
        assert!(session.has_released(6, &[segment]));
        session.record_heartbeat(now, report(6, &[segment]));
        assert!(session.has_released(6, &[segment]), "an older report must not replace a newer one");
    }
}
