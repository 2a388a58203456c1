//! Messages as the bodies of calls carry them. Those of streams keep their cells where they are, from the sender's memory
//! to the socket and from the socket to whoever takes them. tonic would copy each cell at both ends.

mod body;
mod buffer;
mod framing;
#[cfg(any(test, fuzzing))]
pub(super) mod fuzzing;
mod pieces;
mod stream;
mod unary;

pub(super) use body::{answer_body, request_body};
pub(super) use pieces::Pieces;
pub use stream::MessageStream;
pub(super) use unary::UntypedCodec;
pub(crate) use unary::wire_message;
pub use unary::{AnyMessage, WireMessage, buffer_settings};

/// Flag and length, before every message.
const PREFIX_BYTES: usize = 5;
/// Fewer bytes are copied and not shared: that is quicker, and keeps nothing larger in memory.
const SHARED_FROM_BYTES: usize = 16 << 10;

fn check_length(length: usize, limit_bytes: usize) -> Result<(), tonic::Status> {
    if length <= limit_bytes {
        return Ok(());
    }
    Err(tonic::Status::out_of_range(format!("a message has {length} bytes, and {limit_bytes} are the limit")))
}
