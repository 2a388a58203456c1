//! Passes many pieces of a response to the socket in one write, without copying them.

use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::{Buf, Bytes};
use cairn_proto::transport::Pieces;
use http_body::{Body, Frame, SizeHint};
use s3s::StdError;

/// Size at which a write ends.
const WRITE_LIMIT_BYTES: usize = 2 << 20;

/// A body that joins the pieces that are ready. An empty piece ends a write, so that a body can limit its memory.
pub(super) struct GatheredBody {
    body: s3s::Body,
    /// The end, error or trailers that followed the last write.
    next: Poll<Option<Result<Frame<Bytes>, StdError>>>,
}

impl GatheredBody {
    pub(super) fn new(body: s3s::Body) -> Self {
        Self { body, next: Poll::Pending }
    }
}

impl Body for GatheredBody {
    type Data = Pieces;
    type Error = StdError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Pieces>, StdError>>> {
        let mut pieces = Pieces::default();
        while self.next.is_pending() && pieces.remaining() < WRITE_LIMIT_BYTES {
            match Pin::new(&mut self.body).poll_frame(context) {
                Poll::Ready(Some(Ok(frame))) if frame.is_data() => {
                    let piece = frame.into_data().unwrap_or_default();
                    if piece.is_empty() && pieces.has_remaining() {
                        break;
                    }
                    pieces.push(piece);
                }
                Poll::Pending => break,
                next @ Poll::Ready(_) => self.next = next,
            }
        }
        if pieces.has_remaining() {
            return Poll::Ready(Some(Ok(Frame::data(pieces))));
        }
        std::mem::replace(&mut self.next, Poll::Pending).map_ok(|trailers| trailers.map_data(|_| pieces))
    }

    fn is_end_stream(&self) -> bool {
        !matches!(self.next, Poll::Ready(Some(_))) && self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

#[cfg(test)]
mod tests {
    use std::io;

    use bytes::{Buf, Bytes};
    use futures_util::stream;
    use http_body::Frame;
    use http_body_util::{BodyExt, StreamBody};

    use super::GatheredBody;

    #[tokio::test]
    async fn write_ends_at_an_empty_piece_and_before_an_error() {
        let pieces = ["", "a", "b", "", "c"].map(|piece| Ok(Frame::data(Bytes::from(piece))));
        let frames = stream::iter(pieces.into_iter().chain([Err(io::Error::other("broken"))]));
        let mut body = GatheredBody::new(s3s::Body::http_body_unsync(StreamBody::new(frames)));
        for expected in ["ab", "c"] {
            let mut write = body.frame().await.unwrap().unwrap().into_data().unwrap();
            assert_eq!(write.copy_to_bytes(write.remaining()), expected);
        }
        assert!(body.frame().await.unwrap().is_err());
    }
}
