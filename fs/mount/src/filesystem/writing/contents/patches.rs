//! The byte ranges of one row that are in memory.

use std::collections::BTreeMap;
use std::ops::Range;

use bytes::Bytes;
use cairn_codec::Layout;

/// The memory that a patch needs in addition to its bytes.
pub(super) const PATCH_OVERHEAD_BYTES: usize = 128;

/// Byte ranges of a row that do not overlap. Ascending writes extend one patch, which is then sent without a copy.
#[derive(Debug, Default)]
pub(super) struct Patches {
    by_start: BTreeMap<usize, Patch>,
    covered_bytes: usize,
    memory_bytes: usize,
}

#[derive(Debug, Default)]
struct Patch {
    bytes: Bytes,
    capacity: usize,
}

impl Patch {
    /// Changes the bytes in place, unless the open segment still shares them.
    fn edit(&mut self, change: impl FnOnce(&mut Vec<u8>)) {
        let mut bytes = Vec::from(std::mem::take(&mut self.bytes));
        bytes.reserve_exact(self.capacity - bytes.len());
        change(&mut bytes);
        self.bytes = bytes.into();
    }
}

/// The patch that receives the bytes of a gap.
struct Growth {
    start: usize,
    capacity: usize,
    added_memory_bytes: usize,
}

impl Patches {
    /// Creates one patch at the start of the row. `bytes` must not be a slice of a larger buffer.
    pub(super) fn whole(bytes: Bytes) -> Self {
        let capacity = bytes.len();
        let by_start = BTreeMap::from([(0, Patch { bytes, capacity })]);
        Self { by_start, covered_bytes: capacity, memory_bytes: capacity + PATCH_OVERHEAD_BYTES }
    }

    pub(super) const fn covered_bytes(&self) -> usize {
        self.covered_bytes
    }

    pub(super) const fn memory_bytes(&self) -> usize {
        self.memory_bytes
    }

    /// Returns the memory in use after a write of `range`.
    pub(super) fn memory_bytes_with(&self, layout: &Layout, range: Range<usize>) -> usize {
        let added = self.gaps(range).into_iter().map(|gap| self.growth(layout, &gap).added_memory_bytes);
        self.memory_bytes + added.sum::<usize>()
    }

    /// Writes `data` at offset `within`.
    pub(super) fn write(&mut self, layout: &Layout, within: usize, data: &[u8]) {
        let range = within..within + data.len();
        let first = self.first_start(within);
        for (start, patch) in self.by_start.range_mut(first..range.end) {
            let (from, to) = (within.max(*start), range.end.min(start + patch.bytes.len()));
            if from < to {
                patch.edit(|bytes| bytes[from - start..to - start].copy_from_slice(&data[from - within..to - within]));
            }
        }
        for gap in self.gaps(range) {
            let growth = self.growth(layout, &gap);
            let patch = self.by_start.entry(growth.start).or_default();
            patch.capacity = growth.capacity;
            patch.edit(|bytes| bytes.extend_from_slice(&data[gap.start - within..gap.end - within]));
            self.covered_bytes += gap.len();
            self.memory_bytes += growth.added_memory_bytes;
        }
    }

    /// Returns the parts of `range` that no patch covers, in order.
    pub(super) fn gaps(&self, range: Range<usize>) -> Vec<Range<usize>> {
        let (mut gaps, mut at) = (Vec::new(), range.start);
        for (start, bytes) in self.within(range.clone()) {
            gaps.extend((at < start).then_some(at..start));
            at = start + bytes.len();
        }
        gaps.extend((at < range.end).then_some(at..range.end));
        gaps
    }

    /// Returns `range` of the row. Gaps are filled from `stored`, which starts where `range` does, and then with zeros.
    pub(super) fn apply(&self, range: Range<usize>, stored: &[u8]) -> Bytes {
        if let Some(patch) = self.by_start.get(&range.start).filter(|patch| patch.bytes.len() == range.len()) {
            return patch.bytes.clone();
        }
        let mut result = vec![0; range.len()];
        let kept = stored.len().min(range.len());
        result[..kept].copy_from_slice(&stored[..kept]);
        for (start, bytes) in self.within(range.clone()) {
            result[start - range.start..][..bytes.len()].copy_from_slice(bytes);
        }
        result.into()
    }

    /// Returns the parts of the patches that are in `range`, with their offsets.
    fn within(&self, range: Range<usize>) -> impl Iterator<Item = (usize, &[u8])> {
        self.by_start.range(self.first_start(range.start)..range.end).filter_map(move |(start, patch)| {
            let (from, to) = (range.start.max(*start), range.end.min(start + patch.bytes.len()));
            (from < to).then(|| (from, &patch.bytes[from - start..to - start]))
        })
    }

    /// Returns the start of the first patch that may contain `offset` or later bytes.
    fn first_start(&self, offset: usize) -> usize {
        self.by_start.range(..=offset).next_back().map_or(offset, |(start, _)| *start)
    }

    /// Plans to extend the patch that ends at `gap`, or else a new patch. Capacities double, then grow by whole cells.
    fn growth(&self, layout: &Layout, gap: &Range<usize>) -> Growth {
        let before = self.by_start.range(..gap.start).next_back();
        let Some((&start, patch)) = before.filter(|(start, patch)| *start + patch.bytes.len() == gap.start) else {
            let capacity = gap.len();
            return Growth { start: gap.start, capacity, added_memory_bytes: capacity + PATCH_OVERHEAD_BYTES };
        };
        let limit = self.by_start.range(gap.end..).next().map_or(layout.row_size_bytes(), |(next, _)| *next);
        let length = gap.end - start;
        let rounded = length.next_power_of_two().min(length.next_multiple_of(layout.cell_size_bytes()));
        let capacity = rounded.min(limit - start).max(patch.capacity);
        Growth { start, capacity, added_memory_bytes: capacity - patch.capacity }
    }
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::{prop_assert, prop_assert_eq, proptest};

    use super::{Layout, Patches};

    proptest! {
        #[test]
        fn patches_agree_with_a_list_of_bytes(writes in vec((0..80_usize, 1..20_usize), 1..30), from in 0..50_usize) {
            let (mut patches, mut model) = (Patches::default(), [0_u8; 100]);
            for (value, (start, length)) in (1..).zip(writes) {
                let planned = patches.memory_bytes_with(&Layout::DEFAULT, start..start + length);
                model[start..start + length].fill(value);
                patches.write(&Layout::DEFAULT, start, &model[start..start + length]);
                prop_assert_eq!(patches.memory_bytes(), planned);
                prop_assert_eq!(patches.covered_bytes(), model.iter().filter(|byte| **byte > 0).count());
                prop_assert_eq!(&patches.apply(from..90, &[])[..], &model[from..90]);
                prop_assert!(patches.gaps(from..90).into_iter().flatten().eq((from..90).filter(|at| model[*at] == 0)));
            }
        }
    }
}
