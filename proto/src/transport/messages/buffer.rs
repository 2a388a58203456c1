use bytes::{Buf, Bytes};
use prost::Message;
use tonic::Status;

use super::pieces::Pieces;
use super::{PREFIX_BYTES, check_length};

/// A zero-copy decoder for the messages of a gRPC stream. Large `bytes` fields are slices of the received buffers
/// unless they span two buffers. Compressed messages are rejected, because compression is never offered.
#[derive(Debug)]
pub(super) struct MessageBuffer {
    pieces: Pieces,
    /// Length of the next message, if its prefix has already been consumed.
    pending_length: Option<usize>,
    limit_bytes: usize,
}

impl MessageBuffer {
    /// Creates an empty buffer that rejects messages longer than `limit_bytes`.
    pub(super) fn new(limit_bytes: usize) -> Self {
        Self { pieces: Pieces::default(), pending_length: None, limit_bytes }
    }

    /// Appends received bytes.
    pub(super) fn push(&mut self, piece: Bytes) {
        self.pieces.push(piece);
    }

    /// Decodes the next message, or returns `None` if it is incomplete.
    pub(super) fn pop<M: Message + Default>(&mut self) -> Result<Option<M>, Status> {
        let length = match self.pending_length {
            Some(length) => length,
            None if self.pieces.remaining() < PREFIX_BYTES => return Ok(None),
            None => self.take_prefix()?,
        };
        if self.pieces.remaining() < length {
            return Ok(None);
        }
        self.pending_length = None;
        self.pieces.pinned_bytes = 0;
        let message = M::decode((&mut self.pieces).take(length));
        message.map(Some).map_err(|error| Status::internal(format!("cannot decode a message: {error}")))
    }

    /// Returns the size of the largest receive buffer that a field of the last message keeps alive.
    pub(super) fn pinned_bytes(&self) -> usize {
        self.pieces.pinned_bytes
    }

    /// Returns whether no partial message is buffered, so that the stream may end here.
    pub(super) fn is_empty(&self) -> bool {
        self.pending_length.is_none() && self.pieces.remaining() == 0
    }

    fn take_prefix(&mut self) -> Result<usize, Status> {
        if self.pieces.get_u8() != 0 {
            return Err(Status::unimplemented("compressed messages are not supported"));
        }
        let length = usize::try_from(self.pieces.get_u32()).unwrap_or(usize::MAX);
        check_length(length, self.limit_bytes)?;
        self.pending_length = Some(length);
        Ok(length)
    }
}

#[cfg(test)]
mod tests {
    use bytes::{Buf, Bytes, BytesMut};
    use tonic::Code;

    use super::MessageBuffer;
    use crate::transport::messages::framing;
    use crate::wire::GetChunkResponse;

    fn message(sizes: &[usize]) -> GetChunkResponse {
        let cell = |(number, size): (usize, &usize)| Bytes::from(vec![u8::try_from(number).unwrap(); *size]);
        GetChunkResponse { cells: sizes.iter().enumerate().map(cell).collect() }
    }

    fn framed(message: &GetChunkResponse) -> Bytes {
        let mut pieces = framing::framed(message, 1 << 20).unwrap();
        pieces.copy_to_bytes(pieces.remaining())
    }

    fn messages() -> Vec<GetChunkResponse> {
        vec![message(&[300, 0, 7]), message(&[]), message(&[1]), message(&[5_000, 5_000])]
    }

    #[test]
    fn messages_decode_at_any_piece_size() {
        let stream: Vec<u8> = messages().iter().flat_map(framed).collect();
        for piece_bytes in [1, 2, 3, 5, 6, 64, 301, 4_096, stream.len()] {
            let mut buffer = MessageBuffer::new(1 << 20);
            let mut popped = Vec::new();
            for piece in stream.chunks(piece_bytes) {
                buffer.push(Bytes::copy_from_slice(piece));
                while let Some(received) = buffer.pop::<GetChunkResponse>().unwrap() {
                    popped.push(received);
                }
            }
            assert_eq!(popped, messages(), "in pieces of {piece_bytes}");
            assert!(buffer.is_empty());
        }
    }

    #[test]
    fn field_within_one_piece_is_not_copied() {
        let stream = framed(&message(&[64 << 10, 64 << 10]));
        let within = stream.as_ptr_range();
        let mut buffer = MessageBuffer::new(1 << 20);
        buffer.push(stream.clone());
        let received = buffer.pop::<GetChunkResponse>().unwrap().unwrap();
        assert!(received.cells.iter().all(|cell| within.contains(&cell.as_ptr())));
        assert_eq!(buffer.pinned_bytes(), stream.len());
    }

    #[test]
    fn partial_message_stays_buffered() {
        let stream = framed(&message(&[100]));
        for cut in 1..stream.len() {
            let mut buffer = MessageBuffer::new(1 << 20);
            buffer.push(stream.slice(..cut));
            assert_eq!(buffer.pop::<GetChunkResponse>().unwrap(), None);
            assert!(!buffer.is_empty(), "cut at {cut}");
        }
    }

    #[test]
    fn oversized_compressed_and_malformed_messages_are_rejected() {
        let refused = |bytes: &[u8]| {
            let mut buffer = MessageBuffer::new(1 << 10);
            buffer.push(Bytes::copy_from_slice(bytes));
            buffer.pop::<GetChunkResponse>().unwrap_err().code()
        };
        assert_eq!(refused(&[0, 0xff, 0xff, 0xff, 0xff]), Code::OutOfRange);
        assert_eq!(refused(&[1, 0, 0, 0, 0]), Code::Unimplemented);
        // A field that claims to be longer than its message, followed by more bytes.
        let mut garbled = BytesMut::from(&[0, 0, 0, 0, 2, 0x0a, 0x7f][..]);
        garbled.extend_from_slice(&[0; 200]);
        assert_eq!(refused(&garbled), Code::Internal);
    }
}
