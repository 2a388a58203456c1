//! Sets of backups, as ranges of their numbers.

use crate::wire::BackupNumbers;

/// Maximum number of ranges in a set.
const MAX_RANGES: usize = 32;

impl BackupNumbers {
    /// Returns the union of `ranges`, sorted. Beyond the limit of ranges, the last one also covers the gaps.
    #[doc(hidden)]
    pub fn union(ranges: impl IntoIterator<Item = Self>) -> Vec<Self> {
        let mut sorted: Vec<Self> = ranges.into_iter().collect();
        sorted.sort_by_key(|range| range.first);
        let mut merged: Vec<Self> = Vec::new();
        for range in sorted {
            let is_full = merged.len() == MAX_RANGES;
            match merged.last_mut() {
                Some(end) if is_full || range.first <= end.last.saturating_add(1) => {
                    end.last = end.last.max(range.last);
                }
                _ => merged.push(range),
            }
        }
        merged
    }

    /// Returns the number of backups in `ranges`.
    #[doc(hidden)]
    pub fn count(ranges: &[Self]) -> u64 {
        let length = |range: &Self| range.last.saturating_sub(range.first).saturating_add(1);
        ranges.iter().map(length).fold(0, u64::saturating_add)
    }

    /// Returns a text such as `backups 1 to 4, 7`.
    #[doc(hidden)]
    pub fn text(ranges: &[Self]) -> String {
        let text =
            |Self { first, last }: &Self| if first == last { first.to_string() } else { format!("{first} to {last}") };
        let noun = if Self::count(ranges) == 1 { "backup" } else { "backups" };
        format!("{noun} {}", ranges.iter().map(text).collect::<Vec<_>>().join(", "))
    }
}

#[test]
fn union_merges_neighbors_and_omits_no_backup() {
    let range = |(first, last)| BackupNumbers { first, last };
    let merged = BackupNumbers::union([(7, 7), (3, 4), (1, 2), (3, 3)].map(range));
    assert_eq!((&*BackupNumbers::text(&merged), BackupNumbers::count(&merged)), ("backups 1 to 4, 7", 5));
    let many = BackupNumbers::union((0..100).map(|number| range((2 * number, 2 * number))));
    assert_eq!((many.len(), many.last()), (MAX_RANGES, Some(&range((62, 198)))));
}
