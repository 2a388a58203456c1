//! What the file system needs of the store below it.

use std::future::{Future, ready};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use cairn_codec::{Digest, Layout};
use cairn_proto::ids::SegmentId;
use cairn_proto::records::{Attributes, Extent, Key, KeyEntry, Segment, StampedEntry};
use cairn_proto::security::Right;

use super::{DirectoryAttributes, StoreActivity};
use crate::client::{
    BlobCommit, ClientError, FileChange, ListPage, NameChange, Precondition, StampedChange, StampedPage, WatchEvent,
};

/// The rights that a commit needs if its key exists.
pub(super) const REPLACE_RIGHTS: &[Right] = &[Right::Write, Right::Delete];

/// Logical bytes of the cluster, after coding.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Capacity {
    /// What it can keep in its default layout.
    pub total_bytes: u64,
    /// What it can still take.
    pub free_bytes: u64,
    /// Keys in it.
    pub keys: u64,
}

/// Where the chunks of a blob are that nodes keep.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Placement {
    /// Names of the nodes, each once.
    pub nodes: Vec<String>,
    /// Its chunks.
    pub chunks: usize,
    /// Those that cannot be read now.
    pub unreadable: usize,
}

/// The store of blobs under the file system: the client of a cluster, or a model of it in tests.
pub trait BlobStore: Send + Sync + 'static {
    /// A segment being written.
    type Segment: OpenSegment;
    /// A committed blob open for reading.
    type Blob: OpenBlob;
    /// A watch of all keys.
    type Watch: StoreWatch;

    /// What `key` points at, if that is known without asking: it was said to this store, and a watch of it has told of no
    /// change since and goes on.
    fn known_entry(&self, key: &Key) -> Option<KeyEntry>;
    /// What `key` points at now.
    fn entry(&self, key: &Key) -> impl Future<Output = Result<Option<KeyEntry>, ClientError>> + Send;
    /// A snapshot of what `key` points at; its bytes stay readable while the answer lives.
    fn open(&self, key: &Key) -> impl Future<Output = Result<Option<Self::Blob>, ClientError>> + Send;
    /// Whether a key that exists cannot be written again.
    fn is_write_once(&self) -> impl Future<Output = Result<bool, ClientError>> + Send;
    /// Fails with [`ClientError::AccessDenied`] if one of `rights` on `key` is known to be missing.
    fn check_rights(&self, _key: &Key, _rights: &[Right]) -> impl Future<Output = Result<(), ClientError>> + Send {
        ready(Ok(()))
    }
    /// Up to `limit` keys after `start_after`, in order.
    fn list(&self, start_after: Option<&Key>, limit: u32)
    -> impl Future<Output = Result<ListPage, ClientError>> + Send;
    /// Opens a transaction: checks the precondition, places a segment, reserves room. `None`: the default layout.
    fn begin(
        &self,
        key: &Key,
        precondition: Precondition,
        layout: Option<Layout>,
    ) -> impl Future<Output = Result<Self::Segment, ClientError>> + Send;
    /// Makes a blob visible, durably.
    fn commit(
        &self,
        commit: BlobCommit,
        file: FileChange,
    ) -> impl Future<Output = Result<KeyEntry, ClientError>> + Send;
    /// Gives up a sealed segment that is not going to be committed.
    fn discard(&self, sealed: &Segment) -> impl Future<Output = ()> + Send;
    /// Deletes a key.
    fn delete(&self, key: &Key) -> impl Future<Output = Result<(), ClientError>> + Send;
    /// Renames a key, atomically replacing `to` unless `no_replace`.
    fn rename(&self, from: &Key, to: &Key, no_replace: bool) -> impl Future<Output = Result<(), ClientError>> + Send;
    /// Sets the attributes of a key that must still point at the blob of `entry`.
    fn set_attributes(
        &self,
        key: &Key,
        entry: &KeyEntry,
        attributes: Attributes,
    ) -> impl Future<Output = Result<KeyEntry, ClientError>> + Send;
    /// Returns once every change of a name is durable that was answered. Fails with a change that was not made after all, and
    /// that nobody was told of.
    fn sync_names(&self) -> impl Future<Output = Result<(), ClientError>> + Send {
        ready(Ok(()))
    }
    /// Waits until the acknowledged attribute changes of `key` are durable. Fails once if one of them was lost.
    fn sync_key(&self, _key: &Key) -> impl Future<Output = Result<(), ClientError>> + Send {
        ready(Ok(()))
    }
    /// Lists the acknowledged deletions and attribute changes that failed, or that are not durable after `wait`.
    fn lost_changes(&self, _wait: Duration) -> impl Future<Output = Vec<(Key, ClientError)>> + Send {
        ready(Vec::new())
    }
    /// Room in the cluster.
    fn capacity(&self) -> impl Future<Output = Result<Capacity, ClientError>> + Send;
    /// What was set of the directory.
    fn directory(&self) -> impl Future<Output = Result<DirectoryAttributes, ClientError>> + Send;
    /// Keeps what was set of the directory, durably.
    fn set_directory(&self, attributes: DirectoryAttributes) -> impl Future<Output = Result<(), ClientError>> + Send;
    /// Tells of every change of a key. No answer of the store is older than what was told.
    fn watch(&self) -> Self::Watch;
    /// Whether the command at `index` is known to be a change that was made through this store.
    fn made_change(&self, index: u64) -> bool;
    /// Returns a view of the store's progress. Without one, a mount's deadline limits the total time of a request.
    fn activity(&self) -> Option<Arc<dyn StoreActivity>> {
        None
    }

    /// Returns [`BlobStore::known_entry`] with the file's change time. In this and the other stamped methods, the default
    /// is the time of the last commit.
    fn known_stamped_entry(&self, key: &Key) -> Option<StampedEntry> {
        self.known_entry(key).map(Into::into)
    }
    /// Returns [`BlobStore::entry`] with the file's change time.
    fn stamped_entry(&self, key: &Key) -> impl Future<Output = Result<Option<StampedEntry>, ClientError>> + Send {
        async move { Ok(self.entry(key).await?.map(Into::into)) }
    }
    /// Returns [`BlobStore::list`] with the change time of each file.
    fn list_stamped(
        &self,
        start_after: Option<&Key>,
        limit: u32,
    ) -> impl Future<Output = Result<StampedPage, ClientError>> + Send {
        async move { Ok(self.list(start_after, limit).await?.into()) }
    }
    /// As [`BlobStore::set_attributes`], and returns the file's new change time too.
    fn set_attributes_stamped(
        &self,
        key: &Key,
        current: &StampedEntry,
        attributes: Attributes,
    ) -> impl Future<Output = Result<StampedEntry, ClientError>> + Send {
        async move { Ok(self.set_attributes(key, &current.entry, attributes).await?.into()) }
    }
}

