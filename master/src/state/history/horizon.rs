use cairn_proto::Refusal;
use cairn_proto::records::VersionedPoint;

use super::Snapshots;
use crate::state::failure::{Failure, StateError};
use crate::state::key_rules::KeyRules;
use crate::state::{State, encode, keys};
use crate::store::StoreSession;

/// The oldest state that the history includes, and the progress of expiry.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub(crate) struct Horizon {
    /// The log index of that state. The command that starts the history writes 0, and readers use the record's version.
    #[prost(uint64, tag = "1")]
    pub index: u64,
    /// The time of that state, in milliseconds since 1970.
    #[prost(uint64, tag = "2")]
    pub at_ms: u64,
    /// The versions that ended up to this log index are dropped or held by a snapshot.
    #[prost(uint64, tag = "3")]
    pub swept_index: u64,
    /// Whether a shortage of space has moved the horizon to this state.
    #[prost(bool, tag = "9")]
    pub is_early: bool,
    /// The same is true between these two log indexes, so a sweep that was rewound skips them.
    #[prost(uint64, tag = "10")]
    pub skip_after: u64,
    #[prost(uint64, tag = "11")]
    pub skip_through: u64,
    /// Whether the history has dropped a command since it was turned on.
    #[prost(bool, tag = "12")]
    pub has_moved: bool,
}

impl Horizon {
    /// Reads the horizon. All its values are 0 if the history was never on.
    pub(crate) fn read(state: &State<'_>) -> Result<Self, StateError> {
        let Some(found) = state.message::<Self>(keys::HORIZON)? else { return Ok(Self::default()) };
        Ok(if found.record.index == 0 { Self { index: found.version, ..found.record } } else { found.record })
    }

    /// Lets the expiry examine the timeline after log index `after` and up to `through` again.
    pub(super) fn rewind(&mut self, after: u64, through: u64) {
        if self.skip_through <= self.swept_index {
            (self.skip_after, self.skip_through) = (through, self.swept_index);
        } else if after < self.skip_through {
            self.skip_after = self.skip_after.max(through);
        }
        self.swept_index = self.swept_index.min(after);
    }

    /// Writes the horizon.
    pub(crate) fn write(&self, session: &mut StoreSession) {
        session.put(keys::HORIZON, encode(self));
    }
}

impl State<'_> {
    /// Fails with `HistoryLost` unless the state at log `index` is known for all keys that begin with `start`.
    pub(crate) fn check_readable(&self, start: &str, index: u64) -> Result<(), Failure> {
        if VersionedPoint::of_index(index).is_some() {
            return self.check_versions_under(start);
        }
        if index > self.0.applied_index() {
            return Err(Refusal::invalid(format!("log index {index} is in the future")).into());
        }
        let is_recent = KeyRules::read(self)?.keeps_history && index >= Horizon::read(self)?.index;
        if is_recent || Snapshots::read(self)?.iter().any(|snapshot| snapshot.holds(start, index..index + 1)) {
            return Ok(());
        }
        Err(Refusal::HistoryLost { lost: index.to_string() }.into())
    }
}
