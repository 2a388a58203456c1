//! Tests for the exact encoding of cell frames and for the rejection of invalid frames.

use bytes::Bytes;
use cairn_codec::{
    CellId, DamagedFrame, FRAME_HEADER_BYTES, Frame, MAX_CELL_BYTES, WrongCell, cell_digest, write_header,
};
use proptest::prelude::{Strategy, any};
use proptest::{collection, prop_assert, prop_assert_eq, proptest};

const ID: CellId = CellId {
    segment: [0xA0, 0xA1, 0xA2, 0xA3, 0xA4, 0xA5, 0xA6, 0xA7, 0xA8, 0xA9, 0xAA, 0xAB, 0xAC, 0xAD, 0xAE, 0xAF],
    stripe: 0x0102_0304,
    row: 0x1112_1314,
    chunk: 5,
};

/// Computes CRC32C bit by bit, as a reference implementation.
fn reference_crc(bytes: &[u8]) -> u32 {
    let shifted = |crc: u32| if crc & 1 == 1 { (crc >> 1) ^ 0x82F6_3B78 } else { crc >> 1 };
    !bytes.iter().fold(!0, |crc, byte| (0..8).fold(crc ^ u32::from(*byte), |crc, _| shifted(crc)))
}

/// Builds the frame for `ID` and `payload` field by field.
fn reference_frame(payload: &[u8]) -> Vec<u8> {
    let mut frame = vec![1, 5, 0, 0, 0, 0, 0, 0];
    frame.extend(0xA0..=0xAF);
    frame.extend([0x01, 0x02, 0x03, 0x04, 0x11, 0x12, 0x13, 0x14]);
    frame.extend(payload);
    update_crc(&mut frame);
    frame
}

fn update_crc(frame: &mut [u8]) {
    frame[4..8].fill(0);
    let crc = reference_crc(frame);
    frame[4..8].copy_from_slice(&crc.to_be_bytes());
}

fn ids() -> impl Strategy<Value = CellId> {
    let parts = (any::<[u8; 16]>(), any::<u32>(), any::<u32>(), any::<u8>());
    parts.prop_map(|(segment, stripe, row, chunk)| CellId { segment, stripe, row, chunk })
}

#[test]
fn frame_matches_documented_format() {
    let expected = reference_frame(b"payload");
    let frame = Frame::from_payload(&ID, b"payload");
    assert_eq!(frame.bytes(), expected.as_slice());
    let mut in_place = [&[0xFF; FRAME_HEADER_BYTES], b"payload".as_slice()].concat();
    assert_eq!(write_header(&mut in_place, &ID), frame.crc());
    assert_eq!(in_place, expected);
}

#[test]
fn parse_does_not_copy() {
    let bytes = Bytes::from(reference_frame(b"payload"));
    let frame = Frame::parse(bytes.clone()).unwrap();
    assert_eq!(frame.payload().as_ptr(), bytes[FRAME_HEADER_BYTES..].as_ptr());
    assert_eq!(frame.payload_len(), 7);
    assert_eq!(frame.digest(), cell_digest(&ID, 7, frame.crc()));
    assert_eq!(frame.into_bytes().as_ptr(), bytes.as_ptr());
}

#[test]
fn every_bit_flip_is_detected() {
    let sound = reference_frame(b"a payload of some bytes");
    for byte in 0..sound.len() {
        for bit in 0..8 {
            let mut flipped = sound.clone();
            flipped[byte] ^= 1 << bit;
            let found = Frame::parse(Bytes::from(flipped)).expect_err("a flipped bit must be detected");
            match byte {
                0 => assert_eq!(found, DamagedFrame::UnknownVersion { version: 1 ^ (1 << bit) }),
                2 | 3 => assert!(matches!(found, DamagedFrame::ReservedInUse { .. })),
                _ => assert!(matches!(found, DamagedFrame::Checksum { .. }), "byte {byte}, bit {bit}: {found}"),
            }
        }
    }
}

