use std::collections::BTreeMap;

use cairn_codec::Layout;

/// Set of the written rows of a segment, with their lengths. Full rows are stored as runs, so a sequentially written
/// file needs one entry.
#[derive(Debug)]
pub(crate) struct SentRows {
    layout: Layout,
    /// Runs of full rows, as a map from the first row to the end (exclusive).
    full: BTreeMap<u64, u64>,
    short: BTreeMap<u64, usize>,
}

impl SentRows {
    pub(crate) fn new(layout: Layout) -> Self {
        Self { layout, full: BTreeMap::new(), short: BTreeMap::new() }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.full.is_empty() && self.short.is_empty()
    }

    /// Returns the current length of a row, or `None` if it was never written.
    pub(crate) fn length(&self, row: u64) -> Option<usize> {
        if let Some(length) = self.short.get(&row) {
            return Some(*length);
        }
        let (_, end) = self.full.range(..=row).next_back()?;
        (row < *end).then(|| self.layout.row_size_bytes())
    }

    /// Returns the first written row at or after `start`, and its length.
    pub(crate) fn first_from(&self, start: u64) -> Option<(u64, usize)> {
        let next_full = self.full.range(start..).next().map(|(first, _)| *first);
        let next_short = self.short.range(start..).next().map(|(row, _)| *row);
        let row = self.length(start).map(|_| start).or_else(|| next_full.into_iter().chain(next_short).min())?;
        Some((row, self.length(row)?))
    }

    /// Returns a row that must be padded before the seal, and its length.
    pub(crate) fn short_row_before_last(&self) -> Option<(u64, usize)> {
        let (row, length) = self.short.first_key_value()?;
        self.first_from(row + 1).map(|_| (*row, *length))
    }

    /// Records that `row` was written with `length` bytes, which must not be less than before.
    pub(crate) fn insert(&mut self, row: u64, length: usize) {
        if length < self.layout.row_size_bytes() {
            self.short.insert(row, length);
            return;
        }
        self.short.remove(&row);
        if self.length(row).is_some() {
            return;
        }
        let end = self.full.remove(&(row + 1)).unwrap_or(row + 1);
        match self.full.range_mut(..row).next_back() {
            Some((_, previous_end)) if *previous_end == row => *previous_end = end,
            _ => {
                self.full.insert(row, end);
            }
        }
    }

    /// Returns the segment's length. Fails if any row before the last is missing or short.
    pub(crate) fn segment_length(&self) -> Result<u64, UnevenRows> {
        let full_rows = match self.full.iter().next() {
            None => 0,
            Some((0, end)) if self.full.len() == 1 => *end,
            Some(_) => return Err(UnevenRows),
        };
        let full_bytes = full_rows * self.layout.row_size_bytes() as u64;
        match (self.short.len(), self.short.get(&full_rows)) {
            (0, _) => Ok(full_bytes),
            (1, Some(length)) => Ok(full_bytes + *length as u64),
            _ => Err(UnevenRows),
        }
    }
}

/// Error for a segment in which a row before the last is missing or short.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("cannot seal the segment: a row before the last one is missing or short")]
pub(crate) struct UnevenRows;

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use cairn_codec::Layout;
    use proptest::prelude::{any, prop_assert_eq, proptest};

    use super::SentRows;

    proptest! {
        #[test]
        fn sent_rows_agree_with_a_map_of_lengths(writes in proptest::collection::vec((0..12_u64, any::<bool>()), 0..40)) {
            let layout = Layout::DEFAULT;
            let mut rows = SentRows::new(layout);
            let mut model = BTreeMap::new();
            for (row, full) in writes {
                let length = if full { layout.row_size_bytes() } else { 5 }.max(model.get(&row).copied().unwrap_or(0));
                rows.insert(row, length);
                model.insert(row, length);
            }
            for row in 0..13 {
                prop_assert_eq!(rows.length(row), model.get(&row).copied());
            }
            for start in 0..13 {
                let expected = model.range(start..).next().map(|(row, length)| (*row, *length));
                prop_assert_eq!(rows.first_from(start), expected);
            }
            let contiguous = model.keys().copied().eq(0..model.len() as u64);
            let even = model.values().rev().skip(1).all(|length| *length == layout.row_size_bytes());
            let total = model.values().map(|length| *length as u64).sum();
            prop_assert_eq!(rows.segment_length().ok(), (contiguous && even).then_some(total));
        }
    }
}
