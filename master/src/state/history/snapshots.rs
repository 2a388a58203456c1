use std::ops::Range;

use bytes::Bytes;
use cairn_proto::ids::SessionId;

use super::{Horizon, Version};
use crate::state::failure::StateError;
use crate::state::key_rules::KeyRules;
use crate::state::{State, decode, encode, keys};
use crate::store::StoreSession;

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
}

impl Snapshot {
    /// Returns whether the snapshot holds an entry of `key` that was current in `span`.
    pub(crate) fn holds(&self, key: &str, span: Range<u64>) -> bool {
        span.contains(&self.index) && key.starts_with(&self.prefix)
    }

    /// Returns the store key of the snapshot `name`, or of the temporary snapshot of `session` if the name is empty.
    pub(crate) fn store_key(name: &str, session: SessionId) -> Bytes {
        if name.is_empty() { keys::temporary_snapshot(session) } else { keys::snapshot(name) }
    }

    /// Reads the snapshot at store key `at`.
    pub(crate) fn read(state: &State<'_>, at: &[u8]) -> Result<Option<Self>, StateError> {
        Ok(state.message::<Self>(at)?.map(|found| found.record.written_at(found.version)))
    }

    /// Writes a new snapshot. The caller must start the history if it is off.
    pub(crate) fn plan_create(&self, session: &mut StoreSession) -> Result<(), StateError> {
        session.put(Self::store_key(&self.name, SessionId(self.session)), encode(self));
        KeyRules::read(&State(session))?.write(session);
        Ok(())
    }

    /// Deletes the snapshot, and lets the expiry examine the versions that it held again.
    pub(crate) fn plan_delete(&self, session: &mut StoreSession) -> Result<(), StateError> {
        session.delete(Self::store_key(&self.name, SessionId(self.session)));
        let horizon = Horizon::read(&State(session))?;
        Horizon { swept_index: horizon.swept_index.min(self.index), ..horizon }.write(session);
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
    /// Reads all snapshots. In a [`StoreSession`], the command applies only if none was created or deleted since.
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

    /// Returns the snapshots that hold an entry of `key` that was current in `span`.
    pub(crate) fn holding(&self, key: &str, span: Range<u64>) -> impl Iterator<Item = &Snapshot> {
        let [first, end] = [span.start, span.end].map(|index| self.0.partition_point(|one| one.index < index));
        self.0[first..end.max(first)].iter().filter(move |snapshot| key.starts_with(&snapshot.prefix))
    }

    /// Returns whether any snapshot holds `version`.
    pub(crate) fn hold(&self, version: &Version) -> bool {
        self.holding(version.key.as_str(), version.since..version.until).next().is_some()
    }
}
