use std::ops::Range;

use bytes::Bytes;
use cairn_proto::ids::SessionId;
use cairn_proto::records::DELIMITER;
use cairn_proto::{Refusal, wire};

use super::{Horizon, Version};
use crate::state::cluster_clock::{ClusterTime, Deadline};
use crate::state::failure::{Failure, StateError};
use crate::state::key_rules::KeyRules;
use crate::state::settings_record::whole_ms;
use crate::state::time_format::format_time;
use crate::state::{State, decode, encode, keys};
use crate::store::StoreSession;

/// Maximum number of snapshots that are named for one version.
const SNAPSHOTS_PER_VERSION: usize = 8;

/// A log index whose versions are kept regardless of their age.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub(crate) struct Snapshot {
    /// Empty for a temporary snapshot.
    #[prost(string, tag = "1")]
    pub name: String,
    /// The session with which a temporary snapshot ends; otherwise 0.
    #[prost(uint64, tag = "2")]
    pub session: u64,
    /// The log index. A snapshot of the present is written with 0, and readers use the record's version.
    #[prost(uint64, tag = "3")]
    pub index: u64,
    /// The snapshot holds only the keys that begin with this prefix.
    #[prost(string, tag = "4")]
    pub prefix: String,
    /// Milliseconds since 1970. Informational only.
    #[prost(uint64, tag = "5")]
    pub created_at_ms: u64,
    /// The deadline before which the snapshot cannot be deleted.
    #[prost(message, optional, tag = "6")]
    pub locked_until: Option<Deadline>,
    /// The schedule that took it, if any.
    #[prost(string, tag = "7")]
    pub schedule: String,
    /// Whether a rename in batches was pending at its creation. Later commands may then end versions before `index`.
    #[prost(bool, tag = "8")]
    pub is_within_rename: bool,
}

impl Snapshot {
    /// Returns whether the snapshot holds all keys that begin with `start`, at a log index in `span`.
    pub(crate) fn holds(&self, start: &str, span: Range<u64>) -> bool {
        span.contains(&self.index) && start.starts_with(&self.prefix)
    }

    /// Returns whether the snapshot holds `key`. A named one also holds the directories above its prefix, because its
    /// files would otherwise return into directories that are open to all users.
    fn includes(&self, key: &str) -> bool {
        key.starts_with(&self.prefix)
            || (!self.name.is_empty() && key.ends_with(DELIMITER) && self.prefix.starts_with(key))
    }

    /// Returns the date at which the lock is expected to end, or `None` if the snapshot is not locked.
    pub(crate) fn lock_end(&self, now: &ClusterTime) -> Option<u64> {
        let deadline = self.locked_until.filter(|deadline| !now.has_passed(*deadline))?;
        Some(now.date_ms.saturating_add(whole_ms(now.remaining(deadline))))
    }

    /// Returns the store key of the snapshot `name`, or of the temporary snapshot of `session` if the name is empty.
    pub(crate) fn store_key(name: &str, session: SessionId) -> Bytes {
        if name.is_empty() { keys::temporary_snapshot(session) } else { keys::snapshot(name) }
    }

    /// Reads the snapshot at store key `at`.
    pub(crate) fn read(state: &State<'_>, at: &[u8]) -> Result<Option<Self>, StateError> {
        Ok(state.message::<Self>(at)?.map(|found| found.record.written_at(found.version)))
    }

    /// Writes a new snapshot, or a longer lock. The caller must start the history if it is off.
    pub(crate) fn plan_write(&self, session: &mut StoreSession) -> Result<(), Failure> {
        session.put(Self::store_key(&self.name, SessionId(self.session)), encode(self));
        KeyRules::read(&State(session))?.write(session);
        Ok(())
    }

