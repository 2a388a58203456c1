use std::collections::BTreeMap;

use cairn_proto::ids::SegmentId;
use cairn_proto::wire;

/// Maximum number of damaged chunks to track. On overflow, another pass runs after the tracked chunks are repaired.
const MAX_FINDINGS: usize = 65_536;
/// Maximum number of damaged chunks in one heartbeat response.
pub(super) const MAX_REPORTED_CHUNKS: usize = 256;

/// The chunks that are known to have missing or corrupt cells.
#[derive(Debug, Default)]
pub(super) struct Findings {
    chunks: BTreeMap<SegmentId, u8>,
    found: u64,
    repaired: u64,
    overflowed: bool,
}

impl Findings {
    /// Records a damaged chunk. Returns true if it was newly added.
    pub(super) fn add(&mut self, segment: SegmentId, chunk_index: u8) -> bool {
        if self.chunks.contains_key(&segment) {
            return false;
        }
        if self.chunks.len() >= MAX_FINDINGS {
            self.overflowed = true;
            return false;
        }
        self.chunks.insert(segment, chunk_index);
        self.found += 1;
        true
    }

    /// Marks the segment's chunk as repaired.
    pub(super) fn repaired(&mut self, segment: SegmentId) {
        if self.chunks.remove(&segment).is_some() {
            self.repaired += 1;
        }
    }

    pub(super) fn segments(&self) -> Vec<SegmentId> {
        self.chunks.keys().copied().collect()
    }

    /// Removes the chunks for which `is_here` returns false.
    pub(super) fn retain(&mut self, is_here: impl Fn(SegmentId) -> bool) {
        self.chunks.retain(|segment, _| is_here(*segment));
    }

    /// Returns true once after an overflow, as soon as all tracked chunks are repaired or deleted.
    pub(super) fn wants_another_pass(&mut self) -> bool {
        self.overflowed && self.chunks.is_empty() && std::mem::take(&mut self.overflowed)
    }

    /// Returns the numbers of found, repaired and unrepaired chunks.
    pub(super) fn counts(&self) -> (u64, u64, u64) {
        (self.found, self.repaired, self.chunks.len() as u64)
    }

    /// Returns up to `MAX_REPORTED_CHUNKS` damaged chunks to report to the master.
    pub(super) fn report(&self) -> Vec<wire::DamagedChunk> {
        let chunk = |(segment, chunk_index): (&SegmentId, &u8)| wire::DamagedChunk {
            segment: segment.to_wire(),
            chunk_index: u32::from(*chunk_index),
        };
        self.chunks.iter().take(MAX_REPORTED_CHUNKS).map(chunk).collect()
    }
}

#[cfg(test)]
mod tests {
    use cairn_proto::ids::SegmentId;

    use super::{Findings, MAX_FINDINGS, MAX_REPORTED_CHUNKS};

    #[test]
    fn damaged_chunk_is_counted_once_until_repaired() {
        let mut findings = Findings::default();
        let [one, other] = [1, 2].map(|byte| SegmentId::from_bytes([byte; 16]));
        assert!(findings.add(one, 3) && !findings.add(one, 3) && findings.add(other, 0));
        assert_eq!((findings.counts(), findings.report().len()), ((2, 0, 2), 2));
        findings.repaired(one);
        findings.repaired(one);
        assert_eq!(findings.counts(), (2, 1, 1));
        findings.retain(|segment| segment != other);
        assert_eq!(findings.counts(), (2, 1, 0), "a deleted chunk does not count as repaired");
        assert!(findings.add(one, 3), "a repaired chunk can be reported again");
    }

    #[test]
    fn findings_overflow_requests_another_pass_once_they_are_cleared() {
        let mut findings = Findings::default();
        for _ in 0..=MAX_FINDINGS {
            findings.add(SegmentId::generate(), 0);
        }
        assert_eq!(findings.counts().2, MAX_FINDINGS as u64);
        assert_eq!(findings.report().len(), MAX_REPORTED_CHUNKS);
        assert!(!findings.wants_another_pass());
        findings.retain(|_| false);
        assert!(findings.wants_another_pass() && !findings.wants_another_pass());
    }
}
