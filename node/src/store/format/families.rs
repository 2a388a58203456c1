//! The column families that are written through the write-ahead log.
//!
//! Records are small, and a chunk is lost without its record, so each record is mirrored in two column families. A
//! family with a damaged table is restored from its mirror.

/// A column family that is written through the write-ahead log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum LoggedFamily {
    /// A generation of logged cells.
    Cells(u32),
    Chunks,
    System,
}

/// A column family that holds records. Each record is mirrored in two families.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum RecordFamily {
    /// The primary family for chunk records.
    Chunks,
    /// The mirror of the chunk records.
    ChunksMirror,
    /// The primary family for the node's system records.
    System,
    /// The mirror of the system records.
    SystemMirror,
}

impl RecordFamily {
    pub(crate) const ALL: [Self; 4] = [Self::Chunks, Self::ChunksMirror, Self::System, Self::SystemMirror];

    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Chunks => "chunks",
            Self::ChunksMirror => "chunks-again",
            Self::System => "system",
            Self::SystemMirror => "system-again",
        }
    }

    pub(crate) fn from_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|copy| copy.name() == name)
    }

    /// Returns the other family of the mirrored pair.
    #[must_use]
    pub fn mirror(self) -> Self {
        match self {
            Self::Chunks => Self::ChunksMirror,
            Self::ChunksMirror => Self::Chunks,
            Self::System => Self::SystemMirror,
            Self::SystemMirror => Self::System,
        }
    }

    /// Returns the primary and mirror families for `family`, or `None` for cells, which are not mirrored.
    pub(crate) fn pair(family: LoggedFamily) -> Option<[Self; 2]> {
        match family {
            LoggedFamily::Cells(_) => None,
            LoggedFamily::Chunks => Some([Self::Chunks, Self::ChunksMirror]),
            LoggedFamily::System => Some([Self::System, Self::SystemMirror]),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::RecordFamily;

    #[test]
    fn every_record_family_has_a_mirror() {
        for copy in RecordFamily::ALL {
            assert_eq!(RecordFamily::from_name(copy.name()), Some(copy));
            assert!(copy.mirror() != copy && copy.mirror().mirror() == copy);
        }
        assert_eq!(RecordFamily::from_name("cells"), None);
    }
}
