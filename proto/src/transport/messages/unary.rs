use std::sync::Arc;

use bytes::{Buf, Bytes};
use tonic::Status;
use tonic::codec::{BufferSettings, Codec, DecodeBuf, Decoder, EncodeBuf, Encoder};

use crate::transport::SENT_TOGETHER_BYTES;

/// Room for a message before its length is known. Most messages are shorter; a longer one gets its room at once.
const FIRST_ROOM_BYTES: usize = 512;

/// Gives messages memory of their own size. By default tonic takes 8 KiB for each, both ways, which an allocator is slow
/// to find, and which a value that is kept of a small message would hold on to.
pub fn buffer_settings() -> BufferSettings {
    BufferSettings::new(FIRST_ROOM_BYTES, SENT_TOGETHER_BYTES)
}

/// A message that one call carries. Around it a call has no types, so that only this crate compiles it, and only once.
pub trait WireMessage: Send + Sync + 'static {
    /// Adds the message as protobuf.
    fn write_to(&self, buffer: &mut EncodeBuf<'_>) -> Result<(), Status>;

    /// The message that these bytes are.
    fn read_from(message: Bytes) -> Result<Self, Status>
    where
        Self: Sized;
}

/// Some message on its way out.
pub type AnyMessage = Arc<dyn WireMessage>;

/// Implements [`WireMessage`] for one message. A single implementation for all would be compiled by every crate again.
macro_rules! wire_message {
    ($message:ty) => {
        impl crate::transport::WireMessage for $message {
            fn write_to(&self, buffer: &mut tonic::codec::EncodeBuf<'_>) -> Result<(), tonic::Status> {
                buffer.reserve(prost::Message::encoded_len(self));
                prost::Message::encode(self, buffer).map_err(|error| tonic::Status::internal(error.to_string()))
            }

            fn read_from(message: bytes::Bytes) -> Result<Self, tonic::Status> {
                prost::Message::decode(message).map_err(|error| tonic::Status::internal(error.to_string()))
            }
        }
    };
}

pub(crate) use wire_message;

/// Carries messages that are bytes when they arrive.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct UntypedCodec;

impl Codec for UntypedCodec {
    type Encode = AnyMessage;
    type Decode = Bytes;
    type Encoder = Self;
    type Decoder = Self;

    fn encoder(&mut self) -> Self {
        *self
    }

    fn decoder(&mut self) -> Self {
        *self
    }
}

impl Encoder for UntypedCodec {
    type Item = AnyMessage;
    type Error = Status;

    fn encode(&mut self, message: AnyMessage, buffer: &mut EncodeBuf<'_>) -> Result<(), Status> {
        message.write_to(buffer)
    }

    fn buffer_settings(&self) -> BufferSettings {
        buffer_settings()
    }
}

impl Decoder for UntypedCodec {
    type Item = Bytes;
    type Error = Status;

    fn decode(&mut self, buffer: &mut DecodeBuf<'_>) -> Result<Option<Bytes>, Status> {
        Ok(Some(buffer.copy_to_bytes(buffer.remaining())))
    }

    fn buffer_settings(&self) -> BufferSettings {
        buffer_settings()
    }
}
