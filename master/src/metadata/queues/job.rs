//! The job that adds the existing files to new queues and to those of placement rules, and erases the records of deleted ones.

use std::time::Duration;

use bytes::Bytes;
use cairn_proto::wire::{self, QueueEvent};
use tonic::async_trait;

use super::search::plan_search;
use crate::clock::WallClock;
use crate::cluster::context::Context;
use crate::metadata::blobs::{cached_pattern, is_queueable};
use crate::state::cluster_clock::arrival_at;
use crate::state::failure::{Failure, StateError};
use crate::state::job::{Job, JobSpec};
use crate::state::queues::{FileRecord, QueueEdit, QueueId, QueueRecord};
use crate::state::{State, damaged, decode, decode_key, decode_stamped_entry, encode, keys};
use crate::store::{StoreSession, WriteWatch};

/// Maximum number of keys or records that one command handles.
const RECORDS_PER_COMMAND: usize = if cfg!(test) { 4 } else { 1024 };
/// The same for a placement rule, which also reads the blob and the segments of each key.
const SEARCHED_PER_COMMAND: usize = RECORDS_PER_COMMAND.div_ceil(4);
/// Delay after a failed round.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// The progress with which the existing files are added to a queue.
#[derive(Clone, PartialEq, Eq, prost::Message)]
struct FillProgress {
    #[prost(string, tag = "1")]
    name: String,
    /// The last key that was examined.
    #[prost(string, tag = "2")]
    after: String,
    /// For a webhook, the marker of the bucket whose rules select the files.
    #[prost(string, tag = "3")]
    marker: String,
}

impl FillProgress {
    fn store_key(&self, queue: QueueId) -> Bytes {
        [&queue.under(keys::FILLING_QUEUES), self.marker.as_bytes()].concat().into()
    }
}

/// Makes the job add the existing files to `queue`. For a webhook, those are in the bucket with `marker`.
pub(super) fn request_fill(session: &mut StoreSession, queue: &QueueRecord, marker: &str) {
    let progress =
        FillProgress { name: queue.definition.name.clone(), after: String::new(), marker: marker.to_owned() };
    session.put(progress.store_key(queue.id()), encode(&progress));
}

/// Returns whether existing files are still being added to `queue`.
pub(super) fn is_filling(state: &State<'_>, queue: QueueId) -> Result<bool, StateError> {
    Ok(!state.page(&queue.under(keys::FILLING_QUEUES), &[], 1)?.is_empty())
}

pub(crate) struct QueueJob {
    context: Context,
    requested: WriteWatch,
    /// The last record that this job has erased. The next search starts there, behind the tombstones.
    erased: Bytes,
}

impl QueueJob {
    pub(super) fn new(context: Context) -> Self {
        Self { requested: context.ledger.watch(keys::QUEUE_JOBS), context, erased: Bytes::new() }
    }

    /// Commits one batch. Returns false if no work is left.
    pub(crate) async fn step(&mut self) -> Result<bool, Failure> {
        let ledger = &self.context.ledger;
        let Some((at, _)) = State(ledger.view()?.as_ref()).page(keys::QUEUE_JOBS, &[], 1)?.pop() else {
            return Ok(false);
        };
        if let Some(number) = keys::parse_number(keys::DELETED_QUEUES, &at) {
            let plan = |session: &mut _, limit| Ok(plan_erase(session, QueueId(number), &self.erased, limit)?);
            self.erased = ledger.transact_bounded(RECORDS_PER_COMMAND, plan).await?.result;
        } else if at.starts_with(keys::MOVE_SEARCHES) {
            ledger.check_free_space()?;
            let plan = |session: &mut StoreSession, limit| {
                let time = self.context.clock.read(&State(session.view()))?;
                Ok(plan_search(session, &at, time, limit)?)
            };
            ledger.transact_bounded(SEARCHED_PER_COMMAND, plan).await?;
        } else {
            ledger.check_free_space()?;
            let plan = |session: &mut _, limit| Ok(plan_fill(session, &at, self.context.clock.unix_ms(), limit)?);
            ledger.transact_bounded(RECORDS_PER_COMMAND, plan).await?;
        }
        Ok(true)
    }
}

