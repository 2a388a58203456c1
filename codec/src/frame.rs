//! Cell frames: a 32-byte header followed by the payload. The same bytes are sent by the writer, stored on disk and
//! returned to the reader.

mod crc;
pub(crate) mod slice;

use bytes::{Bytes, BytesMut};

use crate::{CellId, Digest, MAX_CELL_BYTES, cell_digest};

/// Size of the frame header.
pub const FRAME_HEADER_BYTES: usize = 32;

const VERSION: u8 = 1;
const MAX_FRAME_BYTES: usize = FRAME_HEADER_BYTES + MAX_CELL_BYTES as usize;

const VERSION_OFFSET: usize = 0;
const CHUNK_OFFSET: usize = 1;
const RESERVED_OFFSET: usize = 2;
const CRC_OFFSET: usize = 4;
const SEGMENT_OFFSET: usize = 8;
const STRIPE_OFFSET: usize = 24;
const ROW_OFFSET: usize = 28;

/// The parsed header of a cell frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FrameHeader {
    id: CellId,
    crc: u32,
}

/// A cell frame whose version, length and checksum have been verified.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Frame {
    bytes: Bytes,
    header: FrameHeader,
}

/// Error returned when bytes do not form a valid cell frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DamagedFrame {
    /// The frame has no payload or an incomplete header. Empty cells are never framed.
    #[error("cell frame is too short: length is {length}, but the header alone takes {FRAME_HEADER_BYTES} bytes")]
    TooShort {
        /// Length of the frame in bytes.
        length: usize,
    },
    /// The payload exceeds the maximum cell size.
    #[error("cell frame is too long: {length} bytes exceed the maximum of {MAX_FRAME_BYTES}")]
    TooLong {
        /// Length of the frame in bytes.
        length: usize,
    },
    /// The frame has an unsupported format version.
    #[error("unsupported cell frame version {version} (expected {VERSION})")]
    UnknownVersion {
        /// The version in the header.
        version: u8,
    },
    /// The reserved header bytes are not zero.
    #[error("cell frame has non-zero reserved bytes: {reserved:#06x}")]
    ReservedInUse {
        /// The value of the two reserved bytes.
        reserved: u16,
    },
    /// The checksum does not match the frame's contents.
    #[error("cell frame checksum mismatch: header has CRC32C {stated:#010x}, computed {computed:#010x}")]
    Checksum {
        /// The checksum stored in the header.
        stated: u32,
        /// The checksum computed from the frame's contents.
        computed: u32,
    },
}

/// Error returned when a valid frame belongs to a different cell than the requested one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("expected cell {expected}, found cell {found}")]
pub struct WrongCell {
    /// The requested cell.
    pub expected: CellId,
    /// The cell named in the frame's header.
    pub found: CellId,
}

/// Writes the header for a payload that is already at `frame[32..]`, and returns the frame's CRC32C.
///
/// # Panics
/// Panics if the payload is empty or exceeds the maximum cell size.
pub fn write_header(frame: &mut [u8], id: &CellId) -> u32 {
    assert!(
        (FRAME_HEADER_BYTES + 1..=MAX_FRAME_BYTES).contains(&frame.len()),
        "cell payload must be 1 to {MAX_CELL_BYTES} bytes long"
    );
    let (header, payload) = frame.split_at_mut(FRAME_HEADER_BYTES);
    header[VERSION_OFFSET] = VERSION;
    header[CHUNK_OFFSET] = id.chunk;
    header[RESERVED_OFFSET..CRC_OFFSET].fill(0);
    header[CRC_OFFSET..SEGMENT_OFFSET].fill(0);
    header[SEGMENT_OFFSET..STRIPE_OFFSET].copy_from_slice(&id.segment);
    header[STRIPE_OFFSET..ROW_OFFSET].copy_from_slice(&id.stripe.to_be_bytes());
    header[ROW_OFFSET..].copy_from_slice(&id.row.to_be_bytes());
    let crc = crc32c(header, payload);
    header[CRC_OFFSET..SEGMENT_OFFSET].copy_from_slice(&crc.to_be_bytes());
    crc
}

