use std::sync::Arc;
use std::time::Duration;

use cairn_proto::ids::SessionId;
use cairn_proto::{Refusal, wire};

use super::{LossTable, ReadReport, Session, SessionTable};
use crate::clock::Clock;
use crate::state::State;
use crate::state::encode;
use crate::state::failure::Failure;
use crate::state::history::Snapshot;
use crate::state::keys;
use crate::state::ledger::Ledger;
use crate::state::records::{NumberRange, RevocationRecord, SessionRecord};
use crate::store::{Command, CommitError, Expected};

/// Maximum number of open sessions.
const SESSIONS_LIMIT: usize = 100_000;
/// Maximum length of a session's host and purpose strings.
const PURPOSE_LIMIT_BYTES: usize = 1024;
/// Maximum number of sessions ended per expiry check.
const EXPIRY_BATCH: usize = 64;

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
        timeout: Duration,
    ) -> Self {
        let recorded_timeout = |record: &SessionRecord| match record.timeout_ms {
            0 => timeout,
            recorded_ms => Duration::from_millis(recorded_ms),
        };
        let session = |(id, record): (SessionId, SessionRecord)| {
            let open_file_timeout = Duration::from_millis(record.open_file_timeout_ms);
            (id, Session::loaded(id, recorded_timeout(&record), clock.now()).with_open_file_timeout(open_file_timeout))
        };
        let table = SessionTable::new(found.into_iter().map(session));
        Self { ledger, clock, table, losses: LossTable::default(), timeout }
    }

    /// Returns the table of live sessions.
    pub(crate) fn table(&self) -> &SessionTable {
        &self.table
    }

    /// Opens a session. Its id is the log index of the command, so ids are never reused. If `open_file_timeout` exceeds
    /// the session timeout, the session ends only after that long without a heartbeat.
    pub(crate) async fn open(
        &self,
        host: String,
        purpose: String,
        holder: String,
        open_file_timeout: Duration,
        file_numbers: NumberRange,
    ) -> Result<SessionId, Failure> {
        if host.len() > PURPOSE_LIMIT_BYTES || purpose.len() > PURPOSE_LIMIT_BYTES {
            let why =
                format!("the session's host or purpose is too long; the limit is {PURPOSE_LIMIT_BYTES} bytes each");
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

    /// Lists the mounts that have recently lost a write.
    pub(crate) fn recent_losses(&self) -> Vec<wire::MountLosses> {
        self.losses.recent(self.clock.unix_ms())
    }

    /// Closes a session at its client's request. Succeeds if the session has already ended.
    pub(crate) async fn close(&self, id: SessionId) -> Result<(), Failure> {
        // The upkeep of the history would delete the snapshot too, but too late for a purge that follows.
        let held = Snapshot::read(&State(self.ledger.view()?.as_ref()), &keys::temporary_snapshot(id))?;
        if let Some(snapshot) = held {
            self.ledger.transact(|session| Ok(snapshot.plan_delete(session)?)).await?;
        }
        if !self.table.begin_ending(id, |_| true) {
            return Ok(());
        }
        self.end(id, false).await
    }

    /// Ends the sessions that have timed out. Calls `forget` for each as soon as its record is deleted, even if ending
    /// a later session fails.
    pub(crate) async fn expire(&self, forget: impl Fn(SessionId)) -> Result<(), Failure> {
        let now = self.clock.now();
        for id in self.table.expired(now, EXPIRY_BATCH) {
            // Check again, because a heartbeat may have arrived in the meantime.
            if self.table.begin_ending(id, |session| session.is_expired(now)) {
                self.end(id, true).await?;
                tracing::info!(session = %id, "session timed out");
                forget(id);
            }
        }
        Ok(())
    }

    /// Deletes the session's record and stored responses, and queues its revocation on the nodes, in one command. No
    /// later command of the session can apply, because each requires the record.
    async fn end(&self, id: SessionId, timed_out: bool) -> Result<(), Failure> {
        let record = RevocationRecord { ended_at_ms: self.clock.unix_ms(), timed_out };
        let mut command = Command::new();
        command.require(keys::session(id), Expected::Present);
        command.delete(keys::session(id));
        command.delete(keys::reservations(id));
        for slot in keys::slots(id) {
            command.delete(slot);
        }
        command.put(keys::revocation(id), encode(&record));
        match self.ledger.commit(command).await {
            Ok(_) | Err(CommitError::ConditionFailed { .. }) => {
                self.table.remove(id);
                Ok(())
            }
            Err(error) => {
                self.table.cancel_ending(id);
                Err(error.into())
            }
        }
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
