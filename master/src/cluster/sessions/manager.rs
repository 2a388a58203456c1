use std::sync::Arc;
use std::time::Duration;

use cairn_proto::ids::SessionId;
use cairn_proto::{Refusal, wire};

use super::listing::{PAGE_SESSIONS_LIMIT, complete_page};
use super::timeouts::plan_timeout;
use super::{LossTable, ReadReport, Session, SessionTable};
use crate::clock::Clock;
use crate::state::State;
use crate::state::encode;
use crate::state::failure::{Failure, StateError};
use crate::state::history::Snapshot;
use crate::state::keys;
use crate::state::ledger::Ledger;
use crate::state::records::{NumberRange, RevocationRecord, SessionRecord, SilenceRecord};
use crate::state::settings_record::whole_ms;
use crate::store::{Command, StoreSession};

/// Maximum number of open sessions.
const SESSIONS_LIMIT: usize = 100_000;
/// Maximum length of a session's host, purpose and version strings.
const PURPOSE_LIMIT_BYTES: usize = 1024;
/// Maximum number of sessions ended per expiry check.
const EXPIRY_BATCH: usize = 64;
/// Maximum number of sessions whose silence one command records. Each may have 64 KiB of keys.
const SILENCE_BATCH: usize = 12;

/// Opens and ends sessions, and handles their heartbeats.
pub(crate) struct Sessions {
    ledger: Ledger,
    clock: Arc<dyn Clock>,
    table: SessionTable,
    losses: LossTable,
    /// The timeout for new sessions.
    timeout: Duration,
}

impl Sessions {
    /// Creates the manager with the sessions `found` in the replicated state. Each keeps its recorded timeout;
    /// `timeout` applies to new sessions.
    pub(crate) fn new(
        ledger: Ledger,
        clock: Arc<dyn Clock>,
        found: Vec<(SessionId, SessionRecord)>,
        losses: LossTable,
        timeout: Duration,
    ) -> Self {
        let recorded_timeout = |record: &SessionRecord| match record.timeout_ms {
            0 => timeout,
            recorded_ms => Duration::from_millis(recorded_ms),
        };
        let session = |(id, record): (SessionId, SessionRecord)| {
            let open_file_timeout = Duration::from_millis(record.open_file_timeout_ms);
            let loaded = Session::loaded(id, recorded_timeout(&record), clock.now());
            (id, loaded.with_open_file_timeout(open_file_timeout).with_silence(record.silence, ledger.epoch()))
        };
        let table = SessionTable::new(found.into_iter().map(session));
        Self { ledger, clock, table, losses, timeout }
    }

    /// Returns the table of live sessions.
    pub(crate) fn table(&self) -> &SessionTable {
        &self.table
    }

    /// Opens a session. Its id is the log index of the command, so ids are never reused. If `open_file_timeout` exceeds
    /// the session timeout, the session ends only after that long without a heartbeat.
    pub(crate) async fn open(
        &self,
        request: wire::OpenSessionRequest,
        holder: String,
        open_file_timeout: Duration,
        file_numbers: NumberRange,
    ) -> Result<SessionId, Failure> {
        let wire::OpenSessionRequest { host, purpose, version, .. } = request;
        if [&host, &purpose, &version].iter().any(|text| text.len() > PURPOSE_LIMIT_BYTES) {
            let why = format!(
                "the session's host, purpose or version is too long; the limit is {PURPOSE_LIMIT_BYTES} bytes each"
            );
            return Err(Refusal::InvalidRequest { why }.into());
        }
        if self.table.len() >= SESSIONS_LIMIT {
            let why = format!("the limit of {SESSIONS_LIMIT} open sessions is reached");
            return Err(Refusal::NotReady { why }.into());
        }
        let [timeout_ms, open_file_timeout_ms] =
            [self.timeout, open_file_timeout].map(|timeout| u64::try_from(timeout.as_millis()).unwrap_or(u64::MAX));
        let record = SessionRecord {
            host,
            purpose,
            opened_at_ms: self.clock.unix_ms(),
            timeout_ms,
            holder,
            open_file_timeout_ms,
            file_numbers: vec![file_numbers],
            version,
            silence: None,
        };
        let mut command = Command::new();
        command.put_at_index(keys::SESSIONS, encode(&record));
        let id = SessionId(self.ledger.commit(command).await?);
        self.table
            .insert(id, Session::new(id, self.timeout, self.clock.now()).with_open_file_timeout(open_file_timeout));
        Ok(id)
    }

