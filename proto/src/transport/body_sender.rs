//! Sends request and response bodies on HTTP/2 streams, batching messages into few writes.

use std::future::poll_fn;
use std::pin::pin;
use std::task::{Context, Poll};

use bytes::Buf;
use futures_util::future::poll_immediate;
use h2::{Reason, SendStream};
use http::HeaderMap;
use http_body::Body as _;
use http_body_util::BodyExt;
use tonic::Status;
use tonic::body::Body;

use super::BATCH_BYTES;
use super::messages::Pieces;

/// A part of a body that is sent in one write: whole messages, plus the end of the stream if it is known.
pub(super) struct Batch {
    data: Pieces,
    then: BatchEnd,
}

enum BatchEnd {
    More,
    End,
    Trailers(HeaderMap),
}

/// Error returned when a body cannot be sent completely.
#[derive(Debug, thiserror::Error)]
pub(super) enum SendError {
    #[error(transparent)]
    Body(#[from] Status),
    #[error(transparent)]
    Stream(#[from] h2::Error),
}

impl Batch {
    /// Waits for the next piece of `body`, and adds any further pieces that are ready.
    pub(super) async fn of(body: &mut Body) -> Result<Self, Status> {
        let (mut data, mut next) = (Pieces::default(), body.frame().await);
        let then = loop {
            let Some(frame) = next else { break BatchEnd::End };
            match frame?.into_data() {
                Ok(piece) => data.push(piece),
                Err(frame) => break frame.into_trailers().map_or(BatchEnd::More, BatchEnd::Trailers),
            }
            if data.remaining() >= BATCH_BYTES && body.size_hint().lower() == 0 && !body.is_end_stream() {
                break BatchEnd::More;
            }
            let Some(ready) = poll_immediate(body.frame()).await else { break BatchEnd::More };
            next = ready;
        };
        Ok(Self { data, then })
    }

    /// Reads a batch as [`Self::of`] does, but fails if the peer resets the stream. Resets the stream if the body
    /// fails.
    pub(super) async fn for_stream(body: &mut Body, stream: &mut SendStream<Pieces>) -> Result<Self, SendError> {
        let batch = unless_reset(Self::of(body), |context| stream.poll_reset(context)).await?;
        Ok(batch.inspect_err(|_| stream.send_reset(Reason::INTERNAL_ERROR))?)
    }
}

/// Sends `batch` immediately, then the rest of the body as flow control allows.
pub(super) async fn send(mut batch: Batch, mut rest: Body, mut stream: SendStream<Pieces>) -> Result<(), SendError> {
    loop {
        let ends = matches!(batch.then, BatchEnd::End);
        if ends || batch.data.has_remaining() {
            stream.send_data(batch.data, ends)?;
        }
        match batch.then {
            BatchEnd::More => batch = Batch::for_stream(&mut rest, &mut stream).await?,
            BatchEnd::End => return Ok(()),
            BatchEnd::Trailers(trailers) => return Ok(stream.send_trailers(trailers)?),
        }
        if batch.data.has_remaining() {
            wait_for_capacity(&mut stream).await?;
        }
    }
}

/// Waits until the stream has capacity for more data. Fails if the peer resets the stream.
async fn wait_for_capacity(stream: &mut SendStream<Pieces>) -> Result<(), h2::Error> {
    stream.reserve_capacity(1);
    while stream.capacity() == 0 {
        poll_fn(|context| stream.poll_capacity(context)).await.unwrap_or(Err(Reason::CANCEL.into()))?;
    }
    Ok(())
}

/// Awaits `work`. Fails if the peer resets the stream first.
pub(super) async fn unless_reset<F: Future>(
    work: F,
    mut poll_reset: impl FnMut(&mut Context<'_>) -> Poll<Result<Reason, h2::Error>>,
) -> Result<F::Output, h2::Error> {
    let mut work = pin!(work);
    poll_fn(|context| match work.as_mut().poll(context) {
        Poll::Ready(done) => Poll::Ready(Ok(done)),
        Poll::Pending => poll_reset(context).map(|reason| Err(reason?.into())),
    })
    .await
}

#[cfg(test)]
mod tests {
    use bytes::{Buf, Bytes};
    use futures_util::{StreamExt, stream};
    use prost::Message;

    use super::{Batch, BatchEnd};
    use crate::transport::messages::{request_body, response_body};
    use crate::wire::GetChunkResponse;

    #[tokio::test]
    async fn long_message_is_batched_without_polling_the_next() {
        let message = GetChunkResponse { cells: vec![Bytes::from(vec![7; 64 << 10]); 8] };
        let messages =
            stream::iter([message.clone()]).chain(stream::poll_fn(|_| panic!("the next message was polled too early")));
        let batch = Batch::of(&mut request_body(messages, 1 << 20)).await.unwrap();
        assert_eq!(batch.data.remaining(), 5 + message.encoded_len());
    }

    #[tokio::test]
    async fn last_long_message_ends_the_request() {
        let message = GetChunkResponse { cells: vec![Bytes::from(vec![7; 64 << 10])] };
        let mut body = request_body(stream::iter([message.clone(), message]), 1 << 20);
        assert!(matches!(Batch::of(&mut body).await.unwrap().then, BatchEnd::More));
        assert!(matches!(Batch::of(&mut body).await.unwrap().then, BatchEnd::End));
    }

    #[tokio::test]
    async fn short_messages_are_batched_without_waiting() {
        let three = || stream::iter(vec![Ok(GetChunkResponse::default()); 3]);
        let whole = Batch::of(&mut response_body(three(), 100)).await.unwrap();
        assert!(matches!((whole.data.remaining(), whole.then), (15, BatchEnd::Trailers(_))));
        let open = Batch::of(&mut response_body(three().chain(stream::pending()), 100)).await.unwrap();
        assert!(matches!((open.data.remaining(), open.then), (15, BatchEnd::More)));
    }
}
