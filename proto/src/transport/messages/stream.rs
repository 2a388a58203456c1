//! Decoding of message streams from HTTP bodies.

use std::marker::PhantomData;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use futures_util::{Stream, TryStreamExt};
use http_body::Body as _;
use parking_lot::Mutex;
use prost::Message;
use tonic::body::Body;
use tonic::{Code, Status};

use super::buffer::MessageBuffer;

/// The stream of messages received in one call. An interrupted stream ends with an error, and nothing follows an error.
#[derive(Debug)]
pub struct MessageStream<M> {
    /// The body; `None` after the stream has ended. The mutex is never locked and only makes the stream `Sync`.
    body: Option<Mutex<Body>>,
    buffer: MessageBuffer,
    /// True for a response, which is complete only if it ends with a gRPC status.
    awaits_status: bool,
    messages: PhantomData<fn() -> M>,
}

impl<M: Message + Default> MessageStream<M> {
    pub(crate) fn from_request(body: Body, limit_bytes: usize) -> Self {
        let (body, buffer) = (Some(Mutex::new(body)), MessageBuffer::new(limit_bytes));
        Self { body, buffer, awaits_status: false, messages: PhantomData }
    }

    /// Wraps a response body. Fails if the response headers carry an error.
    pub(crate) fn from_response(answer: http::Response<Body>, limit_bytes: usize) -> Result<Self, Status> {
        let status = Status::from_header_map(answer.headers()).map(require_ok).transpose()?;
        if answer.status() != http::StatusCode::OK {
            return Err(Status::unknown(format!("the peer responded with HTTP status {}", answer.status())));
        }
        Ok(Self { awaits_status: status.is_none(), ..Self::from_request(answer.into_body(), limit_bytes) })
    }

    /// Returns the next message, or `None` if the stream ended normally. Cancel-safe.
    pub async fn message(&mut self) -> Result<Option<M>, Status> {
        self.try_next().await
    }

    /// Returns the size of the largest receive buffer that a field of the last message keeps alive.
    pub fn pinned_bytes(&self) -> usize {
        self.buffer.pinned_bytes()
    }

    /// Returns the stream's single message. Fails unless there is exactly one.
    pub(crate) async fn only(mut self) -> Result<M, Status> {
        match (self.message().await?, self.message().await?) {
            (Some(message), None) => Ok(message),
            _ => Err(Status::internal("expected exactly one message in this call")),
        }
    }

    fn poll_message(&mut self, context: &mut Context<'_>) -> Poll<Result<Option<M>, Status>> {
        let Some(body) = &mut self.body else { return Poll::Ready(Ok(None)) };
        let trailers = loop {
            if let Some(message) = self.buffer.pop()? {
                return Poll::Ready(Ok(Some(message)));
            }
            let Some(frame) = ready!(Pin::new(body.get_mut()).poll_frame(context)) else { break None };
            match frame?.into_data() {
                Ok(piece) => self.buffer.push(piece),
                Err(frame) => break frame.into_trailers().ok(),
            }
        };
        if self.awaits_status {
            require_ok(trailers.as_ref().and_then(Status::from_header_map).ok_or_else(unexpected_end)?)?;
        }
        Poll::Ready(if self.buffer.is_empty() { Ok(None) } else { Err(unexpected_end()) })
    }
}

impl<M: Message + Default> Stream for MessageStream<M> {
    type Item = Result<M, Status>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let next = ready!(self.poll_message(context)).transpose();
        if !matches!(next, Some(Ok(_))) {
            self.body = None;
        }
        Poll::Ready(next)
    }
}

fn require_ok(status: Status) -> Result<(), Status> {
    if status.code() == Code::Ok { Ok(()) } else { Err(status) }
}

fn unexpected_end() -> Status {
    Status::unavailable("the stream ended unexpectedly")
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use futures_util::{StreamExt, TryStreamExt, stream};
    use http::{Response, StatusCode};
    use http_body_util::Full;
    use tonic::body::Body;
    use tonic::{Code, Status, Streaming};
    use tonic_prost::ProstDecoder;

    use super::MessageStream;
    use crate::transport::messages::{request_body, response_body};
    use crate::wire::GetChunkResponse;

    const LIMIT_BYTES: usize = 1 << 20;

    fn message(cell_bytes: usize) -> GetChunkResponse {
        GetChunkResponse { cells: vec![Bytes::from(vec![7; cell_bytes])] }
    }

    fn answer(body: Body) -> MessageStream<GetChunkResponse> {
        MessageStream::from_response(Response::new(body), LIMIT_BYTES).unwrap()
    }

    /// Returns OK for each message and the status code of each error.
    async fn codes(messages: MessageStream<GetChunkResponse>) -> Vec<Code> {
        messages.map(|next| next.map_or_else(|status| status.code(), |_| Code::Ok)).collect().await
    }

    #[tokio::test]
    async fn cells_are_not_copied() {
        let sent = message(64 << 10);
        let received = answer(response_body(stream::iter([Ok(sent.clone())]), LIMIT_BYTES)).only().await.unwrap();
        assert_eq!(received.cells[0].as_ptr_range(), sent.cells[0].as_ptr_range());
    }

    #[tokio::test]
    async fn tonic_decodes_response_body() {
        let sent = [message(3), message(64 << 10)];
        let body = response_body(stream::iter(sent.clone().map(Ok)), LIMIT_BYTES);
        let read =
            Streaming::new_response(ProstDecoder::<GetChunkResponse>::default(), body, StatusCode::OK, None, None);
        assert_eq!(read.try_collect::<Vec<_>>().await.unwrap(), sent);
    }

    #[tokio::test]
    async fn response_ends_at_first_error() {
        for (second, code) in [(Err(Status::not_found("")), Code::NotFound), (Ok(message(101)), Code::OutOfRange)] {
            let body = response_body(stream::iter([Ok(message(1)), second, Ok(message(1))]), 100);
            assert_eq!(codes(answer(body)).await, [Code::Ok, code]);
        }
    }

    #[tokio::test]
    async fn missing_status_and_partial_message_are_errors() {
        let without_status = request_body(stream::iter([message(1)]), LIMIT_BYTES);
        assert_eq!(codes(answer(without_status)).await, [Code::Ok, Code::Unavailable]);
        let half = Body::new(Full::new(Bytes::from_static(&[0, 0, 0, 0, 9, 1])));
        assert_eq!(codes(MessageStream::from_request(half, LIMIT_BYTES)).await, [Code::Unavailable]);
    }

    #[tokio::test]
    async fn only_requires_exactly_one_message() {
        for count in 0..3 {
            let body = request_body(stream::iter(vec![message(1); count]), LIMIT_BYTES);
            let only = MessageStream::<GetChunkResponse>::from_request(body, LIMIT_BYTES).only().await;
            assert_eq!(only.is_ok(), count == 1);
        }
    }
}
