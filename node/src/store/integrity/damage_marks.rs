//! The system records that mark chunks as damaged until they are repaired or deleted.

use std::collections::BTreeMap;

use cairn_proto::ids::SegmentId;
use rocksdb::{IteratorMode, PrefixRange};

use crate::store::database::change::Change;
use crate::store::database::{read_failure, settings};
use crate::store::format::families::LoggedFamily;
use crate::store::{Durability, RecordFamily, Store, StoreError};

/// A mark's key is this prefix and the segment id. Its value is the index of the chunk.
const PREFIX: &[u8] = b"damaged/";

impl Store {
    /// Marks the given chunk of each segment, or removes the mark for `None`. The changes are durable on return.
    pub(crate) async fn write_damage_marks(&self, marks: &[(SegmentId, Option<u8>)]) -> Result<(), StoreError> {
        let change = |(segment, chunk_index): &(SegmentId, Option<u8>)| {
            let (family, key) = (LoggedFamily::System, [PREFIX, segment.as_bytes()].concat());
            match chunk_index {
                Some(index) => Change::Put { family, key, value: vec![*index].into() },
                None => Change::Delete { family, key },
            }
        };
        self.write(marks.iter().map(change).collect(), Durability::Synced).await
    }

    /// Returns up to `limit` marks and the number of all others. The selection begins after the segment `after`, and
    /// wraps around. Blocks on disk I/O.
    pub(crate) fn damage_marks(
        &self,
        after: Option<SegmentId>,
        limit: usize,
    ) -> Result<(BTreeMap<SegmentId, u8>, u64), StoreError> {
        let rocks = self.context.database.rocks();
        let invalid = |why: &str| StoreError::DamagedRecord { why: why.to_owned() };
        let read = |copy: RecordFamily| -> Result<_, StoreError> {
            let family = match copy {
                RecordFamily::System => self.context.database.logged(LoggedFamily::System),
                _ => rocks.cf_handle(copy.name()).ok_or_else(|| invalid("the system records have no mirror"))?,
            };
            let (mut marks, mut others) = (BTreeMap::new(), 0);
            for entry in rocks.iterator_cf_opt(&family, settings::scan_range(PrefixRange(PREFIX)), IteratorMode::Start)
            {
                let (key, value) = entry.map_err(|error| read_failure(&error))?;
                let (Ok(segment), &[chunk_index]) = (SegmentId::from_wire(&key[PREFIX.len()..]), &*value) else {
                    return Err(invalid("invalid mark of a damaged chunk"));
                };
                marks.insert((Some(segment) <= after, segment), chunk_index);
                if marks.len() > limit {
                    marks.pop_last();
                    others += 1;
                }
            }
            Ok((marks.into_iter().map(|((_, segment), index)| (segment, index)).collect(), others))
        };
        read(RecordFamily::System).or_else(|_| read(RecordFamily::SystemMirror))
    }
}
