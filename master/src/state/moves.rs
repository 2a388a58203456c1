//! The internal queues of the blobs that are outside their pools, or that must leave them at a later time.
//!
//! A blob has at most one record, under its id, so a rename or a new rule leaves no second one behind. A record is only
//! a reason to examine its blob: the worker decides again from the current state.

use std::collections::BTreeMap;
use std::time::Duration;

use cairn_codec::row_digest;
use cairn_proto::ids::BlobId;
use cairn_proto::records::{Extent, Key, Pool, QUEUE_DELAY_LIMIT, saturated};
use cairn_proto::wire::{self, QueueEvent};

use crate::state::cluster_clock::ClusterTime;
use crate::state::failure::StateError;
use crate::state::key_rules::KeyRules;
use crate::state::placement::{Rule, is_auxiliary};
use crate::state::queues::{FileRecord, MoveRecord, NEVER, QueueCounter, QueueEdit, QueueId};
use crate::state::totals::unless_damaged;
use crate::state::{State, damaged, keys};
use crate::store::{StoreSession, decode_counter};

/// The queue of the files that have no rule, and are outside the default pool.
pub(crate) const WITHOUT_RULE: QueueId = QueueId::INTERNAL;
/// The queue of the blobs that are not known to be misplaced, and must be examined when they are due.
pub(crate) const TIMERS: QueueId = QueueId(QueueId::INTERNAL.0 + 1);
/// Maximum number of extent pages of a blob that a client's command examines.
const EXAMINED_PAGES_LIMIT: usize = 2;
/// Time for which a file must be unchanged before it moves.
const SETTLE_TIME: Duration = Duration::from_secs(1);
/// A modified file waits for as long as a move at this rate takes, because the next change would waste that move.
const SETTLE_BYTES_PER_SECOND: u64 = 8 << 20;

/// Returns the queues of the blobs that enter the pool of the rule for `prefix`, and of those whose period has ended.
pub(crate) fn queues_of_rule(prefix: &str) -> [QueueId; 2] {
    let hash = *row_digest(0, prefix.as_bytes()).as_bytes().first_chunk().expect("a digest has 32 bytes");
    [2, 3].map(|low_bits| QueueId(QueueId::INTERNAL.0 | u64::from_be_bytes(hash) << 2 | low_bits))
}

/// The pool in which a blob belongs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Destination {
    pub pool: Pool,
    /// Whether inline data is misplaced too.
    pub is_only: bool,
    /// The queue in which the blob waits if it is misplaced.
    pub queue: QueueId,
    /// The rest of the rule's period.
    stay: Option<Duration>,
}

impl Destination {
    pub(crate) const WITHOUT_RULE: Self = Self { pool: Pool::DEFAULT, is_only: false, queue: WITHOUT_RULE, stay: None };

    /// Returns the destination under `rule` within its period, and afterwards.
    pub(crate) fn of_rule(rule: &Rule) -> [Self; 2] {
        let [entering, leaving] = queues_of_rule(&rule.prefix);
        [
            Self { pool: rule.pool, is_only: rule.is_only, queue: entering, stay: None },
            Self { queue: leaving, ..Self::WITHOUT_RULE },
        ]
    }

    /// Returns the destination of a blob that has the key `current`, and versions under the `former` keys.
    ///
    /// Only rules with `only` apply to versions and uploads, and they take precedence.
    pub(crate) fn of<'a>(
        state: State<'_>,
        time: &ClusterTime,
        current: Option<&Key>,
        former: impl IntoIterator<Item = &'a Key>,
    ) -> Result<Option<Self>, StateError> {
        let rules = KeyRules::read(&state)?;
        let own = current.map(|key| state.placement_of(&rules, key.as_str())).transpose()?.flatten();
        if rules.has_borders && !own.as_ref().is_some_and(|rule| rule.is_only) {
            for key in former {
                if let Some(rule) = state.placement_of(&rules, key.as_str())?.filter(|rule| rule.is_only) {
                    return Ok(Some(Self::of_rule(&rule)[0]));
                }
            }
        }
        let Some(key) = current else { return Ok(None) };
        if is_auxiliary(key.as_str()) && !own.as_ref().is_some_and(|rule| rule.is_only) {
            return Ok(None);
        }
        let Some(rule) = own else { return Ok(Some(Self::WITHOUT_RULE)) };
        let [entering, leaving] = Self::of_rule(&rule);
        let Some(period) = rule.period else { return Ok(Some(entering)) };
        let stay = period.saturating_sub(state.age_of_key(key, time)?);
        Ok(Some(if stay.is_zero() { leaving } else { Self { stay: Some(stay), ..entering } }))
    }

    /// Returns whether a segment may stay in `pool`, which is `None` for inline data.
    pub(crate) fn accepts(&self, pool: Option<Pool>) -> bool {
        pool.map_or(!self.is_only, |pool| pool == self.pool)
    }
}

