use std::collections::BTreeSet;
use std::ops::Range;

use bytes::Bytes;
use cairn_proto::records::{BlobState, Key, KeyEntry, StampedEntry, Usage, UserAttributes, VersionedPoint};
use cairn_proto::wire::{self, VersionEnd};

use super::Save;
use super::former_key::FormerKey;
use crate::state::blob_record::BlobRecord;
use crate::state::failure::{DamagedRecord, Failure, StateError};
use crate::state::records::DeletedRecord;
use crate::state::{State, Stored, damaged, decode, decode_deleted, decode_stamped_entry, encode, keys};
use crate::store::{StoreSession, UNCOMMITTED, View};

/// A former entry of a key, or a refused or unfinished one, which was never current. It holds one of its blob's
/// `versions`.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Version {
    pub key: Key,
    pub entry: StampedEntry,
    pub user_attributes: UserAttributes,
    /// The log index at which the entry became current.
    pub since: u64,
    /// The log index at which it ended. The command that ends it writes 0, and readers use the record's version.
    pub until: u64,
    /// The log index of the timeline record that lists it, written like `until`. The two differ only if a later batch
    /// of a rename has ended the version.
    pub listed_at: u64,
    pub ended_at_ms: u64,
    pub end: VersionEnd,
    /// Whether the blob moved to another key, so that the version has a `moved/` record.
    pub is_moved: bool,
    /// Whether the key had a public ACL.
    pub was_public: bool,
    /// The settings of the bucket that ended with this version of its marker.
    pub bucket_settings: Vec<wire::BucketSetting>,
    /// Present in an unfinished version.
    pub save: Option<Save>,
}

/// The stored form of a [`Version`]. The key and `since` are part of the store key.
#[derive(Clone, PartialEq, prost::Message)]
struct VersionRecord {
    #[prost(message, optional, tag = "1")]
    entry: Option<wire::KeyEntry>,
    #[prost(uint64, tag = "2")]
    listed_at: u64,
    #[prost(uint64, tag = "3")]
    ended_at_ms: u64,
    #[prost(enumeration = "VersionEnd", tag = "4")]
    end: i32,
    #[prost(bool, tag = "5")]
    is_moved: bool,
    #[prost(bool, tag = "6")]
    was_public: bool,
    /// The end of the span if it is before `listed_at`; otherwise 0.
    #[prost(uint64, tag = "7")]
    backdated_to: u64,
    #[prost(message, repeated, tag = "12")]
    bucket_settings: Vec<wire::BucketSetting>,
    #[prost(message, optional, tag = "20")]
    save: Option<Save>,
}

impl Version {
    /// Returns a refused or unfinished version that the current command stores.
    pub(crate) fn uncommitted(
        key: Key,
        entry: StampedEntry,
        user_attributes: UserAttributes,
        end: VersionEnd,
        now_ms: u64,
    ) -> Self {
        Self {
            key,
            entry,
            user_attributes,
            since: 0,
            until: 0,
            listed_at: 0,
            ended_at_ms: now_ms,
            end,
            is_moved: false,
            was_public: false,
            bucket_settings: Vec::new(),
            save: None,
        }
    }

    /// Decodes the record at store key `at`.
    pub(crate) fn decode(at: &[u8], stored: &Stored<Bytes>) -> Result<Self, DamagedRecord> {
        let parsed = keys::parse_version(at).or_else(|| keys::parse_uncommitted_version(at));
        let (key, since) = parsed.ok_or_else(|| damaged(at, &"the record's key names no version"))?;
        let mut record: VersionRecord = decode(at, &stored.record)?;
        let mut entry = record.entry.take().unwrap_or_default();
        let listed_at = if record.listed_at == 0 { stored.version } else { record.listed_at };
        Ok(Self {
            key: key.try_into().map_err(|error| damaged(at, &error))?,
            since,
            until: if record.backdated_to == 0 { listed_at } else { record.backdated_to },
            listed_at,
            ended_at_ms: record.ended_at_ms,
            end: record.end(),
            is_moved: record.is_moved,
            was_public: record.was_public,
            bucket_settings: record.bucket_settings,
            save: record.save.map(|save| save.replacing_index(0, stored.version)),
            user_attributes: UserAttributes::take_from(&mut entry).map_err(|error| damaged(at, &error))?,
            entry: entry.try_into().map_err(|error| damaged(at, &error))?,
        })
    }

    /// Returns whether the mode excludes users who can read a directory without a marker.
    pub(crate) fn is_private(&self) -> bool {
        self.entry.entry.attributes.is_private()
    }

