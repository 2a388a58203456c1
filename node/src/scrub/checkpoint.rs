//! The scrub checkpoint, which lets a pass resume after a restart.

use std::cmp::Ordering;

use bytes::Bytes;
use cairn_proto::ids::SegmentId;

/// Key of the system record that holds the last verified segment. The value is empty at the start of a pass.
pub(super) const CURSOR_KEY: &str = "scrub-cursor";
/// Key of the system record that holds the generation and key at which the scan of logged cells resumes. Stores written
/// by release b327958 do not have this record.
pub(super) const SCAN_KEY: &str = "scrub-scan";

/// The position that a scrub pass has reached.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Checkpoint {
    /// The generation of logged cells being scanned, and the next key to read.
    pub(super) scan: (u32, Vec<u8>),
    /// The last segment that was verified.
    pub(super) segment: Option<SegmentId>,
}

impl Checkpoint {
    /// Returns the key at which to resume scanning `generation`, or `None` if its scan is complete.
    pub(super) fn scan_from(&self, generation: u32) -> Option<Vec<u8>> {
        let (scanned, key) = &self.scan;
        match generation.cmp(scanned) {
            Ordering::Less => None,
            Ordering::Equal => Some(key.clone()),
            Ordering::Greater => Some(Vec::new()),
        }
    }

    pub(super) fn from_records(scan: &[u8], cursor: &[u8]) -> Self {
        let scan = scan.split_first_chunk().map(|(generation, key)| (u32::from_be_bytes(*generation), key.to_vec()));
        Self { scan: scan.unwrap_or_default(), segment: SegmentId::from_wire_opt(cursor).ok().flatten() }
    }

    pub(super) fn records(&self) -> [(&'static str, Bytes); 2] {
        let (generation, key) = &self.scan;
        let scan = [generation.to_be_bytes().as_slice(), key].concat();
        [(SCAN_KEY, scan.into()), (CURSOR_KEY, self.segment.map_or_else(Bytes::new, SegmentId::to_wire))]
    }
}

#[cfg(test)]
mod tests {
    use cairn_proto::ids::SegmentId;

    use super::Checkpoint;

    #[test]
    fn checkpoint_round_trips_and_scan_record_is_optional() {
        let segment = Some(SegmentId::generate());
        for scan in [(0, Vec::new()), (3, vec![7; 25])] {
            let checkpoint = Checkpoint { scan, segment };
            let [(_, scan), (_, cursor)] = checkpoint.records();
            assert_eq!(Checkpoint::from_records(&scan, &cursor), checkpoint);
            assert_eq!(Checkpoint::from_records(&[], &cursor), Checkpoint { segment, ..Checkpoint::default() });
        }
        assert_eq!(Checkpoint::from_records(&[], &[]), Checkpoint::default());
    }

    #[test]
    fn scan_resumes_at_checkpoint() {
        let checkpoint = Checkpoint { scan: (2, vec![9]), segment: None };
        assert_eq!(
            [1, 2, 3].map(|generation| checkpoint.scan_from(generation)),
            [None, Some(vec![9]), Some(Vec::new())]
        );
    }
}
