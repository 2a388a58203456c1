//! The only way in which a command changes the entries of keys. It keeps the blobs' states, the file index, the
//! history, the versions of objects, the unfinished versions, the queues and the usage of quotas consistent with those
//! entries.

mod history;
mod moves;
mod name_events;
mod objects;
mod queues;
mod recoding;
mod unfinished;

use std::cell::OnceCell;
use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use cairn_proto::ids::{BlobId, SessionId};
use cairn_proto::records::{BlobState, Key, KeyEntry, StampedEntry, UploadKey, Usage, UserAttributes};
use cairn_proto::{Origin, Refusal, wire};

use self::moves::BlobChange;
use self::name_events::NameEvent;
pub(crate) use self::name_events::skip_if_damaged;
use self::queues::FileChange;
pub(crate) use self::queues::{enters_queue, is_queueable, queues_of_key};
use self::unfinished::UnfinishedChanges;
pub(super) use self::unfinished::{VERSIONS_PER_KEY_LIMIT, private_parents};
use super::user_attributes::inherited_user_attributes;
use crate::clock::WallClock;
use crate::metadata::access::{RemovalCause, RemovedBlob};
use crate::state::blob_record::BlobRecord;
use crate::state::buckets::end_settings;
use crate::state::cluster_clock::{ARRIVAL_LIMIT_BYTES, ClusterClock, ClusterTime, Moment, arrival_at, with_arrival};
use crate::state::failure::{Failure, StateError};
use crate::state::file_index::put_key_of_file;
use crate::state::history::backdated;
use crate::state::key_rules::KeyRules;
use crate::state::objects::VersionEdit;
use crate::state::pending_rename::PendingRename;
use crate::state::quota::add_usage;
use crate::state::records::DeletedRecord;
use crate::state::uploads::UploadAccount;
use crate::state::{State, damaged, encode, keys};
use crate::store::{PREFIX_COMMAND_LIMIT_BYTES, StoreSession};

/// Upper bound on what the file index adds for one file, apart from its key: a store key and a field of the blob.
const INDEX_OVERHEAD_BYTES: usize = 25;

/// A change of one key's entry. `None` means that the key does not exist.
#[derive(Debug, Clone, Copy)]
pub(crate) struct KeyUpdate<'a> {
    pub key: &'a Key,
    /// The entry that the caller has read from the session.
    pub old: Option<StampedEntry>,
    pub new: Option<StampedEntry>,
}

/// The entries of a key before and after the whole command. The history records no state in between.
#[derive(Debug, Clone, Copy)]
struct NetChange {
    before: Option<StampedEntry>,
    after: Option<StampedEntry>,
}

/// The extent to which a command may exceed quotas.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum QuotaExcess {
    Never,
    Overdraft,
    Unlimited,
}

/// The changes of keys in one command.
#[derive(Debug)]
pub(crate) struct KeyChanges {
    clock: Arc<ClusterClock>,
    /// The reading of the clock, once a version has needed it.
    time: OnceCell<ClusterTime>,
    now_ms: u64,
    arrival: Moment,
    client: Option<SessionId>,
    origin: Option<Origin>,
    /// The origin of the next updates, if it is not that of the request.
    other_origin: Option<Origin>,
    /// The keys that were last changed with such an origin.
    other_origins: BTreeMap<Key, Origin>,
    rules: KeyRules,
    /// The changes for the history, which omits the keys of uploads.
    changed: BTreeMap<Key, NetChange>,
    /// The blobs that are deleted, or may gain or lose a version.
    blobs: BTreeMap<BlobId, BlobRecord>,
    /// The affected quotas by prefix, each with the change of its usage.
    quotas: BTreeMap<String, (wire::Quota, Usage)>,
    removals: Vec<RemovedBlob>,
    quota_excess: QuotaExcess,
    /// The blob whose writer still has its file open, and that writer's session.
    open_blob: Option<(BlobId, SessionId)>,
    /// The changes that queues may select, by key and version id.
    file_changes: BTreeMap<(Key, u64), FileChange>,
    /// The changes that may leave a blob outside its pool.
    blob_changes: BTreeMap<BlobId, BlobChange>,
    /// The changes that unfinished versions follow, in their order.
    name_events: Vec<NameEvent>,
    unfinished: UnfinishedChanges,
    /// The keys whose refused or former unfinished versions the timeline must list.
    listed: BTreeSet<Key>,
    /// Whether the command writes records that clients omit when they size their batches.
    needs_large_limit: bool,
    /// The size at which planning stops with [`Failure::TooLarge`].
    size_limit_bytes: usize,
    /// An upper bound on what the file index and the arrivals have written. It does not count against the limit.
    index_bytes: usize,
    /// The size of the conditions on queued files that no write includes.
    condition_bytes: usize,
    /// The rename whose keys this command must not change.
    pending_rename: Option<PendingRename>,
    /// The log index at which the changes take effect, or 0 for that of the command.
    backdated_to: u64,
}

