//! The only way in which the records of versions change. It enforces their locks.

use std::collections::BTreeMap;

use cairn_proto::ids::BlobId;
use cairn_proto::records::{DELIMITER, Key, StampedEntry, Usage, UserAttributes, VersioningMode};
use cairn_proto::{Refusal, wire};

use super::properties::properties;
use super::version::DateSpan;
use super::{ObjectHead, ObjectVersion};
use crate::state::cluster_clock::{ClusterTime, Moment};
use crate::state::failure::{Failure, StateError};
use crate::state::{State, damaged, encode, keys};
use crate::store::StoreSession;

/// The id of the record for an object that is older than its bucket's versioning. All other ids are higher.
pub(crate) const FIRST_ID: u64 = 1;
/// More than the versions that one command can add to a key. So no id returns after the key has lost its head.
const IDS_PER_INDEX: u64 = 1024;

/// The states of a record before and after an edit.
#[derive(Debug, Default)]
struct RecordChange {
    before: Option<ObjectVersion>,
    after: Option<ObjectVersion>,
}

/// What an edit has done to a version, other than changing its attributes, lock or layout.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum VersionEvent {
    /// The version is new, or its contents are current again.
    Added,
    Destroyed,
    /// A new version has taken the place of this one, which was added only once.
    Replaced,
}

/// Changes to the versions of one key that are not written yet. `KeyChanges` writes them with the key's entry.
#[derive(Debug)]
pub(crate) struct VersionEdit {
    key: Key,
    head: ObjectHead,
    /// The records that were read or changed, by id. The latest is always among them.
    records: BTreeMap<u64, RecordChange>,
    /// The object from before its bucket's versioning, if this edit gives it its record.
    unrecorded: Option<ObjectVersion>,
    now: ClusterTime,
    moment: Moment,
}

impl VersionEdit {
    /// Begins an edit on a store session, before the key's entry changes. An object without a record gets one.
    pub(crate) fn open(state: &State<'_>, key: &Key, now: ClusterTime, moment: Moment) -> Result<Self, StateError> {
        let head = state.object_head(key.as_str())?;
        let mut edit = Self {
            key: key.clone(),
            head: head.unwrap_or_default(),
            records: BTreeMap::new(),
            unrecorded: None,
            now,
            moment,
        };
        if head.is_some() {
            edit.record(state, edit.head.latest_id)?;
        } else if let Some(unrecorded) = state.unrecorded_version(key)? {
            edit.unrecorded = Some(unrecorded.clone());
            edit.insert(ObjectVersion { id: FIRST_ID, ..unrecorded });
        }
        Ok(edit)
    }

    pub(crate) fn key(&self) -> &Key {
        &self.key
    }

    pub(crate) fn latest(&self) -> Option<&ObjectVersion> {
        self.records.get(&self.head.latest_id)?.after.as_ref()
    }

    fn latest_mut(&mut self) -> Option<&mut ObjectVersion> {
        self.records.get_mut(&self.head.latest_id)?.after.as_mut()
    }

    /// Returns the place of the record with `id`, which is `None` if there is no such record.
    fn slot(&mut self, state: &State<'_>, id: u64) -> Result<&mut Option<ObjectVersion>, StateError> {
        let stored = if self.records.contains_key(&id) { None } else { state.object_version(self.key.as_str(), id)? };
        Ok(&mut self.records.entry(id).or_insert_with(|| RecordChange { before: stored.clone(), after: stored }).after)
    }

    /// Returns the record of a version that must exist. With id 0, that is the record which [`Self::open`] has added.
    fn record(&mut self, state: &State<'_>, id: u64) -> Result<&mut ObjectVersion, StateError> {
        let at = keys::object_version(self.key.as_str(), id);
        let found = self.slot(state, id.max(FIRST_ID))?.as_mut();
        Ok(found.ok_or_else(|| damaged(&at, &"the version's record is missing"))?)
    }

    fn null_id(&mut self, state: &State<'_>) -> Result<Option<u64>, StateError> {
        Ok(self.slot(state, self.head.null_id)?.as_ref().filter(|found| found.is_null).map(|found| found.id))
    }

    /// Adds a version whose id has no record.
    fn insert(&mut self, mut version: ObjectVersion) {
        let (id, now) = (version.id, (Some(self.moment), Some(self.now.date_ms)));
        if id < self.head.latest_id {
            (version.superseded, version.superseded_at_ms) = now;
        } else if let Some(latest) = self.latest_mut() {
            (latest.superseded, latest.superseded_at_ms) = now;
        }
        if self.head.last_id == 0 {
            self.head.first_ms = version.created_at_ms;
        }
        let null_id = if version.is_null { id } else { self.head.null_id };
        let (last_id, latest_id) = (self.head.last_id.max(id), self.head.latest_id.max(id));
        self.head = ObjectHead { last_id, latest_id, null_id, ..self.head };
        self.records.entry(id).or_default().after = Some(version);
    }

