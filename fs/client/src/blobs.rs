//! The basic blob calls: get, put, list and delete, and streaming through `AsyncRead` and `AsyncWrite`.

mod async_reader;
mod async_writer;
mod key_stream;
mod put_options;
mod task;

pub use async_reader::AsyncBlobReader;
pub use async_writer::AsyncBlobWriter;
pub use key_stream::KeyStream;
pub use put_options::PutOptions;

use std::ops::{Bound, Range, RangeBounds};
use std::sync::Arc;

use bytes::Bytes;
use cairn_proto::records::{AttributeMerge, Key, KeyEntry, Precondition};
use tokio::io::AsyncWriteExt;

use crate::client::Client;
use crate::error::ClientError;
use crate::reading::BlobReader;

/// Size of the reads that a large range is split into, so that each stays within the client's read budget.
const READ_BYTES: usize = 1 << 20;

/// The basic calls on blobs, with keys as strings. Created by [`Client::blobs`], and cheap to clone.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Blobs {
    client: Client,
}

impl Client {
    /// Returns a handle for the basic blob calls: get, put, list and delete.
    pub fn blobs(&self) -> Blobs {
        Blobs { client: self.clone() }
    }
}

impl Blobs {
    /// Reads a byte range of a blob into memory; `..` reads all of it. The range is clipped to the blob's size, and all
    /// bytes come from one version. Use [`Self::reader`] for blobs that may not fit in memory.
    ///
    /// Fails with [`ClientError::KeyNotFound`] if the key does not exist.
    pub async fn get(&self, key: &str, range: impl RangeBounds<u64>) -> Result<Bytes, ClientError> {
        let (reader, _) = self.open(key).await?;
        let range = clip(&range, reader.size_bytes())?;
        let length = range.end - range.start;
        let mut contents = Vec::new();
        let reserved = usize::try_from(length).ok().filter(|length| contents.try_reserve_exact(*length).is_ok());
        let length = reserved.ok_or_else(|| ClientError::InvalidRequest {
            why: format!("{length} bytes of {key:?} do not fit in memory; read a smaller range, or use a reader"),
        })?;
        task::run(async move {
            for start in (0..length).step_by(READ_BYTES) {
                let piece = reader.read(range.start + start as u64, READ_BYTES.min(length - start)).await?;
                contents.extend_from_slice(&piece);
            }
            Ok(contents.into())
        })
        .await
    }

    /// Stores a blob atomically, replacing any blob under `key`. On return, the blob is durable and visible.
    ///
    /// Fails with [`ClientError::KeyExists`] if the key exists and may not be replaced: on a write-once cluster, or if
    /// the access key lacks the `delete` right.
    pub async fn put(&self, key: &str, contents: impl AsRef<[u8]>) -> Result<KeyEntry, ClientError> {
        self.put_with(key, contents, PutOptions::default()).await
    }

    /// Like [`Self::put`], with a precondition, a layout or file attributes. A precondition that does not hold fails
    /// with [`ClientError::KeyExists`], [`ClientError::KeyChanged`] or, if the key was deleted,
    /// [`ClientError::KeyNotFound`].
    pub async fn put_with(
        &self,
        key: &str,
        contents: impl AsRef<[u8]>,
        options: PutOptions,
    ) -> Result<KeyEntry, ClientError> {
        let mut writer = self.writer_with(key, options)?;
        if let Err(error) = writer.write_all(contents.as_ref()).await {
            return Err(error.downcast().expect("every error of the writer wraps a `ClientError`"));
        }
        writer.commit().await
    }

    /// Lists the keys that match a shell pattern, such as `logs/*`, in key order. An empty pattern matches all keys.
    ///
    /// `*` matches any bytes, including `/`, and `?` matches one byte. `[a-z]` and `{a,b}` are supported, but not named
    /// classes such as `[[:alpha:]]`. A backslash escapes the next character.
    pub fn list(&self, pattern: &str) -> KeyStream {
        KeyStream::new(self.client.clone(), pattern.to_owned())
    }

    /// Deletes a key. Fails with [`ClientError::KeyNotFound`] if the key does not exist, and with
    /// [`ClientError::Refused`] if it is a marker whose mode, owner or settings apply to files.
    pub async fn delete(&self, key: &str) -> Result<(), ClientError> {
        let (client, key) = (self.client.clone(), Key::try_from(key)?);
        task::run(async move { client.delete(&key, Precondition::None).await }).await
    }

    /// Opens the current version of a blob for streaming reads. Fails with [`ClientError::KeyNotFound`] if the key does
    /// not exist.
    pub async fn reader(&self, key: &str) -> Result<AsyncBlobReader, ClientError> {
        let (reader, entry) = self.open(key).await?;
        Ok(AsyncBlobReader::new(reader, entry))
    }

    /// Creates a streaming writer, whose commit replaces any blob under `key`. Fails only if `key` is invalid.
    pub fn writer(&self, key: &str) -> Result<AsyncBlobWriter, ClientError> {
        self.writer_with(key, PutOptions::default())
    }

    /// Like [`Self::writer`], with a precondition, a layout or file attributes.
    pub fn writer_with(&self, key: &str, options: PutOptions) -> Result<AsyncBlobWriter, ClientError> {
        let mut writer = self.client.writer(Key::try_from(key)?, options.precondition, options.layout);
        if options.attributes.is_none() {
            writer.set_attribute_merge(AttributeMerge::KEEP_ACCESS);
        }
        Ok(AsyncBlobWriter::new(writer, options))
    }

    async fn open(&self, key: &str) -> Result<(BlobReader, KeyEntry), ClientError> {
        let (client, checked) = (self.client.clone(), Key::try_from(key)?);
        let found = task::run(async move { client.look_up(&checked).await }).await?;
        let found = found.ok_or_else(|| ClientError::KeyNotFound { key: key.to_owned() })?;
        let entry = *found.entry();
        Ok((self.client.reader(Arc::new(found)), entry))
    }
}

/// Returns the part of `range` that lies within a blob of `size` bytes. Fails if the range ends before it starts.
fn clip(range: &impl RangeBounds<u64>, size: u64) -> Result<Range<u64>, ClientError> {
    let start = match range.start_bound() {
        Bound::Included(start) => *start,
        Bound::Excluded(start) => start.saturating_add(1),
        Bound::Unbounded => 0,
    };
    let end = match range.end_bound() {
        Bound::Included(end) => end.saturating_add(1),
        Bound::Excluded(end) => *end,
        Bound::Unbounded => u64::MAX,
    };
    if end < start {
        return Err(ClientError::InvalidRequest { why: format!("the range {start}..{end} ends before it starts") });
    }
    Ok(start.min(size)..end.min(size))
}
