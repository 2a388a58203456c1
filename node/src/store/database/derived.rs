//! The data that is derived from chunk records: the totals, the members and live bytes of each pack, and the catalog.
//! The writer thread updates it in the batch that changes the records.

use std::collections::BTreeMap;

use bytes::Bytes;
use cairn_proto::ids::SegmentId;
use prost::Message;
use rocksdb::WriteBatch;

use super::Database;
use super::change::Change;
use crate::store::error::StoreError;
use crate::store::format::chunk_record::ChunkRecord;
use crate::store::format::families::LoggedFamily;
use crate::store::format::key::chunks;
use crate::store::format::totals::Totals;

/// The effect of one batch on the derived data in memory.
pub(crate) struct Derived {
    totals: Totals,
    /// The new live bytes of each changed pack.
    packs: BTreeMap<SegmentId, u64>,
    /// The new record of each changed chunk.
    records: BTreeMap<SegmentId, Option<ChunkRecord>>,
}

impl Derived {
    /// Adds the keys that follow from `changes` to `batch`. No other batch may be written before [`Self::apply`].
    pub(crate) fn add_to<'a>(
        batch: &mut WriteBatch,
        database: &Database,
        changes: impl Iterator<Item = &'a Change>,
    ) -> Result<Self, StoreError> {
        let (records, mut totals, mut packs) = (changed_records(changes)?, *database.totals(), BTreeMap::new());
        let family = LoggedFamily::Chunks;
        let mut set = |key, value: Option<Bytes>| match value {
            Some(value) => Change::Put { family, key, value }.add_to(batch, database),
            None => Change::Delete { family, key }.add_to(batch, database),
        };
        for (&segment, new) in &records {
            for (record, is_new) in [(&database.chunk_record(segment)?, false), (new, true)] {
                let Some(record) = record else { continue };
                let operation = if is_new { u64::saturating_add } else { u64::saturating_sub };
                totals.count(record, operation);
                if let Some(member) = record.placement.bulk.and_then(|bulk| bulk.packed) {
                    let live = packs.entry(member.pack).or_insert_with(|| database.catalog().live_bytes(member.pack));
                    *live = operation(*live, member.bytes);
                    set(chunks::member(member.pack, segment), is_new.then(Bytes::new));
                }
            }
        }
        for (&pack, &live) in &packs {
            set(chunks::live_bytes(pack), (live > 0).then(|| live.encode_to_vec().into()));
        }
        if !records.is_empty() {
            set(chunks::totals(), Some(totals.encode_to_vec().into()));
        }
        Ok(Self { totals, packs, records })
    }

    /// Updates the data in memory, after the batch was written.
    pub(crate) fn apply(self, database: &Database) {
        *database.totals() = self.totals;
        let mut catalog = database.catalog();
        for (pack, live) in self.packs {
            catalog.set_live_bytes(pack, live);
        }
        for (segment, record) in self.records {
            match record.and_then(|record| Some((record.placement.own_family()?, record.stored().length_bytes))) {
                Some((family, bytes)) => catalog.add_chunk(segment, family, bytes),
                None => catalog.remove(segment),
            }
        }
    }
}

fn changed_records<'a>(
    changes: impl Iterator<Item = &'a Change>,
) -> Result<BTreeMap<SegmentId, Option<ChunkRecord>>, StoreError> {
    let mut records = BTreeMap::new();
    for change in changes {
        let (key, value) = match change {
            Change::Put { family: LoggedFamily::Chunks, key, value } => (key, Some(value)),
            Change::Delete { family: LoggedFamily::Chunks, key } => (key, None),
            _ => continue,
        };
        if let Some(segment) = chunks::segment_of_record(key) {
            records.insert(segment, value.map(|value| ChunkRecord::decode(value)).transpose()?);
        }
    }
    Ok(records)
}
