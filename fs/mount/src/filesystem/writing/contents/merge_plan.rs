//! Decides which extents a commit copies into one, so that a file does not have too many.

use std::ops::Range;

use cairn_client::is_log_layout;
use cairn_codec::Layout;
use cairn_proto::records::EXTENTS_LIMIT;

use super::row_map::{RowLocation, Run};

/// An extent below this size is small.
const SMALL_EXTENT_BYTES: u64 = 2 << 20;
/// The numbers of small extents at the end of a file that a commit merges. With the lowest, the result is not small.
const TAIL_EXTENTS: Range<usize> = 32..65;
/// The sizes of the extents into which a log merges its rows, one after the other. Each step copies every row once, and
/// each extent adds to the size of every commit. The rows of the first step are still buffered.
const LOG_EXTENT_BYTES: [u64; 3] = [256 << 10, 4 << 20, 32 << 20];
/// The number of extents above which a file with short rows that is being overwritten merges its cheap groups.
const OVERWRITTEN_EXTENTS: usize = 512;
/// The size of the largest cheap group. An overwrite adds two extents, so it pays for half of an ordinary row.
const CHEAP_GROUP_BYTES: u64 = 1 << 20;
/// The most cheap groups that one commit merges.
const CHEAP_GROUPS_LIMIT: usize = 4;
/// The number of neighbouring extents that become one if a file exceeds its limit.
const GROUP_EXTENTS: usize = 16;

/// Returns the ranges of rows that a commit must copy, each into one extent, in order. The file then has at most
/// `limit` extents.
pub(super) fn plan_merges(runs: &[Run], layout: &Layout, is_overwritten: bool, limit: usize) -> Vec<Range<u64>> {
    let row_size_bytes = layout.row_size_bytes() as u64;
    let early = match (is_log_layout(layout), is_overwritten) {
        // The next overwrites would split a merged tail, so it would be copied again and again.
        (true, true) => cheap_groups(runs, row_size_bytes),
        (true, false) => Vec::from_iter(log_tail(runs, row_size_bytes)),
        (false, _) => Vec::from_iter(small_tail(runs, row_size_bytes)),
    };
    let remaining = runs.len() - early.iter().map(|group| group.len() - 1).sum::<usize>();
    let merged = if remaining <= limit { early } else { smallest_groups(runs, limit) };
    merged.into_iter().map(|group| runs[group.start].first..runs[group.end - 1].end()).collect()
}

/// Returns the smallest groups of sealed runs, in order, while there are too many runs and a group is cheap to copy.
fn cheap_groups(runs: &[Run], row_size_bytes: u64) -> Vec<Range<usize>> {
    let wanted = runs.len().saturating_sub(OVERWRITTEN_EXTENTS).div_ceil(GROUP_EXTENTS - 1).min(CHEAP_GROUPS_LIMIT);
    let mut groups: Vec<Range<usize>> = Vec::new();
    for _ in 0..wanted {
        let sizes = runs.windows(GROUP_EXTENTS).enumerate().filter_map(|(start, group)| {
            let bytes = (group[GROUP_EXTENTS - 1].end() - group[0].first) * row_size_bytes;
            let is_cheap = bytes <= CHEAP_GROUP_BYTES
                && group.iter().all(|run| matches!(run.place, RowLocation::Sealed { .. }))
                && groups.iter().all(|chosen| chosen.start.abs_diff(start) >= GROUP_EXTENTS);
            is_cheap.then_some((bytes, start))
        });
        let Some((_, start)) = sizes.min() else { break };
        groups.push(start..start + GROUP_EXTENTS);
    }
    groups.sort_by_key(|group| group.start);
    groups
}

/// Returns the small sealed runs that repeated appends have left before the commit's own rows, if there are enough.
/// Merging them copies each appended row once, and keeps the file quick to open and to read.
fn small_tail(runs: &[Run], row_size_bytes: u64) -> Option<Range<usize>> {
    let is_sealed = |run: &Run| matches!(run.place, RowLocation::Sealed { .. });
    let (appended, earlier) = runs.split_last().filter(|_| runs.len() > EXTENTS_LIMIT)?;
    let is_small = |run: &&Run| is_sealed(run) && run.rows * row_size_bytes < SMALL_EXTENT_BYTES;
    let count = earlier.iter().rev().take(TAIL_EXTENTS.end - 1).take_while(is_small).count();
    let is_append = matches!(appended.place, RowLocation::Open { .. });
    (is_append && TAIL_EXTENTS.contains(&count)).then(|| earlier.len() - count..earlier.len())
}

/// Returns the sealed runs before the commit's own rows that together reach one of [`LOG_EXTENT_BYTES`], the largest
/// if there are several. They have at most twice that size.
fn log_tail(runs: &[Run], row_size_bytes: u64) -> Option<Range<usize>> {
    let (_, earlier) = runs.split_last().filter(|(last, _)| matches!(last.place, RowLocation::Open { .. }))?;
    LOG_EXTENT_BYTES.into_iter().rev().find_map(|goal| {
        let (mut start, mut total) = (earlier.len(), 0);
        for run in earlier.iter().rev() {
            let bytes = run.rows * row_size_bytes;
            if !matches!(run.place, RowLocation::Sealed { .. }) || bytes >= goal || total + bytes > 2 * goal {
                break;
            }
            (start, total) = (start - 1, total + bytes);
        }
        (total >= goal).then_some(start..earlier.len())
    })
}

