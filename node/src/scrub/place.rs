//! The scrub checkpoint, which lets a pass resume after a restart.

use std::cmp::Ordering;

use bytes::Bytes;
use cairn_proto::ids::SegmentId;

use super::Scrub;

/// Key of the system record that holds the last verified segment. The value is empty at the start of a pass.
const CURSOR: &str = "scrub-cursor";
/// Key of the system record that holds the generation and key at which the scan of logged cells resumes. Stores written
/// by release b327958 do not have this record.
const SCAN: &str = "scrub-scan";

/// The position that a scrub pass has reached.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Place {
    /// The generation of logged cells being scanned, and the next key to read.
    pub(super) scan: (u32, Vec<u8>),
    /// The last segment that was verified.
    pub(super) segment: Option<SegmentId>,
}

impl Place {
    /// Returns the key at which to resume scanning `generation`, or `None` if its scan is complete.
    pub(super) fn scan_from(&self, generation: u32) -> Option<Vec<u8>> {
        let (scanned, key) = &self.scan;
        match generation.cmp(scanned) {
            Ordering::Less => None,
            Ordering::Equal => Some(key.clone()),
            Ordering::Greater => Some(Vec::new()),
        }
    }

    fn of_records(scan: &[u8], cursor: &[u8]) -> Self {
        let scan = scan.split_first_chunk().map(|(generation, key)| (u32::from_be_bytes(*generation), key.to_vec()));
        Self { scan: scan.unwrap_or_default(), segment: SegmentId::from_wire_opt(cursor).ok().flatten() }
    }

    fn records(&self) -> [(&'static str, Bytes); 2] {
        let (generation, key) = &self.scan;
        let scan = [generation.to_be_bytes().as_slice(), key].concat();
        [(SCAN, scan.into()), (CURSOR, self.segment.map_or_else(Bytes::new, SegmentId::to_wire))]
    }
}

impl Scrub {
    /// Loads the checkpoint of an interrupted pass. Returns the start position if there is no checkpoint.
    pub(super) fn kept_place(&self) -> Place {
        let kept = |name| self.store.system_record(name).ok().flatten().unwrap_or_default();
        Place::of_records(&kept(SCAN), &kept(CURSOR))
    }

    /// Saves a checkpoint without syncing. If a crash loses the checkpoint, some data is verified twice.
    pub(super) async fn keep_place(&self, place: &Place) {
        for (name, value) in place.records() {
            if let Err(error) = self.store.note_system_record(name, value).await {
                tracing::warn!(%error, "cannot save the scrub checkpoint");
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use cairn_proto::ids::SegmentId;

    use super::Place;

    #[test]
    fn a_place_is_read_as_it_was_kept_and_older_stores_have_a_cursor_alone() {
        let segment = Some(SegmentId::generate());
        for scan in [(0, Vec::new()), (3, vec![7; 25])] {
            let place = Place { scan, segment };
            let [(_, scan), (_, cursor)] = place.records();
            assert_eq!(Place::of_records(&scan, &cursor), place);
            assert_eq!(Place::of_records(&[], &cursor), Place { segment, ..Place::default() });
        }
        assert_eq!(Place::of_records(&[], &[]), Place::default());
    }

    #[test]
    fn generations_before_the_place_are_scanned_and_later_ones_are_not() {
        let place = Place { scan: (2, vec![9]), segment: None };
        assert_eq!([1, 2, 3].map(|generation| place.scan_from(generation)), [None, Some(vec![9]), Some(Vec::new())]);
    }
}
