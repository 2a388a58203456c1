//! Streams a range of a blob into the body of a response.

use std::future::ready;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use cairn_client::{BlobReader, FoundBlob};
use futures_util::{StreamExt, TryStreamExt, stream};
use http_body::Frame;
use http_body_util::StreamBody;
use s3s::{Body, S3Error, S3Result};
use tokio::time::Instant;

use super::caller::Caller;
use super::memory::with_permit;
use super::shared::Store;
use crate::error::to_s3;
use crate::model::names::ObjectName;

/// The size of a read while the gateway has large buffers, and otherwise.
const LARGE_READ_BYTES: usize = 1 << 20;
const SMALL_READ_BYTES: usize = 64 << 10;
/// While this much of the large buffers is free, a read is twice as large and so needs half the requests per byte.
const PLENTY_BYTES: usize = 32 << 20;
/// Interval at which a download checks that the caller may still read.
const REVALIDATION_INTERVAL: Duration = Duration::from_secs(1);

struct Download {
    store: Store,
    caller: Caller,
    name: ObjectName,
    reader: BlobReader,
    rest: Range<u64>,
    validated_at: Instant,
}

impl Store {
    /// Returns a body with `range` of `blob`. Reads its start now, while an error can still become the status.
    pub(crate) async fn download(
        &self,
        caller: &Caller,
        name: ObjectName,
        blob: Arc<FoundBlob>,
        range: Range<u64>,
    ) -> S3Result<Body> {
        let reader = self.client.reader_until(blob, range.end);
        if range.end - range.start > LARGE_READ_BYTES as u64 {
            reader.stream_from(range.start);
        }
        let mut download = Download {
            store: self.clone(),
            caller: caller.clone(),
            name,
            reader,
            rest: range,
            validated_at: Instant::now(),
        };
        let mut first = download.read().await?;
        if download.rest.is_empty() && first.len() <= 1 {
            return Ok(first.pop().unwrap_or_default().into());
        }
        let others = stream::try_unfold(download, |mut download| async move {
            if download.rest.is_empty() { Ok(None) } else { Ok(Some((download.read().await?, download))) }
        });
        // The error closes the connection, so the client sees that the body is shorter than announced.
        let others = others.inspect_err(|error: &S3Error| {
            let why = error.source().map(ToString::to_string);
            let why = why.as_deref().or(error.message());
            tracing::warn!(code = error.code().as_str(), why, "a download was interrupted");
        });
        // The empty piece makes the connection send one read before it starts the next.
        let frames = |read: Vec<Bytes>| stream::iter(read.into_iter().chain([Bytes::new()]).map(Ok::<_, S3Error>));
        let pieces = stream::once(ready(Ok(first))).chain(others).map_ok(frames).try_flatten().map_ok(Frame::data);
        Ok(Body::http_body_unsync(StreamBody::new(pieces)))
    }
}

impl Download {
    async fn read(&mut self) -> S3Result<Vec<Bytes>> {
        if self.validated_at.elapsed() >= REVALIDATION_INTERVAL {
            // An election must not stall the download.
            let revalidation = self.store.revalidate(&self.caller, &self.name);
            tokio::time::timeout(REVALIDATION_INTERVAL / 4, revalidation).await.unwrap_or(Ok(()))?;
            self.validated_at = Instant::now();
        }
        let limit = LARGE_READ_BYTES * if self.store.buffers.free_bytes() >= PLENTY_BYTES { 2 } else { 1 };
        let wanted = usize::try_from(self.rest.end - self.rest.start).unwrap_or(usize::MAX).min(limit);
        let pieces = if let Some(permit) = self.store.buffers.try_take(wanted) {
            let mut pieces = self.reader.read_pieces(self.rest.start, wanted).await.map_err(to_s3)?;
            let last = pieces.pop().map(|last| with_permit(last, permit));
            pieces.extend(last);
            self.rest.start += wanted as u64;
            pieces
        } else {
            let length = wanted.min(SMALL_READ_BYTES);
            let bytes = self.reader.read(self.rest.start, length).await.map_err(to_s3)?;
            self.rest.start += length as u64;
            vec![bytes]
        };
        Ok(pieces)
    }
}
