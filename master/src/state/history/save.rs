//! The parts of a version that only an unfinished one has.

use bytes::Bytes;
use cairn_proto::ids::SessionId;
use cairn_proto::wire;

use crate::state::failure::StateError;
use crate::state::{State, keys};

/// The state format that unfinished versions need.
pub(crate) const UNFINISHED_FORMAT: u8 = 11;

/// The circumstances in which an unfinished version was saved, and its fate since then.
///
/// A command writes its own log index as 0, and readers use the record's version.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub(crate) struct Save {
    /// The writer's session, or 0 if the version is abandoned.
    #[prost(uint64, tag = "1")]
    pub session: u64,
    /// The number of private directories above the key.
    #[prost(uint64, tag = "2")]
    pub private_parents: u64,
    /// The amount that quotas count. Before state format 12, it is absent, and they count the whole version.
    #[prost(message, optional, tag = "3")]
    pub charge: Option<wire::UsageGrowth>,
    /// The log index at which the version got its key, unless it has had that since the save.
    #[prost(uint64, optional, tag = "4")]
    pub named_at: Option<u64>,
    /// The log index at which its key was deleted. The version stays in place until its writer has left.
    #[prost(uint64, optional, tag = "5")]
    pub deleted_at: Option<u64>,
    /// Present in a former version: the time at which it ended, in milliseconds since 1970.
    #[prost(uint64, optional, tag = "6")]
    pub ended_at_ms: Option<u64>,
}

/// The progress of the unfinished versions below a directory that was deleted or restored.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub(crate) struct DirectorySweep {
    /// The store key at which the sweep continues.
    #[prost(bytes = "bytes", tag = "1")]
    pub start: Bytes,
    /// The log index of the directory's change. That command writes 0, and readers use the record's version.
    #[prost(uint64, tag = "2")]
    pub index: u64,
    /// Present if the directory was restored: the versions that were deleted after this log index return.
    #[prost(uint64, optional, tag = "3")]
    pub restored_index: Option<u64>,
}

impl Save {
    /// Replaces the log index `old` by `new`.
    pub(super) fn replacing_index(self, old: u64, new: u64) -> Self {
        let replace = |index: u64| if index == old { new } else { index };
        Self { named_at: self.named_at.map(replace), deleted_at: self.deleted_at.map(replace), ..self }
    }

    /// Returns the save without its writer and its charge.
    pub(crate) fn abandoned(self) -> Self {
        Self { session: 0, charge: Some(wire::UsageGrowth::default()), ..self }
    }

    /// Returns whether the writer has abandoned the version, or its session has ended. Neither can be reversed.
    pub(crate) fn has_writer_left(self, state: State<'_>) -> Result<bool, StateError> {
        Ok(self.session == 0 || !state.exists(&keys::session(SessionId(self.session)))?)
    }
}
