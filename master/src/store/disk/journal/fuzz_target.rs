//! The fuzz target of the journal.

use super::SEGMENT_BYTES;
use super::layout::{RecordNumber, SegmentHeader, encode_record, parts, seal_record};
use super::scan::scan;

const SALT: u64 = 7;
/// Separates the records in the input.
const SEPARATOR: u8 = 0xff;

/// Scans a segment that is built from `input`: an offset of two bytes, the bytes to write there, and then the records.
/// The records get valid checksums, which a fuzzer would not find. Panics if an undamaged segment reads differently.
pub fn fuzz_journal(input: &[u8]) {
    drop(parts(input));
    let Some((offset, input)) = input.split_first_chunk() else { return };
    let mut pieces = input.split(|byte| *byte == SEPARATOR);
    let damage = pieces.next().unwrap_or_default();
    let records: Vec<&[u8]> = pieces.collect();

    let first = RecordNumber::NONE.next();
    let mut written = SegmentHeader { first, salt: SALT, followed: false }.encode().to_vec();
    for (number, record) in (first.0..).zip(&records) {
        let mut encoded = Vec::new();
        encode_record(&mut encoded, RecordNumber(number), std::iter::once(*record)).expect("inputs are short");
        seal_record(&mut encoded, SALT, record.len() % 2 == 0);
        written.extend(encoded);
    }
    let at = usize::from(u16::from_le_bytes(*offset)) % (written.len() + 1);
    let mut segment = vec![0; usize::try_from(SEGMENT_BYTES).expect("a segment fits in memory")];
    segment[..written.len()].copy_from_slice(&written);
    segment[at..at + damage.len()].copy_from_slice(damage);

    let scanned = scan(&segment, first);
    let read = scanned.and_then(|scanned| scanned.records.iter().map(|record| Ok(record.parts()?.concat())).collect());
    if damage.is_empty() {
        let read: Vec<Vec<u8>> = read.expect("the segment is undamaged");
        assert_eq!(read, records);
    }
}

#[test]
fn fuzz_target_reads_undamaged_segment() {
    fuzz_journal(b"\0\0\xfffirst\xffsecond");
}