    /// Returns the key of the version's record.
    pub(crate) fn store_key(&self) -> Bytes {
        match self.uncommitted_table() {
            Some(table) => keys::uncommitted_version(table, self.key.as_str(), self.since),
            None => keys::version(self.key.as_str(), self.since),
        }
    }

    /// Returns the table of a version that was never current.
    pub(crate) fn uncommitted_table(&self) -> Option<&'static [u8]> {
        match self.end {
            VersionEnd::Refused => Some(keys::REFUSED),
            VersionEnd::Unfinished if self.is_former_unfinished() => Some(keys::FORMER_UNFINISHED),
            VersionEnd::Unfinished => Some(keys::UNFINISHED),
            _ => None,
        }
    }

    /// Writes the version's records. The caller counts a new version in its blob.
    pub(crate) fn write(&self, session: &mut StoreSession) {
        let Self { until, listed_at, ended_at_ms, is_moved, was_public, .. } = *self;
        let entry = Some(self.user_attributes.attach_to(self.entry.into()));
        let backdated_to = if until == listed_at { 0 } else { until };
        let record = VersionRecord {
            entry,
            listed_at,
            ended_at_ms,
            end: self.end.into(),
            is_moved,
            was_public,
            backdated_to,
            bucket_settings: self.bucket_settings.clone(),
            // The command may have read its own write.
            save: self.save.map(|save| save.replacing_index(UNCOMMITTED, 0)),
        };
        if let Some(table) = self.uncommitted_table().filter(|_| self.since == 0) {
            session.put_at_index(keys::uncommitted_versions(table, self.key.as_str()), encode(&record));
        } else {
            session.put(self.store_key(), encode(&record));
        }
        if is_moved {
            session.put(keys::moved(self.entry.entry.blob, self.since), self.key.to_string());
        }
    }

    /// Returns the versions of a deleted blob under its recorded keys. An older master may not have recorded the last key.
    pub(crate) fn of_deleted_blob(state: &State<'_>, record: &BlobRecord) -> Result<Vec<Self>, StateError> {
        let (moves, mut versions) = (state.moves(record.blob.id, record.file, 0..u64::MAX, usize::MAX)?, Vec::new());
        let former = moves.iter().map(|former| former.key.as_str());
        let names: BTreeSet<_> = former.chain([record.blob.key.as_str(), record.last_key().as_str()]).collect();
        for key in names {
            let all = state.versions(key, u64::MAX, usize::MAX)?.into_iter().chain(state.uncommitted_versions(key)?);
            versions.extend(all.filter(|version| version.entry.entry.blob == record.blob.id));
        }
        Ok(versions)
    }

    /// Gives the stored version the `entry` of another blob. The caller moves the count between the blobs.
    pub(crate) fn repoint(&self, session: &mut StoreSession, entry: StampedEntry) -> Result<(), StateError> {
        let at = self.store_key();
        let mut record =
            State(session).message::<VersionRecord>(&at)?.ok_or_else(|| damaged(&at, &"it is missing"))?.record;
        (record.entry, record.listed_at) = (Some(self.user_attributes.attach_to(entry.into())), self.listed_at);
        record.save = self.save;
        session.put(at, encode(&record));
        if self.is_moved {
            session.delete(keys::moved(self.entry.entry.blob, self.since));
            session.put(keys::moved(entry.entry.blob, self.since), self.key.to_string());
        }
        Ok(())
    }

    /// Deletes the version. Returns true if that was the last reference to its blob, which is then queued for garbage
    /// collection under the index of its deletion, so that the grace period does not start again. The caller subtracts
    /// an unfinished version from its quotas.
    pub(crate) fn plan_drop(&self, session: &mut StoreSession) -> Result<bool, StateError> {
        let (at, id) = (self.store_key(), self.entry.entry.blob);
        // Scans add no conditions, and two commands must not both release the blob.
        session.committed_version(&at)?;
        let counted = State(session).blob(id)?.map(|found| found.record).filter(|record| record.versions > 0);
        let record = counted.ok_or_else(|| damaged(&at, &format!("blob {id} is missing or counts no versions")))?;
        let record = BlobRecord { versions: record.versions - 1, ..record };
        if let (BlobState::Deleted { index, .. }, false) = (record.blob.state, record.is_retained()) {
            let queue = keys::deleted(index);
            let queued = session.get(&queue)?.map(|found| decode_deleted(&queue, &found.value)).transpose()?;
            session.put(queue, encode(&DeletedRecord::of(&[queued.unwrap_or_default(), vec![id]].concat())));
        }
        session.put(keys::blob(id), encode(&wire::Blob::from(&record)));
        session.delete(at);
        if self.is_moved {
            session.delete(keys::moved(id, self.since));
        }
        self.keep_links(session, &record)?;
        Ok(!record.is_retained())
    }

    /// Replaces the links between keys that this dropped version provided, so that a purge still finds what remains.
    fn keep_links(&self, session: &mut StoreSession, record: &BlobRecord) -> Result<(), StateError> {
        let KeyEntry { blob, file, .. } = self.entry.entry;
        if record.versions > 0
            && let Some(former) = State(session).moves(blob, file, 0..self.since, usize::MAX)?.pop()
        {
            former.write(session, self.key.as_str());
        }
        if !self.is_moved {
            return Ok(());
        }
        let own = FormerKey { key: self.key.to_string(), file, through: self.since };
        let Some(through) = State(session).latest_trace(&own)? else { return Ok(()) };
        let next = match State(session).moves(blob, file, self.since..u64::MAX, 1)?.pop() {
            Some(next) => next.key,
            // An older master did not record where the blob went.
            None if record.file == 0 => return Ok(()),
            None => State(session.view()).latest_key_of_blob(record)?.to_string(),
        };
        FormerKey { through, ..own }.write(session, &next);
        Ok(())
    }

    /// Returns whether this is an unfinished version that only the history or a snapshot keeps.
    pub(crate) fn is_former_unfinished(&self) -> bool {
        self.save.is_some_and(|save| save.ended_at_ms.is_some())
    }

    /// Returns the log index at which an unfinished version's key was deleted.
    pub(crate) fn deleted_at(&self) -> Option<u64> {
        self.save?.deleted_at
    }

    /// Returns the log indexes at which a snapshot holds the version.
    pub(crate) fn span(&self) -> Range<u64> {
        let Some(save) = self.save else { return self.since..self.until };
        let end = if self.is_former_unfinished() { self.until } else { u64::MAX };
        save.named_at.unwrap_or(self.since)..save.deleted_at.unwrap_or(end)
    }

    /// Returns the amount that quotas count for the version.
    pub(crate) fn charge(&self) -> Usage {
        match self.save.map(|save| save.charge) {
            None => Usage::default(),
            Some(None) => Usage::of(Some(&self.entry)),
            Some(Some(wire::UsageGrowth { bytes, keys })) => Usage { bytes, keys },
        }
    }

    /// Returns the usage that a commit of the version would add to that of the key's `current` entry.
    pub(crate) fn growth_over(&self, current: Option<&StampedEntry>) -> Usage {
        let change = Usage::of(Some(&self.entry)).minus(Usage::of(current));
        Usage { bytes: change.bytes.max(0), ..change }
    }

    /// Returns the version with `save` in place of its own.
    pub(crate) fn with_save(&self, save: Save) -> Self {
        Self { save: Some(save), ..self.clone() }
    }
}

