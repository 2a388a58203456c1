//! Keeps data shared when its blobs are recoded one by one. Otherwise each former version of a large file that was
//! appended to would need the space of the whole file.
//!
//! The first recoding of a shared segment becomes its *donor*. A later blob uses the donor's rows wherever both had the
//! same bytes of that segment at the same offset.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::ops::Range;

use cairn_codec::Layout;
use cairn_proto::ids::SegmentId;
use cairn_proto::records::{Chunk, Extent, RowSet, Segment, wire_layout};

use super::old_blob::OldBlob;
use super::plan::{Run, with_offsets};
use super::target::Target;
use crate::cluster::nodes::Nodes;
use crate::state::State;
use crate::state::failure::StateError;
use crate::state::recoding::{DonatedExtent, Donor, DonorIdentity};

/// The rows that a blob can share, and the shared segments that have no usable donor yet.
#[derive(Default)]
pub(super) struct Sharing {
    pub runs: Vec<Run>,
    /// Each of those segments with the blob's extents in it.
    pub without_donor: Vec<(SegmentId, Vec<(u64, Extent)>)>,
}

impl Sharing {
    pub(super) fn find(state: State<'_>, nodes: &Nodes, old: &OldBlob) -> Result<Self, StateError> {
        let layout = &old.target.layout;
        let mut by_segment: BTreeMap<SegmentId, Vec<(u64, Extent)>> = BTreeMap::new();
        for placed in old.extents.iter().filter(|(_, extent)| !extent.is_hole()) {
            by_segment.entry(placed.1.segment).or_default().push(*placed);
        }
        let mut shares_pages = false;
        for page in &old.holders.record.pages {
            shares_pages |= state.page_record(*page)?.is_some_and(|record| record.uses > 1);
        }
        let (mut sharing, mut donors) = (Self::default(), BTreeMap::new());
        for (segment, own) in by_segment {
            if let Some((blob, donor)) = Donor::read(state, segment)? {
                let known = match donors.entry(blob) {
                    Entry::Occupied(known) => known.into_mut(),
                    Entry::Vacant(unknown) => {
                        unknown.insert(usable_extents(state, nodes, blob, &old.target)?.map(|it| (it, Vec::new())))
                    }
                };
                if let Some((_, common)) = known {
                    common.extend(common_bytes(&own, &donor.extents, &old.layout));
                    continue;
                }
            }
            let uses = state.segment(segment)?.map_or(0, |found| found.record.uses) + state.page_uses(segment)?;
            sharing.without_donor.extend((shares_pages || uses > 1).then_some((segment, own)));
        }
        for (extents, common) in donors.into_values().flatten() {
            sharing.runs.extend(runs_in(&extents, common, layout, old.holders.record.blob.size_bytes));
        }
        Ok(sharing)
    }
}

/// Returns the extents of a donor if it is retained and unchanged, has the pool and layout of `target`, and lacks no chunk.
fn usable_extents(
    state: State<'_>,
    nodes: &Nodes,
    donor: DonorIdentity,
    target: &Target,
) -> Result<Option<Vec<Extent>>, StateError> {
    let Some(found) = state.blob(donor.id)?.filter(|found| found.record.is_retained()) else { return Ok(None) };
    let extents = found.record.extents(&state)?;
    if DonorIdentity::new(donor.id, found.record.blob.serial, &extents) != donor {
        return Ok(None);
    }
    for id in Extent::segments_of(&extents) {
        let Some(segment) = state.segment(id)?.map(|found| found.record) else { return Ok(None) };
        let fits = segment.layout == wire_layout(&target.layout) && state.pool_of(&segment)? == Some(target.pool);
        if !fits || !is_intact(nodes, &segment) {
            return Ok(None);
        }
    }
    Ok(Some(extents))
}

/// Returns whether all chunks of a segment are on responding nodes, without known damage. Shared rows are not read, so
/// no other segment may replace readable data.
pub(super) fn is_intact(nodes: &Nodes, segment: &Segment) -> bool {
    let is_present = |chunk: &Chunk| {
        chunk
            .place
            .is_some_and(|at| nodes.responsive_node_at(at).is_some() && !nodes.absent_chunks().has(segment.id, at))
    };
    segment.chunks.iter().filter(|chunk| chunk.cells > 0).all(is_present)
        && nodes.damaged_chunks(segment.id..=segment.id).is_empty()
}

/// Returns the offsets at which a blob and a donor had the same bytes of a segment in `layout`.
fn common_bytes(own: &[(u64, Extent)], donated: &[DonatedExtent], layout: &Layout) -> Vec<Range<u64>> {
    let shift = |offset: u64, first_row: u64| offset.wrapping_sub(first_row * layout.row_size_bytes() as u64);
    let mut common = Vec::new();
    for (start, extent) in own {
        let end = start + extent.length_bytes;
        let first = donated.partition_point(|other| other.offset + other.length_bytes <= *start);
        let overlapping = donated[first..].iter().take_while(|other| other.offset < end);
        let same = overlapping.filter(|other| shift(other.offset, other.first_row) == shift(*start, extent.first_row));
        common.extend(same.map(|other| other.offset.max(*start)..end.min(other.offset + other.length_bytes)));
    }
    common
}

/// Returns the donor's rows that are within `bytes`, in a blob of `size_bytes`. `extents` are the donor's.
fn runs_in(extents: &[Extent], bytes: Vec<Range<u64>>, layout: &Layout, size_bytes: u64) -> Vec<Run> {
    let (row_bytes, extents, mut runs) = (layout.row_size_bytes() as u64, with_offsets(extents), Vec::new());
    // The set only serves to merge adjacent ranges.
    for bytes in bytes.into_iter().collect::<RowSet>().ranges() {
        let (start, end) = (layout.row_count(bytes.start), bytes.end.min(size_bytes) / row_bytes);
        let first = extents.partition_point(|(offset, extent)| offset / row_bytes + extent.rows <= start);
        for (offset, extent) in extents[first..].iter().take_while(|(offset, _)| offset / row_bytes < end) {
            let own_start = offset / row_bytes;
            let rows = start.max(own_start)..end.min(own_start + extent.rows);
            if !extent.is_hole() && !rows.is_empty() {
                runs.push(Run {
                    first_row: extent.first_row + (rows.start - own_start),
                    rows,
                    segment: extent.segment,
                });
            }
        }
    }
    runs
}

#[cfg(test)]
mod tests {
    use super::{DonatedExtent, Extent, Layout, Run, SegmentId, common_bytes, runs_in};

    #[test]
    fn only_whole_rows_with_the_same_bytes_at_the_same_offset_are_shared() {
        let [old, new] = [1, 2].map(|data| Layout::new(data, 1, 4096, 1 << 20).unwrap());
        let segment = SegmentId::generate();
        let extent = |first_row, rows| Extent { segment, first_row, rows, length_bytes: rows * 4096 };
        let donated = [DonatedExtent { offset: 0, first_row: 0, length_bytes: 20 * 4096 }];
        let own = [(4096, extent(1, 6)), (7 * 4096, extent(0, 4)), (12 * 4096, extent(12, 2))];
        let common = common_bytes(&own, &donated, &old);
        assert_eq!(common, [4096..7 * 4096, 12 * 4096..14 * 4096]);
        let donor = [Extent { segment, first_row: 5, rows: 10, length_bytes: 20 * 4096 }];
        let expected = [Run { rows: 1..3, segment, first_row: 6 }, Run { rows: 6..7, segment, first_row: 11 }];
        assert_eq!(runs_in(&donor, common, &new, 14 * 4096), expected);
    }
}
