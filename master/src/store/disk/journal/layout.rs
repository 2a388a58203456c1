//! On-disk format of a journal segment. Integers are little-endian, and sizes are in bytes.
//!
//! - Segment header: magic (8), first record number (8; the top bit is set once a next segment exists), salt (8),
//!   CRC-32C of these fields (4).
//! - Record: number (8), payload length (4; the top bit is set if the record was written over durable zeros), CRC-32C
//!   of the payload (4), CRC-32C of the salt and these fields (4), payload, zero padding to a multiple of 4.
//! - Payload: for each part, its length (4) and its bytes.
//!
//! Everything after the last record is zero. The salt is random and never exposed, so user data cannot be mistaken for
//! a record.

use std::io;
use std::ops::Range;

const MAGIC: [u8; 8] = *b"CairnJ01";
pub(super) const SEGMENT_HEADER_BYTES: usize = 28;
pub(super) const RECORD_HEADER_BYTES: usize = 20;
/// The smallest unit that a disk writes atomically.
const SECTOR_BYTES: usize = 512;
/// Alignment of records within a segment.
pub(super) const ALIGNMENT: usize = 4;
const OVER_ZEROS: u32 = 1 << 31;
const FOLLOWED: u64 = 1 << 63;
const LENGTH_BYTES: usize = size_of::<u32>();

/// The sequence number of a journal record.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct RecordNumber(pub(crate) u64);

impl RecordNumber {
    /// The position before the first record.
    pub(crate) const NONE: Self = Self(0);

    /// Returns the following record number.
    pub(crate) fn next(self) -> Self {
        Self(self.0 + 1)
    }
}

impl std::fmt::Display for RecordNumber {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.0.fmt(formatter)
    }
}

/// The header of a segment file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct SegmentHeader {
    /// Number of the segment's first record.
    pub(super) first: RecordNumber,
    pub(super) salt: u64,
    /// Whether a next segment was created. Used to detect that the next segment is missing.
    pub(super) followed: bool,
}

impl SegmentHeader {
    pub(super) fn encode(self) -> [u8; SEGMENT_HEADER_BYTES] {
        let mut bytes = [0; SEGMENT_HEADER_BYTES];
        bytes[..8].copy_from_slice(&MAGIC);
        let first = self.first.0 | if self.followed { FOLLOWED } else { 0 };
        bytes[8..16].copy_from_slice(&first.to_le_bytes());
        bytes[16..24].copy_from_slice(&self.salt.to_le_bytes());
        let sum = crc32c::crc32c(&bytes[..24]);
        bytes[24..].copy_from_slice(&sum.to_le_bytes());
        bytes
    }

    /// Decodes a header. Returns `None` if the magic or checksum is wrong.
    pub(super) fn decode(bytes: &[u8]) -> Option<Self> {
        let bytes = bytes.get(..SEGMENT_HEADER_BYTES)?;
        let sum = u32_at(bytes, 24)?;
        if bytes[..8] != MAGIC || sum != crc32c::crc32c(&bytes[..24]) {
            return None;
        }
        let first = u64_at(bytes, 8)?;
        Some(Self { first: RecordNumber(first & !FOLLOWED), salt: u64_at(bytes, 16)?, followed: first & FOLLOWED != 0 })
    }
}

/// A record header with a verified checksum. The payload is verified separately.
#[derive(Debug, Clone, Copy)]
pub(super) struct RecordHeader {
    pub(super) number: RecordNumber,
    pub(super) length: usize,
    /// Whether the record was written over durable zeros, so that sectors lost in a crash read as zeros.
    pub(super) over_zeros: bool,
    payload_checksum: u32,
}

impl RecordHeader {
    /// Decodes a record header. Returns `None` if its checksum does not match for this salt.
    pub(super) fn decode(bytes: &[u8], salt: u64) -> Option<Self> {
        let bytes = bytes.get(..RECORD_HEADER_BYTES)?;
        if u32_at(bytes, 16)? != header_checksum(&bytes[..16], salt) {
            return None;
        }
        let length = u32_at(bytes, 8)?;
        let over_zeros = length & OVER_ZEROS != 0;
        let length = usize::try_from(length & !OVER_ZEROS).ok()?;
        Some(Self { number: number_at(bytes)?, length, over_zeros, payload_checksum: u32_at(bytes, 12)? })
    }

