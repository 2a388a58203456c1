use bytes::Bytes;
use cairn_proto::ids::{SegmentId, SessionId, TransactionId};
use rocksdb::{Direction, IteratorMode, ReadOptions};

use super::change::LoggedFamily;
use super::chunk_record::ChunkRecord;
use super::database::read_failure;
use super::error::StoreError;
use super::key::chunks;
use super::{Store, Tally, settings};

/// An inventory entry for one sealed chunk.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ListedChunk {
    /// The segment that the chunk belongs to.
    pub segment: SegmentId,
    /// The transaction that wrote the chunk.
    pub transaction: TransactionId,
    /// The chunk's index within the segment.
    pub chunk_index: u8,
    /// The chunk's cell count, size and digest.
    pub tally: Tally,
    /// The writer's encoded commit request. Empty if unknown.
    pub commit: Bytes,
}

/// One page of a store's inventory, sorted by segment id.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct InventoryPage {
    /// The chunks on this page.
    pub chunks: Vec<ListedChunk>,
    /// Whether more chunks follow this page.
    pub more: bool,
}

impl Store {
    /// Lists up to `limit` sealed chunks after `start_after`, optionally filtered by session. Blocks on disk I/O.
    pub fn list(
        &self,
        session: Option<SessionId>,
        start_after: Option<SegmentId>,
        limit: usize,
    ) -> Result<InventoryPage, StoreError> {
        let mut segments = self.listed_segments(session, start_after, limit + 1)?;
        let more = segments.len() > limit;
        segments.truncate(limit);
        let mut chunks = Vec::with_capacity(segments.len());
        for segment in segments {
            // Skip a chunk that was deleted after its key was read.
            if let Some(record) = self.record(segment)? {
                let ChunkRecord { transaction, chunk_index, tally, commit, .. } = record;
                chunks.push(ListedChunk { segment, transaction, chunk_index, tally, commit });
            }
        }
        Ok(InventoryPage { chunks, more })
    }

    /// Calls `look` with the record of every sealed chunk. Blocks on disk I/O.
    pub(super) fn each_record(&self, mut look: impl FnMut(&ChunkRecord)) -> Result<(), StoreError> {
        let database = &self.context.database;
        let family = database.logged(LoggedFamily::Chunks);
        let mut records = database.rocks().raw_iterator_cf_opt(&family, settings::scan());
        let prefix = chunks::record_prefix();
        records.seek(&prefix);
        while let Some((_, value)) = records.item().filter(|(key, _)| key.starts_with(&prefix)) {
            look(&ChunkRecord::decode(value)?);
            records.next();
        }
        records.status().map_err(|error| read_failure(&error))
    }

    fn listed_segments(
        &self,
        session: Option<SessionId>,
        start_after: Option<SegmentId>,
        limit: usize,
    ) -> Result<Vec<SegmentId>, StoreError> {
        let prefix = session.map_or_else(chunks::record_prefix, chunks::session_prefix);
        let mut from = prefix.clone();
        if let Some(segment) = start_after {
            from.extend_from_slice(segment.as_bytes());
            from.push(0);
        }
        let database = &self.context.database;
        let family = database.logged(LoggedFamily::Chunks);
        let mut segments = Vec::new();
        let mode = IteratorMode::From(&from, Direction::Forward);
        for entry in database.rocks().iterator_cf_opt(&family, ReadOptions::default(), mode) {
            let (key, _) = entry.map_err(|error| read_failure(&error))?;
            if !key.starts_with(&prefix) || segments.len() >= limit {
                break;
            }
            let why = || StoreError::DamagedRecord { why: format!("invalid chunk key of length {}", key.len()) };
            segments.push(chunks::segment(&key).ok_or_else(why)?);
        }
        Ok(segments)
    }
}