    /// Records a heartbeat. Fails with `SessionExpired` if the session has ended or is ending.
    pub(crate) fn record_heartbeat(&self, id: SessionId, report: ReadReport) -> Result<(), Refusal> {
        self.table.record_heartbeat(id, self.clock.now(), report)
    }

    /// Records the lost writes that a session reports. Ignores a session that has ended.
    pub(crate) fn record_losses(&self, id: SessionId, report: &wire::LostWrites) -> Result<(), Failure> {
        if let Some(found) = State(self.ledger.view()?.as_ref()).message(&keys::session(id))? {
            self.losses.record(found.record, report, self.clock.unix_ms());
        }
        Ok(())
    }

    /// Lists the mounts with a lost write that is unacknowledged or recent.
    pub(crate) fn losses(&self) -> Vec<wire::MountLosses> {
        self.losses.list(self.clock.unix_ms())
    }

    /// Stores the lost writes that were reported since the last call, so that they outlast an election.
    pub(crate) async fn store_losses(&self) -> Result<(), Failure> {
        self.losses.store(&self.ledger).await
    }

    /// Acknowledges lost writes. That is durable on success.
    pub(crate) async fn acknowledge_losses(&self, request: &wire::AcknowledgeLostWritesRequest) -> Result<(), Failure> {
        self.losses.acknowledge(request);
        self.store_losses().await
    }

    /// Closes a session at its client's request. Succeeds if the session has already ended.
    pub(crate) async fn close(&self, id: SessionId) -> Result<(), Failure> {
        // The upkeep of the history would delete the snapshot too, but too late for a purge that follows.
        let held = Snapshot::read(&State(self.ledger.view()?.as_ref()), &keys::temporary_snapshot(id))?;
        if let Some(snapshot) = held {
            self.ledger.transact(|session| Ok(snapshot.plan_end(session)?)).await?;
        }
        if !self.table.begin_ending(id, |_| true) {
            return Ok(());
        }
        self.end(id, false).await
    }

    /// Lists one page of the sessions after `after`. The page is empty only if there are none.
    pub(crate) async fn list(&self, mut after: SessionId) -> Result<Vec<wire::ClientStatus>, Failure> {
        loop {
            let live = self.table.statuses(after, PAGE_SESSIONS_LIMIT, self.clock.now());
            let Some(last) = live.last() else { return Ok(live) };
            after = SessionId(last.session);
            let page = self.ledger.scan(0, |state| Ok(complete_page(state, live)?)).await?;
            if !page.is_empty() {
                return Ok(page);
            }
        }
    }

    /// Names a session and its client for the audit trail.
    pub(crate) fn describe(&self, id: SessionId) -> Result<String, Failure> {
        Ok(match State(self.ledger.view()?.as_ref()).message::<SessionRecord>(&keys::session(id))? {
            Some(found) => format!("session {id} on {} ({})", found.record.host, found.record.purpose),
            None => format!("session {id}"),
        })
    }

    /// Ends a session at an administrator's request. On success the session has no record.
    pub(crate) async fn evict(&self, id: SessionId) -> Result<(), Failure> {
        let open_writes = self.table.open_writes(id);
        // The session is not marked as ending: a refused heartbeat would discard its writes even if the command fails.
        self.end(id, false).await?;
        log_discarded(id, open_writes);
        Ok(())
    }

    /// Stores for how long overdue mounts have been silent, so that an election does not restart their timeout. Calls
    /// must not overlap.
    pub(crate) async fn record_silences(&self) -> Result<(), Failure> {
        for batch in self.table.silences_to_record(self.clock.now()).chunks(SILENCE_BATCH) {
            let stored = self.ledger.transact(|session| self.plan_silences(session, batch)).await;
            for (id, silence) in batch {
                // A command that has failed may still apply.
                self.table.set_recorded_silence(*id, stored.is_ok().then_some(*silence));
            }
            stored?;
        }
        Ok(())
    }

