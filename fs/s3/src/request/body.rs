//! Receives a request's body, and verifies it against the signature.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt, stream};
use http::HeaderMap;
use http::header::{CONTENT_ENCODING, CONTENT_LENGTH};
use http_body::{Body as _, Frame};
use http_body_util::BodyExt;
use hyper::body::Incoming;
use ring::digest::{Context, SHA256};
use s3s::{S3Result, s3_error};

use super::aws_chunks::ChunkDecoder;
use super::head::Head;
use super::signing_key::{SignatureChain, hex};
use crate::error::payload_mismatch;
use crate::model::stored_headers::is_aws_chunked;
use crate::store::Frames;

pub(super) const PAYLOAD_HASH: &str = "x-amz-content-sha256";
pub(super) const DECODED_LENGTH: &str = "x-amz-decoded-content-length";
pub(super) const UNSIGNED_PAYLOAD: &str = "UNSIGNED-PAYLOAD";

/// Returns the data of a body, which fails if the client pauses for `timeout`. Sets `was_read` when the body is
/// polled, which makes hyper send `100 Continue`.
pub(crate) fn receive(incoming: Incoming, timeout: Duration, was_read: Arc<AtomicBool>) -> Frames {
    let frames = stream::try_unfold((incoming, was_read), move |(mut incoming, was_read)| async move {
        if incoming.is_end_stream() {
            return Ok(None);
        }
        was_read.store(true, Ordering::Relaxed);
        let frame = tokio::time::timeout(timeout, incoming.frame()).await;
        let timeout = humantime::format_duration(timeout);
        let frame = frame.map_err(|_| s3_error!(RequestTimeout, "the client sent no data for {timeout}"))?;
        let frame = frame.transpose().map_err(|_| s3_error!(IncompleteBody, "the body ended early"))?;
        Ok(frame.map(|frame| (Frame::data(frame.into_data().unwrap_or_default()), (incoming, was_read))))
    });
    frames.boxed()
}

/// The way in which a body is sent and signed. The default is a plain body.
#[derive(Default)]
pub(crate) struct Encoding(Option<Decoder>);

enum Decoder {
    Hashed { hash: Box<Context>, claimed: String },
    Chunked(Box<ChunkDecoder>),
}

impl Encoding {
    /// Reads `x-amz-content-sha256`. `chain` is `None` unless the signature covers that header.
    /// `has_signed_length` says whether it covers [`DECODED_LENGTH`].
    pub(super) fn new(head: &Head, chain: Option<SignatureChain>, has_signed_length: bool) -> S3Result<Self> {
        let payload = head.text(PAYLOAD_HASH).unwrap_or(UNSIGNED_PAYLOAD);
        match (payload, chain) {
            (UNSIGNED_PAYLOAD, _) if !has_framing(head, payload) => Ok(Self::default()),
            (UNSIGNED_PAYLOAD, _) if has_signed_length => Ok(Self::unsigned_chunks()),
            (UNSIGNED_PAYLOAD, _) => {
                Err(s3_error!(InvalidRequest, "an aws-chunked body needs a signed {DECODED_LENGTH}"))
            }
            ("STREAMING-UNSIGNED-PAYLOAD-TRAILER", Some(_)) => Ok(Self::unsigned_chunks()),
            ("STREAMING-AWS4-HMAC-SHA256-PAYLOAD" | "STREAMING-AWS4-HMAC-SHA256-PAYLOAD-TRAILER", Some(chain)) => {
                Ok(Self(Some(Decoder::Chunked(ChunkDecoder::new(Some(chain)).into()))))
            }
            (other, _) if other.starts_with("STREAMING-") => {
                Err(s3_error!(NotImplemented, "a chunked body needs signature version 4 in the Authorization header"))
            }
            _ if has_framing(head, payload) => {
                Err(s3_error!(InvalidRequest, "an aws-chunked body needs a STREAMING value in {PAYLOAD_HASH}"))
            }
            (claimed, _) => {
                Ok(Self(Some(Decoder::Hashed { hash: Context::new(&SHA256).into(), claimed: claimed.to_owned() })))
            }
        }
    }

    pub(crate) fn unsigned_chunks() -> Self {
        Self(Some(Decoder::Chunked(ChunkDecoder::new(None).into())))
    }

    /// Returns the decoded body, and sets its length in `headers`. The data is authentic only once it has ended.
    pub(crate) fn decode(self, frames: Frames, headers: &mut HeaderMap) -> S3Result<Frames> {
        let Some(decoder) = self.0 else { return Ok(frames) };
        if matches!(decoder, Decoder::Chunked(_)) {
            let missing = || s3_error!(MissingContentLength, "the request needs {DECODED_LENGTH}");
            let length = headers.remove(DECODED_LENGTH).ok_or_else(missing)?;
            headers.insert(CONTENT_LENGTH, length);
        }
        let output = stream::try_unfold(Some((decoder, frames, Bytes::new())), |state| async move {
            let Some((mut decoder, mut frames, mut input)) = state else { return Ok(None) };
            while input.is_empty() {
                let Some(frame) = frames.try_next().await? else {
                    return Ok(Some((Frame::trailers(decoder.finish()?), None)));
                };
                input = frame.into_data().unwrap_or_default();
            }
            Ok(Some((Frame::data(decoder.decode(&mut input)?), Some((decoder, frames, input)))))
        });
        Ok(output.boxed())
    }
}

/// Returns whether the headers declare an aws-chunked body, although `payload` does not.
fn has_framing(head: &Head, payload: &str) -> bool {
    let length = head.text(CONTENT_LENGTH.as_str()).unwrap_or("0");
    if let Some(decoded_length) = head.text(DECODED_LENGTH) {
        return decoded_length != length;
    }
    // SDKs pass on this coding from an object's metadata, with a plain body. A signed hash identifies those bytes.
    let values = head.headers.get_all(CONTENT_ENCODING);
    let mut codings = values.iter().flat_map(|value| value.as_bytes().split(|byte| *byte == b','));
    payload == UNSIGNED_PAYLOAD && length != "0" && codings.any(is_aws_chunked)
}

impl Decoder {
    fn decode(&mut self, input: &mut Bytes) -> S3Result<Bytes> {
        match self {
            Self::Hashed { hash, .. } => {
                hash.update(input);
                Ok(std::mem::take(input))
            }
            Self::Chunked(chunks) => chunks.decode(input),
        }
    }

    fn finish(self) -> S3Result<HeaderMap> {
        match self {
            Self::Hashed { hash, claimed } => {
                hex(hash.finish()).eq_ignore_ascii_case(&claimed).then(HeaderMap::new).ok_or_else(payload_mismatch)
            }
            Self::Chunked(chunks) => chunks.finish(),
        }
    }
}