/// The occasion on which a blob is examined.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Occasion {
    /// A client has given it a key or a version.
    Written,
    /// A client has replaced the earlier contents of its file by it.
    Modified,
    /// A search has found it under a key.
    Found,
    /// All of its holders have been read. The other occasions see one key, so they keep the effect of a rule with `only`.
    Reviewed,
}

/// The changes of the internal queues in one command.
#[must_use]
pub(crate) struct MoveEdit {
    edit: QueueEdit,
    time: ClusterTime,
}

impl MoveEdit {
    pub(crate) fn new(time: ClusterTime) -> Self {
        Self { edit: QueueEdit::default(), time }
    }

    pub(crate) const fn time(&self) -> &ClusterTime {
        &self.time
    }

    /// Examines the current blob of `key`.
    pub(crate) fn note_key(
        &mut self,
        session: &mut StoreSession,
        key: &Key,
        blob: BlobId,
        occasion: Occasion,
    ) -> Result<(), StateError> {
        let destination = Destination::of(State(session), &self.time, Some(key), [])?;
        self.update(session, blob, destination, occasion).map(drop)
    }

    /// Examines the blob of a version of `key`.
    pub(crate) fn note_version(
        &mut self,
        session: &mut StoreSession,
        key: &Key,
        blob: BlobId,
        occasion: Occasion,
    ) -> Result<(), StateError> {
        let Some(destination) = Destination::of(State(session), &self.time, None, [key])? else { return Ok(()) };
        self.update(session, blob, Some(destination), occasion).map(drop)
    }

    /// Puts `blob` into the queue that suits its `destination`, or into none. Returns true if a review has found it in
    /// the right queue of misplaced blobs, and has therefore left its record unchanged.
    pub(crate) fn update(
        &mut self,
        session: &mut StoreSession,
        blob: BlobId,
        destination: Option<Destination>,
        occasion: Occasion,
    ) -> Result<bool, StateError> {
        let (old, is_review) = (State(session).queued_move(blob)?, occasion == Occasion::Reviewed);
        if !is_review && old.as_ref().is_some_and(|(_, old)| old.is_only) && !destination.is_some_and(|it| it.is_only) {
            return Ok(false);
        }
        let new = destination.map(|it| wanted_record(session, blob, &it, occasion)).transpose()?.flatten();
        if let Some((record, old)) = old {
            if is_review && old.queue() != TIMERS && new.is_some_and(|(new, _)| new == old) {
                return Ok(true);
            }
            self.edit.remove(session, old.queue(), &record);
        }
        if let Some((new, delay)) = new {
            let file =
                wire::QueuedFile { key: blob.to_string(), event: QueueEvent::Created.into(), ..Default::default() };
            let due_ms = self.time.deadline_after(delay).run_ms.min(NEVER - 1);
            self.edit.insert(session, new.queue(), FileRecord { due_ms, file, moving: Some(new), follows: 0 });
        }
        Ok(false)
    }

    /// Sets a queued blob aside because of its lock, or makes one due that was set aside.
    pub(crate) fn set_locked(
        &mut self,
        session: &mut StoreSession,
        blob: BlobId,
        is_locked: bool,
    ) -> Result<(), StateError> {
        if let Some((record, moving)) = State(session).queued_move(blob)?
            && is_locked != (record.due_ms == NEVER)
        {
            self.edit.remove(session, moving.queue(), &record);
            let due_ms = if is_locked { NEVER } else { self.time.deadline_after(Duration::ZERO).run_ms };
            let file = wire::QueuedFile { failures: 0, error: String::new(), ..record.file };
            self.edit.insert(session, moving.queue(), FileRecord { due_ms, file, ..record });
        }
        Ok(())
    }

    /// Passes the place of `old` in the queues to its recoding `new`, and counts the move if that has completed one.
    pub(crate) fn replace(
        &mut self,
        session: &mut StoreSession,
        (old, new): (BlobId, BlobId),
        destination: Option<Destination>,
    ) -> Result<(), StateError> {
        let waited = State(session).queued_move(old)?.map(|(_, moving)| moving).filter(|it| it.queue() != TIMERS);
        self.update(session, old, None, Occasion::Reviewed)?;
        self.update(session, new, destination, Occasion::Reviewed)?;
        if let Some(waited) = waited
            && State(session).queued_move(new)?.is_none_or(|(_, moving)| moving.queue() == TIMERS)
        {
            self.edit.add(waited.queue(), QueueCounter::MovedFiles, 1);
            self.edit.add(waited.queue(), QueueCounter::MovedBytes, saturated(waited.bytes));
        }
        Ok(())
    }