impl KeyChanges {
    /// Runs `plan`, and adds the records that follow from its changes. Fails with [`Failure::TooLarge`] as soon as the
    /// command exceeds its limit, so the memory of a plan does not depend on the request.
    pub(crate) fn collect<R>(
        session: &mut StoreSession,
        clock: &Arc<ClusterClock>,
        plan: impl FnOnce(&mut StoreSession, &mut Self) -> Result<R, Failure>,
    ) -> Result<R, Failure> {
        let (rules, now_ms) = (KeyRules::read(&State(session))?, clock.unix_ms());
        let pending_rename = PendingRename::read(&State(session.view()))?;
        let arrival = arrival_at(&State(session.view()), now_ms)?;
        let mut changes = Self {
            clock: Arc::clone(clock),
            time: OnceCell::new(),
            now_ms,
            arrival,
            client: None,
            origin: None,
            other_origin: None,
            other_origins: BTreeMap::new(),
            rules,
            changed: BTreeMap::new(),
            blobs: BTreeMap::new(),
            quotas: BTreeMap::new(),
            removals: Vec::new(),
            quota_excess: QuotaExcess::Never,
            open_blob: None,
            file_changes: BTreeMap::new(),
            blob_changes: BTreeMap::new(),
            name_events: Vec::new(),
            unfinished: UnfinishedChanges::default(),
            listed: BTreeSet::new(),
            needs_large_limit: false,
            size_limit_bytes: PREFIX_COMMAND_LIMIT_BYTES,
            index_bytes: 0,
            condition_bytes: 0,
            pending_rename,
            backdated_to: 0,
        };
        let result = plan(session, &mut changes)?;
        changes.finish(session)?;
        Ok(result)
    }

    /// Names the client that sent the changes, and the origin that it claims, for the timeline.
    pub(crate) fn set_client(&mut self, client: SessionId, origin: Option<Origin>) {
        (self.client, self.origin) = (Some(client), origin);
    }

    /// Gives the following updates of a batch another origin, or with `None` that of the request.
    pub(super) fn set_other_origin(&mut self, origin: Option<Origin>) {
        self.other_origin = origin;
    }

    /// Lets the following changes exceed the quotas. Their usage is still counted.
    pub(crate) fn ignore_quota_limits(&mut self) {
        self.quota_excess = QuotaExcess::Unlimited;
    }

    /// Lets the following changes exceed the quotas by a bounded amount, because a program's writes have succeeded.
    pub(super) fn allow_overdraft(&mut self) {
        self.quota_excess = QuotaExcess::Overdraft;
    }

    /// Makes the command a batch of the pending rename. Its changes take effect with the first batch, and the caller
    /// counts their usage.
    pub(crate) fn continue_rename(&mut self) {
        self.backdated_to = self.pending_rename.take().map_or(0, |pending| pending.index);
        self.rules.quota_lengths.clear();
    }

    /// Lowers the limit of the command's size, which is otherwise the store's.
    pub(crate) fn limit_size(&mut self, bytes: usize) {
        self.size_limit_bytes = bytes;
    }

    fn check_size(&self, session: &StoreSession) -> Result<(), Failure> {
        let fits = session.written_bytes() + self.condition_bytes <= self.size_limit_bytes + self.index_bytes;
        if fits { Ok(()) } else { Err(Failure::TooLarge) }
    }

    /// Returns the blobs marked deleted so far.
    pub(crate) fn removals(&self) -> &[RemovedBlob] {
        &self.removals
    }

