//! The damaged chunks of a store. All are marked on disk, and a *window* of them is in memory for heartbeats.

use std::collections::BTreeMap;
use std::ops::Bound;

use cairn_proto::ids::SegmentId;

/// Maximum number of damaged chunks in the window.
pub(super) const WINDOW_CHUNKS: usize = if cfg!(test) { 100 } else { 65_536 };
/// Number of unsaved changes from which findings outside the window are left to the next pass.
const UNSAVED_LIMIT: usize = 131_072;
/// Maximum number of changes in one write.
const CHANGES_PER_WRITE: usize = 4_096;

/// The chunks that are known to have missing or corrupt cells.
#[derive(Debug, Default)]
pub(super) struct Findings {
    window: BTreeMap<SegmentId, u8>,
    /// Number of findings outside the window. One that is found again counts twice until the window moves.
    outside: u64,
    /// The segment after which the next window begins.
    cursor: Option<SegmentId>,
    /// The marks to write, and with `None` those to remove.
    unsaved: BTreeMap<SegmentId, Option<u8>>,
    found: u64,
    repaired: u64,
}

impl Findings {
    /// Records a damaged chunk. Returns true if it was newly added.
    pub(super) fn add(&mut self, segment: SegmentId, chunk_index: u8) -> bool {
        if self.window.get(&segment) == Some(&chunk_index) {
            return false;
        }
        if self.window.len() < WINDOW_CHUNKS {
            self.window.insert(segment, chunk_index);
        } else if self.unsaved.len() < UNSAVED_LIMIT {
            self.outside += 1;
        } else {
            return false;
        }
        self.unsaved.insert(segment, Some(chunk_index));
        self.found += 1;
        true
    }

    /// Marks the segment's chunk as repaired.
    pub(super) fn repaired(&mut self, segment: SegmentId) {
        self.repaired += u64::from(self.remove(segment));
    }

    /// Removes a finding. Returns true if it was in the window.
    pub(super) fn remove(&mut self, segment: SegmentId) -> bool {
        let was_in_window = self.window.remove(&segment).is_some();
        if was_in_window || self.outside > 0 {
            self.unsaved.insert(segment, None);
        }
        was_in_window
    }

    /// Returns the findings in the window that follow the segment `after`, in order.
    pub(super) fn after(&self, after: Option<SegmentId>) -> impl Iterator<Item = (SegmentId, u8)> {
        let range = (after.map_or(Bound::Unbounded, Bound::Excluded), Bound::Unbounded);
        self.window.range(range).map(|(segment, chunk_index)| (*segment, *chunk_index))
    }

    /// Returns the numbers of found, repaired and unrepaired chunks.
    pub(super) fn counts(&self) -> (u64, u64, u64) {
        (self.found, self.repaired, self.window.len() as u64 + self.outside)
    }

    /// Returns the changes for the next write.
    pub(super) fn unsaved(&self) -> Vec<(SegmentId, Option<u8>)> {
        self.unsaved.iter().take(CHANGES_PER_WRITE).map(|(segment, mark)| (*segment, *mark)).collect()
    }

    /// Records that `changes` are durable. A finding that changed again during the write stays unsaved.
    pub(super) fn mark_saved(&mut self, changes: &[(SegmentId, Option<u8>)]) {
        for (segment, mark) in changes {
            if self.unsaved.get(segment) == Some(mark) {
                self.unsaved.remove(segment);
            }
        }
    }

    /// Returns true if findings wait outside the window, and the window is half empty or `has_had_its_turn`.
    pub(super) fn needs_next_window(&self, has_had_its_turn: bool) -> bool {
        self.outside > 0 && (has_had_its_turn || self.window.len() < WINDOW_CHUNKS / 2)
    }

    pub(super) fn cursor(&self) -> Option<SegmentId> {
        self.cursor
    }

    /// Replaces the window with the stored `marks` that follow the cursor. `others` counts the remaining marks.
    pub(super) fn set_window(&mut self, marks: BTreeMap<SegmentId, u8>, others: u64) {
        self.cursor = marks.keys().copied().max_by_key(|segment| (Some(*segment) <= self.cursor, *segment));
        (self.window, self.outside) = (marks, others);
        for (segment, mark) in &self.unsaved {
            match mark {
                None => _ = self.window.remove(segment),
                Some(index) if self.window.len() < WINDOW_CHUNKS => _ = self.window.insert(*segment, *index),
                Some(_) => self.outside += 1,
            }
        }
        let (found, repaired, unrepaired) = self.counts();
        self.found = found.max(repaired + unrepaired);
    }
}

#[cfg(test)]
mod tests {
    use cairn_proto::ids::SegmentId;

    use super::Findings;

    #[test]
    fn damaged_chunk_is_counted_once_until_repaired() {
        let mut findings = Findings::default();
        let [one, other] = [1, 2].map(|byte| SegmentId::from_bytes([byte; 16]));
        assert!(findings.add(one, 3) && !findings.add(one, 3) && findings.add(other, 0));
        assert_eq!(findings.counts(), (2, 0, 2));
        assert!(findings.after(Some(one)).eq([(other, 0)]));
        findings.repaired(one);
        findings.repaired(one);
        assert_eq!(findings.counts(), (2, 1, 1));
        findings.remove(other);
        assert_eq!(findings.counts(), (2, 1, 0), "a deleted chunk does not count as repaired");
        assert!(findings.add(one, 3), "a repaired chunk can be reported again");
    }

    #[test]
    fn change_during_a_write_stays_unsaved() {
        let (mut findings, segment) = (Findings::default(), SegmentId::generate());
        findings.add(segment, 1);
        let written = findings.unsaved();
        findings.repaired(segment);
        findings.mark_saved(&written);
        assert_eq!(findings.unsaved(), [(segment, None)]);
    }
}