#[async_trait]
impl Job for QueueJob {
    fn spec(&self) -> JobSpec {
        JobSpec::new("queue upkeep", RETRY_DELAY)
    }

    async fn work(&mut self) -> Result<Duration, Failure> {
        self.requested.take_change();
        Ok(if self.step().await? { Duration::ZERO } else { Duration::MAX })
    }

    async fn wake(&mut self) {
        self.requested.changed().await;
    }
}

/// Deletes up to `limit` records of a deleted queue, and returns the last one. It skips those up to `erased`.
fn plan_erase(session: &mut StoreSession, queue: QueueId, erased: &[u8], limit: usize) -> Result<Bytes, StateError> {
    for table in [keys::QUEUE_COUNTERS, keys::QUEUE_POSITIONS, keys::QUEUED_FILES] {
        let prefix = queue.under(table);
        let start = if erased.starts_with(&prefix) { erased } else { &[] };
        let page = State(session.view()).page(&prefix, start, limit)?;
        if let Some((last, _)) = page.last().cloned() {
            for (at, _) in page {
                session.delete(at);
            }
            return Ok(last);
        }
    }
    session.delete(queue.under(keys::DELETED_QUEUES));
    Ok(Bytes::new())
}

/// Examines the next `limit` keys for the queue whose progress is stored `at`.
///
/// A change of a key reads the key's record in the queue, as this plan does, so the later of the two is planned again.
fn plan_fill(session: &mut StoreSession, at: &Bytes, date_ms: u64, limit: usize) -> Result<(), StateError> {
    let Some(found) = session.committed_version(at)?.and(session.view().get(at)?) else { return Ok(()) };
    let progress: FillProgress = decode(at, &found.value)?;
    let Some(queue) = State(session).queue(&progress.name)?.filter(|queue| progress.store_key(queue.id()) == at) else {
        session.delete(at.clone());
        return Ok(());
    };
    let pattern = cached_pattern(&queue.definition.pattern).map_err(|error| damaged(at, &error))?;
    let target = queue.definition.webhook_target();
    let mut rules = if target.is_some() { State(session).notification_rules(&progress.marker)? } else { Vec::new() };
    rules.retain(|rule| Some(rule.target.as_str()) == target && rule.selects(QueueEvent::Created));
    let prefix = if target.is_some() { &progress.marker } else { pattern.literal_prefix() };
    let selecting_rule = |key: &str| match target {
        Some(_) => rules.iter().find(|rule| rule.covers(&key[prefix.len()..])).map(|rule| rule.id.clone()),
        None => pattern.matches(key).then(String::new),
    };
    let start = keys::successor(&keys::named(keys::KEYS, &progress.after));
    let page = State(session.view()).page(&keys::named(keys::KEYS, prefix), &start, limit)?;
    let due_ms = arrival_at(&State(session.view()), date_ms)?.run_ms + queue.definition.settle_ms;
    let mut edit = QueueEdit::default();
    for (at, stored) in &page {
        let (key, entry) = (decode_key(at)?, decode_stamped_entry(at, &stored.record)?);
        let Some(rule) = selecting_rule(key).filter(|_| is_queueable(key, Some(&entry))) else { continue };
        let blob = State(session.view()).blob(entry.entry.blob)?;
        let signal = blob.map_or(0, |found| found.record.blob.writer_killed_by_signal);
        let (key, event, entry) = (key.to_owned(), QueueEvent::Created.into(), Some(entry.into()));
        let file = wire::QueuedFile { key, event, at_ms: date_ms, entry, rule, ..Default::default() };
        match State(session).queued_file(queue.id(), &file.key, 0)? {
            // Every change of a command's file has its record, but a bucket has none from the time without rules.
            Some(_) if target.is_none() => continue,
            Some(old) => edit.remove(session, queue.id(), &old),
            None => {}
        }
        edit.insert(session, queue.id(), FileRecord::of_change(file, due_ms, signal));
    }
    edit.finish(session);
    match page.get(limit - 1) {
        Some((last, _)) => {
            session.put(at.clone(), encode(&FillProgress { after: decode_key(last)?.to_owned(), ..progress }));
        }
        None => session.delete(at.clone()),
    }
    Ok(())
}
