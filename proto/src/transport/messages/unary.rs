use std::sync::Arc;

use bytes::{Buf, Bytes};
use tonic::Status;
use tonic::codec::{BufferSettings, Codec, DecodeBuf, Decoder, EncodeBuf, Encoder};

use crate::transport::BATCH_BYTES;

/// Initial buffer size for a message. Most messages fit; for a longer one the buffer grows once.
const INITIAL_BUFFER_BYTES: usize = 512;

/// Returns buffer settings that keep allocations small. tonic's default of 8 KiB per message and direction is slow to
/// allocate, and a field retained from a small message would pin all of it.
pub fn buffer_settings() -> BufferSettings {
    BufferSettings::new(INITIAL_BUFFER_BYTES, BATCH_BYTES)
}

/// A request or response of a unary call. The trait erases the message type, so that the call path is compiled only
/// once, in this crate.
pub trait WireMessage: Send + Sync + 'static {
    /// Appends the protobuf encoding of the message to `buffer`.
    fn write_to(&self, buffer: &mut EncodeBuf<'_>) -> Result<(), Status>;

    /// Returns the protobuf encoding of the message.
    fn to_bytes(&self) -> Bytes;

    /// Decodes a message from its protobuf encoding.
    fn read_from(message: Bytes) -> Result<Self, Status>
    where
        Self: Sized;
}

/// A type-erased outgoing message.
pub type AnyMessage = Arc<dyn WireMessage>;

/// Implements [`WireMessage`] for one message type. A blanket implementation would be compiled again in every crate.
macro_rules! wire_message {
    ($message:ty) => {
        impl crate::transport::WireMessage for $message {
            fn write_to(&self, buffer: &mut tonic::codec::EncodeBuf<'_>) -> Result<(), tonic::Status> {
                buffer.reserve(prost::Message::encoded_len(self));
                prost::Message::encode(self, buffer).map_err(|error| tonic::Status::internal(error.to_string()))
            }

            fn to_bytes(&self) -> bytes::Bytes {
                prost::Message::encode_to_vec(self).into()
            }

            fn read_from(message: bytes::Bytes) -> Result<Self, tonic::Status> {
                prost::Message::decode(message).map_err(|error| tonic::Status::internal(error.to_string()))
            }
        }
    };
}

pub(crate) use wire_message;

/// A tonic codec that encodes type-erased messages and leaves received messages as bytes.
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
