use super::SEGMENT_BYTES;
use super::damage::SegmentDamage;
use super::layout::{
    ALIGNMENT, RECORD_HEADER_BYTES, RecordHeader, RecordNumber, SEGMENT_HEADER_BYTES, SegmentHeader, has_zero_sector,
    number_at,
};

/// A record with valid checksums.
#[derive(Debug)]
pub(super) struct Record<'b> {
    pub(super) number: RecordNumber,
    payload: &'b [u8],
}

impl<'b> Record<'b> {
    pub(super) fn parts(&self) -> Result<Vec<&'b [u8]>, SegmentDamage> {
        super::layout::parts(self.payload).ok_or(SegmentDamage::Parts { number: self.number })
    }
}

/// The contents of a segment.
#[derive(Debug)]
pub(super) struct ScannedSegment<'b> {
    pub(super) records: Vec<Record<'b>>,
    /// Whether a next segment was created.
    pub(super) followed: bool,
}

/// Reads the consecutive intact records of a segment, starting at number `first`.
///
/// A corrupt record at the end is reported as damage if a later record is intact, or if all its sectors are present.
/// Otherwise it is a torn write and is skipped.
pub(super) fn scan(bytes: &[u8], first: RecordNumber) -> Result<ScannedSegment<'_>, SegmentDamage> {
    let header = SegmentHeader::decode(bytes).filter(|header| header.first == first).ok_or(SegmentDamage::Header)?;
    if (bytes.len() as u64) < SEGMENT_BYTES {
        return Err(SegmentDamage::Truncated { size_bytes: bytes.len() });
    }
    let mut records = Vec::new();
    let (mut at, mut expected_number) = (SEGMENT_HEADER_BYTES, first);
    while let Some(record) = record_at(bytes, at, header.salt).filter(|record| record.number == expected_number) {
        at += RECORD_HEADER_BYTES + record.payload.len().next_multiple_of(ALIGNMENT);
        expected_number = expected_number.next();
        records.push(record);
    }
    let written = at..end_of_written(bytes);
    let mut following = written.step_by(ALIGNMENT).filter(|at| number_at(&bytes[*at..]) > Some(expected_number));
    if let Some(whole) = following.find_map(|at| record_at(bytes, at, header.salt)) {
        return Err(SegmentDamage::Record { broken: expected_number, whole: whole.number });
    }
    check_end(bytes, at, header.salt, expected_number)?;
    Ok(ScannedSegment { records, followed: header.followed })
}

/// Fails if the corrupt record at offset `at` cannot be the result of a torn write.
fn check_end(bytes: &[u8], at: usize, salt: u64, number: RecordNumber) -> Result<(), SegmentDamage> {
    let Some(following) = bytes.get(at..).filter(|following| following.len() >= RECORD_HEADER_BYTES) else {
        return Ok(());
    };
    let end = match RecordHeader::decode(following, salt) {
        Some(header) if header.length > following.len() - RECORD_HEADER_BYTES => {
            return Err(SegmentDamage::Truncated { size_bytes: bytes.len() });
        }
        // The record was not written entirely over zeros, so a torn write may contain any bytes.
        Some(header) if !header.over_zeros => return Ok(()),
        Some(header) => at + RECORD_HEADER_BYTES + header.length,
        // Headers are always written over zeros. An all-zero header is the normal end of the segment.
        None => at + RECORD_HEADER_BYTES,
    };
    if has_zero_sector(bytes, at..end) { Ok(()) } else { Err(SegmentDamage::Last { number }) }
}

/// Returns an offset after which the segment is all zeros. Compares whole pages, because most of a segment is usually
/// zeros and this runs at every startup.
fn end_of_written(bytes: &[u8]) -> usize {
    const PAGE: [u8; 4096] = [0; 4096];
    let mut end = bytes.len();
    while let Some(last) = bytes[..end].rchunks(PAGE.len()).next().filter(|last| **last == PAGE[..last.len()]) {
        end -= last.len();
    }
    end
}

fn record_at(bytes: &[u8], at: usize, salt: u64) -> Option<Record<'_>> {
    let bytes = bytes.get(at..)?;
    let header = RecordHeader::decode(bytes, salt)?;
    let payload = header.payload(&bytes[RECORD_HEADER_BYTES..])?;
    Some(Record { number: header.number, payload })
}
