use std::fmt;

use serde::Serialize;

use super::row::Row;

/// A file system that the mount benchmark measures.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum System {
    /// A directory on the local disk that also holds the data of the other systems.
    Disk,
    /// An in-memory FUSE mount, which shows the upper bound that FUSE allows.
    Memory,
    /// `cairn server` on three hosts of two disks, with TLS and layout 3+2.
    Cairn,
    /// `GlusterFS` with six bricks in a 4+2 dispersed volume.
    Gluster,
    /// `MooseFS` with one master, three chunk servers, three copies and syncing enabled.
    MooseFs,
    /// `SeaweedFS` with three masters, six volume servers, one filer and three copies.
    SeaweedFs,
    /// A `JuiceFS` mount with its data in `MinIO` (six drives, 4+2) and its metadata in Redis.
    #[serde(rename = "juicefs-on-minio")]
    JuiceFsOnMinio,
}

impl System {
    /// The other distributed file systems.
    pub(super) const PEERS: [Self; 4] = [Self::Gluster, Self::MooseFs, Self::SeaweedFs, Self::JuiceFsOnMinio];

    /// Returns true for the other distributed file systems.
    pub(super) fn is_peer(self) -> bool {
        Self::PEERS.contains(&self)
    }

    /// Returns the system's product name and configuration, for the report.
    pub(super) fn description(self) -> &'static str {
        match self {
            Self::Disk => "the local disk without redundancy",
            Self::Memory => "an in-memory FUSE mount",
            Self::Cairn => "`cairn server` on three hosts of two disks, with TLS and layout 3+2",
            Self::Gluster => "GlusterFS with six bricks and disperse 4+2",
            Self::MooseFs => "MooseFS with three copies and syncs enabled",
            Self::SeaweedFs => "SeaweedFS with three copies, and with `chattr +S` on its files in synced rows",
            Self::JuiceFsOnMinio => "JuiceFS on MinIO 4+2 (one server, six drives), with its metadata in one Redis",
        }
    }

    /// Returns the disk space to reserve per user byte, rounded up.
    pub(super) fn space_factor(self) -> u64 {
        match self {
            Self::Disk | Self::Memory => 1,
            Self::Cairn | Self::Gluster | Self::JuiceFsOnMinio => 2,
            Self::MooseFs | Self::SeaweedFs => 3,
        }
    }

    /// Returns true if the system never calls `fsync`, and is durable only with the attribute S on its files.
    pub(super) fn needs_sync_attribute(self) -> bool {
        self == Self::SeaweedFs
    }

    /// Returns true if the system supports `row`.
    pub(super) fn supports(self, row: Row) -> bool {
        match row {
            Row::ScatterSmall | Row::ScatterLarge => self == Self::Cairn || self.is_peer(),
            Row::MediumStored | Row::Write2mBulk | Row::WriteHuge | Row::Rsync | Row::ReadTwoLost => {
                self != Self::Memory
            }
            _ => self != Self::Memory || !(row.needs_directories() || row.is_access_pattern()),
        }
    }

    /// Returns the number of nodes that must sync before a write of `bytes` is durable. Cairn stores small files inline
    /// on the masters.
    pub(super) fn required_synced_nodes(self, bytes: u64) -> usize {
        const INLINE_LIMIT_BYTES: u64 = 4096;
        match self {
            Self::Disk | Self::Memory => 0,
            Self::Cairn if bytes <= INLINE_LIMIT_BYTES => 0,
            Self::Cairn => 5,
            Self::Gluster => 6,
            Self::MooseFs | Self::SeaweedFs => 3,
            Self::JuiceFsOnMinio => 1,
        }
    }
}

impl fmt::Display for System {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.pad(match self {
            Self::Disk => "disk",
            Self::Memory => "memory",
            Self::Cairn => "cairn",
            Self::Gluster => "gluster",
            Self::MooseFs => "moosefs",
            Self::SeaweedFs => "seaweedfs",
            Self::JuiceFsOnMinio => "juicefs-on-minio",
        })
    }
}
