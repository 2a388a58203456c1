//! Encoding of gRPC messages in HTTP bodies. Streaming calls pass cells to and from the socket without copying, whereas
//! tonic would copy each cell at both ends.

mod body;
mod buffer;
mod framing;
#[cfg(any(test, fuzzing))]
pub(super) mod fuzzing;
mod pieces;
mod stream;
mod unary;

pub(super) use body::{request_body, response_body};
pub use pieces::Pieces;
pub use stream::MessageStream;
pub(super) use unary::UntypedCodec;
pub(crate) use unary::wire_message;
pub use unary::{AnyMessage, WireMessage, buffer_settings};

/// Size of the gRPC message prefix: a compression flag and a 4-byte length.
const PREFIX_BYTES: usize = 5;
/// Minimum size of a field that is shared instead of copied. Copying smaller fields is faster and pins no large buffer.
const MIN_SHARED_BYTES: usize = 16 << 10;

fn check_length(length: usize, limit_bytes: usize) -> Result<(), tonic::Status> {
    if length <= limit_bytes {
        return Ok(());
    }
    Err(tonic::Status::out_of_range(format!("message of {length} bytes exceeds the limit of {limit_bytes} bytes")))
}