impl From<Version> for wire::KeyVersion {
    fn from(version: Version) -> Self {
        let details = |_| wire::UnfinishedDetails {
            named_index: version.span().start,
            is_former: version.is_former_unfinished(),
            ..wire::UnfinishedDetails::default()
        };
        Self {
            unfinished: version.save.map(details),
            key: version.key.to_string(),
            entry: Some(version.entry.into()),
            since_index: version.since,
            until_index: version.deleted_at().unwrap_or(version.until),
            ended_at_ms: version.save.and_then(|save| save.ended_at_ms).unwrap_or(version.ended_at_ms),
            end: version.end.into(),
            snapshots: Vec::new(),
            renamed_to: String::new(),
            begun_by: None,
            ended_by: None,
        }
    }
}

impl State<'_> {
    /// Returns up to `limit` former versions of `key` that began at or before log index `through`, newest first.
    pub(crate) fn versions(&self, key: &str, through: u64, limit: usize) -> Result<Vec<Version>, StateError> {
        let page = self.page(&keys::versions(key), &keys::version(key, through), limit)?;
        Ok(page.iter().map(|(at, stored)| Version::decode(at, stored)).collect::<Result<_, _>>()?)
    }

    /// Returns the lowest `through` with which `former` still leads to the same versions and markers, or `None` if it
    /// leads to nothing.
    pub(crate) fn latest_trace(&self, former: &FormerKey) -> Result<Option<u64>, StateError> {
        let version = self.versions(&former.key, former.through, 1)?.pop();
        let version = version.filter(|version| version.entry.entry.file == former.file).map(|version| version.since);
        Ok(version.max(former.earlier(self)?.pop().map(|earlier| earlier.through + 1)))
    }

    /// Returns the refused versions of `key`, newest first.
    pub(crate) fn refused_versions(&self, key: &str) -> Result<Vec<Version>, StateError> {
        self.versions_in(keys::REFUSED, key)
    }

    /// Returns the unfinished versions of `key`, newest first.
    pub(crate) fn unfinished_versions(&self, key: &str) -> Result<Vec<Version>, StateError> {
        self.versions_in(keys::UNFINISHED, key)
    }

    /// Returns the former unfinished versions of `key`, newest first.
    pub(crate) fn former_unfinished_versions(&self, key: &str) -> Result<Vec<Version>, StateError> {
        self.versions_in(keys::FORMER_UNFINISHED, key)
    }

    /// Returns the unfinished, the former unfinished and then the refused versions of `key`.
    pub(crate) fn uncommitted_versions(&self, key: &str) -> Result<Vec<Version>, StateError> {
        Ok([self.unfinished_versions(key)?, self.former_unfinished_versions(key)?, self.refused_versions(key)?]
            .concat())
    }

    /// Returns the unfinished version of `key` that was saved at log index `number`.
    pub(crate) fn unfinished_version(&self, key: &str, number: u64) -> Result<Option<Version>, StateError> {
        self.stored_version(&keys::uncommitted_version(keys::UNFINISHED, key, number))
    }

    /// Returns the first key after `after` that begins with `prefix` and has a version in `table`.
    pub(crate) fn next_key_in(&self, table: &[u8], prefix: &str, after: &str) -> Result<Option<Key>, StateError> {
        let start = keys::end_of(&keys::uncommitted_versions(table, after));
        let found = self.page(&keys::named(table, prefix), &start, 1)?.pop();
        Ok(found.map(|(at, stored)| Version::decode(&at, &stored)).transpose()?.map(|version| version.key))
    }

    /// Returns the versions of `key` in one of the tables [`keys::UNCOMMITTED`], newest first.
    pub(crate) fn versions_in(&self, table: &[u8], key: &str) -> Result<Vec<Version>, StateError> {
        let prefix = keys::uncommitted_versions(table, key);
        let page = self.page(&prefix, &prefix, usize::MAX)?;
        Ok(page.iter().rev().map(|(at, stored)| Version::decode(at, stored)).collect::<Result<_, _>>()?)
    }

    /// Calls `visit` for the record of each former, refused and unfinished version.
    pub(crate) fn each_version(
        &self,
        mut visit: impl FnMut(&[u8], &Stored<Bytes>) -> Result<(), StateError>,
    ) -> Result<(), StateError> {
        self.each(keys::HISTORY, &mut visit)?;
        keys::UNCOMMITTED.into_iter().try_for_each(|table| self.each(table, &mut visit))
    }

    /// Returns the version with the store key `at`.
    pub(crate) fn stored_version(&self, at: &[u8]) -> Result<Option<Version>, StateError> {
        let stored = self.0.get(at)?.map(|found| Stored { version: found.version, record: found.value });
        Ok(stored.map(|stored| Version::decode(at, &stored)).transpose()?)
    }

    /// Returns the former version of `key` that was current at log `index`.
    pub(crate) fn version_at(&self, key: &str, index: u64) -> Result<Option<Version>, StateError> {
        Ok(self.versions(key, index, 1)?.pop().filter(|version| index < version.until))
    }

    /// Returns the former version of `key` that the timeline record at log `index` lists.
    pub(crate) fn version_listed_at(&self, key: &str, index: u64) -> Result<Option<Version>, StateError> {
        Ok(self.versions(key, index - 1, 1)?.pop().filter(|version| version.listed_at == index))
    }

    /// Returns the entry that `key` had at log `index`. Fails with `HistoryLost` if that is no longer known.
    pub(crate) fn entry_at(&self, key: &Key, index: u64) -> Result<Option<StampedEntry>, Failure> {
        if let Some(point) = VersionedPoint::of_index(index) {
            // A name without a slash may stand for the bucket, and is no object of it.
            if self.versioning_mode(&format!("{key}/"))?.is_some() {
                return Ok(None);
            }
            self.check_versions_under(key.as_str())?;
            return Ok(self.object_at(key, point)?.version.and_then(|version| version.entry));
        }
        let at = keys::key(key);
        let entry = match self.entry_current_at(&at, index)? {
            Some(current) => Some(decode_stamped_entry(&at, &current).map_err(StateError::from)?),
            None => self.version_at(key.as_str(), index)?.map(|version| version.entry),
        };
        // A version that is found is right at any index. Its absence proves nothing beyond the horizon.
        if entry.is_none() || index > self.0.applied_index() {
            self.check_readable(key.as_str(), index)?;
        }
        Ok(entry)
    }
}