    /// Drops a record, or fails if it is locked. No other function drops one. If it was the latest, the caller must
    /// insert or choose its successor.
    fn drop_record(&mut self, state: &State<'_>, id: u64, bypasses_governance: bool) -> Result<ObjectVersion, Failure> {
        let version = self.record(state, id)?.clone();
        version.lock.check(&self.key, &self.now, bypasses_governance)?;
        *self.slot(state, version.id)? = None;
        Ok(version)
    }

    fn new_version(&self, entry: Option<StampedEntry>, user_attributes: &UserAttributes) -> ObjectVersion {
        ObjectVersion {
            user_attributes: user_attributes.clone(),
            created_at_ms: self.now.date_ms,
            arrival: Some(self.moment),
            ..ObjectVersion::unrecorded(self.key.clone(), entry)
        }
    }

    /// Returns the id for a new latest version.
    pub(crate) fn next_id(&self, state: &State<'_>) -> u64 {
        (self.head.last_id + 1).max(self.head.base_id + state.0.applied_index() * IDS_PER_INDEX)
    }

    /// Adds a new latest version, or a delete marker if there is no `entry`. While versioning is suspended, it replaces
    /// the null version.
    pub(crate) fn push(
        &mut self,
        state: &State<'_>,
        entry: Option<StampedEntry>,
        user_attributes: &UserAttributes,
        lock: &wire::ObjectLock,
    ) -> Result<(), Failure> {
        let is_null = state.versioning_of(self.key.as_str())? == Some(VersioningMode::Suspended);
        if is_null && let Some(id) = self.null_id(state)? {
            self.drop_record(state, id, false)?;
        }
        let id = self.next_id(state);
        let mut version = ObjectVersion { id, is_null, ..self.new_version(entry, user_attributes) };
        if entry.is_some() {
            version.lock = state.lock_of_new_version(self.key.as_str(), lock, &self.now)?;
        }
        self.insert(version);
        Ok(())
    }

    /// Like [`Self::push`], for contents that extend the latest version and may replace it.
    pub(crate) fn append(
        &mut self,
        state: &State<'_>,
        entry: StampedEntry,
        user_attributes: &UserAttributes,
        lock: &wire::ObjectLock,
    ) -> Result<(), Failure> {
        if self.latest().map_or(Ok(false), |old| old.is_replaced_by_append(state, &self.now))? {
            self.drop_record(state, self.head.latest_id, false)?;
        }
        self.push(state, Some(entry), user_attributes, lock)
    }

    /// Gives the latest version other data with the same contents. The masters cannot verify that either, so it fails if
    /// the version is locked.
    pub(crate) fn recode(
        &mut self,
        state: &State<'_>,
        entry: StampedEntry,
        user_attributes: &UserAttributes,
    ) -> Result<(), Failure> {
        let old = self.drop_record(state, self.head.latest_id, false)?;
        self.insert(ObjectVersion { entry: Some(entry), user_attributes: user_attributes.clone(), ..old });
        Ok(())
    }

    /// Adds a version from a backup. Fails with `KeyExists` if the key has it already, or if it would not have the
    /// position that `import` expects.
    pub(crate) fn import(
        &mut self,
        state: &State<'_>,
        import: &wire::VersionImport,
        entry: Option<StampedEntry>,
        user_attributes: &UserAttributes,
        lock: &wire::ObjectLock,
    ) -> Result<(), Failure> {
        let &wire::VersionImport { number, is_null, created_at_ms, is_latest, .. } = import;
        let exists = Refusal::KeyExists { key: self.key.to_string() };
        let id = self.null_id(state)?.filter(|_| is_null).unwrap_or(number);
        if is_latest != (id >= self.head.latest_id) {
            return Err(exists.into());
        }
        if let Some(found) = self.slot(state, id)? {
            if found.is_null != is_null || found.entry.is_none_or(|old| old.entry.blob.to_wire() != import.replaces) {
                return Err(exists.into());
            }
            self.drop_record(state, id, false)?;
        }
        let lock = state.requested_lock(self.key.as_str(), lock, &self.now)?;
        if id > self.next_id(state) {
            // The odd distance avoids the ids that the backup's cluster issues next.
            self.head.base_id = id + 1;
        }
        let (imported_at_ms, new) = (Some(self.now.date_ms), self.new_version(entry, user_attributes));
        self.insert(ObjectVersion { id, is_null, created_at_ms, lock, imported_at_ms, ..new });
        Ok(())
    }

    /// Destroys a version. If it was the latest, the next one becomes the latest.
    pub(crate) fn destroy(&mut self, state: &State<'_>, id: u64, bypasses_governance: bool) -> Result<(), Failure> {
        let dropped = self.drop_record(state, id, bypasses_governance)?;
        if dropped.is_latest() {
            self.head.latest_id = 0;
            if let Some(next) = state.object_versions(self.key.as_str(), dropped.id - 1, 1)?.pop() {
                self.head.latest_id = next.id;
                let (until_ms, latest) = (self.now.date_ms, self.record(state, next.id)?);
                let since_ms = latest.covered.map(|earlier| earlier.since_ms).or(latest.superseded_at_ms);
                latest.covered = Some(DateSpan { since_ms: since_ms.unwrap_or(dropped.created_at_ms), until_ms });
                (latest.superseded, latest.superseded_at_ms) = (None, None);
            }
        }
        Ok(())
    }

