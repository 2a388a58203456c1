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
    /// Cairn with three masters, six nodes and layout 4+2.
    Cairn,
    /// `GlusterFS` with six bricks in a 4+2 dispersed volume.
    Gluster,
    /// `MooseFS` with one master, three chunk servers, three copies and syncing enabled.
    MooseFs,
}

impl System {
    /// Returns true for the other distributed file systems.
    pub(super) fn is_peer(self) -> bool {
        matches!(self, Self::Gluster | Self::MooseFs)
    }

    /// Returns true if the system supports `row`.
    pub(super) fn supports(self, row: Row) -> bool {
        self != Self::Memory || !matches!(row, Row::MediumStored | Row::WriteHuge | Row::Rsync | Row::ReadTwoLost)
    }

    /// Returns the number of nodes that must sync before a write of `bytes` is durable. Cairn stores small files inline
    /// on the masters.
    pub(super) fn required_synced_nodes(self, bytes: u64) -> usize {
        const INLINE_LIMIT_BYTES: u64 = 4096;
        match self {
            Self::Disk | Self::Memory => 0,
            Self::Cairn if bytes <= INLINE_LIMIT_BYTES => 0,
            Self::Cairn | Self::Gluster => 6,
            Self::MooseFs => 3,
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
        })
    }
}