impl FrameHeader {
    /// Parses the header of a frame without verifying the checksum.
    pub fn parse(frame: &[u8]) -> Result<Self, DamagedFrame> {
        let length = frame.len();
        let (header, _) = frame
            .split_first_chunk::<FRAME_HEADER_BYTES>()
            .filter(|(_, payload)| !payload.is_empty())
            .ok_or(DamagedFrame::TooShort { length })?;
        if length > MAX_FRAME_BYTES {
            return Err(DamagedFrame::TooLong { length });
        }
        if header[VERSION_OFFSET] != VERSION {
            return Err(DamagedFrame::UnknownVersion { version: header[VERSION_OFFSET] });
        }
        let reserved = u16::from_be_bytes(field(header, RESERVED_OFFSET));
        if reserved != 0 {
            return Err(DamagedFrame::ReservedInUse { reserved });
        }
        let id = CellId {
            segment: field(header, SEGMENT_OFFSET),
            stripe: u32::from_be_bytes(field(header, STRIPE_OFFSET)),
            row: u32::from_be_bytes(field(header, ROW_OFFSET)),
            chunk: header[CHUNK_OFFSET],
        };
        Ok(Self { id, crc: u32::from_be_bytes(field(header, CRC_OFFSET)) })
    }

    /// Fails with [`WrongCell`] unless the header names the cell `expected`.
    pub fn check_id(&self, expected: &CellId) -> Result<(), WrongCell> {
        if self.id == *expected { Ok(()) } else { Err(WrongCell { expected: *expected, found: self.id }) }
    }
}

impl Frame {
    /// Builds a frame from a copy of `payload`.
    ///
    /// # Panics
    /// Panics if the payload is empty or exceeds the maximum cell size.
    pub fn from_payload(id: &CellId, payload: &[u8]) -> Self {
        let mut bytes = BytesMut::with_capacity(FRAME_HEADER_BYTES + payload.len());
        bytes.extend_from_slice(&[0; FRAME_HEADER_BYTES]);
        bytes.extend_from_slice(payload);
        let crc = write_header(&mut bytes, id);
        Self { bytes: bytes.freeze(), header: FrameHeader { id: *id, crc } }
    }

    /// Parses and verifies a frame read from disk or from the network.
    pub fn parse(bytes: Bytes) -> Result<Self, DamagedFrame> {
        let header = FrameHeader::parse(&bytes)?;
        let computed = checksum(&bytes);
        if header.crc != computed {
            return Err(DamagedFrame::Checksum { stated: header.crc, computed });
        }
        Ok(Self { bytes, header })
    }

    /// Returns the id of the cell.
    pub const fn id(&self) -> CellId {
        self.header.id
    }

    /// Returns the payload without copying it.
    pub fn payload(&self) -> Bytes {
        self.bytes.slice(FRAME_HEADER_BYTES..)
    }

    /// Returns the payload length in bytes, which is at least 1.
    pub fn payload_len(&self) -> usize {
        self.bytes.len() - FRAME_HEADER_BYTES
    }

    /// Returns the CRC32C of the header and payload.
    pub const fn crc(&self) -> u32 {
        self.header.crc
    }

    /// Returns this cell's contribution to the digest of its chunk.
    pub fn digest(&self) -> Digest {
        let payload_len =
            u32::try_from(self.payload_len()).expect("the payload length was checked against the maximum cell size");
        cell_digest(&self.header.id, payload_len, self.header.crc)
    }

    /// Returns the encoded frame, including the header.
    pub const fn bytes(&self) -> &Bytes {
        &self.bytes
    }

    /// Converts the frame into its encoded bytes, including the header.
    pub fn into_bytes(self) -> Bytes {
        self.bytes
    }

    /// Fails with [`WrongCell`] unless the frame contains the cell `expected`.
    pub fn check_id(&self, expected: &CellId) -> Result<(), WrongCell> {
        self.header.check_id(expected)
    }
}

/// Computes the CRC32C of a frame, treating the checksum field as zero.
fn checksum(frame: &[u8]) -> u32 {
    let (header, payload) = frame.split_first_chunk::<FRAME_HEADER_BYTES>().expect("a frame has a header");
    let mut header = *header;
    header[CRC_OFFSET..SEGMENT_OFFSET].fill(0);
    crc32c(&header, payload)
}

fn crc32c(header: &[u8], payload: &[u8]) -> u32 {
    !crc::update(crc::update(crc::INITIAL_STATE, header), payload)
}

fn field<const LENGTH: usize>(header: &[u8; FRAME_HEADER_BYTES], at: usize) -> [u8; LENGTH] {
    *header[at..].first_chunk().expect("every field is within the header")
}
