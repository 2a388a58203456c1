use bytes::Bytes;
use cairn_proto::ids::SegmentId;
use rocksdb::WriteBatch;

use super::Database;
use crate::store::format::chunk_record::ChunkRecord;
use crate::store::format::families::LoggedFamily;
use crate::store::format::key::chunks;

/// One operation in a write batch.
#[derive(Debug, Clone)]
pub(crate) enum Change {
    Put {
        family: LoggedFamily,
        key: Vec<u8>,
        value: Bytes,
    },
    Delete {
        family: LoggedFamily,
        key: Vec<u8>,
    },
    /// Deletes the keys from `from` (inclusive) to `to` (exclusive).
    DeleteRange {
        family: LoggedFamily,
        from: Vec<u8>,
        to: Vec<u8>,
    },
}

impl Change {
    /// Returns the change that stores the record of a sealed chunk.
    pub(crate) fn chunk_record(segment: SegmentId, record: &ChunkRecord) -> Self {
        Self::Put { family: LoggedFamily::Chunks, key: chunks::record(segment), value: record.encode() }
    }

    /// Returns the memory that the change occupies while it is queued.
    pub(crate) fn size_bytes(&self) -> usize {
        match self {
            Self::Put { key, value, .. } => key.len() + value.len(),
            Self::Delete { key, .. } => key.len(),
            Self::DeleteRange { from, to, .. } => from.len() + to.len(),
        }
    }

    /// Adds the change to `batch`. A change to a dropped generation is skipped, because its segment was already
    /// deleted.
    pub(crate) fn add_to(&self, batch: &mut WriteBatch, database: &Database) {
        for family in database.families_to_write(self.family()) {
            match self {
                Self::Put { key, value, .. } => batch.put_cf(&family, key, value),
                Self::Delete { key, .. } => batch.delete_cf(&family, key),
                Self::DeleteRange { from, to, .. } => batch.delete_range_cf(&family, from, to),
            }
        }
    }

    fn family(&self) -> LoggedFamily {
        match self {
            Self::Put { family, .. } | Self::Delete { family, .. } | Self::DeleteRange { family, .. } => *family,
        }
    }
}
