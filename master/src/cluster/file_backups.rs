//! Assigns the scheduled backups of the files to hosts, and records for each destination how old the last complete
//! one is, and whether its backups restore.
//!
//! The records are replicated, so a backup becomes overdue even if every server has lost its schedule. Two hosts may
//! run at once after a partition, which the targets tolerate.

mod evidence;
mod record;

use std::collections::HashMap;
use std::time::Duration;

use cairn_proto::Refusal;
use cairn_proto::wire::{FileBackupEvent, FileBackupStatus, ReportFileBackupRequest, ReportFileBackupResponse};
use parking_lot::Mutex;
use prost::Message;
use tokio::time::Instant;

use crate::clock::Clock;
use crate::cluster::context::Context;
use crate::state::failure::{Failure, StateError};
use crate::state::{State, decode, encode, keys};
use crate::store::StoreSession;
use evidence::Evidence;
use record::{Now, Record};

const MAX_TARGETS: usize = 16;
const REPORT_LIMIT_BYTES: usize = 4 << 10;
/// Time after which the run of a silent host counts as failed. Hosts report every 10 s.
const RUN_TIMEOUT: Duration = Duration::from_secs(45);

pub(crate) struct FileBackups {
    context: Context,
    elected: Instant,
    /// The time of the last report of each target's run.
    heard: Mutex<HashMap<String, Instant>>,
    changing: tokio::sync::Mutex<()>,
}

fn read_all(state: State<'_>) -> Result<Vec<(Record, Evidence)>, StateError> {
    let (mut records, mut evidence) = (Vec::new(), HashMap::<Vec<u8>, Evidence>::new());
    state.each(keys::BACKUP_EVIDENCE, |at, found| {
        evidence.insert(at[keys::BACKUP_EVIDENCE.len()..].to_vec(), decode(at, &found.record)?);
        Ok(())
    })?;
    state.each(keys::FILE_BACKUPS, |at, found| {
        let record: Record = decode(at, &found.record)?;
        let evidence = evidence.remove(record.target.as_bytes()).unwrap_or_default();
        records.push((record, evidence));
        Ok(())
    })?;
    Ok(records)
}

fn has_schedule(event: FileBackupEvent) -> bool {
    matches!(event, FileBackupEvent::Idle | FileBackupEvent::Started)
}

/// Returns the name of the destination that `report` is about. The first store with a URL has only that URL as its
/// name, which earlier releases have recorded.
fn destination_of(report: &ReportFileBackupRequest, all: &[(Record, Evidence)]) -> String {
    let with_store = format!("{}@{}", report.target, report.store);
    let needs_store = |(record, evidence): &(Record, Evidence)| {
        record.target == with_store
            || (record.target == report.target && !evidence.store.is_empty() && evidence.store != report.store)
    };
    if !report.store.is_empty() && all.iter().any(needs_store) { with_store } else { report.target.clone() }
}

impl FileBackups {
    pub(crate) fn new(context: Context) -> Self {
        Self { elected: context.clock.now(), context, heard: Mutex::default(), changing: tokio::sync::Mutex::new(()) }
    }

    fn is_silent(&self, target: &str) -> bool {
        self.context.clock.now() - self.heard.lock().get(target).copied().unwrap_or(self.elected) > RUN_TIMEOUT
    }

    pub(crate) async fn report(&self, report: ReportFileBackupRequest) -> Result<ReportFileBackupResponse, Failure> {
        let event = report.event();
        let lacks_schedule = has_schedule(event) && (report.interval_ms == 0 || report.host.is_empty());
        if lacks_schedule || event == FileBackupEvent::Unspecified || report.encoded_len() > REPORT_LIMIT_BYTES {
            let why = format!("a report needs an event, a host, an interval and at most {REPORT_LIMIT_BYTES} bytes");
            return Err(Refusal::invalid(why).into());
        }
        let _guard = self.changing.lock().await;
        let (response, record) = self.context.ledger.transact(|session| self.plan(session, &report)).await?.result;
        match record {
            Ok(record) if record.running_on == report.host => {
                self.heard.lock().insert(record.target, self.context.clock.now());
            }
            Ok(_) => {}
            Err(absent) => drop(self.heard.lock().remove(&absent)),
        }
        Ok(response)
    }

    /// Applies a report. Returns the response, and the destination's record, or its name if it has none.
    fn plan(
        &self,
        session: &mut StoreSession,
        report: &ReportFileBackupRequest,
    ) -> Result<(ReportFileBackupResponse, Result<Record, String>), Failure> {
        let (all, time) = (read_all(State(session))?, self.context.clock.read(&State(session))?);
        let now = Now { stamp: time.deadline_after(Duration::ZERO), since: &|stamp| time.longest_since(stamp) };
        let (name, event) = (destination_of(report, &all), report.event());
        let stored = all.iter().find(|(record, _)| record.target == name);
        let [record_key, evidence_key] = [keys::FILE_BACKUPS, keys::BACKUP_EVIDENCE].map(|at| keys::named(at, &name));
        let mut response = ReportFileBackupResponse { existed: stored.is_some(), ..Default::default() };
        let (mut record, mut evidence) = match stored {
            Some(_) if event == FileBackupEvent::Forget => {
                session.delete(record_key);
                session.delete(evidence_key);
                return Ok((response, Err(name)));
            }
            Some(stored) => stored.clone(),
            None if !has_schedule(event) => return Ok((response, Err(name))),
            None if all.len() < MAX_TARGETS => (Record::new(&name, &now), Evidence::default()),
            None => {
                let why = format!("{MAX_TARGETS} targets are scheduled; remove one with cairn backup forget");
                return Err(Refusal::invalid(why).into());
            }
        };
        if event == FileBackupEvent::Acknowledge {
            response.acknowledged = evidence.acknowledge();
        } else {
            record.apply(report, self.is_silent(&name), &now);
            evidence.apply(report, &now);
        }
        response.is_assigned = event == FileBackupEvent::Idle && record.running_on == report.host;
        if response.is_assigned || event == FileBackupEvent::Started {
            response.sectors = evidence.due_sectors(record.interval(), &now);
            response.last_backup.clone_from(&evidence.last_backup);
        }
        if stored.is_none_or(|stored| stored.0 != record) {
            session.put(record_key, encode(&record));
        }
        // A new record replaces the evidence that an older master has left when it forgot the destination.
        if stored.is_none_or(|stored| stored.1 != evidence) {
            session.put(evidence_key, encode(&evidence));
        }
        Ok((response, Ok(record)))
    }

    pub(crate) fn status(&self, state: State<'_>) -> Result<Vec<FileBackupStatus>, Failure> {
        let time = self.context.clock.read(&state)?;
        let now = Now { stamp: time.deadline_after(Duration::ZERO), since: &|stamp| time.longest_since(stamp) };
        let status = |(record, evidence): &(Record, Evidence)| {
            let schedule = record.status(self.is_silent(&record.target), evidence.added, &now);
            evidence.add_to(schedule, record.interval(), &now)
        };
        Ok(read_all(state)?.iter().map(status).collect())
    }
}
