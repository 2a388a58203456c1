use std::collections::HashMap;
use std::hash::BuildHasher;

use cairn_codec::Layout;
use cairn_proto::Refusal;
use cairn_proto::ids::SegmentId;
use cairn_proto::records::Extent;

/// The layout and length of a segment, against which extents are validated.
#[derive(Debug, Clone, Copy)]
pub(crate) struct SegmentGeometry {
    pub(crate) layout: Layout,
    pub(crate) length_bytes: u64,
}

/// Validates consecutive extents, and returns their layout. They must be within their segments, share one layout, and
/// add up to `size_bytes`. Only the last row may be partial. Holes need another extent that determines the layout.
pub(crate) fn check_extents<S: BuildHasher>(
    extents: &[Extent],
    size_bytes: u64,
    segments: &HashMap<SegmentId, SegmentGeometry, S>,
) -> Result<Option<Layout>, Refusal> {
    let layout = extents.iter().find_map(|extent| segments.get(&extent.segment)).map(|segment| segment.layout);
    let mut total: u64 = 0;
    for (index, extent) in extents.iter().enumerate() {
        let segment = if extent.is_hole() {
            let layout =
                layout.ok_or_else(|| Refusal::invalid(format!("extent {index} is a hole among no stored rows")))?;
            SegmentGeometry { layout, length_bytes: extent.length_bytes }
        } else {
            let unknown = || Refusal::invalid(format!("extent {index} refers to unknown segment {}", extent.segment));
            *segments.get(&extent.segment).ok_or_else(unknown)?
        };
        if layout != Some(segment.layout) {
            return Err(Refusal::invalid("the extents of a blob must all have the same layout"));
        }
        check_extent(extent, &segment, index + 1 == extents.len())
            .map_err(|why| Refusal::invalid(format!("extent {index}: {why}")))?;
        total = total
            .checked_add(extent.length_bytes)
            .ok_or_else(|| Refusal::invalid("the total length of the extents overflows"))?;
    }
    if total != size_bytes {
        return Err(Refusal::invalid(format!(
            "the extents' total length {total} does not match the blob size {size_bytes}"
        )));
    }
    Ok(layout)
}

fn check_extent(extent: &Extent, segment: &SegmentGeometry, last: bool) -> Result<(), &'static str> {
    let row_size = segment.layout.row_size_bytes() as u64;
    if segment.layout.row_count(extent.length_bytes) != extent.rows {
        return Err("the row count does not match the length");
    }
    if !last && !extent.length_bytes.is_multiple_of(row_size) {
        return Err("ends in a partial row but is not the last extent");
    }
    let end = extent.first_row.checked_mul(row_size).and_then(|start| start.checked_add(extent.length_bytes));
    match end {
        Some(end) if end <= segment.length_bytes => Ok(()),
        _ => Err("extends beyond the end of its segment"),
    }
}

#[cfg(test)]
mod tests {
    use super::{SegmentGeometry, check_extents};
    use cairn_codec::Layout;
    use cairn_proto::ids::SegmentId;
    use cairn_proto::records::Extent;
    use std::collections::HashMap;

    const CELL: u64 = 4096;
    const ROW: u64 = 2 * CELL;

    fn known(lengths: &[u64]) -> (Vec<SegmentId>, HashMap<SegmentId, SegmentGeometry>) {
        let layout = Layout::new(2, 1, 4096, 1 << 20).unwrap();
        let ids: Vec<SegmentId> = lengths.iter().map(|_| SegmentId::generate()).collect();
        let known = ids.iter().zip(lengths).map(|(id, &length_bytes)| (*id, SegmentGeometry { layout, length_bytes }));
        (ids.clone(), known.collect())
    }

    fn extent(segment: SegmentId, first_row: u64, rows: u64, length_bytes: u64) -> Extent {
        Extent { segment, first_row, rows, length_bytes }
    }

    #[test]
    fn extents_may_end_in_a_partial_row() {
        let (ids, known) = known(&[3 * ROW, ROW + 5]);
        let extents = [extent(ids[0], 0, 2, 2 * ROW), extent(ids[1], 0, 2, ROW + 5)];
        assert_eq!(check_extents(&extents, 3 * ROW + 5, &known), Ok(Some(known[&ids[0]].layout)));
        assert_eq!(check_extents(&[], 0, &known), Ok(None));
    }

    #[test]
    fn extent_check_rejects_inconsistent_extents() {
        let (ids, known) = known(&[3 * ROW, ROW + 5]);
        let refused = |extents: &[Extent], size: u64| check_extents(extents, size, &known).is_err();
        assert!(refused(&[extent(ids[0], 0, 2, 2 * ROW)], 2 * ROW + 1), "wrong sum");
        assert!(refused(&[extent(ids[0], 2, 2, 2 * ROW)], 2 * ROW), "beyond the end of the segment");
        assert!(refused(&[extent(ids[0], u64::MAX / 2, 2, 2 * ROW)], 2 * ROW), "overflow");
        assert!(refused(&[extent(ids[0], 0, 3, 2 * ROW)], 2 * ROW), "more rows than bytes");
        assert!(
            refused(&[extent(ids[1], 0, 2, ROW + 5), extent(ids[0], 0, 1, ROW)], 2 * ROW + 5),
            "partial row in the middle"
        );
        assert!(refused(&[extent(SegmentId::generate(), 0, 1, ROW)], ROW), "unknown segment");
        assert!(refused(&[], 1), "no bytes");
        assert!(!refused(&[Extent::hole(2, 2 * ROW), extent(ids[0], 0, 1, ROW), Extent::hole(1, 1)], 3 * ROW + 1));
        assert!(refused(&[Extent::hole(1, 1), extent(ids[0], 0, 1, ROW)], ROW + 1), "partial hole in the middle");
        assert!(refused(&[Extent::hole(1, ROW)], ROW), "no layout");
    }

    #[test]
    fn extents_with_different_layouts_are_rejected() {
        let (ids, mut known) = known(&[ROW, ROW]);
        known.get_mut(&ids[1]).unwrap().layout = Layout::new(1, 2, 8192, 1 << 20).unwrap();
        assert!(check_extents(&[extent(ids[0], 0, 1, ROW), extent(ids[1], 0, 1, ROW)], 2 * ROW, &known).is_err());
    }
}