    /// Deletes the snapshot. Fails if it is locked.
    pub(crate) fn plan_delete(&self, session: &mut StoreSession, now: &ClusterTime) -> Result<(), Failure> {
        if let Some(end_ms) = self.lock_end(now) {
            let why = format!("the snapshot is locked until {}; delete it afterwards", format_time(end_ms));
            return Err(Refusal::GroupRefused { why }.into());
        }
        Ok(self.remove(session)?)
    }

    /// Deletes a temporary snapshot, which cannot be locked.
    pub(crate) fn plan_end(&self, session: &mut StoreSession) -> Result<(), StateError> {
        assert!(self.name.is_empty(), "a named snapshot may be locked");
        self.remove(session)
    }

    /// Deletes the record, and lets the expiry examine the versions that only this snapshot may have held.
    fn remove(&self, session: &mut StoreSession) -> Result<(), StateError> {
        session.delete(Self::store_key(&self.name, SessionId(self.session)));
        // The next snapshot of the same keys holds each of this one's versions that ends after it.
        let all = Snapshots::read(&State(session))?;
        let mut bounds = all.iter().filter(|other| !other.name.is_empty() && !other.is_within_rename);
        let next = bounds.find(|other| other.holds(&self.prefix, self.index..u64::MAX));
        let mut horizon = Horizon::read(&State(session))?;
        horizon.rewind(self.index, next.map_or(u64::MAX, |next| next.index));
        horizon.write(session);
        KeyRules::read(&State(session))?.write(session);
        Ok(())
    }

    fn written_at(self, version: u64) -> Self {
        if self.index == 0 { Self { index: version, ..self } } else { self }
    }
}

/// All snapshots, in order of their log indexes.
#[derive(Debug, Clone, Default)]
pub(crate) struct Snapshots(Vec<Snapshot>);

impl Snapshots {
    /// Reads all snapshots. In a [`StoreSession`], the command applies only if none was written or deleted since.
    pub(crate) fn read(state: &State<'_>) -> Result<Self, StateError> {
        KeyRules::read(state)?;
        let mut all = Vec::new();
        state.each(keys::SNAPSHOTS, |at, found| {
            all.push(decode::<Snapshot>(at, &found.record)?.written_at(found.version));
            Ok(())
        })?;
        all.sort_by_key(|snapshot| snapshot.index);
        Ok(Self(all))
    }

    pub(crate) fn iter(&self) -> impl DoubleEndedIterator<Item = &Snapshot> {
        self.0.iter()
    }

    pub(crate) fn count_named(&self) -> u64 {
        self.iter().filter(|snapshot| !snapshot.name.is_empty()).count() as u64
    }

    /// Returns the snapshots that hold an entry of `key` that was current in `span`.
    pub(crate) fn holding(&self, key: &str, span: Range<u64>) -> impl Iterator<Item = &Snapshot> {
        let [first, end] = [span.start, span.end].map(|index| self.0.partition_point(|one| one.index < index));
        self.0[first..end.max(first)].iter().filter(move |snapshot| snapshot.includes(key))
    }

    /// Returns whether any snapshot holds `version`.
    pub(crate) fn hold(&self, version: &Version) -> bool {
        self.holding(version.key.as_str(), version.span()).next().is_some()
    }

    /// Returns the first named snapshots that hold an entry of `key` that was current in `span`.
    pub(crate) fn names_holding(&self, key: &str, span: Range<u64>) -> Vec<String> {
        let names = self.holding(key, span).map(|snapshot| snapshot.name.clone());
        names.filter(|name| !name.is_empty()).take(SNAPSHOTS_PER_VERSION).collect()
    }

    /// Converts a refused or unfinished version for a client. `rules` decide whether snapshots can hold it.
    pub(crate) fn describe(&self, rules: &KeyRules, version: Version) -> wire::KeyVersion {
        let snapshots = rules.tracks_unfinished.then(|| self.names_holding(version.key.as_str(), version.span()));
        wire::KeyVersion { snapshots: snapshots.unwrap_or_default(), ..version.into() }
    }
}
