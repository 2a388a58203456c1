//! The values that a store returns beside those of the client.

use cairn_proto::records::Attributes;
use cairn_proto::security::Right;
use serde::{Deserialize, Serialize};

use crate::filesystem::posix::{AttributeChange, PERMISSION_BITS, with_mtime};

/// The rights that a commit needs if its key exists.
pub(crate) const REPLACE_RIGHTS: &[Right] = &[Right::Write, Right::Delete];

/// The cluster's capacity in logical bytes, which exclude erasure coding overhead.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct Capacity {
    /// The total capacity with the default layout.
    pub(crate) total_bytes: u64,
    /// The free space with the default layout.
    pub(crate) free_bytes: u64,
    /// The number of keys in the cluster.
    pub(crate) keys: u64,
}

/// A summary of the nodes that store a blob's chunks.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) struct Placement {
    /// The node names, without duplicates.
    pub(crate) nodes: Vec<String>,
    /// The number of chunks stored on nodes.
    pub(crate) chunks: usize,
    /// The number of chunks that are currently unreadable.
    pub(crate) unreadable: usize,
}

/// The stored attributes of the directory, shared by all mounts. Unset fields fall back to each mount's options.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct DirectoryAttributes {
    /// The permission bits.
    pub(crate) mode: Option<u32>,
    /// The owner's user ID.
    pub(crate) uid: Option<u32>,
    /// The group ID.
    pub(crate) gid: Option<u32>,
    /// The modification time, as seconds and nanoseconds since the Unix epoch.
    pub(crate) mtime: Option<(i64, u32)>,
}

impl DirectoryAttributes {
    /// Returns these attributes with `change` applied. Unlike for files, changing the owner keeps all permission bits.
    pub(crate) fn with_change(self, change: &AttributeChange) -> Self {
        let mtime = change.mtime.map(|time| with_mtime(Attributes::default(), time));
        Self {
            mode: change.mode.map(|mode| mode & PERMISSION_BITS).or(self.mode),
            uid: change.uid.or(self.uid),
            gid: change.gid.or(self.gid),
            mtime: mtime.map(|time| (time.mtime_seconds, time.mtime_nanoseconds)).or(self.mtime),
        }
    }

    /// Returns the complete attributes, taking unset fields from `given`.
    pub(crate) fn with_defaults(self, given: Attributes) -> Attributes {
        let (mtime_seconds, mtime_nanoseconds) = self.mtime.unwrap_or((given.mtime_seconds, given.mtime_nanoseconds));
        Attributes {
            mode: self.mode.unwrap_or(given.mode),
            uid: self.uid.unwrap_or(given.uid),
            gid: self.gid.unwrap_or(given.gid),
            mtime_seconds,
            mtime_nanoseconds,
        }
    }
}
