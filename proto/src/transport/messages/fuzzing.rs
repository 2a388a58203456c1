//! The fuzz target of stream framing.

use bytes::Bytes;
use tonic::Code;

use super::buffer::MessageBuffer;
use crate::wire::PutChunkRequest;

const LIMIT_BYTES: usize = 1 << 20;

/// Decodes `input` after its first byte, which selects a piece size. Panics if the result depends on the piece size.
pub fn fuzz_stream_framing(input: &[u8]) {
    let Some((piece_bytes, stream)) = input.split_first() else { return };
    assert_eq!(decode(stream, usize::from(*piece_bytes) + 1), decode(stream, usize::MAX));
}

/// Returns the decoded messages, and either the error or whether the stream ended at a message boundary.
fn decode(stream: &[u8], piece_bytes: usize) -> (Vec<PutChunkRequest>, Result<bool, Code>) {
    let (mut buffer, mut messages) = (MessageBuffer::new(LIMIT_BYTES), Vec::new());
    for piece in stream.chunks(piece_bytes) {
        buffer.push(Bytes::copy_from_slice(piece));
        loop {
            match buffer.pop() {
                Ok(Some(message)) => messages.push(message),
                Ok(None) => break,
                Err(status) => return (messages, Err(status.code())),
            }
        }
    }
    (messages, Ok(buffer.is_empty()))
}

#[test]
fn fuzz_target_decodes_valid_stream() {
    let input = [1, 0, 0, 0, 0, 3, 0x12, 1, 7];
    fuzz_stream_framing(&input);
    assert_eq!(decode(&input[1..], 2).0[0].cells, [[7].as_slice()]);
}
