//! The restored items of release b327958. This file is frozen: if it stops compiling, fix the library.

use std::error::Error;
use std::future::pending;

use bytes::BytesMut;
use cairn_proto::transport::{
    MessageBuffer, MessageCodec, MessageEncoder, ReceivedMessage, framed, put_message_prefix,
};
use http_body_util::{BodyExt, Full};
use prost::Message;
use tonic::codec::{Codec, EncodeBody, Streaming};

async fn daemons(master: cairn_master::Config, node: cairn_node::Config) -> Result<(), Box<dyn Error>> {
    tokio::spawn(cairn_master::run(master, pending())).await??;
    Ok(tokio::spawn(cairn_node::run(node, pending())).await??)
}

#[tokio::test]
async fn encoders_and_decoders_agree() {
    let message = "a message".to_owned();
    let mut stream = BytesMut::new();
    put_message_prefix(&mut stream, message.encoded_len());
    message.encode(&mut stream).unwrap();
    let stream = stream.freeze();
    assert_eq!(framed(&message), stream);

    let mut codec = MessageCodec::<String, String>::default();
    let encoder: MessageEncoder<String> = codec.encoder();
    let body = EncodeBody::new_client(encoder, tokio_stream::once(Ok(message.clone())), None, None);
    assert_eq!(body.collect().await.unwrap().to_bytes(), stream);
    let mut decoded = Streaming::new_request(codec.decoder(), Full::new(stream.clone()), None, None);
    assert_eq!(decoded.message().await.unwrap().unwrap(), message);

    let mut buffer = MessageBuffer::new(100);
    buffer.push(stream.slice(..7));
    assert_eq!(buffer.pop::<String>().unwrap(), None);
    buffer.push(stream.slice(7..));
    assert_eq!(buffer.pop().unwrap(), Some(ReceivedMessage { message, pinned_bytes: 0 }));
    assert!(buffer.is_empty());
}
