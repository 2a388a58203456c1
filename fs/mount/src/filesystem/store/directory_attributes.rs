use cairn_proto::records::Attributes;
use serde::{Deserialize, Serialize};

use crate::filesystem::posix::{AttributeChange, PERMISSION_BITS, with_mtime};

/// The stored attributes of the directory, shared by all mounts. Unset fields fall back to each mount's options.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct DirectoryAttributes {
    /// The permission bits.
    pub mode: Option<u32>,
    /// The owner's user ID.
    pub uid: Option<u32>,
    /// The group ID.
    pub gid: Option<u32>,
    /// The modification time, as seconds and nanoseconds since the Unix epoch.
    pub mtime: Option<(i64, u32)>,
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
