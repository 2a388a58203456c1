//! Deprecated items from release b327958.

#![allow(deprecated, missing_docs, reason = "each deprecation note names the replacement")]

use std::marker::PhantomData;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use prost::Message;
use tonic::Status;
use tonic::codec::{BufferSettings, Codec, DecodeBuf, Decoder, EncodeBuf, Encoder};

use super::{buffer, buffer_settings, framing};

#[deprecated(note = "use `MessageStream`")]
#[derive(Debug)]
pub struct MessageBuffer(buffer::MessageBuffer);

#[deprecated(note = "use `MessageStream`")]
#[derive(Debug, PartialEq, Eq)]
pub struct ReceivedMessage<M> {
    pub message: M,
    pub pinned_bytes: usize,
}

impl MessageBuffer {
    pub fn new(limit_bytes: usize) -> Self {
        Self(buffer::MessageBuffer::new(limit_bytes))
    }

    pub fn push(&mut self, piece: Bytes) {
        self.0.push(piece);
    }

    pub fn pop<M: Message + Default>(&mut self) -> Result<Option<ReceivedMessage<M>>, Status> {
        Ok(self.0.pop()?.map(|message| ReceivedMessage { message, pinned_bytes: self.0.pinned_bytes() }))
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

#[deprecated(note = "the clients and servers in `wire` frame their messages")]
pub fn framed(message: &impl Message) -> Bytes {
    let mut pieces = framing::framed(message, usize::MAX).expect("no message exceeds this limit");
    pieces.copy_to_bytes(pieces.remaining())
}

#[deprecated(note = "the clients and servers in `wire` frame their messages")]
pub fn put_message_prefix(bytes: &mut BytesMut, length: usize) {
    bytes.put_u8(0);
    bytes.put_u32(u32::try_from(length).expect("a gRPC message must be shorter than 4 GiB"));
}

#[deprecated(note = "use `tonic_prost::ProstCodec`")]
#[derive(Debug, Clone)]
pub struct MessageCodec<E, D>(PhantomData<(E, D)>);

#[deprecated(note = "use `tonic_prost::ProstEncoder`")]
#[derive(Debug, Clone)]
pub struct MessageEncoder<E>(PhantomData<E>);

impl<E, D> Default for MessageCodec<E, D> {
    fn default() -> Self {
        Self(PhantomData)
    }
}

impl<E, D> Codec for MessageCodec<E, D>
where
    E: Message + 'static,
    D: Message + Default + 'static,
{
    type Encode = E;
    type Decode = D;
    type Encoder = MessageEncoder<E>;
    type Decoder = Self;

    fn encoder(&mut self) -> MessageEncoder<E> {
        MessageEncoder(PhantomData)
    }

    fn decoder(&mut self) -> Self {
        Self::default()
    }
}

impl<E: Message> Encoder for MessageEncoder<E> {
    type Item = E;
    type Error = Status;

    fn encode(&mut self, message: E, buffer: &mut EncodeBuf<'_>) -> Result<(), Status> {
        buffer.reserve(message.encoded_len());
        message.encode(buffer).map_err(|error| Status::internal(error.to_string()))
    }

    fn buffer_settings(&self) -> BufferSettings {
        buffer_settings()
    }
}

impl<E, D: Message + Default> Decoder for MessageCodec<E, D> {
    type Item = D;
    type Error = Status;

    fn decode(&mut self, buffer: &mut DecodeBuf<'_>) -> Result<Option<D>, Status> {
        D::decode(buffer).map(Some).map_err(|error| Status::internal(error.to_string()))
    }

    fn buffer_settings(&self) -> BufferSettings {
        buffer_settings()
    }
}