    /// Returns the payload from the bytes after the header, if it is complete and its checksum matches.
    pub(super) fn payload<'b>(&self, following: &'b [u8]) -> Option<&'b [u8]> {
        let payload = following.get(..self.length)?;
        (crc32c::crc32c(payload) == self.payload_checksum).then_some(payload)
    }
}

/// Reads the record number from a header without verifying the checksum.
pub(super) fn number_at(header: &[u8]) -> Option<RecordNumber> {
    u64_at(header, 0).map(RecordNumber)
}

/// Encodes a record into the empty `buffer`. The caller must then call [`seal_record`].
pub(super) fn encode_record<'p>(
    buffer: &mut Vec<u8>,
    number: RecordNumber,
    parts: impl Iterator<Item = &'p [u8]>,
) -> io::Result<()> {
    buffer.resize(RECORD_HEADER_BYTES, 0);
    for part in parts {
        buffer.extend_from_slice(&length_of(part)?.to_le_bytes());
        buffer.extend_from_slice(part);
    }
    let payload = &buffer[RECORD_HEADER_BYTES..];
    let (length, sum) = (length_of(payload)?, crc32c::crc32c(payload));
    buffer[..8].copy_from_slice(&number.0.to_le_bytes());
    buffer[8..12].copy_from_slice(&length.to_le_bytes());
    buffer[12..16].copy_from_slice(&sum.to_le_bytes());
    buffer.resize(buffer.len().next_multiple_of(ALIGNMENT), 0);
    Ok(())
}

/// Completes a record's header with the `over_zeros` flag and the salted checksum.
pub(super) fn seal_record(record: &mut [u8], salt: u64, over_zeros: bool) {
    // Byte 11 is the most significant byte of the length.
    record[11] |= if over_zeros { (OVER_ZEROS >> 24) as u8 } else { 0 };
    let sum = header_checksum(&record[..16], salt);
    record[16..RECORD_HEADER_BYTES].copy_from_slice(&sum.to_le_bytes());
}

/// Returns true if, for some sector, all of its bytes within `range` are zero.
pub(super) fn has_zero_sector(bytes: &[u8], range: Range<usize>) -> bool {
    let mut from = range.start;
    while from < range.end {
        let to = range.end.min((from + 1).next_multiple_of(SECTOR_BYTES));
        if bytes[from..to].iter().all(|byte| *byte == 0) {
            return true;
        }
        from = to;
    }
    false
}

/// Splits a payload into its parts. Returns `None` if the lengths are inconsistent.
pub(super) fn parts(mut payload: &[u8]) -> Option<Vec<&[u8]>> {
    let mut parts = Vec::new();
    while !payload.is_empty() {
        let length = usize::try_from(u32_at(payload, 0)?).ok()?;
        let (part, rest) = payload[LENGTH_BYTES..].split_at_checked(length)?;
        parts.push(part);
        payload = rest;
    }
    Some(parts)
}

/// Returns the minimum segment size for one record of `record_bytes`.
pub(super) fn segment_bytes_for(record_bytes: usize) -> u64 {
    (SEGMENT_HEADER_BYTES + record_bytes) as u64
}

fn header_checksum(header: &[u8], salt: u64) -> u32 {
    crc32c::crc32c_append(crc32c::crc32c(&salt.to_le_bytes()), header)
}

fn length_of(bytes: &[u8]) -> io::Result<u32> {
    let length = u32::try_from(bytes.len()).ok().filter(|length| length & OVER_ZEROS == 0);
    length.ok_or_else(|| io::Error::other(format!("a record of {} bytes is too long", bytes.len())))
}

fn u32_at(bytes: &[u8], at: usize) -> Option<u32> {
    Some(u32::from_le_bytes(bytes.get(at..at + 4)?.try_into().ok()?))
}

fn u64_at(bytes: &[u8], at: usize) -> Option<u64> {
    Some(u64::from_le_bytes(bytes.get(at..at + 8)?.try_into().ok()?))
}
