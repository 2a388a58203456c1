//! Adds the changed files of a command to the queues that select them.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use cairn_proto::ids::{BlobId, SessionId};
use cairn_proto::records::{BlobState, DELIMITER, Key, KeyEntry, NotificationRule, StampedEntry, UploadKey, bucket_of};
use cairn_proto::wire::{self, QueueEvent};

use super::{KeyChanges, KeyUpdate};
use crate::metadata::blobs::cached_pattern;
use crate::state::failure::{Failure, StateError};
use crate::state::key_rules::KeyRules;
use crate::state::objects::{VersionEdit, VersionEvent};
use crate::state::queues::{FileRecord, QueueCounter, QueueEdit, QueueId, QueueRecord, held_by};
use crate::state::{State, damaged, keys};
use crate::store::StoreSession;

/// Upper bound on the store key of a queued file, apart from the file's key.
const CONDITION_OVERHEAD_BYTES: usize = 24;

/// The last change of a key or an object version in a command.
#[derive(Debug, Clone, Copy)]
pub(super) struct FileChange {
    event: QueueEvent,
    entry: Option<StampedEntry>,
    /// The blob that the key had before.
    replaced: Option<BlobId>,
    /// True for the change of a key whose versions have changes of their own.
    has_versions: bool,
    /// True for the removal of a version that the next one replaces, as in an append.
    is_superseded: bool,
}

/// Returns whether queues take the file of an entry. They ignore directories, uploads, links and special files.
pub(crate) fn is_queueable(key: &str, entry: Option<&StampedEntry>) -> bool {
    entry.is_none_or(|entry| entry.entry.attributes.is_regular())
        && !key.ends_with(DELIMITER)
        && UploadKey::parse(key).is_none()
}

/// The rules of the buckets that a command has read, by marker.
type BucketRules = BTreeMap<String, Vec<NotificationRule>>;