/// Returns the groups of runs with the fewest rows whose merges bring the file within `limit`, in order.
fn smallest_groups(runs: &[Run], limit: usize) -> Vec<Range<usize>> {
    let excess = runs.len().saturating_sub(limit);
    if excess == 0 {
        return Vec::new();
    }
    // Even if every group is merged, the result must leave room for the runs of an incomplete last group.
    let size = GROUP_EXTENTS.max(runs.len().div_ceil(limit / 2));
    let mut groups: Vec<Range<usize>> = (0..runs.len() / size).map(|group| group * size..(group + 1) * size).collect();
    groups.sort_by_key(|group| runs[group.end - 1].end() - runs[group.start].first);
    groups.extend(Some(groups.len() * size..runs.len()).filter(|rest| rest.len() > 1));
    groups.truncate(excess.div_ceil(size - 1));
    groups.sort_by_key(|group| group.start);
    groups
}

#[cfg(test)]
mod tests {
    use cairn_client::log_layout;
    use cairn_proto::ids::SegmentId;
    use cairn_proto::records::{EXTENTS_LIMIT, PAGED_EXTENTS_LIMIT};

    use super::{LOG_EXTENT_BYTES, Layout, RowLocation, plan_merges};
    use crate::filesystem::writing::contents::row_map::RowMap;

    /// Commits the rows that are open, and returns the number of rows that the commit copies.
    fn commit(map: &mut RowMap, limit: usize) -> u64 {
        commit_in(&Layout::DEFAULT, false, map, limit)
    }

    fn commit_in(layout: &Layout, is_overwritten: bool, map: &mut RowMap, limit: usize) -> u64 {
        let mut copied = 0;
        for rows in plan_merges(map.runs(), layout, is_overwritten, limit) {
            map.replace(rows.clone(), RowLocation::Open { row: (1 << 40) + 2 * copied });
            copied += rows.end - rows.start;
        }
        assert!(map.runs().len() <= limit, "{} extents", map.runs().len());
        map.seal(SegmentId::generate());
        copied
    }

    fn file_of(rows: u64) -> RowMap {
        let mut map = RowMap::default();
        map.replace(0..rows, RowLocation::Sealed { segment: SegmentId::generate(), row: 0 });
        map
    }

    #[test]
    #[ignore = "extends s24_synced_appends_merge_only_the_small_extents_at_the_end"]
    fn synced_appends_copy_each_row_at_most_once() {
        for rows in [1, 5] {
            let mut map = RowMap::default();
            let mut append = |_| {
                map.replace(map.rows()..map.rows() + rows, RowLocation::Open { row: 0 });
                commit(&mut map, PAGED_EXTENTS_LIMIT)
            };
            assert!((0..10_000).map(&mut append).sum::<u64>() <= 10_000 * rows);
            assert!(map.runs().len() < 400);
        }
    }

    #[test]
    #[ignore = "extends s24_scattered_synced_writes_send_only_their_rows"]
    fn scattered_writes_copy_nothing_below_the_limit() {
        let mut map = file_of(1 << 20);
        for write in 0..2000 {
            map.set(write * 7919 % (1 << 19), RowLocation::Open { row: 0 });
            assert_eq!(commit(&mut map, PAGED_EXTENTS_LIMIT), 0);
        }
    }

    #[test]
    fn s112_log_of_100_000_appends_has_few_extents_and_copies_each_row_at_most_three_times() {
        for (text, append_bytes) in [("4+2", 4096_u64), ("3+2", 5000)] {
            let layout = log_layout(&text.parse::<Layout>().unwrap()).unwrap();
            let (mut map, row_size, mut copied) = (RowMap::default(), layout.row_size_bytes() as u64, 0);
            for size in (0..100_000_u64).map(|number| number * append_bytes) {
                map.replace(size / row_size..layout.row_count(size + append_bytes), RowLocation::Open { row: 0 });
                let rows = commit_in(&layout, false, &mut map, PAGED_EXTENTS_LIMIT);
                assert!(rows * row_size <= 2 * LOG_EXTENT_BYTES[2] && map.runs().len() <= 64, "{text} at {size}");
                copied += rows;
            }
            assert!(copied <= 3 * map.rows(), "{text}: {copied} of {} rows", map.rows());
        }
    }

    #[test]
    fn s112_database_with_short_rows_has_few_extents_and_copies_less_than_a_long_row_per_commit() {
        let (layout, commits) = (log_layout(&Layout::DEFAULT).unwrap(), 1000);
        // Each commit changes the header, adds a row, and may change a random one.
        for (changed_rows, most_extents) in [(1, 512), (1999, 750)] {
            let (mut map, mut copied) = (file_of(2000), 0);
            for commit in 0..commits {
                for (row, open_row) in [0, commit * 7919 % changed_rows, 2000 + commit].into_iter().zip(0..) {
                    map.set(row, RowLocation::Open { row: open_row });
                }
                copied += commit_in(&layout, true, &mut map, PAGED_EXTENTS_LIMIT);
                assert!(map.runs().len() <= most_extents, "{} extents", map.runs().len());
            }
            assert!(copied < 8 * commits, "{copied} rows");
        }
    }

    #[test]
    fn a_file_at_its_limit_merges_small_neighbours_and_not_large_extents() {
        let mut map = file_of(1 << 20);
        for write in 0..2000 {
            map.set((1 << 19) + write * 7919 % 1000, RowLocation::Open { row: 0 });
            assert!(commit(&mut map, EXTENTS_LIMIT) < 1000);
        }
    }

    #[test]
    fn any_number_of_runs_ends_within_the_limit() {
        for writes in (32..600).chain([20_000]) {
            let mut map = file_of(2 * writes + writes % 2);
            (0..writes).for_each(|write| map.set(2 * write, RowLocation::Open { row: write }));
            commit(&mut map, EXTENTS_LIMIT);
        }
    }
}
