use std::io;
use std::path::PathBuf;

use super::super::directory::IF_LOST;
use super::RecordNumber;

/// Error replaying a journal.
#[derive(Debug, thiserror::Error)]
pub(crate) enum JournalError {
    /// A record cannot be applied, or the directory cannot be read.
    #[error(transparent)]
    Io(#[from] io::Error),
    /// A segment file cannot be read.
    #[error("cannot read the journal file {}: {source}", path.display())]
    Unreadable {
        /// The segment file.
        path: PathBuf,
        /// The underlying I/O error.
        source: io::Error,
    },
    /// A record that has not been applied yet is missing.
    #[error(
        "record {number} of the journal in {} is missing. Restore the complete directory. {if_lost}",
        dir.display(),
        if_lost = IF_LOST
    )]
    Missing {
        /// The first missing record.
        number: RecordNumber,
        /// The journal directory.
        dir: PathBuf,
    },
    /// A segment file is corrupt.
    #[error(
        "the journal file {} is damaged: {damage}. Restore the complete directory. {if_lost}",
        path.display(),
        if_lost = IF_LOST
    )]
    Damaged {
        /// The segment file.
        path: PathBuf,
        /// The kind of damage.
        damage: SegmentDamage,
    },
}

/// The kinds of damage in a journal segment.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(crate) enum SegmentDamage {
    /// The header is invalid or belongs to another segment.
    #[error("the header is invalid or belongs to another file")]
    Header,
    /// The file is truncated.
    #[error("it is truncated at byte {size_bytes}")]
    Truncated {
        /// Current size of the file.
        size_bytes: usize,
    },
    /// A record that was once durable is corrupt.
    #[error("record {broken} is corrupt, but the later record {whole} is intact")]
    Record {
        /// The first corrupt record.
        broken: RecordNumber,
        /// A later, intact record.
        whole: RecordNumber,
    },
    /// The last record is corrupt, and not because of a torn write.
    #[error("the last record, {number}, was written completely but is corrupt")]
    Last {
        /// Number of the corrupt record.
        number: RecordNumber,
    },
    /// A record has a valid checksum but invalid part lengths.
    #[error("the part lengths of record {number} exceed the record's length")]
    Parts {
        /// Number of the invalid record.
        number: RecordNumber,
    },
}
