//! Cell slices: a range of a payload that the reader can verify against the writer's checksum of the whole frame.
//!
//! A CRC is linear. A frame's checksum is therefore that of the frame with zeros outside the range, XOR the *remainder*
//! of the bytes outside the range. A slice consists of the frame's header, that remainder and the range.

use std::ops::Range;

use bytes::Bytes;

use super::crc::{INITIAL_STATE, update};
use super::{CRC_OFFSET, FRAME_HEADER_BYTES, FrameHeader, SEGMENT_OFFSET};
use crate::CellId;

const REMAINDER_BYTES: usize = 4;
/// The CRC32C polynomial without its highest term. As in a CRC's state, the highest bit is the coefficient of x^0.
const POLYNOMIAL: u32 = 0x82F6_3B78;
/// Entry `n` is the factor by which 2^n zero bytes multiply a CRC's state.
const ZERO_FACTORS: [u32; usize::BITS as usize] = {
    let (mut factors, mut n) = ([1 << (31 - 8); usize::BITS as usize], 1);
    while n < factors.len() {
        factors[n] = multiply(factors[n - 1], factors[n - 1]);
        n += 1;
    }
    factors
};

/// Returns the slice for `range` of the payload of `frame`, or `None` if the range is outside the payload.
pub fn encode_slice(frame: &[u8], range: Range<usize>) -> Option<Bytes> {
    let (header, payload) = frame.split_at_checked(FRAME_HEADER_BYTES)?;
    let wanted = payload.get(range.clone())?;
    let before = add_zeros(update(0, &payload[..range.start]), wanted.len());
    let remainder = update(before, &payload[range.end..]);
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
    let before = add_zeros(update(INITIAL_STATE, &header), range.start);
    let inside = !add_zeros(update(before, data), following);
    (inside == stated.crc ^ u32::from_be_bytes(*remainder)).then(|| slice.slice_ref(data))
}

fn add_zeros(state: u32, count: usize) -> u32 {
    let factors = ZERO_FACTORS.iter().enumerate().filter(|(n, _)| (count >> n) & 1 == 1);
    factors.fold(state, |state, (_, factor)| multiply(state, *factor))
}

/// Multiplies two polynomials modulo that of CRC32C.
const fn multiply(mut left: u32, mut right: u32) -> u32 {
    let mut product = 0;
    while left != 0 {
        product ^= right * (left >> 31);
        right = (right >> 1) ^ (POLYNOMIAL * (right & 1));
        left <<= 1;
    }
    product
}

#[cfg(test)]
mod tests {
    use super::{INITIAL_STATE, add_zeros, update};

    #[test]
    fn multiplication_equals_a_checksum_over_zeros() {
        for count in (0..=22).flat_map(|bit| [(1 << bit) - 1, 1 << bit]) {
            let state = update(INITIAL_STATE, b"header");
            assert_eq!(add_zeros(state, count), update(state, &vec![0; count]), "{count} zeros");
        }
    }
}
