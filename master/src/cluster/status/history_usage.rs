//! Counts the former versions, and the space that only they use.

use std::collections::HashMap;
use std::hash::Hash;

use cairn_proto::ids::{BlobId, PageId, SegmentId};
use cairn_proto::records::{BlobState, Extent};

use crate::state::State;
use crate::state::failure::StateError;
use crate::state::history::{Snapshots, Version};

/// The size of the history.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct HistoryUsage {
    /// The number of former versions.
    pub versions: u64,
    /// The user bytes on nodes that dropping all versions would free.
    pub held_bytes: u64,
    /// The user bytes that dropping the versions outside snapshots would free.
    pub reclaimable_bytes: u64,
    /// The number of named snapshots.
    pub snapshots: u64,
}

impl HistoryUsage {
    /// Scans all versions.
    pub(super) fn read(state: &State<'_>) -> Result<Self, StateError> {
        let snapshots = Snapshots::read(state)?;
        let has_snapshots = snapshots.iter().next().is_some();
        let (mut versions, mut all, mut unheld) = (0, Release::default(), Release::default());
        state.each_version(|at, found| {
            versions += 1;
            let counted = Version::decode(at, found).map_err(StateError::from).and_then(|version| {
                all.version_of(state, version.entry.entry.blob)?;
                if has_snapshots && !snapshots.hold(&version) {
                    unheld.version_of(state, version.entry.entry.blob)?;
                }
                Ok(())
            });
            match counted {
                // The status must stay available; fsck reports the record.
                Err(StateError::Damaged(_)) => Ok(()),
                counted => counted,
            }
        })?;
        Ok(Self {
            versions,
            held_bytes: all.bytes,
            reclaimable_bytes: if has_snapshots { unheld.bytes } else { all.bytes },
            snapshots: snapshots.iter().filter(|snapshot| !snapshot.name.is_empty()).count() as u64,
        })
    }
}

/// A simulated garbage collection. It remembers only records that have lost some but not all of their uses.
#[derive(Default)]
struct Release {
    blobs: HashMap<BlobId, u64>,
    pages: HashMap<PageId, u64>,
    segments: HashMap<SegmentId, u64>,
    bytes: u64,
}

impl Release {
    fn version_of(&mut self, state: &State<'_>, id: BlobId) -> Result<(), StateError> {
        let deleted = state.blob(id)?.map(|found| found.record).filter(|record| record.blob.state != BlobState::Live);
        let Some(record) = deleted.filter(|record| release(&mut self.blobs, id, record.versions)) else {
            return Ok(());
        };
        let mut segments = Extent::segments_of(&record.blob.extents);
        for page in record.distinct_pages() {
            if release(&mut self.pages, page, state.page_record(page)?.map_or(0, |record| record.uses)) {
                segments.extend(state.extent_page(page)?.segments());
            }
        }
        for id in segments {
            let on_nodes = state.segment(id)?.map(|found| found.record).filter(|segment| segment.contents.is_none());
            if let Some(segment) = on_nodes
                && release(&mut self.segments, id, segment.uses + state.page_uses(id)?)
            {
                self.bytes += segment.length_bytes;
            }
        }
        Ok(())
    }
}

/// Counts one of the `uses` of `id` as released. Returns true if that was the last.
fn release<T: Eq + Hash>(released: &mut HashMap<T, u64>, id: T, uses: u64) -> bool {
    let count = released.remove(&id).unwrap_or(0) + 1;
    if count < uses {
        released.insert(id, count);
    }
    count >= uses
}
