//! Limits a request's body before `s3s` reads it.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures_util::{TryStreamExt, stream};
use http::Method;
use http::header::CONTENT_TYPE;
use http::request::Parts;
use http_body::{Body as _, Frame};
use http_body_util::{BodyExt, StreamBody};
use hyper::body::Incoming;
use parking_lot::Mutex;
use s3s::{Body, S3Error, S3Result, s3_error};

use super::aws_chunks::ChunkLimiter;
use super::query::Parameters;
use crate::model::body_check::BodyCheck;

/// The read state and the error of a request's body.
#[derive(Debug, Default)]
pub(crate) struct BodyState {
    was_read: AtomicBool,
    fault: Mutex<Option<S3Error>>,
}

impl BodyState {
    /// Returns whether the body was polled, which makes hyper send `100 Continue`.
    pub(crate) fn was_read(&self) -> bool {
        self.was_read.load(Ordering::Relaxed)
    }

    /// Returns the error that ended the body. `s3s` reports all of them alike.
    pub(crate) fn take_fault(&self) -> Option<S3Error> {
        self.fault.lock().take()
    }
}

struct GuardedBody {
    incoming: Incoming,
    state: Arc<BodyState>,
    timeout: Duration,
    chunks: Option<ChunkLimiter>,
    check: Option<Box<BodyCheck>>,
}

/// Returns the body for `s3s`. It fails if the client pauses for `timeout`, and then stores the cause in `state`.
pub(crate) fn guard_body(
    head: &Parts,
    parameters: &Parameters,
    incoming: Incoming,
    timeout: Duration,
    state: Arc<BodyState>,
) -> S3Result<Body> {
    if is_form(head) {
        // `s3s` would read the whole form into memory.
        return Err(s3_error!(NotImplemented, "uploads by HTML forms are not supported"));
    }
    let payload = head.headers.get("x-amz-content-sha256");
    let chunks = payload.is_some_and(|kind| kind.as_bytes().starts_with(b"STREAMING-")).then(ChunkLimiter::default);
    if incoming.is_end_stream() && chunks.is_none() {
        return Ok(Body::empty());
    }
    // `s3s` parses the list of DeleteObjects without verifying it, and a damaged list would name the wrong objects.
    let is_deletion_list = head.method == Method::POST && parameters.get("delete").is_some();
    if is_deletion_list && chunks.is_some() {
        return Err(s3_error!(NotImplemented, "DeleteObjects does not support an aws-chunked body"));
    }
    let check = is_deletion_list.then(|| BodyCheck::new(&head.headers, None).map(Box::new)).transpose()?;
    let body = GuardedBody { incoming, state: Arc::clone(&state), timeout, chunks, check };
    let pieces = stream::try_unfold(body, |mut body| async move {
        let frames =
            |pieces: Vec<Bytes>| stream::iter(pieces.into_iter().map(|piece| S3Result::<_>::Ok(Frame::data(piece))));
        S3Result::<_>::Ok(body.next().await?.map(|pieces| (frames(pieces), body)))
    });
    let frames = pieces.try_flatten().map_err(move |error: S3Error| {
        *state.fault.lock() = Some(error);
        io::Error::other("the body was refused")
    });
    Ok(Body::http_body_unsync(StreamBody::new(frames)))
}

/// Returns whether the request posts an HTML form. `s3s` also accepts a content type that is not ASCII.
fn is_form(head: &Parts) -> bool {
    let kind = head.headers.get(CONTENT_TYPE).map(|kind| String::from_utf8_lossy(kind.as_bytes()).to_ascii_lowercase());
    head.method == Method::POST && kind.is_some_and(|kind| kind.contains("multipart/form-data"))
}

impl GuardedBody {
    async fn next(&mut self) -> S3Result<Option<Vec<Bytes>>> {
        self.state.was_read.store(true, Ordering::Relaxed);
        let timeout = humantime::format_duration(self.timeout);
        let frame = tokio::time::timeout(self.timeout, self.incoming.frame()).await;
        let frame = frame.map_err(|_| s3_error!(RequestTimeout, "the client sent no data for {timeout}"))?;
        let frame = frame.transpose().map_err(|_| s3_error!(IncompleteBody, "the body ended early"))?;
        let Some(frame) = frame else {
            self.chunks.as_ref().map_or(Ok(()), ChunkLimiter::finish)?;
            self.check.take().map(|check| check.finish(None)).transpose()?;
            return Ok(None);
        };
        let data = frame.into_data().unwrap_or_default();
        if let Some(check) = &mut self.check {
            check.update(&data);
        }
        match &mut self.chunks {
            Some(chunks) => chunks.push(data).map(Some),
            None => Ok(Some(vec![data])),
        }
    }
}

#[cfg(test)]
mod tests {
    use http::Request;

    use super::is_form;

    #[test]
    fn a_form_is_recognized_whatever_its_parameters() {
        let posts_form = |kind: &str| {
            is_form(&Request::post("/bucket").header("content-type", kind.as_bytes()).body(()).unwrap().into_parts().0)
        };
        assert!(posts_form("Multipart/Form-Data; boundary=b"));
        assert!(posts_form("multipart/form-data; boundary=b; name=\"\u{e9}\""));
        assert!(!posts_form("application/xml"));
    }
}