    /// Points the latest version at a blob that this master has made from the extents of its present one.
    pub(crate) fn move_to_copy(&mut self, entry: StampedEntry, user_attributes: &UserAttributes) {
        if let Some(latest) = self.latest_mut() {
            latest.entry = Some(entry);
            latest.user_attributes.clone_from(user_attributes);
        }
    }

    /// Changes the attributes of a version. A lock protects those without which S3 clients may be unable to read it.
    pub(crate) fn set_attributes(
        &mut self,
        state: &State<'_>,
        id: u64,
        entry: StampedEntry,
        user_attributes: &UserAttributes,
    ) -> Result<(), Failure> {
        let mut old = self.record(state, id)?.clone();
        let Some(former) = old.entry.filter(|old| old.entry.blob == entry.entry.blob) else {
            return Err(Failure::State(damaged(&old.store_key(), &"the version differs from its key").into()));
        };
        let (before, after) = (former.entry.attributes, entry.entry.attributes);
        // Each change in a directory sets its time.
        let is_touch = self.key.as_str().ends_with(DELIMITER)
            && (before.mode, before.uid, before.gid) == (after.mode, after.uid, after.gid);
        if before != after && !is_touch {
            old.former_attributes.push(before, self.now.date_ms);
        }
        if old.user_attributes != *user_attributes {
            old.former_attributes.user_attributes_ms = self.now.date_ms;
        }
        if entry.etag.is_some() && properties(&old.user_attributes).ne(properties(user_attributes)) {
            old.lock.check(&self.key, &self.now, false)?;
        }
        *self.record(state, id)? =
            ObjectVersion { entry: Some(entry), user_attributes: user_attributes.clone(), ..old };
        Ok(())
    }

    /// Sets or removes the retention of a version. Fails if that weakens a retention which still binds the sender.
    pub(crate) fn set_retention(
        &mut self,
        state: &State<'_>,
        id: u64,
        retention: Option<wire::Retention>,
        bypasses_governance: bool,
    ) -> Result<(), Failure> {
        let old = self.record(state, id)?.lock;
        let new = old.with_retention(&self.key, retention, &self.now, bypasses_governance)?;
        self.record(state, id)?.lock = new;
        Ok(())
    }

    pub(crate) fn set_legal_hold(&mut self, state: &State<'_>, id: u64, is_held: bool) -> Result<(), StateError> {
        self.record(state, id)?.lock.legal_hold = Some(is_held);
        Ok(())
    }

    /// Returns the change in the usage of the key's noncurrent versions.
    pub(crate) fn usage(&self) -> Usage {
        let of = |version: Option<&ObjectVersion>| version.map_or_default(ObjectVersion::usage);
        let changes = self.records.values().map(|one| of(one.after.as_ref()).minus(of(one.before.as_ref())));
        changes.fold(Usage::default(), Usage::plus)
    }

    /// Returns the blobs that gain or lose a version, each with 1 or -1.
    pub(crate) fn blob_changes(&self) -> impl Iterator<Item = (BlobId, i64)> {
        let blobs = |one: &RecordChange| [&one.before, &one.after].map(|it| Some(it.as_ref()?.entry?.entry.blob));
        let changed = self.records.values().map(blobs).filter(|[before, after]| before != after);
        changed.flat_map(|[before, after]| [before.zip(Some(-1)), after.zip(Some(1))]).flatten()
    }

    /// Returns the versions that the edit adds or drops, in order of their ids.
    pub(crate) fn events(&self) -> impl Iterator<Item = (&ObjectVersion, VersionEvent)> {
        let states = || {
            self.records.iter().map(|(id, one)| {
                (one.before.as_ref().or(self.unrecorded.as_ref().filter(|_| *id == FIRST_ID)), one.after.as_ref())
            })
        };
        let adds = states().any(|(before, after)| before.is_none() && after.is_some());
        states().filter_map(move |states| match states {
            (Some(old), None) if adds && old.covered.is_none() => Some((old, VersionEvent::Replaced)),
            (Some(old), None) => Some((old, VersionEvent::Destroyed)),
            (Some(old), Some(new)) if !old.is_latest() && new.is_latest() && new.entry.is_some() => {
                Some((new, VersionEvent::Added))
            }
            (None, Some(new)) => Some((new, VersionEvent::Added)),
            _ => None,
        })
    }

    /// Writes the records. The caller applies [`Self::blob_changes`] and [`Self::usage`].
    pub(crate) fn write(&self, session: &mut StoreSession) {
        for (id, change) in self.records.iter().filter(|(_, change)| change.before != change.after) {
            let at = keys::object_version(self.key.as_str(), *id);
            match &change.after {
                Some(version) => session.put(at, version.encode()),
                None => session.delete(at),
            }
        }
        let at = keys::named(keys::OBJECT_HEADS, self.key.as_str());
        if self.head.latest_id == 0 { session.delete(at) } else { session.put(at, encode(&self.head)) }
    }
}