impl KeyChanges {
    /// Notes the changes among `updates` and `edits` that a queue may select.
    pub(super) fn note_for_queues(&mut self, updates: &[KeyUpdate<'_>], edits: &[VersionEdit]) {
        if !self.rules.has_queues() {
            return;
        }
        for &KeyUpdate { key, old, new } in updates {
            let [old, new] = [old, new].map(|entry| entry.filter(|entry| is_queueable(key.as_str(), Some(entry))));
            let [replaced, blob] = [old, new].map(|entry| entry.map(|entry| entry.entry.blob));
            if replaced != blob {
                let event = if new.is_some() { QueueEvent::Created } else { QueueEvent::Removed };
                let has_versions = edits.iter().any(|edit| edit.key() == key);
                let change = FileChange { event, entry: new, replaced, has_versions, is_superseded: false };
                self.file_changes.insert((key.clone(), 0), change);
            }
        }
        for edit in edits.iter().filter(|edit| self.rules.may_have_webhooks(edit.key().as_str())) {
            // A null version comes after the one that it replaces, so its change takes that one's place.
            for (version, event) in edit.events() {
                let is_superseded = event == VersionEvent::Replaced;
                let (event, entry) = match (event, version.entry) {
                    (VersionEvent::Added, Some(entry)) => (QueueEvent::Created, Some(entry)),
                    (VersionEvent::Added, None) => (QueueEvent::DeleteMarker, None),
                    (VersionEvent::Destroyed | VersionEvent::Replaced, _) => (QueueEvent::Removed, None),
                };
                if is_queueable(edit.key().as_str(), version.entry.as_ref()) {
                    let change = FileChange { event, entry, replaced: None, has_versions: false, is_superseded };
                    self.file_changes.insert((edit.key().clone(), version.version_id().to_wire()), change);
                }
            }
        }
    }

    /// Returns the session other than the sender that holds `old`, if `change` is of the same file.
    fn other_writer(&self, old: &FileRecord, change: &FileChange) -> Option<SessionId> {
        let held = old.file.entry.clone().and_then(|entry| KeyEntry::try_from(entry).ok());
        let is_same = held.zip(change.entry).is_some_and(|(held, new)| held.file == new.entry.file);
        old.writer().filter(|writer| is_same && self.client != Some(*writer))
    }

    /// Makes the commit of `blob` under `key` wait in its queues until `writer` closes the file. Returns false if no queue
    /// selects it.
    pub(in crate::metadata::blobs) fn hold_in_queues(
        &mut self,
        session: &mut StoreSession,
        (key, blob): (&Key, BlobId),
        writer: SessionId,
    ) -> Result<bool, StateError> {
        let Some(change) = self.file_changes.get(&(key.clone(), 0)) else { return Ok(false) };
        let queues = queues_over(&State(session.view()), &self.rules, (key, 0), change, &mut BucketRules::new())?;
        if queues.iter().all(|(_, rule)| rule.is_none()) {
            return Ok(false);
        }
        self.open_blob = Some((blob, writer));
        if !State(session.view()).exists(&keys::queue_writer(writer))? {
            session.put(keys::queue_writer(writer), Vec::new());
        }
        Ok(true)
    }

    /// Returns the blobs of the noted changes whose writers still have them open. Those stay held through a rename.
    fn open_blobs(
        &self,
        session: &StoreSession,
        buckets: &mut BucketRules,
    ) -> Result<BTreeMap<BlobId, SessionId>, StateError> {
        let mut open: BTreeMap<_, _> = self.open_blob.into_iter().collect();
        for ((key, version_id), change) in &self.file_changes {
            let is_moved = |blob: &BlobId| self.blobs.get(blob).is_none_or(|it| it.blob.state == BlobState::Live);
            let Some(blob) = change.replaced.filter(is_moved) else { continue };
            for (queue, _) in queues_over(&State(session.view()), &self.rules, (key, *version_id), change, buckets)? {
                let old = State(session).queued_file(queue.id(), key.as_str(), *version_id)?;
                open.extend(old.and_then(|old| old.writer()).map(|writer| (blob, writer)));
            }
        }
        Ok(open)
    }

    /// Writes the noted changes to their queues.
    pub(super) fn record_in_queues(&mut self, session: &mut StoreSession) -> Result<(), Failure> {
        let (mut edit, mut buckets) = (QueueEdit::default(), BucketRules::new());
        let open_blobs = self.open_blobs(session, &mut buckets)?;
        // The version of the waiting removal that the next version of a key follows.
        let mut removals: BTreeMap<(QueueId, Key), u64> = BTreeMap::new();
        for ((key, version_id), change) in std::mem::take(&mut self.file_changes) {
            self.check_size(session)?;
            let queues = queues_over(&State(session.view()), &self.rules, (&key, version_id), &change, &mut buckets)?;
            let blob = change.entry.filter(|_| !queues.is_empty()).map(|entry| State(session).blob(entry.entry.blob));
            let blob = blob.transpose()?.flatten().map(|found| found.record);
            // A client of 0.7.0 may recode a file by overwriting it.
            if blob.as_ref().zip(change.replaced).is_some_and(|(new, old)| new.recoded_from.contains(&old)) {
                continue;
            }
            let signal = blob.map_or(0, |record| record.blob.writer_killed_by_signal);
            let writer = change.entry.filter(|_| version_id == 0).and_then(|it| open_blobs.get(&it.entry.blob));
            for (queue, rule) in queues {
                self.needs_large_limit = true;
                let mut writer = writer.copied();
                if let Some(old) = State(session).queued_file(queue.id(), key.as_str(), version_id)? {
                    writer = writer.or(self.other_writer(&old, &change));
                    edit.remove(session, queue.id(), &old);
                    // A log would otherwise add a removal with each append, faster than they can be sent.
                    if change.is_superseded && is_unsent(&State(session), queue.id(), &old)? {
                        removals.insert((queue.id(), key.clone()), old.follows);
                        continue;
                    }
                }
                let is_dropped = rule.is_some()
                    && change.event != QueueEvent::Created
                    && edit.is_full_of_removals(&State(session.view()), queue.id())?;
                edit.add(queue.id(), QueueCounter::Dropped, is_dropped.into());
                let Some(rule) = rule.filter(|_| !is_dropped) else {
                    self.condition_bytes += CONDITION_OVERHEAD_BYTES + key.as_str().len();
                    continue;
                };
                let file = wire::QueuedFile {
                    key: key.to_string(),
                    version_id,
                    event: change.event.into(),
                    at_ms: self.now_ms,
                    entry: change.entry.map(Into::into),
                    rule,
                    ..Default::default()
                };
                let due_ms = writer.map_or(self.arrival.run_ms + queue.definition.settle_ms, held_by);
                let follows = removals.remove(&(queue.id(), key.clone())).unwrap_or_default();
                if change.is_superseded {
                    removals.insert((queue.id(), key.clone()), version_id);
                }
                edit.insert(session, queue.id(), FileRecord { follows, ..FileRecord::of_change(file, due_ms, signal) });
            }
        }
        edit.finish(session);
        Ok(())
    }
}

/// Returns true if no worker can have claimed `record`, because an earlier file of its key is still waiting.
fn is_unsent(state: &State<'_>, queue: QueueId, record: &FileRecord) -> Result<bool, StateError> {
    let turn = |record: &FileRecord| (record.due_ms, record.file.version_id);
    let earlier = (record.follows != 0).then(|| state.queued_file(queue, &record.file.key, record.follows));
    Ok(earlier.transpose()?.flatten().is_some_and(|earlier| turn(&earlier) < turn(record)))
}

/// Returns whether a commit of the regular file `key` would add it to a queue.
pub(crate) fn enters_queue(state: &State<'_>, rules: &KeyRules, key: &Key) -> Result<bool, StateError> {
    Ok(!queues_of_key(state, rules, key)?.is_empty())
}

/// Returns the queues to which a commit of the regular file `key` would add it.
pub(crate) fn queues_of_key(state: &State<'_>, rules: &KeyRules, key: &Key) -> Result<Vec<QueueRecord>, StateError> {
    let change = FileChange {
        event: QueueEvent::Created,
        entry: None,
        replaced: None,
        has_versions: false,
        is_superseded: false,
    };
    let queues = queues_over(state, rules, (key, 0), &change, &mut BucketRules::new())?;
    Ok(queues.into_iter().filter_map(|(queue, rule)| rule.map(|_| queue)).collect())
}

/// Returns the queues that cover a file. Those that also select its change come with the id of the selecting rule.
fn queues_over(
    state: &State<'_>,
    key_rules: &KeyRules,
    (key, version_id): (&Key, u64),
    change: &FileChange,
    buckets: &mut BucketRules,
) -> Result<Vec<(QueueRecord, Option<String>)>, StateError> {
    let (key, mut found) = (key.as_str(), Vec::new());
    let prefixes = key_rules.queue_lengths.iter().filter_map(|length| key.get(..*length as usize));
    // A command gets the current contents, so its queue ignores the versions.
    for prefix in prefixes.filter(|_| version_id == 0) {
        for name in state.queues_at(prefix)? {
            let at = keys::named(keys::QUEUES, &name);
            let queue = state.queue(&name)?.ok_or_else(|| damaged(&at, &"the queue is missing"))?;
            if cached_pattern(&queue.definition.pattern).map_err(|error| damaged(&at, &error))?.matches(key) {
                let selects = change.event == QueueEvent::Created || queue.definition.counts_removals;
                found.push((queue, selects.then(String::new)));
            }
        }
    }
    let Some(marker) = bucket_of(key).filter(|_| !change.has_versions && key_rules.may_have_webhooks(key)) else {
        return Ok(found);
    };
    let rules = match buckets.entry(marker.to_owned()) {
        Entry::Occupied(known) => known.into_mut(),
        Entry::Vacant(unknown) => unknown.insert(state.notification_rules(marker)?),
    };
    let mut targets: BTreeMap<&str, Option<String>> = BTreeMap::new();
    for rule in rules.iter().filter(|rule| rule.covers(&key[marker.len()..])) {
        let selecting = targets.entry(&rule.target).or_default();
        if selecting.is_none() && rule.selects(change.event) {
            *selecting = Some(rule.id.clone());
        }
    }
    for (target, rule) in targets {
        found.extend(state.queue(&wire::Queue::for_webhook(target).name)?.map(|queue| (queue, rule)));
    }
    Ok(found)
}
