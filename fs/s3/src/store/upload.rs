//! Streams the body of a request into a blob.

use std::ops::RangeInclusive;
use std::sync::Arc;

use bytes::Bytes;
use cairn_client::BlobWriter;
use futures_util::TryStreamExt;
use futures_util::stream::BoxStream;
use http::HeaderMap;
use http::header::CONTENT_LENGTH;
use http_body::Frame;
use parking_lot::Mutex;
use s3s::{S3Request, S3Result, s3_error};

use super::hash_queue::HashQueue;
use super::shared::Store;
use super::write_plan::{WritePlan, is_refused_replacement};
use crate::model::body_check::{BodyCheck, Hashes};
use crate::model::checksum::Algorithm;

/// Maximum size of the body of one request and of a copied part, as in S3.
pub(crate) const SIZE_LIMIT_BYTES: u64 = 5 << 30;

/// The data of a body, and then its trailers, if it has any.
pub(crate) type Frames = BoxStream<'static, S3Result<Frame<Bytes>>>;

/// An extension of a request that carries its body past `s3s`.
#[derive(Clone)]
pub(crate) struct UnreadBody(Arc<Mutex<Option<Frames>>>);

impl UnreadBody {
    pub(crate) fn new(frames: Frames) -> Self {
        Self(Arc::new(Mutex::new(Some(frames))))
    }
}

/// The body of a request that writes an object or a part.
pub(crate) struct RequestBody {
    /// The declared size, or the sizes that the policy of a form allows.
    sizes: RangeInclusive<u64>,
    is_form: bool,
    may_repeat: bool,
    frames: Frames,
    check: BodyCheck,
}

impl RequestBody {
    /// Validates the length and the checksum headers. `required` is the checksum algorithm of the upload, if any.
    pub(crate) fn of_request<T>(request: &S3Request<T>, required: Option<Algorithm>) -> S3Result<Self> {
        let size = request.headers.get(CONTENT_LENGTH).and_then(|value| value.to_str().ok()?.parse::<u64>().ok());
        let size = size.ok_or_else(|| s3_error!(MissingContentLength, "the request needs Content-Length"))?;
        if size > SIZE_LIMIT_BYTES {
            return Err(s3_error!(EntityTooLarge, "one request may upload at most 5 GiB; use a multipart upload"));
        }
        let frames = request.extensions.get::<UnreadBody>().and_then(|body| body.0.lock().take());
        let frames = frames.ok_or_else(|| s3_error!(InternalError, "the body was already read"))?;
        let check = BodyCheck::new(&request.headers, required)?;
        Ok(Self { sizes: size..=size, is_form: false, may_repeat: false, frames, check })
    }

    /// Returns the file of a form, whose size is not known before its end.
    pub(crate) fn of_form(frames: Frames, sizes: RangeInclusive<u64>, headers: &HeaderMap) -> S3Result<Self> {
        Ok(Self { sizes, is_form: true, may_repeat: false, frames, check: BodyCheck::new(headers, None)? })
    }

    /// Returns the declared size, or the smallest that a form allows.
    pub(crate) const fn min_bytes(&self) -> u64 {
        *self.sizes.start()
    }

    pub(super) fn sizes(&self) -> RangeInclusive<u64> {
        self.sizes.clone()
    }

    /// Prepares the body for a comparison with an object that it may not replace.
    pub(super) fn allow_repetition(&mut self) {
        self.may_repeat = true;
        self.check.add_fingerprint();
    }

    /// Writes the body. Succeeds only if it was complete and matched all its checksums.
    pub(crate) async fn write_to(self, writer: &mut BlobWriter, store: &Store, plan: &WritePlan) -> S3Result<Hashes> {
        let (hashes, written) = self.receive(store, Some((writer, plan))).await?;
        written.map(|()| hashes)
    }

    /// Verifies the body, and writes it to `target`, if there is one. A possible repetition is read to its end even if
    /// the masters refuse the replacement meanwhile. That refusal is returned beside the hashes.
    pub(crate) async fn receive(
        self,
        store: &Store,
        mut target: Option<(&mut BlobWriter, &WritePlan)>,
    ) -> S3Result<(Hashes, S3Result)> {
        let (Self { sizes, is_form, may_repeat, mut frames, check }, mut written) = (self, Ok(()));
        let (min, max) = sizes.into_inner();
        let (mut hashing, mut received, mut trailers) = (HashQueue::new(check, max, &store.buffers), 0, None);
        let wrong_length = |received| match is_form {
            true if received > max => s3_error!(EntityTooLarge, "the file may have at most {max} bytes"),
            true => s3_error!(EntityTooSmall, "the file must have at least {min} bytes"),
            false => s3_error!(IncompleteBody, "the body does not have the declared {min} bytes"),
        };
        while let Some(frame) = frames.try_next().await? {
            let Some(piece) = frame.data_ref() else {
                trailers = frame.into_trailers().ok();
                continue;
            };
            received += piece.len() as u64;
            if received > max {
                return Err(wrong_length(received));
            }
            hashing = hashing.push(piece.clone()).await?;
            let Some((writer, plan)) = &mut target else { continue };
            let result = writer.write(piece).await.map_err(|error| plan.explain(error));
            match result {
                Err(error) if may_repeat && is_refused_replacement(&error) => (target, written) = (None, Err(error)),
                result => result?,
            }
        }
        if received < min {
            return Err(wrong_length(received));
        }
        Ok((hashing.finish().await?.finish(trailers.as_ref())?, written))
    }
}
