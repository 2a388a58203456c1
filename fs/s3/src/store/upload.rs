//! Streams the body of a request into a blob.

use std::future::ready;

use bytes::Bytes;
use cairn_client::BlobWriter;
use futures_util::future::BoxFuture;
use futures_util::{FutureExt, StreamExt};
use http::HeaderMap;
use s3s::dto::StreamingBlob;
use s3s::{S3Error, S3Result, StdError, TrailingHeaders, s3_error};

use super::shared::Store;
use super::write_plan::WritePlan;
use crate::error::payload_mismatch;
use crate::model::body_check::{BodyCheck, Hashes};
use crate::model::checksum::Algorithm;

/// Maximum size of the body of one request and of a copied part, as in S3.
pub(crate) const SIZE_LIMIT_BYTES: u64 = 5 << 30;
/// MD5 takes longer than encoding and sending a body, so a body from this size on is hashed on another thread.
const PARALLEL_HASHING_BYTES: u64 = 256 << 10;
/// That thread gets batches up to these limits. Even a short piece keeps a whole buffer of the connection in memory.
const BATCH_BYTES: usize = 256 << 10;
const BATCH_PIECES: usize = 8;
/// The memory of two batches: one is filled while the other is hashed.
const BATCHES_MEMORY_BYTES: usize = 1 << 20;

/// The body of a request that writes an object or a part.
pub(crate) struct RequestBody {
    pub size_bytes: u64,
    stream: Option<StreamingBlob>,
    trailers: Option<TrailingHeaders>,
    check: BodyCheck,
}

impl RequestBody {
    /// Validates the length and the checksum headers. `required` is the checksum algorithm of the upload, if any.
    pub(crate) fn new(
        stream: Option<StreamingBlob>,
        headers: &HeaderMap,
        trailers: Option<TrailingHeaders>,
        required: Option<Algorithm>,
    ) -> S3Result<Self> {
        // `s3s` provides trailers exactly if it decodes aws-chunked.
        let name = if trailers.is_some() { "x-amz-decoded-content-length" } else { "content-length" };
        let size_bytes = headers.get(name).and_then(|value| value.to_str().ok()?.parse::<u64>().ok());
        let size_bytes = size_bytes.ok_or_else(|| s3_error!(MissingContentLength, "the request needs {name}"))?;
        if size_bytes > SIZE_LIMIT_BYTES {
            return Err(s3_error!(EntityTooLarge, "one request may upload at most 5 GiB; use a multipart upload"));
        }
        Ok(Self { size_bytes, stream, trailers, check: BodyCheck::new(headers, required)? })
    }

    /// Writes the body. Succeeds only if it was complete and matched all its checksums.
    pub(crate) async fn write_to(self, writer: &mut BlobWriter, store: &Store, plan: &WritePlan) -> S3Result<Hashes> {
        let Self { size_bytes, mut stream, trailers, check } = self;
        let is_large = size_bytes >= PARALLEL_HASHING_BYTES;
        let memory = if is_large { store.buffers.try_take(BATCHES_MEMORY_BYTES) } else { None };
        let mut hashing: BoxFuture<'_, S3Result<Box<BodyCheck>>> = ready(Ok(Box::new(check))).boxed();
        let (mut batch, mut received) = (Vec::<Bytes>::new(), 0);
        let wrong_length = || s3_error!(IncompleteBody, "the body does not have the declared {size_bytes} bytes");
        while let Some(piece) = next_piece(&mut stream).await? {
            received += piece.len() as u64;
            if received > size_bytes {
                return Err(wrong_length());
            }
            batch.push(piece.clone());
            if memory.is_none() {
                hashing = ready(Ok(hash(hashing.await?, &std::mem::take(&mut batch)))).boxed();
            } else if batch.len() == BATCH_PIECES || batch.iter().map(Bytes::len).sum::<usize>() >= BATCH_BYTES {
                let (check, pieces) = (hashing.await?, std::mem::take(&mut batch));
                let task = tokio::task::spawn_blocking(move || hash(check, &pieces));
                hashing = task.map(|hashed| hashed.map_err(S3Error::internal_error)).boxed();
            }
            writer.write(&piece).await.map_err(|error| plan.explain(error))?;
        }
        if received < size_bytes {
            return Err(wrong_length());
        }
        hash(hashing.await?, &batch).finish(trailers.and_then(|trailers| trailers.take()).as_ref())
    }
}

async fn next_piece(stream: &mut Option<StreamingBlob>) -> S3Result<Option<Bytes>> {
    let Some(stream) = stream else { return Ok(None) };
    stream.next().await.transpose().map_err(|error| explain_body_error(&error))
}

fn hash(mut check: Box<BodyCheck>, pieces: &[Bytes]) -> Box<BodyCheck> {
    for piece in pieces {
        check.update(piece);
    }
    check
}

/// Converts an error of a body. The error types of `s3s` are private, so only their text tells them apart.
fn explain_body_error(error: &StdError) -> S3Error {
    match error.to_string() {
        text if text.contains("Sha256Mismatch") => payload_mismatch(),
        text if text.contains("SignatureMismatch") => {
            s3_error!(SignatureDoesNotMatch, "a chunk of the body does not match its signature")
        }
        _ => s3_error!(IncompleteBody, "the body is incomplete or malformed"),
    }
}
