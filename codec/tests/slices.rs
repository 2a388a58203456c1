//! A cell slice is protected by the checksum that the writer computed for the whole frame.

use cairn_codec::{CellId, Frame, decode_slice, encode_slice};

const ID: CellId = CellId { segment: [7; 16], stripe: 1, row: 2, chunk: 3 };

fn frame(length: usize) -> Frame {
    Frame::from_payload(&ID, &(1..=251).cycle().take(length).collect::<Vec<u8>>())
}

fn with_each_bit_flipped(bytes: &[u8]) -> impl Iterator<Item = Vec<u8>> {
    (0..bytes.len() * 8).map(|bit| {
        let mut damaged = bytes.to_vec();
        damaged[bit / 8] ^= 1 << (bit % 8);
        damaged
    })
}

#[test]
fn slice_has_the_requested_range() {
    for length in [2, 300, 8193, 64 << 10] {
        let frame = frame(length);
        for range in [0..1, 0..length, length / 3..length / 2, length - 1..length] {
            let slice = encode_slice(frame.bytes(), range.clone()).unwrap();
            assert_eq!(slice.len(), 36 + range.len());
            assert_eq!(decode_slice(&slice, &ID, length, range.clone()), Some(frame.payload().slice(range)));
        }
        assert_eq!(encode_slice(frame.bytes(), 1..length + 1), None);
    }
}

#[test]
fn damage_before_or_after_slicing_is_detected() {
    let frame = frame(300);
    let encode = |frame: &[u8]| encode_slice(frame, 100..150).unwrap().to_vec();
    let intact = encode(frame.bytes());
    let on_disk = with_each_bit_flipped(frame.bytes()).map(|frame| encode(&frame));
    let truncated = (0..intact.len()).map(|length| intact[..length].to_vec());
    for slice in on_disk.chain(with_each_bit_flipped(&intact)).chain(truncated) {
        assert_eq!(decode_slice(&slice.into(), &ID, 300, 100..150), None);
    }
}

#[test]
fn slice_of_another_range_or_cell_is_refused() {
    let slice = encode_slice(frame(300).bytes(), 100..150).unwrap();
    assert_eq!(decode_slice(&slice, &ID, 300, 101..151), None);
    assert_eq!(decode_slice(&slice, &ID, 301, 100..150), None);
    assert_eq!(decode_slice(&slice, &CellId { row: 9, ..ID }, 300, 100..150), None);
}
