//! Encoding of message streams as HTTP bodies.

use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::{Buf, Bytes};
use futures_util::stream::BoxStream;
use futures_util::{Stream, StreamExt};
use http::HeaderMap;
use http_body::{Frame, SizeHint};
use prost::Message;
use tonic::Status;
use tonic::body::Body;

use super::framing::framed;
use super::pieces::Pieces;

/// Encodes `messages` as a request body. A message above the limit aborts the request.
pub(crate) fn request_body<M: Message>(messages: impl Stream<Item = M> + Send + 'static, limit_bytes: usize) -> Body {
    let messages = Some(messages.map(move |message| framed(&message, limit_bytes)).boxed());
    Body::new(MessageBody { messages, current: Pieces::default(), is_response: false })
}

/// Encodes `messages` as a response body, whose trailers carry the first error or OK.
pub(crate) fn response_body<M: Message>(
    messages: impl Stream<Item = Result<M, Status>> + Send + 'static,
    limit_bytes: usize,
) -> Body {
    let messages = Some(messages.map(move |message| framed(&message?, limit_bytes)).boxed());
    Body::new(MessageBody { messages, current: Pieces::default(), is_response: true })
}

struct MessageBody {
    /// The remaining messages; `None` after the stream has ended.
    messages: Option<BoxStream<'static, Result<Pieces, Status>>>,
    /// The unsent part of the current message.
    current: Pieces,
    is_response: bool,
}

impl MessageBody {
    fn end(&mut self, error: Option<Status>) -> Option<Result<Frame<Bytes>, Status>> {
        self.messages = None;
        if !self.is_response {
            return error.map(Err);
        }
        let mut trailers = HeaderMap::new();
        let added = error.unwrap_or_else(|| Status::ok("")).add_header(&mut trailers);
        Some(added.map(|()| Frame::trailers(trailers)))
    }
}

impl http_body::Body for MessageBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        loop {
            if let Some(piece) = self.current.pop() {
                return Poll::Ready(Some(Ok(Frame::data(piece))));
            }
            let Some(messages) = &mut self.messages else { return Poll::Ready(None) };
            match ready!(messages.poll_next_unpin(context)) {
                Some(Ok(message)) => self.current = message,
                end => return Poll::Ready(self.end(end.and_then(Result::err))),
            }
        }
    }

    fn is_end_stream(&self) -> bool {
        let is_last = |messages: &BoxStream<'_, _>| !self.is_response && messages.size_hint().1 == Some(0);
        !self.current.has_remaining() && self.messages.as_ref().is_none_or(is_last)
    }

    /// Reports the unsent bytes of the current message, so that the sender can send the whole message in one write.
    fn size_hint(&self) -> SizeHint {
        let mut hint = SizeHint::new();
        hint.set_lower(self.current.remaining() as u64);
        hint
    }
}
