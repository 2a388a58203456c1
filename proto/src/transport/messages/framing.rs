use bytes::buf::UninitSlice;
use bytes::{Buf, BufMut, BytesMut};
use prost::Message;
use tonic::Status;

use super::pieces::Pieces;
use super::{MIN_SHARED_BYTES, PREFIX_BYTES, check_length};

/// Initial buffer capacity for the copied parts of a large message.
const ENVELOPE_BYTES: usize = 512;

/// Encodes a message with its gRPC prefix. Large `bytes` fields become separate pieces and are not copied.
pub(super) fn framed(message: &impl Message, limit_bytes: usize) -> Result<Pieces, Status> {
    let length = message.encoded_len();
    check_length(length, limit_bytes)?;
    let capacity = if length < MIN_SHARED_BYTES { PREFIX_BYTES + length } else { ENVELOPE_BYTES };
    let mut writer = PieceWriter { pieces: Pieces::default(), tail: BytesMut::with_capacity(capacity) };
    writer.put_u8(0);
    writer.put_u32(u32::try_from(length).expect("the message size limit is below 4 GiB"));
    message.encode_raw(&mut writer);
    writer.pieces.push(writer.tail.freeze());
    Ok(writer.pieces)
}

/// A write buffer that shares large fields. Its contents are `pieces` followed by `tail`.
struct PieceWriter {
    pieces: Pieces,
    tail: BytesMut,
}

#[allow(unsafe_code)]
// SAFETY: `remaining_mut`, `advance_mut` and `chunk_mut` all delegate to the same `BytesMut`.
unsafe impl BufMut for PieceWriter {
    fn remaining_mut(&self) -> usize {
        self.tail.remaining_mut()
    }

    unsafe fn advance_mut(&mut self, count: usize) {
        // SAFETY: the caller has initialized `count` bytes of `chunk_mut`, which belongs to `tail`.
        unsafe { self.tail.advance_mut(count) }
    }

    fn chunk_mut(&mut self) -> &mut UninitSlice {
        self.tail.chunk_mut()
    }

    /// Appends a field. prost passes `bytes` fields as `Bytes`, whose `copy_to_bytes` only increments a reference
    /// count.
    fn put<T: Buf>(&mut self, mut field: T) {
        if field.remaining() < MIN_SHARED_BYTES {
            return self.tail.put(field);
        }
        self.pieces.push(self.tail.split().freeze());
        self.pieces.push(field.copy_to_bytes(field.remaining()));
    }
}

#[cfg(test)]
mod tests {
    use bytes::{Buf, Bytes};
    use prost::Message;

    use super::framed;
    use crate::wire::GetChunkResponse;

    #[test]
    fn framed_message_is_length_prefixed_protobuf() {
        for sizes in [vec![], vec![0], vec![127, 128], vec![65_568; 8], vec![5_000, 70_000, 9, 70_000, 5_000]] {
            let cells = sizes.iter().zip(1..).map(|(size, byte)| Bytes::from(vec![byte; *size])).collect();
            let message = GetChunkResponse { cells };
            let mut pieces = framed(&message, 1 << 20).unwrap();
            assert_eq!((pieces.get_u8(), pieces.get_u32() as usize), (0, message.encoded_len()));
            assert!(pieces.copy_to_bytes(pieces.remaining()) == message.encode_to_vec(), "{sizes:?}");
        }
    }
}