    /// Writes the changes of the counters.
    pub(crate) fn finish(self, session: &mut StoreSession) {
        self.edit.finish(session);
    }
}

/// Returns the record that `blob` needs, and the time until it is due.
fn wanted_record(
    session: &StoreSession,
    blob: BlobId,
    destination: &Destination,
    occasion: Occasion,
) -> Result<Option<(MoveRecord, Duration)>, StateError> {
    // A condition on each segment would enlarge the command, and let repairs delay it. No segment changes its pool.
    let (view, own) = (State(session.view()), State(session));
    let state = if occasion != Occasion::Reviewed && view.exists(&keys::blob(blob))? { view } else { own };
    let Some(record) = unless_damaged(state.blob(blob))?.flatten().map(|found| found.record) else { return Ok(None) };
    let is_examined = record.pages.len() <= EXAMINED_PAGES_LIMIT || occasion == Occasion::Reviewed;
    // A damaged record must not fail a client's command. The worker reports it.
    let extents = if is_examined { unless_damaged(record.extents(&state))? } else { None };
    let data_bytes = |extents: &Vec<Extent>| extents.iter().filter(|it| !it.is_hole()).map(|it| it.length_bytes).sum();
    let bytes = extents.as_ref().map_or(record.blob.size_bytes, data_bytes);
    let record_in = |queue: QueueId| MoveRecord { queue: queue.0, bytes, is_only: destination.is_only };
    let delay = match occasion {
        Occasion::Written => SETTLE_TIME,
        Occasion::Modified => QUEUE_DELAY_LIMIT.min(SETTLE_TIME + Duration::from_secs(bytes / SETTLE_BYTES_PER_SECOND)),
        Occasion::Found | Occasion::Reviewed => Duration::ZERO,
    };
    let Some(extents) = extents else {
        return Ok(Some((record_in(if delay.is_zero() { destination.queue } else { TIMERS }), delay)));
    };
    let pool_of = |id| {
        let found = if let Some(found) = view.segment(id)? { Some(found) } else { own.segment(id)? };
        view.pool_of(&found.ok_or_else(|| damaged(&keys::segment(id), &"the segment is missing"))?.record)
    };
    let pools: Result<Vec<Option<Pool>>, _> = Extent::segments_of(&extents).into_iter().map(pool_of).collect();
    Ok(match unless_damaged(pools)? {
        Some(pools) if pools.iter().all(|pool| destination.accepts(*pool)) => {
            let must_leave = pools.iter().flatten().any(|pool| !pool.is_default());
            destination.stay.filter(|_| must_leave).map(|stay| (record_in(TIMERS), stay))
        }
        _ => Some((record_in(destination.queue), delay)),
    })
}

impl State<'_> {
    pub(crate) fn queued_move(&self, blob: BlobId) -> Result<Option<(FileRecord, MoveRecord)>, StateError> {
        let found = self.queued_file(QueueId::INTERNAL, &blob.to_string(), 0)?;
        Ok(found.and_then(|record| record.moving.map(|moving| (record, moving))))
    }

    /// Returns the figures of each internal queue that has counters.
    pub(crate) fn move_counts(&self) -> Result<BTreeMap<QueueId, wire::Misplaced>, StateError> {
        let mut counts = BTreeMap::<QueueId, wire::Misplaced>::new();
        for (at, value) in self.0.scan(keys::MOVE_COUNTERS, &keys::end_of(keys::MOVE_COUNTERS), usize::MAX)? {
            let parsed = at.split_last().and_then(|(counter, queue)| {
                Some((QueueId(keys::parse_number(keys::QUEUE_COUNTERS, queue)?), *counter))
            });
            let (queue, counter) = parsed.ok_or_else(|| damaged(&at, &"the record's key names no counter"))?;
            let (sum, amount) = (counts.entry(queue).or_default(), decode_counter(Some(&value)).max(0).unsigned_abs());
            for (field, counted) in [
                (&mut sum.files, &[QueueCounter::Waiting, QueueCounter::Failed][..]),
                (&mut sum.bytes, &[QueueCounter::Bytes]),
                (&mut sum.locked_files, &[QueueCounter::Failed]),
                (&mut sum.failed_files, &[QueueCounter::Retried]),
                (&mut sum.moved_files, &[QueueCounter::MovedFiles]),
                (&mut sum.moved_bytes, &[QueueCounter::MovedBytes]),
            ] {
                *field += if counted.iter().any(|it| *it as u8 == counter) { amount } else { 0 };
            }
        }
        Ok(counts)
    }
}
