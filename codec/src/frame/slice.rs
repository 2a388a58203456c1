//! Cell slices: a range of a payload that the reader can verify against the writer's checksum of the whole frame.
//!
//! A CRC is linear. A frame's checksum is therefore that of the frame with zeros outside the range, XOR the *remainder*
//! of the bytes outside the range. A slice consists of the frame's header, that remainder and the range.

use std::ops::Range;

use bytes::Bytes;
use crc_fast::{CrcAlgorithm, Digest};

use super::{CRC_OFFSET, FRAME_HEADER_BYTES, FrameHeader, SEGMENT_OFFSET};
use crate::CellId;

const REMAINDER_BYTES: usize = 4;
static ZEROS: [u8; 8 << 10] = [0; 8 << 10];

/// Returns the slice for `range` of the payload of `frame`, or `None` if the range is outside the payload.
pub fn encode_slice(frame: &[u8], range: Range<usize>) -> Option<Bytes> {
    let (header, payload) = frame.split_at_checked(FRAME_HEADER_BYTES)?;
    let wanted = payload.get(range.clone())?;
    let mut outside = Digest::new_with_init_state(CrcAlgorithm::Crc32Iscsi, 0);
    outside.update(&payload[..range.start]);
    add_zeros(&mut outside, wanted.len());
    outside.update(&payload[range.end..]);
    let remainder = u32::try_from(outside.get_state()).ok()?;
    Some([header, &remainder.to_be_bytes(), wanted].concat().into())
}

/// Returns the data of `slice`, or `None` unless it is the intact `range` of the cell `id` with `payload_len` bytes.
pub fn decode_slice(slice: &Bytes, id: &CellId, payload_len: usize, range: Range<usize>) -> Option<Bytes> {
    let stated = FrameHeader::parse(slice).ok()?;
    let (header, rest) = slice.split_first_chunk::<FRAME_HEADER_BYTES>()?;
    let (remainder, data) = rest.split_first_chunk::<REMAINDER_BYTES>()?;
    let following = payload_len.checked_sub(range.end)?;
    if stated.id != *id || range.start.checked_add(data.len()) != Some(range.end) {
        return None;
    }
    let mut header = *header;
    header[CRC_OFFSET..SEGMENT_OFFSET].fill(0);
    let mut inside = Digest::new(CrcAlgorithm::Crc32Iscsi);
    inside.update(&header);
    add_zeros(&mut inside, range.start);
    inside.update(data);
    add_zeros(&mut inside, following);
    (inside.finalize() == u64::from(stated.crc ^ u32::from_be_bytes(*remainder))).then(|| slice.slice_ref(data))
}

fn add_zeros(crc: &mut Digest, count: usize) {
    for start in (0..count).step_by(ZEROS.len()) {
        crc.update(&ZEROS[..ZEROS.len().min(count - start)]);
    }
}