/// A store that makes several changes of names by one command.
pub trait NameStore: BlobStore {
    /// Whether it does so with these keys, and everything may be done with them.
    fn owns(&self, keys: &[&Key]) -> impl Future<Output = bool> + Send;
    /// An open blob, as it is once its key has these attributes.
    fn with_attributes(blob: Self::Blob, attributes: Attributes) -> Self::Blob;
    /// As [`NameStore::with_attributes`], with the attributes and the change time of `stamped`.
    fn with_stamped_entry(blob: Self::Blob, stamped: StampedEntry) -> Self::Blob {
        Self::with_attributes(blob, stamped.entry.attributes)
    }
    /// Makes changes of names, one after the other; those that fail do not keep the others from being made.
    fn change_names(&self, changes: &[NameChange]) -> impl Future<Output = Vec<Result<(), ClientError>>> + Send;
    /// As [`NameStore::change_names`], for changes that must not apply twice. When this returns, the request can no longer
    /// take effect. [`ClientError::OutcomeUnknown`] means that it may have done so before.
    fn change_names_once(
        &self,
        changes: &[StampedChange],
    ) -> impl Future<Output = Vec<Result<(), ClientError>>> + Send {
        let changes: Vec<NameChange> = changes.iter().map(|stamped| stamped.change.clone()).collect();
        async move { self.change_names(&changes).await }
    }
    /// As [`BlobStore::commit`], and changes names before. Answers what became of each change. If the commit fails, none is made.
    fn commit_after(
        &self,
        changes: &[NameChange],
        commit: BlobCommit,
        file: FileChange,
    ) -> impl Future<Output = Result<(KeyEntry, Vec<Result<(), ClientError>>), ClientError>> + Send;
}

/// A watch of all keys.
pub trait StoreWatch: Send + 'static {
    /// The next event, as long as it takes.
    fn next(&mut self) -> impl Future<Output = Result<WatchEvent, ClientError>> + Send;
}

/// One segment being written. Rows count from 0, may be sent in any order and again before the seal; at the
/// seal rows 0 to some n must have been sent, all but the last of them full.
pub trait OpenSegment: Send + 'static {
    /// How it is cut and coded.
    fn layout(&self) -> Layout;
    /// Its id.
    fn id(&self) -> SegmentId;
    /// A number for the file that is written, should it be a new one; 0 if the store gives none.
    fn new_file(&self) -> u64;
    /// Sends a row.
    fn write_row(&mut self, row: u64, data: Bytes) -> impl Future<Output = Result<(), ClientError>> + Send;
    /// Reads back the first `length` bytes of a row sent before.
    fn read_row(&mut self, row: u64, length: usize) -> impl Future<Output = Result<Bytes, ClientError>> + Send;
    /// Makes every row durable, for a commit that is to follow.
    fn seal(self, commit: &BlobCommit) -> impl Future<Output = Result<Segment, ClientError>> + Send;
    /// As [`OpenSegment::seal`], but the rows stay readable until this is dropped, even if the commit is refused because the
    /// key has changed. Returns `None` if the store cannot do that; the segment is then still unsealed.
    fn seal_readable(
        &mut self,
        _commit: &BlobCommit,
    ) -> impl Future<Output = Result<Option<Segment>, ClientError>> + Send {
        ready(Ok(None))
    }
    /// Gives the segment up.
    fn abort(self) -> impl Future<Output = ()> + Send;
}

/// A committed blob open for reading.
pub trait OpenBlob: Send + Sync + 'static {
    /// What the key pointed at when the blob was opened.
    fn entry(&self) -> KeyEntry;
    /// Returns [`OpenBlob::entry`] with the file's change time.
    fn stamped_entry(&self) -> StampedEntry {
        self.entry().into()
    }
    /// Where its bytes are.
    fn extents(&self) -> Vec<Extent>;
    /// Layout of its extents; `None` for an empty blob.
    fn layout(&self) -> Option<Layout>;
    /// Where its chunks are.
    fn placement(&self) -> Placement;
    /// Sum of its rows' digests.
    fn digest(&self) -> Digest;
    /// The bytes of `[offset, offset + length)`, cut off at its end.
    fn read(&self, offset: u64, length: usize) -> impl Future<Output = Result<Bytes, ClientError>> + Send;
}