    fn plan_silences(&self, session: &mut StoreSession, batch: &[(SessionId, Duration)]) -> Result<(), Failure> {
        for &(id, silence) in batch {
            let Some(found) = State(session).message::<SessionRecord>(&keys::session(id))? else { continue };
            let silence = (!silence.is_zero()).then(|| SilenceRecord {
                epoch: self.ledger.epoch().0,
                silent_ms: whole_ms(silence),
                open_writes: self.table.open_writes(id),
            });
            session.put(keys::session(id), encode(&SessionRecord { silence, ..found.record }));
        }
        Ok(())
    }

    /// Ends the sessions that have timed out. Calls `forget` for each as soon as its record is deleted, even if ending
    /// a later session fails.
    pub(crate) async fn expire(&self, forget: impl Fn(SessionId)) -> Result<(), Failure> {
        let now = self.clock.now();
        for id in self.table.expired(now, EXPIRY_BATCH) {
            // Check again, because a heartbeat may have arrived in the meantime.
            if self.table.begin_ending(id, |session| session.is_expired(now)) {
                let open_writes = self.table.open_writes(id);
                self.end(id, true).await?;
                tracing::info!(session = %id, "session timed out");
                log_discarded(id, open_writes);
                forget(id);
            }
        }
        Ok(())
    }

    /// Deletes the session's record and stored responses, and queues its revocation if it needs one, in one command.
    /// No later command of the session can apply, because each requires the record.
    async fn end(&self, id: SessionId, timed_out: bool) -> Result<(), Failure> {
        let record = RevocationRecord { ended_at_ms: self.clock.unix_ms(), timed_out };
        let may_be_admitted = self.table.may_be_admitted(id);
        let plan = |session: &mut StoreSession| {
            let found = State(session).message::<SessionRecord>(&keys::session(id))?;
            let exists = found.is_some();
            if timed_out && found.is_some_and(|found| found.record.open_file_timeout_ms > 0) {
                plan_timeout(session, id)?;
            }
            if exists {
                for at in [keys::session(id), keys::reservations(id)].into_iter().chain(keys::slots(id)) {
                    session.delete(at);
                }
            }
            // An earlier attempt may have applied late, after the session had begun to write.
            if may_be_admitted || (exists && has_other_records(session, id)?) {
                session.put(keys::revocation(id), encode(&record));
            }
            Ok(())
        };
        self.ledger.transact(plan).await.inspect_err(|_| self.table.cancel_ending(id))?;
        self.table.remove(id);
        Ok(())
    }
}

/// Returns whether a session has records that its revocation deletes. If not, makes the command conditional on that.
fn has_other_records(session: &mut StoreSession, id: SessionId) -> Result<bool, StateError> {
    for prefix in [keys::locked_files(id), keys::aborted_prefix(id), keys::used_numbers_of(id)] {
        if !State(session.view()).page(&prefix, &prefix, 1)?.is_empty() {
            return Ok(true);
        }
        session.require_prefix(prefix, std::iter::empty());
    }
    Ok(State(session).exists(&keys::locked_ranges(id))? || State(session).exists(&keys::queue_writer(id))?)
}

/// Logs the open writes of an ended session, whose client may never return to report them.
fn log_discarded(id: SessionId, open_writes: Option<wire::KeySample>) {
    if let Some(wire::KeySample { count: count @ 1.., keys }) = open_writes {
        tracing::warn!(session = %id, count, ?keys, "a session ended with open writes; only its mount can still store them");
    }
}

impl TryFrom<&wire::HeartbeatRequest> for ReadReport {
    type Error = Refusal;

    fn try_from(request: &wire::HeartbeatRequest) -> Result<Self, Refusal> {
        let listed = if request.open_blobs.is_empty() { &request.open_segments } else { &request.open_blobs };
        let open_segments =
            listed.iter().map(|id| cairn_proto::ids::SegmentId::from_wire(id)).collect::<Result<_, _>>()?;
        Ok(Self { as_of_index: request.as_of_index, open_segments })
    }
}
