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
use crate::model::names::ObjectName;

/// The size of a read while the gateway has large buffers, and otherwise.
const LARGE_READ_BYTES: usize = 1 << 20;
const SMALL_READ_BYTES: usize = 64 << 10;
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
        let mut download = Download {
            store: self.clone(),
            caller: caller.clone(),
            name,
            reader,
            rest: range,
            validated_at: Instant::now(),
        };
        let first = download.read().await?;
        if download.rest.is_empty() {
            return Ok(first.into());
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
        let pieces = stream::once(ready(Ok(first))).chain(others).map_ok(Frame::data);
        Ok(Body::http_body_unsync(StreamBody::new(pieces)))
    }
}

impl Download {
    async fn read(&mut self) -> S3Result<Bytes> {
        if self.validated_at.elapsed() >= REVALIDATION_INTERVAL {
            // An election must not stall the download.
            let revalidation = self.store.revalidate(&self.caller, &self.name);
            tokio::time::timeout(REVALIDATION_INTERVAL / 4, revalidation).await.unwrap_or(Ok(()))?;
            self.validated_at = Instant::now();
        }
        let wanted = usize::try_from(self.rest.end - self.rest.start).unwrap_or(usize::MAX).min(LARGE_READ_BYTES);
        let permit = self.store.buffers.try_take(wanted);
        let length = if permit.is_some() { wanted } else { wanted.min(SMALL_READ_BYTES) };
        let bytes = self.reader.read(self.rest.start, length).await?;
        self.rest.start += length as u64;
        Ok(match permit {
            Some(permit) => with_permit(bytes, permit),
            None => bytes,
        })
    }
}
