//! Bounds the chunks of an aws-chunked body, because `s3s` holds each chunk in memory until it is complete.
//!
//! Some SDKs send a whole object as one unsigned chunk, so unsigned chunks are cut into small ones. A signed chunk
//! cannot be cut, and is refused above a limit.

use bytes::{Bytes, BytesMut};
use s3s::{S3Result, s3_error};

/// Maximum size of a signed chunk. SDKs use 64 to 128 KiB.
const SIGNED_CHUNK_LIMIT_BYTES: usize = 256 << 10;
/// Maximum length of the line that starts a chunk.
const HEADER_LIMIT_BYTES: usize = 256;
const LINE_END: &[u8] = b"\r\n";

#[derive(Debug, Clone, Copy, Default)]
enum State {
    #[default]
    Header,
    /// Collects this many further bytes of a signed chunk, with its line end.
    Signed(usize),
    /// Passes on this many further bytes of an unsigned chunk.
    Unsigned(usize),
    /// Expects this many further bytes of the line end after an unsigned chunk.
    LineEnd(usize),
    /// Passes on the rest, which `s3s` limits.
    Trailers,
}

/// Converts an aws-chunked body into an equivalent one with small chunks.
#[derive(Debug, Default)]
pub(super) struct ChunkLimiter {
    state: State,
    buffer: BytesMut,
}

impl ChunkLimiter {
    /// Returns the output for the next piece of the body.
    pub(super) fn push(&mut self, mut input: Bytes) -> S3Result<Vec<Bytes>> {
        let mut output = Vec::new();
        while !input.is_empty() {
            self.state = match self.state {
                State::Header => self.read_header(&mut input, &mut output)?,
                State::Signed(rest) => {
                    let taken = input.split_to(rest.min(input.len()));
                    self.buffer.extend_from_slice(&taken);
                    if taken.len() < rest {
                        State::Signed(rest - taken.len())
                    } else {
                        output.push(self.buffer.split().freeze());
                        State::Header
                    }
                }
                State::Unsigned(rest) => {
                    let data = input.split_to(rest.min(input.len()));
                    let length = data.len();
                    output.extend([format!("{length:x}\r\n").into(), data, Bytes::from_static(LINE_END)]);
                    if length < rest { State::Unsigned(rest - length) } else { State::LineEnd(LINE_END.len()) }
                }
                State::LineEnd(rest) if input.split_to(1)[0] != LINE_END[LINE_END.len() - rest] => {
                    return Err(malformed());
                }
                State::LineEnd(1) => State::Header,
                State::LineEnd(rest) => State::LineEnd(rest - 1),
                State::Trailers => {
                    output.push(std::mem::take(&mut input));
                    State::Trailers
                }
            };
        }
        Ok(output)
    }

    /// Fails unless the body had its final, empty chunk.
    pub(super) fn finish(&self) -> S3Result {
        if matches!(self.state, State::Trailers) { Ok(()) } else { Err(malformed()) }
    }

    fn read_header(&mut self, input: &mut Bytes, output: &mut Vec<Bytes>) -> S3Result<State> {
        let length = input.iter().position(|byte| *byte == b'\n').map_or(input.len(), |end| end + 1);
        if self.buffer.len() + length > HEADER_LIMIT_BYTES {
            return Err(malformed());
        }
        self.buffer.extend_from_slice(&input.split_to(length));
        if !self.buffer.ends_with(b"\n") {
            return Ok(State::Header);
        }
        let line = std::str::from_utf8(&self.buffer).ok().and_then(|line| line.strip_suffix("\r\n"));
        let line = line.ok_or_else(malformed)?;
        let (size, is_signed) = line.split_once(';').map_or((line, false), |(size, _)| (size, true));
        match usize::from_str_radix(size, 16).map_err(|_| malformed())? {
            0 => {
                output.push(self.buffer.split().freeze());
                Ok(State::Trailers)
            }
            size if !is_signed => {
                self.buffer.clear();
                Ok(State::Unsigned(size))
            }
            size if size <= SIGNED_CHUNK_LIMIT_BYTES => Ok(State::Signed(size + LINE_END.len())),
            _ => Err(s3_error!(InvalidRequest, "a signed chunk may have at most {SIGNED_CHUNK_LIMIT_BYTES} bytes")),
        }
    }
}

fn malformed() -> s3s::S3Error {
    s3_error!(IncompleteBody, "the aws-chunked body is incomplete or malformed")
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::ChunkLimiter;

    fn convert(body: &str, piece_bytes: usize) -> Option<String> {
        let (mut limiter, mut output) = (ChunkLimiter::default(), Vec::new());
        for piece in body.as_bytes().chunks(piece_bytes) {
            output.extend(limiter.push(Bytes::copy_from_slice(piece)).ok()?.concat());
        }
        limiter.finish().ok().map(|()| String::from_utf8(output).unwrap())
    }

    #[test]
    fn unsigned_chunks_are_cut_as_they_arrive() {
        let body = "6\r\nabcdef\r\n0\r\nname:value\r\n\r\n";
        assert_eq!(convert(body, 100).unwrap(), body);
        assert_eq!(convert(body, 5).unwrap(), "2\r\nab\r\n4\r\ncdef\r\n0\r\nname:value\r\n\r\n");
    }

    #[test]
    fn signed_chunks_are_unchanged_however_they_arrive() {
        let body = "3;chunk-signature=a\r\n\r\n1\r\n0;chunk-signature=b\r\n\r\n";
        for piece_bytes in 1..=body.len() {
            assert_eq!(convert(body, piece_bytes).unwrap(), body);
        }
    }

    #[test]
    fn huge_truncated_and_malformed_chunks_are_refused() {
        for body in ["ffffff;chunk-signature=a\r\n", "1\r\na\r\n", "1\r\nab\r\n0\r\n", "x\r\n", &"0".repeat(300)] {
            assert_eq!(convert(body, 7), None, "{body:?}");
        }
    }
}
