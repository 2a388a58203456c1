//! The properties that are stored with a part.

use cairn_client::{FoundBlob, Layout, OffsetDigests, UserAttributes};
use cairn_codec::Digest;
use s3s::S3Result;

use crate::model::checksum::Checksum;
use crate::model::properties::{CHECKSUM, read, read_text, write};

const DIGESTS: &str = "digests";
/// The stored length of an offset and its digest.
const DIGEST_ENTRY_BYTES: usize = 40;
/// The default part sizes of common clients, in MiB.
const USUAL_PART_SIZES_MIB: [u64; 10] = [5, 8, 10, 15, 16, 32, 50, 64, 100, 128];

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct PartRecord {
    pub checksum: Option<Checksum>,
    pub digests: OffsetDigests,
}

impl PartRecord {
    /// Returns the recorded digest at `offset`, unless it may not describe `blob`. Recoding keeps the record, but can
    /// change the size of the rows from that in the upload's `layout`, and which rows are holes.
    pub(crate) fn digest_at(&self, offset: u64, blob: &FoundBlob, layout: &Layout) -> Option<Digest> {
        let has_same_rows =
            blob.layout() == Some(layout) && self.digests.at(0) == Some(Digest::from_bytes(blob.blob().digest));
        self.digests.at(offset).filter(|_| has_same_rows)
    }

    pub(crate) fn encode(&self) -> S3Result<UserAttributes> {
        let entries =
            self.digests.0.iter().map(|(offset, digest)| [&offset.to_be_bytes()[..], digest.as_bytes()].concat());
        let checksum = self.checksum.as_ref().map_or_default(Checksum::encode);
        write(UserAttributes::default(), [(CHECKSUM, checksum.into()), (DIGESTS, entries.flatten().collect())])
    }

    pub(crate) fn decode(attributes: &UserAttributes) -> Self {
        let digests = read(attributes, DIGESTS).chunks(DIGEST_ENTRY_BYTES).filter_map(|entry| {
            let (offset, digest) = entry.split_first_chunk()?;
            Some((u64::from_be_bytes(*offset), Digest::from_bytes(digest.try_into().ok()?)))
        });
        Self { checksum: Checksum::decode(read_text(attributes, CHECKSUM)), digests: OffsetDigests(digests.collect()) }
    }
}

/// Returns the offsets at which a part is likely to end up. A part at any other offset is read once at completion.
///
/// The parts before it usually have equal sizes. Unless it is the last part, that is its own size. Offset 0 is
/// always included, because its digest identifies the rows.
pub(super) fn likely_offsets(number: u16, size_bytes: u64, first_part_bytes: Option<u64>) -> Vec<u64> {
    let usual = USUAL_PART_SIZES_MIB.into_iter().map(|size| size << 20).filter(|usual| *usual > size_bytes);
    let others: Vec<u64> = first_part_bytes.map_or_else(|| usual.collect(), |first| vec![first]);
    let mut offsets: Vec<u64> =
        others.into_iter().chain([size_bytes]).map(|size| size * u64::from(number - 1)).chain([0]).collect();
    offsets.dedup();
    offsets
}

#[cfg(test)]
mod tests {
    use super::{Digest, OffsetDigests, PartRecord, likely_offsets};

    #[test]
    fn a_last_part_is_expected_after_full_ones() {
        assert_eq!(likely_offsets(1, 7, None), [0]);
        assert_eq!(likely_offsets(3, 7, Some(7)), [14, 0]);
        assert_eq!(likely_offsets(3, 1, Some(7)), [14, 2, 0]);
        assert!(likely_offsets(2, 1, None).contains(&(8 << 20)));
    }

    #[test]
    fn record_round_trips() {
        let digests = OffsetDigests(vec![(5, Digest::from_bytes([1; 32])), (9, Digest::from_bytes([2; 32]))]);
        let record = PartRecord { checksum: None, digests };
        assert_eq!(PartRecord::decode(&record.encode().unwrap()), record);
    }
}