    /// Applies all `updates`, or fails and changes nothing. A blob that loses its key is marked deleted, for `cause`.
    ///
    /// A new entry with `has_user_attributes` gets the extended attributes of the old entry in `updates` that has the
    /// same blob, or else of its own key. So both ends of a rename must be in one call.
    pub(crate) fn apply(
        &mut self,
        session: &mut StoreSession,
        updates: &[KeyUpdate<'_>],
        cause: RemovalCause,
    ) -> Result<(), Failure> {
        let user_attributes = inherited_user_attributes(&State(session), updates)?;
        self.apply_with_user_attributes(session, updates, &user_attributes, cause)
    }

    /// Works like [`KeyChanges::apply`], with the extended attributes of each update's new entry.
    pub(super) fn apply_with_user_attributes(
        &mut self,
        session: &mut StoreSession,
        updates: &[KeyUpdate<'_>],
        user_attributes: &[UserAttributes],
        cause: RemovalCause,
    ) -> Result<(), Failure> {
        let mut edits = Vec::new();
        for (update, user_attributes) in updates.iter().zip(user_attributes) {
            edits.extend(self.edit_for_update(session, update, user_attributes)?);
        }
        self.apply_with_edits(session, updates, user_attributes, &edits, cause)
    }

    /// Applies `updates` together with the `edits` of their versions.
    fn apply_with_edits(
        &mut self,
        session: &mut StoreSession,
        updates: &[KeyUpdate<'_>],
        user_attributes: &[UserAttributes],
        edits: &[VersionEdit],
        cause: RemovalCause,
    ) -> Result<(), Failure> {
        assert_eq!(updates.len(), user_attributes.len(), "each update has one set of attributes");
        self.check_size(session)?;
        for update in updates {
            self.check_not_renaming(update.key)?;
            self.check_bucket_may_end(session, update)?;
        }
        let mut accounts = BTreeMap::new();
        let kept: Vec<_> = edits.iter().map(|edit| (edit.key(), edit.usage())).collect();
        let usage = self.checked_usage(session, updates, &kept, &mut accounts)?;
        let keeps_key = |blob| updates.iter().any(|update| update.new.is_some_and(|new| new.entry.blob == blob));
        let keeps_file = |file| updates.iter().any(|update| update.new.is_some_and(|new| new.entry.file == file));
        let old_entries = || updates.iter().filter_map(|update| Some((update.key, update.old?.entry)));
        for (key, KeyEntry { blob, .. }) in old_entries() {
            if self.rules.keeps_history || !keeps_key(blob) {
                self.live_blob(session, key, blob)?;
            }
        }
        self.write_edits(session, edits)?;
        for (key, KeyEntry { blob, file, .. }) in old_entries().filter(|(_, old)| !keeps_key(old.blob)) {
            let at_ms = self.now_ms;
            let record = self.live_blob(session, key, blob)?;
            record.blob.state = BlobState::Deleted { index: 0, at_ms };
            record.renamed_to = (*key != record.blob.key).then(|| key.clone());
            (record.file, record.ends_file) = (file, !keeps_file(file));
            self.removals.push(RemovedBlob { key: key.clone(), blob, cause });
        }
        for (&KeyUpdate { key, old, new }, user_attributes) in updates.iter().zip(user_attributes) {
            match new {
                Some(entry) => {
                    let keeps_contents = old.is_some_and(|old| old.entry.blob == entry.entry.blob);
                    let arrival = if keeps_contents {
                        State(session).arrival(key)?
                    } else {
                        // A version that is recoded or becomes current again keeps its age.
                        let version = edits.iter().find(|edit| edit.key() == key).and_then(VersionEdit::latest);
                        version.and_then(|version| version.arrival).or(Some(self.arrival))
                    };
                    let value = with_arrival(&encode(&user_attributes.attach_to(entry.into())), arrival);
                    self.index_bytes += ARRIVAL_LIMIT_BYTES;
                    session.put(keys::key(key), backdated(value, self.backdated_to));
                }
                None => session.delete(keys::key(key)),
            }
            if let Some(old) = old {
                end_settings(session, key, &old.entry, new.map(|new| new.entry))?;
            }
            if let Some(new) = new.filter(|new| old.is_none_or(|old| old.entry.file != new.entry.file)) {
                put_key_of_file(session, new.entry.file, key);
                self.index_bytes += INDEX_OVERHEAD_BYTES + key.as_str().len();
            }
            if UploadKey::parse(key.as_str()).is_none() {
                self.changed.entry(key.clone()).or_insert(NetChange { before: old, after: new }).after = new;
                match &self.other_origin {
                    Some(origin) => self.other_origins.insert(key.clone(), origin.clone()),
                    None => self.other_origins.remove(key),
                };
            }
        }
        for (id, account) in accounts {
            account.write(session, id);
        }
        self.quotas.extend(usage);
        self.note_for_queues(updates, edits);
        self.note_for_moves(updates);
        self.note_for_unfinished(updates, cause);
        Ok(())
    }

    /// Counts a `change` of the versions of `key` in the command's usage. Fails if it adds to a quota that is then
    /// exceeded.
    pub(super) fn count_usage(&mut self, session: &StoreSession, key: &Key, change: Usage) -> Result<(), Failure> {
        let usage = self.checked_usage(session, &[], &[(key, change)], &mut BTreeMap::new())?;
        self.quotas.extend(usage);
        Ok(())
    }

    /// Fails if the pending rename covers `key`. The ledger's fence stops clients, but not jobs.
    fn check_not_renaming(&self, key: &Key) -> Result<(), Refusal> {
        let is_covered = self.pending_rename.as_ref().is_some_and(|pending| pending.covers(key.as_str()));
        if is_covered { Err(Refusal::renaming(0)) } else { Ok(()) }
    }

    /// Returns the quotas that `updates` and the changes of `versions` affect, with the command's change of usage
    /// including them. Fails if they add to a quota that is then exceeded. Adds the changed accounts of uploads to
    /// `accounts`.
    fn checked_usage<'a>(
        &self,
        session: &StoreSession,
        updates: &[KeyUpdate<'a>],
        versions: &[(&Key, Usage)],
        accounts: &mut BTreeMap<&'a str, UploadAccount>,
    ) -> Result<BTreeMap<String, (wire::Quota, Usage)>, Failure> {
        let mut affected = BTreeMap::new();
        let mut count = |key: &str, change: Usage| -> Result<(), StateError> {
            // A condition on the counters would serialize all commands under a quota. The additions enforce the limits.
            for quota in State(session.view()).quotas_over(&self.rules, key)? {
                if !State(session).counts_under(key, &quota.prefix)? {
                    continue;
                }
                let quota = self.enforced(State(session.view()), quota)?;
                let (_, sum) = affected.entry(quota.prefix.clone()).or_insert((quota, Usage::default()));
                *sum = sum.plus(change);
            }
            Ok(())
        };
        for (key, change) in versions {
            count(key.as_str(), *change)?;
        }
        for update in updates {
            let change = Usage::of(update.new.as_ref()).minus(Usage::of(update.old.as_ref()));
            count(update.key.as_str(), change)?;
            let upload_key = UploadKey::parse(update.key.as_str());
            if let Some(key @ (UploadKey::Record { id, .. } | UploadKey::Part { id })) = upload_key
                && let Some(stored) = State(session).upload_account(id)?
            {
                let account = accounts.entry(id).or_insert(stored);
                let booked = account.book(key, change);
                count(&account.object, booked)?;
            }
        }
        for (quota, change) in affected.values_mut() {
            let earlier = self.quotas.get(&quota.prefix).map_or_default(|(_, earlier)| *earlier);
            let total = earlier.plus(*change);
            let if_growing = |own: i64, total: i64| if own > 0 { total } else { 0 };
            quota.check(Usage {
                bytes: if_growing(change.bytes, total.bytes),
                keys: if_growing(change.keys, total.keys),
            })?;
            *change = total;
        }
        Ok(affected)
    }

    /// Returns `quota` with the limits that apply to this command.
    pub(super) fn enforced(&self, state: State<'_>, quota: wire::Quota) -> Result<wire::Quota, StateError> {
        let limits = match self.quota_excess {
            QuotaExcess::Never => quota.limits,
            QuotaExcess::Overdraft => state.overdraft_limits(&quota.prefix)?,
            QuotaExcess::Unlimited => None,
        };
        Ok(wire::Quota { limits, ..quota })
    }

    /// Returns the record of the blob that `key` points at.
    fn live_blob(&mut self, session: &StoreSession, key: &Key, id: BlobId) -> Result<&mut BlobRecord, StateError> {
        let record = match self.blobs.entry(id) {
            Entry::Occupied(known) => Some(known.into_mut()),
            Entry::Vacant(unknown) => {
                let live = State(session).blob(id)?.filter(|found| found.record.blob.state == BlobState::Live);
                live.map(|found| unknown.insert(found.record))
            }
        };
        let missing = || damaged(&keys::key(key), &format!("the key points at blob {id}, which is missing or deleted"));
        Ok(record.filter(|record| record.blob.state == BlobState::Live).ok_or_else(missing)?)
    }

    fn finish(mut self, session: &mut StoreSession) -> Result<(), Failure> {
        self.follow_name_events(session)?;
        if self.rules.keeps_history {
            self.record_history(session)?;
        }
        for (id, record) in &mut self.blobs {
            // A blob that loses its last object version is queued under this command's index.
            if let (false, BlobState::Deleted { index, .. }) = (record.is_retained(), &mut record.blob.state) {
                *index = 0;
            }
            session.put(keys::blob(*id), encode(&wire::Blob::from(&*record)));
        }
        let released = self.blobs.values().filter(|record| !record.is_retained());
        let released: Vec<BlobId> = released.map(|record| record.blob.id).collect();
        if !released.is_empty() {
            session.put_at_index(keys::DELETED, encode(&DeletedRecord::of(&released)));
        }
        for (quota, change) in self.quotas.values() {
            add_usage(session, quota, *change);
        }
        self.record_moved_charges(session)?;
        self.record_in_queues(session)?;
        self.record_moves(session)?;
        self.check_size(session)?;
        Ok(self.allow_large_command(session)?)
    }
}
