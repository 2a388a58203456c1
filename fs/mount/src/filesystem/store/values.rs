//! The values that a store returns beside those of the client.

use cairn_codec::Layout;
use cairn_proto::records::{Attributes, DEFAULT_OWNER, Pool};
use cairn_proto::security::Right;
use cairn_proto::wire;
use serde::{Deserialize, Serialize};

use crate::filesystem::posix::{AttributeChange, PERMISSION_BITS, STICKY_BIT, with_mtime};

/// The rights that a commit needs if its key exists.
pub(crate) const REPLACE_RIGHTS: &[Right] = &[Right::Write, Right::Delete];

/// The layout that a writer requests for a segment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum SegmentLayout {
    /// For a file without data: the chosen layout, or else the current one of its pool.
    New(Option<Layout>),
    /// For further rows of a file that cannot change its layout now.
    Exact(Layout),
    /// For further rows of a file of this size. The segment gets the current layout if this one is outdated.
    Preferred(Layout, u64),
}

/// The capacity that a mount can use, in logical bytes, which exclude erasure coding overhead.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct Capacity {
    /// The total capacity, with the layout of each pool.
    pub(crate) total_bytes: u64,
    /// The free space, with the layout of each pool.
    pub(crate) free_bytes: u64,
    /// The number of keys in the cluster.
    pub(crate) keys: u64,
}

impl Capacity {
    /// Sums the pools that the files under `prefix` can use. `rules` are those for these files, the shortest first.
    pub(super) fn of(status: &wire::GetStatusResponse, rules: &[wire::PlacementRule], prefix: &str) -> Self {
        let keys = status.keys;
        if status.pools.is_empty() {
            return Self { total_bytes: status.total_bytes, free_bytes: status.free_bytes, keys };
        }
        let is_confined = rules.first().is_some_and(|rule| rule.only && prefix.starts_with(&rule.prefix));
        let named = rules.iter().map(|rule| Pool::from_wire(&rule.pool));
        let usable: Vec<_> = named.chain((!is_confined).then_some(Ok(Pool::DEFAULT))).collect();
        let pools = || status.pools.iter().filter(|pool| usable.contains(&Pool::from_wire(&pool.name)));
        let sum = |bytes: fn(&wire::PoolStatus) -> u64| pools().map(bytes).fold(0, u64::saturating_add);
        Self { total_bytes: sum(|pool| pool.total_bytes), free_bytes: sum(|pool| pool.free_bytes), keys }
    }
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

/// The markers of the directories that contain all keys of a store, as far as its access key may list them.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) struct Enclosure {
    /// The marker of the directory that the store's prefix names.
    pub(crate) root: Option<Attributes>,
    /// The markers above that prefix.
    pub(crate) above: Vec<Attributes>,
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

    /// Returns the stricter combination of these attributes and the `marker` of the same directory. The owner is that
    /// of the marker, unless it has none or only these attributes restrict the mode.
    pub(crate) fn with_marker(self, marker: Attributes) -> Self {
        let mode = self.mode.map_or(marker.mode, |own| marker.narrowed_to(own).mode | (own & STICKY_BIT));
        let is_stricter = mode != marker.mode && Some(mode) == self.mode;
        let choose = |own: Option<u32>, stored: u32| {
            let stored = Some(stored).filter(|id| *id != DEFAULT_OWNER);
            if is_stricter { own.or(stored) } else { stored.or(own) }
        };
        Self { mode: Some(mode), uid: choose(self.uid, marker.uid), gid: choose(self.gid, marker.gid), ..self }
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

#[test]
fn stricter_of_root_and_marker_wins() {
    let shown = |mode, uid, marker_mode, marker_uid| {
        let marker = Attributes { mode: marker_mode, uid: marker_uid, ..Attributes::default() };
        let both = DirectoryAttributes { mode, uid, ..DirectoryAttributes::default() }.with_marker(marker);
        (both.mode.unwrap(), both.uid)
    };
    assert_eq!(shown(None, None, 0o2770, 1), (0o2770, Some(1)));
    assert_eq!(shown(Some(0o755), Some(2), 0o700, 1), (0o700, Some(1)));
    assert_eq!(shown(Some(0o700), Some(2), 0o755, 1), (0o700, Some(2)));
    assert_eq!(shown(Some(0o1777), Some(2), 0o777, DEFAULT_OWNER), (0o1777, Some(2)));
}