/// The checksum is recomputed, so that the altered field is the cause of the error.
#[test]
fn parse_rejects_unknown_version_and_reserved_bytes() {
    let altered = |at: usize, value: u8| {
        let mut frame = reference_frame(b"payload");
        frame[at] = value;
        update_crc(&mut frame);
        Frame::parse(Bytes::from(frame)).map(|frame| frame.id())
    };
    assert_eq!(altered(0, 0), Err(DamagedFrame::UnknownVersion { version: 0 }));
    assert_eq!(altered(0, 2), Err(DamagedFrame::UnknownVersion { version: 2 }));
    assert_eq!(altered(2, 1), Err(DamagedFrame::ReservedInUse { reserved: 0x0100 }));
    assert_eq!(altered(3, 0x80), Err(DamagedFrame::ReservedInUse { reserved: 0x0080 }));
    assert_eq!(altered(1, 7), Ok(CellId { chunk: 7, ..ID }));
}

#[test]
fn parse_rejects_truncated_and_extended_frames() {
    let sound = Bytes::from(reference_frame(b"payload"));
    for length in 0..=FRAME_HEADER_BYTES {
        assert_eq!(Frame::parse(sound.slice(..length)), Err(DamagedFrame::TooShort { length }));
    }
    for length in FRAME_HEADER_BYTES + 1..sound.len() {
        assert!(matches!(Frame::parse(sound.slice(..length)), Err(DamagedFrame::Checksum { .. })));
    }
    let longer = [&sound[..], &[0]].concat();
    assert!(matches!(Frame::parse(Bytes::from(longer)), Err(DamagedFrame::Checksum { .. })));
}

#[test]
fn parse_enforces_max_cell_size() {
    let largest = Frame::from_payload(&ID, &vec![7; MAX_CELL_BYTES as usize]);
    assert_eq!(Frame::parse(largest.bytes().clone()).as_ref(), Ok(&largest));
    let mut longer = largest.bytes().to_vec();
    longer.push(0);
    let length = longer.len();
    assert_eq!(Frame::parse(Bytes::from(longer)), Err(DamagedFrame::TooLong { length }));
}

#[test]
#[should_panic(expected = "cell payload must be 1 to")]
fn write_header_panics_on_empty_payload() {
    write_header(&mut [0; FRAME_HEADER_BYTES], &ID);
}

#[test]
fn check_id_rejects_other_cells() {
    let frame = Frame::from_payload(&ID, b"payload");
    assert_eq!(frame.check_id(&ID), Ok(()));
    let others = [
        CellId { segment: [0; 16], ..ID },
        CellId { stripe: 0, ..ID },
        CellId { row: 0, ..ID },
        CellId { chunk: 0, ..ID },
    ];
    for expected in others {
        assert_eq!(frame.check_id(&expected), Err(WrongCell { expected, found: ID }));
    }
}

#[test]
fn cell_id_displays_all_fields() {
    assert_eq!(ID.to_string(), "a0a1a2a3-a4a5-a6a7-a8a9-aaabacadaeaf:16909060:286397204/5");
}

proptest! {
    #[test]
    fn frame_round_trips_with_its_id_payload_and_crc(id in ids(), payload in collection::vec(any::<u8>(), 1..2000)) {
        let frame = Frame::parse(Frame::from_payload(&id, &payload).into_bytes())?;
        prop_assert_eq!(frame.id(), id);
        prop_assert_eq!(frame.payload(), payload);
        prop_assert_eq!(frame.crc(), reference_crc(&{
            let mut bytes = frame.bytes().to_vec();
            bytes[4..8].fill(0);
            bytes
        }));
    }

    #[test]
    fn parse_rejects_random_bytes_without_panic(mut bytes in collection::vec(any::<u8>(), 0..200), plausible: bool) {
        if plausible && bytes.len() > 4 {
            bytes[..4].copy_from_slice(&[1, 0, 0, 0]);
        }
        // Random bytes have a valid checksum with probability 2^-32.
        prop_assert!(Frame::parse(Bytes::from(bytes)).is_err());
    }
}
