use super::SEGMENT_BYTES;
use super::damage::Damage;
use super::layout::{
    ALIGNMENT, RECORD_HEADER_BYTES, RecordHeader, RecordNumber, SEGMENT_HEADER_BYTES, SegmentHeader, lacks_a_sector,
    number_at,
};

/// A whole record.
#[derive(Debug)]
pub(super) struct Record<'b> {
    pub(super) number: RecordNumber,
    payload: &'b [u8],
}

impl<'b> Record<'b> {
    pub(super) fn parts(&self) -> Result<Vec<&'b [u8]>, Damage> {
        super::layout::parts(self.payload).ok_or(Damage::Parts { number: self.number })
    }
}

/// What a segment holds.
#[derive(Debug)]
pub(super) struct Scanned<'b> {
    pub(super) records: Vec<Record<'b>>,
    /// Another segment was made behind it.
    pub(super) followed: bool,
}

/// The records of a segment whose first one is to have the number `first`.
///
/// They end where no whole record with the next number begins. What is broken there was durable if there is a
/// record with a later number anywhere behind, or if all sectors of it are there: a crash leaves zeros of some.
pub(super) fn scan(bytes: &[u8], first: RecordNumber) -> Result<Scanned<'_>, Damage> {
    let header = SegmentHeader::decode(bytes).filter(|header| header.first == first).ok_or(Damage::Header)?;
    if (bytes.len() as u64) < SEGMENT_BYTES {
        return Err(Damage::Cut { size_bytes: bytes.len() });
    }
    let mut records = Vec::new();
    let (mut at, mut due) = (SEGMENT_HEADER_BYTES, first);
    while let Some(record) = record_at(bytes, at, header.salt).filter(|record| record.number == due) {
        at += RECORD_HEADER_BYTES + record.payload.len().next_multiple_of(ALIGNMENT);
        due = due.next();
        records.push(record);
    }
    let written = at..end_of_written(bytes);
    let mut behind = written.step_by(ALIGNMENT).filter(|at| number_at(&bytes[*at..]) > Some(due));
    if let Some(whole) = behind.find_map(|at| record_at(bytes, at, header.salt)) {
        return Err(Damage::Record { broken: due, whole: whole.number });
    }
    check_end(bytes, at, header.salt, due)?;
    Ok(Scanned { records, followed: header.followed })
}

/// Refuses a broken record at the end that no crash has torn.
fn check_end(bytes: &[u8], at: usize, salt: u64, number: RecordNumber) -> Result<(), Damage> {
    let Some(behind) = bytes.get(at..).filter(|behind| behind.len() >= RECORD_HEADER_BYTES) else { return Ok(()) };
    let end = match RecordHeader::decode(behind, salt) {
        Some(header) if header.length > behind.len() - RECORD_HEADER_BYTES => {
            return Err(Damage::Cut { size_bytes: bytes.len() });
        }
        // Not all of it was written over zeros, so what a crash leaves of it may be anything.
        Some(header) if !header.over_zeros => return Ok(()),
        Some(header) => at + RECORD_HEADER_BYTES + header.length,
        // A header always is. There is none where all is zero.
        None => at + RECORD_HEADER_BYTES,
    };
    if lacks_a_sector(bytes, at..end) { Ok(()) } else { Err(Damage::Last { number }) }
}

/// Behind it are zeros alone: most of a segment, usually. They are compared a page at a time, since every start waits for it.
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
