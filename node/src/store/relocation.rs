//! The operations that move the cells of sealed chunks.
//!
//! Each one copies the cells, calls [`Store::switch_records`], and then calls [`Store::drop_obsolete`].

mod deferred_pack;
mod evacuation;
pub(super) mod repack;
pub(super) mod repair;
#[cfg(test)]
mod tests;
pub(super) mod trim;

use cairn_proto::ids::SegmentId;
use fail::fail_point;

use super::Store;
use super::database::change::Change;
use super::database::writer::Durability;
use super::error::StoreError;
use super::format::key::RowSpan;
use super::format::placement::BulkLocation;
use super::space::reclaim::{drop_table, flush};
use super::writing::open_segment::task_failure;
use super::writing::open_segments::DeletionFence;

/// Bulk rows that a chunk no longer needs after its record is switched.
struct ObsoleteRows {
    segment: SegmentId,
    bulk: BulkLocation,
    rows: RowSpan,
}

/// The tables that switched records have left behind.
#[must_use]
struct ObsoleteTables {
    obsolete: Vec<ObsoleteRows>,
    fence: DeletionFence,
}

impl Store {
    /// Writes `changes`, which point chunk records to copied cells. The caller must have held `record_lock` since it
    /// read the records, and may release it afterwards.
    async fn switch_records(
        &self,
        changes: Vec<Change>,
        obsolete: Vec<ObsoleteRows>,
        durability: Durability,
    ) -> Result<ObsoleteTables, StoreError> {
        let with_own_tables = obsolete.iter().filter(|rows| rows.bulk.packed.is_none());
        let fence = self.segments.fence(with_own_tables.map(|rows| rows.segment).collect());
        if !changes.is_empty() {
            self.write(changes, durability).await?;
        }
        Ok(ObsoleteTables { obsolete, fence })
    }

    /// Drops the chunks' own tables that have only obsolete rows. A pack is dropped later, when it has no members.
    async fn drop_obsolete(&self, tables: ObsoleteTables) -> Result<(), StoreError> {
        if tables.obsolete.is_empty() {
            return Ok(());
        }
        let task = self.context.spawn_table_task(move |context| {
            // The task owns the fence, because the caller may be cancelled.
            let ObsoleteTables { obsolete, fence: _fence } = tables;
            // Otherwise one flipped bit in the log could lose the copies, and restore records of the dropped tables.
            flush(&context.database, &context.fatal)?;
            fail_point!("records-flushed", |_| Err(StoreError::WriteFailed { why: "failpoint".to_owned() }));
            for ObsoleteRows { segment, bulk, rows } in obsolete {
                if bulk.packed.is_none() {
                    drop_table(&context.database, bulk.family, segment, rows)?;
                }
            }
            Ok(())
        });
        task.await.map_err(|error| task_failure(&error))?
    }
}
