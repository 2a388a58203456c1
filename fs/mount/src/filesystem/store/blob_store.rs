//! The public traits that a backing store implements. The file system calls them through `interface`.

use std::future::{Future, ready};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use cairn_client::{
    Anchor, Anchoring, BlobCommit, ClientError, CommitAttributes, DirectoryChange, DirectoryPage, DirectoryTouch,
    FileChange, FoundName, ListPage, NameChange, NamePage, PageDetail, Precondition, StampedChange, StampedPage,
    UserAttributeError, WatchEvent,
};
use cairn_codec::{Digest, Layout};
use cairn_proto::ids::SegmentId;
use cairn_proto::records::{
    AttributeMask, Attributes, Extent, KEY_LIMIT_BYTES, Key, KeyEntry, Segment, StampedEntry, UserAttributeChange,
    UserAttributes,
};
use cairn_proto::security::Right;
use cairn_proto::wire;
use futures_util::future::try_join_all;
use serde::{Deserialize, Serialize};

use super::cluster::ClusterAccess;
use super::lock_service::SharedLocks;
use super::progress::StoreActivity;
use crate::filesystem::posix::{AttributeChange, PERMISSION_BITS, with_mtime};

/// The rights that a commit needs if its key exists.
pub(crate) const REPLACE_RIGHTS: &[Right] = &[Right::Write, Right::Delete];

/// The cluster's capacity in logical bytes, which exclude erasure coding overhead.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Capacity {
    /// The total capacity with the default layout.
    pub total_bytes: u64,
    /// The free space with the default layout.
    pub free_bytes: u64,
    /// The number of keys in the cluster.
    pub keys: u64,
}

/// A summary of the nodes that store a blob's chunks.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Placement {
    /// The node names, without duplicates.
    pub nodes: Vec<String>,
    /// The number of chunks stored on nodes.
    pub chunks: usize,
    /// The number of chunks that are currently unreadable.
    pub unreadable: usize,
}

/// The stored attributes of the directory, shared by all mounts. Unset fields fall back to each mount's options.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct DirectoryAttributes {
    /// The permission bits.
    pub mode: Option<u32>,
    /// The owner's user ID.
    pub uid: Option<u32>,
    /// The group ID.
    pub gid: Option<u32>,
    /// The modification time, as seconds and nanoseconds since the Unix epoch.
    pub mtime: Option<(i64, u32)>,
}

impl DirectoryAttributes {
    /// Returns these attributes with `change` applied. Unlike for files, changing the owner keeps all permission bits.
    pub(crate) fn with_change(self, change: &AttributeChange) -> Self {
        let mtime = change.mtime.map(|time| with_mtime(Attributes::default(), time));
        Self {
            mode: change.mode.map(|mode| mode & PERMISSION_BITS).or(self.mode),
            uid: change.uid.or(self.uid),
            gid: change.gid.or(self.gid),
            mtime: mtime.map(|time| (time.mtime_seconds, time.mtime_nanoseconds)).or(self.mtime),
        }
    }

    /// Returns the complete attributes, taking unset fields from `given`.
    pub(crate) fn with_defaults(self, given: Attributes) -> Attributes {
        let (mtime_seconds, mtime_nanoseconds) = self.mtime.unwrap_or((given.mtime_seconds, given.mtime_nanoseconds));
        Attributes {
            mode: self.mode.unwrap_or(given.mode),
            uid: self.uid.unwrap_or(given.uid),
            gid: self.gid.unwrap_or(given.gid),
            mtime_seconds,
            mtime_nanoseconds,
        }
    }
}

/// The backing store of the file system: a cluster client, or an in-memory fake in tests.
///
/// Some operations have a basic form, such as `commit`, and a full one, such as `commit_anchored`. The file system
/// calls the full form, whose default calls the basic one.
pub trait BlobStore: Send + Sync + 'static {
    /// A segment being written.
    type Segment: OpenSegment;
    /// A committed blob open for reading.
    type Blob: OpenBlob;
    /// A watch of all keys.
    type Watch: StoreWatch;

    // Lookups and reads.
    /// Returns [`BlobStore::known_entry`] with the file's change time. In this and the other stamped methods, the
    /// default is the time of the last commit.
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
    /// Opens the blob that `key` points to. The blob stays readable until the returned value is dropped.
    fn open(&self, key: &Key) -> impl Future<Output = Result<Option<Self::Blob>, ClientError>> + Send;
    /// Works like [`BlobStore::open`], and may reuse the metadata of `earlier`, an earlier version of the file.
    fn open_after(
        &self,
        key: &Key,
        _earlier: &Self::Blob,
    ) -> impl Future<Output = Result<Option<Self::Blob>, ClientError>> + Send {
        self.open(key)
    }
    /// Works like [`BlobStore::open`], at the current form of `key`, even if that is none of this store's keys.
    fn open_anchored(
        &self,
        key: &Key,
        _anchor: Anchor,
    ) -> impl Future<Output = Result<Option<Self::Blob>, ClientError>> + Send {
        self.open(key)
    }
    /// Opens the blobs that a program is expected to read next. May return `None` for any of them.
    #[doc(hidden)]
    fn open_ahead(&self, keys: &[Key]) -> impl Future<Output = Result<Vec<Option<Self::Blob>>, ClientError>> + Send {
        try_join_all(keys.iter().map(|key| self.open(key)))
    }
    /// Opens the blob of `entry` although its key has changed. Returns `None` if the store no longer has it.
    fn open_former(&self, _entry: KeyEntry) -> impl Future<Output = Result<Option<Self::Blob>, ClientError>> + Send {
        ready(Ok(None))
    }
    /// Starts a watch of all keys. No response from the store is older than the events that the watch has reported.
    fn watch(&self) -> Self::Watch;
    /// Returns true if the command at log index `index` is known to have been sent through this store.
    fn made_change(&self, index: u64) -> bool;

    // Changes.
    /// Works like [`BlobStore::begin`], and with an anchor repeats a refused request at the current form of `key`.
    fn begin_anchored(
        &self,
        key: &Key,
        _anchor: Option<Anchor>,
        precondition: Precondition,
        layout: Option<Layout>,
    ) -> impl Future<Output = Result<Self::Segment, ClientError>> + Send {
        self.begin(key, precondition, layout)
    }
    /// Returns a transaction for a further commit of `key` if that needs no request. Only the commit checks the key.
    #[doc(hidden)]
    fn begin_prepared(
        &self,
        _key: &Key,
        _layout: Layout,
    ) -> impl Future<Output = Result<Option<Self::Segment>, ClientError>> + Send {
        async { Ok(None) }
    }
    /// Commits a blob at the current form of its key. The default merges no attributes.
    fn commit_anchored(
        &self,
        commit: BlobCommit,
        file: FileChange,
        attributes: Option<&CommitAttributes>,
        _anchoring: Anchoring,
    ) -> impl Future<Output = Result<KeyEntry, ClientError>> + Send {
        async move {
            match attributes.and_then(|attributes| attributes.user_attributes.as_ref()) {
                Some(user_attributes) => self.commit_with_user_attributes(commit, file, user_attributes).await,
                None => self.commit(commit, file).await,
            }
        }
    }
    /// Discards a sealed segment that will not be committed.
    fn discard(&self, sealed: &Segment) -> impl Future<Output = ()> + Send;
    /// Deletes a key.
    fn delete(&self, key: &Key) -> impl Future<Output = Result<(), ClientError>> + Send;
    /// Works like [`BlobStore::rename`]. The marker of the directory that contains `to` must have the number
    /// `parent_file`, if that is given.
    fn rename_into(
        &self,
        from: &Key,
        to: &Key,
        no_replace: bool,
        _parent_file: Option<u64>,
    ) -> impl Future<Output = Result<(), ClientError>> + Send {
        self.rename(from, to, no_replace)
    }
    /// Works like [`BlobStore::set_attributes_stamped`], for the attributes in `mask`. The default sets all.
    fn set_masked_attributes(
        &self,
        key: &Key,
        current: &StampedEntry,
        attributes: Attributes,
        _mask: AttributeMask,
    ) -> impl Future<Output = Result<StampedEntry, ClientError>> + Send {
        self.set_attributes_stamped(key, current, attributes)
    }

    // Deferred changes.
    /// Waits until the acknowledged attribute changes of `key` are durable. Fails once if one of them was lost.
    fn sync_key(&self, _key: &Key) -> impl Future<Output = Result<(), ClientError>> + Send {
        ready(Ok(()))
    }
    /// Waits until all acknowledged attribute changes are durable. Fails if one of them was lost and that
    /// failure has not been reported yet.
    fn sync_names(&self) -> impl Future<Output = Result<(), ClientError>> + Send {
        ready(Ok(()))
    }
    /// Waits until all acknowledged attribute changes are applied or have failed.
    fn settle_names(&self) -> impl Future<Output = ()> + Send {
        ready(())
    }
    /// Lists the acknowledged attribute changes that failed, or that are not durable after `wait`.
    fn lost_changes(&self, _wait: Duration) -> impl Future<Output = Vec<(Key, ClientError)>> + Send {
        ready(Vec::new())
    }

    // Properties of the store.
    /// Returns true if the cluster forbids overwriting existing keys.
    fn is_write_once(&self) -> impl Future<Output = Result<bool, ClientError>> + Send;
    /// Fails with [`ClientError::AccessDenied`] if one of `rights` on `key` is known to be missing.
    fn check_rights(&self, _key: &Key, _rights: &[Right]) -> impl Future<Output = Result<(), ClientError>> + Send {
        ready(Ok(()))
    }
    /// Returns true if a commit may have holes or more than 64 extents. Valid once a transaction has been opened.
    fn allows_extent_pages(&self) -> bool {
        false
    }
    /// Returns the maximum length of the store's keys.
    fn key_limit_bytes(&self) -> usize {
        KEY_LIMIT_BYTES
    }
    /// Returns the cluster's total and free space.
    fn capacity(&self) -> impl Future<Output = Result<Capacity, ClientError>> + Send;
    /// Returns the quotas that apply to all of the store's keys.
    fn quotas(&self) -> impl Future<Output = Result<Vec<wire::Quota>, ClientError>> + Send {
        ready(Ok(Vec::new()))
    }
    /// Returns a view of the store's progress. Without one, a mount's deadline limits the total time of a request.
    fn activity(&self) -> Option<Arc<dyn StoreActivity>> {
        None
    }
    /// Returns the access to locks that other mounts see. Without it, locks apply only within one mount.
    fn shared_locks(&self) -> Option<SharedLocks> {
        None
    }
    /// Returns the access to the services that only a cluster has.
    fn cluster(&self) -> ClusterAccess<'_> {
        ClusterAccess::default()
    }

    // Directories.
    /// Loads the stored attributes of the directory.
    fn directory(&self) -> impl Future<Output = Result<DirectoryAttributes, ClientError>> + Send;
    /// Stores the attributes of the directory durably.
    fn set_directory(&self, attributes: DirectoryAttributes) -> impl Future<Output = Result<(), ClientError>> + Send;
    /// Fails unless the store implements the following directory methods.
    fn check_directories(&self) -> impl Future<Output = Result<(), ClientError>> + Send {
        no_directories()
    }
    /// Finds the directory with this marker key, and the file whose key is the marker without its final `/`.
    fn find_name(&self, _marker: &Key) -> impl Future<Output = Result<FoundName, ClientError>> + Send {
        no_directories()
    }
    /// Works like [`BlobStore::find_name`], and also opens the file if that needs no further request.
    fn find_name_with_blob(
        &self,
        marker: &Key,
    ) -> impl Future<Output = Result<(FoundName, Option<Self::Blob>), ClientError>> + Send {
        async move { Ok((self.find_name(marker).await?, None)) }
    }
    /// Lists up to `limit` keys and subdirectories directly below `prefix`, after `start_after`.
    fn list_directory(
        &self,
        _prefix: &str,
        _start_after: Option<&Key>,
        _limit: u32,
    ) -> impl Future<Output = Result<DirectoryPage, ClientError>> + Send {
        no_directories()
    }
    /// Works like [`BlobStore::list_directory`], or like [`BlobStore::list_stamped`] without a `directory`. May omit
    /// the attributes that `detail` does not request.
    #[doc(hidden)]
    fn list_names(
        &self,
        directory: Option<&str>,
        start_after: Option<&Key>,
        limit: u32,
        _detail: PageDetail,
    ) -> impl Future<Output = Result<NamePage, ClientError>> + Send {
        async move {
            if let Some(prefix) = directory {
                return Ok(self.list_directory(prefix, start_after, limit).await?.into());
            }
            let StampedPage { keys, continue_after } = self.list_stamped(start_after, limit).await?;
            Ok(DirectoryPage { keys, directories: Vec::new(), continue_after }.into())
        }
    }
    /// Deletes a marker if its directory is empty.
    fn remove_directory(&self, _marker: &Key) -> impl Future<Output = Result<DirectoryChange, ClientError>> + Send {
        no_directories()
    }
    /// Atomically renames all keys that start with the marker `from`. An empty directory `to` is replaced unless
    /// `no_replace`. The marker of the parent of `to` must have the number `parent_file`, if that is given.
    fn rename_directory(
        &self,
        _from: &Key,
        _to: &Key,
        _no_replace: bool,
        _parent_file: Option<u64>,
    ) -> impl Future<Output = Result<DirectoryChange, ClientError>> + Send {
        no_directories()
    }
    /// Sets the modification times of markers that have not changed since those times.
    fn touch_directories(&self, _touches: &[DirectoryTouch]) -> impl Future<Output = Result<(), ClientError>> + Send {
        no_directories()
    }

    // Extended attributes.
    /// Returns true if the store can keep symbolic links and extended attributes. The defaults of the following methods
    /// are those of a store that cannot.
    fn allows_links_and_user_attributes(&self) -> impl Future<Output = Result<bool, ClientError>> + Send {
        ready(Ok(false))
    }
    /// Fetches the current entry of `key` with its extended attributes.
    fn user_attributes(
        &self,
        key: &Key,
    ) -> impl Future<Output = Result<Option<(StampedEntry, UserAttributes)>, ClientError>> + Send {
        async move { Ok(self.stamped_entry(key).await?.map(|entry| (entry, UserAttributes::default()))) }
    }
    /// Changes the extended attributes of a key that must still have the file number `file`, and returns its new entry.
    fn change_user_attributes(
        &self,
        _key: &Key,
        _file: u64,
        _change: &UserAttributeChange,
    ) -> impl Future<Output = Result<StampedEntry, UserAttributeError>> + Send {
        ready(Err(no_user_attributes().into()))
    }
    /// Loads the extended attributes of the root directory.
    fn root_user_attributes(&self) -> impl Future<Output = Result<UserAttributes, ClientError>> + Send {
        ready(Ok(UserAttributes::default()))
    }
    /// Stores the extended attributes of the root directory durably.
    fn set_root_user_attributes(
        &self,
        _user_attributes: &UserAttributes,
    ) -> impl Future<Output = Result<(), ClientError>> + Send {
        ready(Err(no_user_attributes()))
    }

    // Basic forms.
    /// Returns the cached entry of `key` without sending a request. An entry stays cached only while a watch is
    /// connected and has reported no change to the key.
    fn known_entry(&self, key: &Key) -> Option<KeyEntry>;
    /// Fetches the current entry of `key`.
    fn entry(&self, key: &Key) -> impl Future<Output = Result<Option<KeyEntry>, ClientError>> + Send;
    /// Lists up to `limit` keys after `start_after`, in key order.
    fn list(&self, start_after: Option<&Key>, limit: u32)
    -> impl Future<Output = Result<ListPage, ClientError>> + Send;
    /// Opens a transaction, which checks the precondition, places a segment and reserves space. A `layout` of `None`
    /// selects the cluster's default.
    fn begin(
        &self,
        key: &Key,
        precondition: Precondition,
        layout: Option<Layout>,
    ) -> impl Future<Output = Result<Self::Segment, ClientError>> + Send;
    /// Commits a blob, which makes it durable and visible.
    fn commit(
        &self,
        commit: BlobCommit,
        file: FileChange,
    ) -> impl Future<Output = Result<KeyEntry, ClientError>> + Send;
    /// Works like [`BlobStore::commit`], and replaces the file's extended attributes in the same command.
    fn commit_with_user_attributes(
        &self,
        _commit: BlobCommit,
        _file: FileChange,
        _user_attributes: &UserAttributes,
    ) -> impl Future<Output = Result<KeyEntry, ClientError>> + Send {
        ready(Err(no_user_attributes()))
    }
    /// Renames a key, atomically replacing `to` unless `no_replace`.
    fn rename(&self, from: &Key, to: &Key, no_replace: bool) -> impl Future<Output = Result<(), ClientError>> + Send;
    /// Sets the attributes of a key that must still point at the blob of `entry`.
    fn set_attributes(
        &self,
        key: &Key,
        entry: &KeyEntry,
        attributes: Attributes,
    ) -> impl Future<Output = Result<KeyEntry, ClientError>> + Send;
    /// Works like [`BlobStore::set_attributes`], and also returns the file's new change time.
    fn set_attributes_stamped(
        &self,
        key: &Key,
        current: &StampedEntry,
        attributes: Attributes,
    ) -> impl Future<Output = Result<StampedEntry, ClientError>> + Send {
        async move { Ok(self.set_attributes(key, &current.entry, attributes).await?.into()) }
    }
}

fn no_user_attributes() -> ClientError {
    ClientError::Refused { what: "store extended attributes", why: "the store does not support them".to_owned() }
}

fn no_directories<T: Send>() -> impl Future<Output = Result<T, ClientError>> + Send {
    ready(Err(ClientError::Refused { what: "use directories", why: "the store does not support them".to_owned() }))
}

/// A store that can apply a batch of deletions, renames and attribute changes in one command.
pub trait NameStore: BlobStore {
    /// Returns true if the store can batch changes to `keys` and has all rights on those keys.
    fn owns(&self, keys: &[&Key]) -> impl Future<Output = bool> + Send;
    /// Returns `blob` with its attributes replaced by `attributes`.
    fn with_attributes(blob: Self::Blob, attributes: Attributes) -> Self::Blob;
    /// Returns `blob` with the attributes and the change time of `stamped`.
    fn with_stamped_entry(blob: Self::Blob, stamped: StampedEntry) -> Self::Blob {
        Self::with_attributes(blob, stamped.entry.attributes)
    }
    /// Applies `changes` in order and returns the result of each. A failed change does not prevent later ones.
    fn change_names(&self, changes: &[NameChange]) -> impl Future<Output = Vec<Result<(), ClientError>>> + Send;
    /// Works like [`NameStore::change_names`], for changes that must not apply twice. When this returns, the request
    /// can no longer take effect. [`ClientError::OutcomeUnknown`] means that it may already have been applied.
    fn change_names_once(
        &self,
        changes: &[StampedChange],
    ) -> impl Future<Output = Vec<Result<(), ClientError>>> + Send {
        let changes: Vec<NameChange> = changes.iter().map(|stamped| stamped.change.clone()).collect();
        async move { self.change_names(&changes).await }
    }
    /// Works like [`NameStore::change_names_once`], for the attributes in each change's mask. The default sets all.
    fn change_names_masked(
        &self,
        changes: &[(StampedChange, AttributeMask)],
    ) -> impl Future<Output = Vec<Result<(), ClientError>>> + Send {
        let changes: Vec<StampedChange> = changes.iter().map(|(stamped, _)| stamped.clone()).collect();
        async move { self.change_names_once(&changes).await }
    }
    /// Applies `changes` and then commits a blob. Returns the new entry and the result of each change. If the commit
    /// fails, no change is applied.
    fn commit_after(
        &self,
        changes: &[NameChange],
        commit: BlobCommit,
        file: FileChange,
    ) -> impl Future<Output = Result<(KeyEntry, Vec<Result<(), ClientError>>), ClientError>> + Send;
}

/// A watch of all keys.
pub trait StoreWatch: Send + 'static {
    /// Waits for the next event, without a timeout.
    fn next(&mut self) -> impl Future<Output = Result<WatchEvent, ClientError>> + Send;
}

/// A segment that is being written. Rows are numbered from 0, and may be sent in any order and resent until the seal.
/// At the seal, the rows must have no gaps and all but the last must be full.
pub trait OpenSegment: Send + 'static {
    /// Returns the segment's layout.
    fn layout(&self) -> Layout;
    /// Returns the segment's ID.
    fn id(&self) -> SegmentId;
    /// Returns the file number to use if the commit creates a new file, or 0 if the store assigns none.
    fn new_file(&self) -> u64;
    /// Prepares for a row of `length` bytes. If its nodes are full, the store may pad the short rows and continue in a
    /// further segment. The caller must then use [`OpenSegment::locate`] and [`OpenSegment::seal_readable`].
    fn make_room(&mut self, _length: usize) -> impl Future<Output = Result<(), ClientError>> + Send {
        ready(Ok(()))
    }
    /// Returns the row at which the latest further segment starts, or 0. Earlier rows can only be read.
    fn first_writable_row(&self) -> u64 {
        0
    }
    /// Replaces the rows of [`OpenSegment::id`] in `extents` with those of the segments that store them.
    fn locate(&self, extents: Vec<Extent>) -> Vec<Extent> {
        extents
    }
    /// Writes one row of the segment.
    fn write_row(&mut self, row: u64, data: Bytes) -> impl Future<Output = Result<(), ClientError>> + Send;
    /// Reads back the first `length` bytes of a row that was written earlier.
    fn read_row(&mut self, row: u64, length: usize) -> impl Future<Output = Result<Bytes, ClientError>> + Send;
    /// Reads back `range` of a row that was written earlier.
    #[doc(hidden)]
    fn read_range(&mut self, row: u64, range: Range<usize>) -> impl Future<Output = Result<Bytes, ClientError>> + Send {
        async move { Ok(self.read_row(row, range.end).await?.slice(range)) }
    }
    /// Returns true if the store might lack space for the written rows, or for `row_length` more bytes of rows.
    fn may_lack_space(&mut self, _row_length: usize) -> impl Future<Output = bool> + Send {
        ready(false)
    }
    /// Waits until the store has accepted the written rows. That does not make them durable.
    fn confirm_rows(&mut self) -> impl Future<Output = Result<(), ClientError>> + Send {
        ready(Ok(()))
    }
    /// Makes all rows durable in preparation for `commit`.
    fn seal(self, commit: &BlobCommit) -> impl Future<Output = Result<Segment, ClientError>> + Send;
    /// Works like [`OpenSegment::seal`], but the rows stay readable until the segment is dropped, even if the commit is
    /// refused because the key has changed. Returns `None`, and leaves the segment unsealed, if the store does not
    /// support this.
    fn seal_readable(
        &mut self,
        _commit: &BlobCommit,
    ) -> impl Future<Output = Result<Option<Segment>, ClientError>> + Send {
        ready(Ok(None))
    }
    /// Aborts the segment and discards its rows.
    fn abort(self) -> impl Future<Output = ()> + Send;
}

/// A committed blob open for reading.
pub trait OpenBlob: Send + Sync + 'static {
    /// Returns the key's entry at the time the blob was opened.
    fn entry(&self) -> KeyEntry;
    /// Returns [`OpenBlob::entry`] with the file's change time.
    fn stamped_entry(&self) -> StampedEntry {
        self.entry().into()
    }
    /// Returns the extents that make up the blob.
    fn extents(&self) -> Vec<Extent>;
    /// Returns the first range of data that ends after `offset`, or `None` if only a hole follows.
    fn next_data(&self, offset: u64) -> Option<Range<u64>> {
        Extent::data_ranges(&self.extents()).into_iter().find(|data| data.end > offset)
    }
    /// Returns the layout of the blob's extents, or `None` if the blob is empty or is one hole.
    fn layout(&self) -> Option<Layout>;
    /// Returns a summary of the nodes that store the blob's chunks.
    fn placement(&self) -> Placement;
    /// Returns the blob's digest, which is the sum of its row digests.
    fn digest(&self) -> Digest;
    /// Reads `length` bytes at `offset`, or fewer at the end of the blob.
    fn read(&self, offset: u64, length: usize) -> impl Future<Output = Result<Bytes, ClientError>> + Send;
    /// Reads like [`OpenBlob::read`], but need not copy the bytes into one buffer.
    #[doc(hidden)]
    fn read_pieces(&self, offset: u64, length: usize) -> impl Future<Output = Result<Vec<Bytes>, ClientError>> + Send {
        async move { Ok(vec![self.read(offset, length).await?]) }
    }
    /// Reads like [`OpenBlob::read`], but does not affect the read-ahead of other reads.
    #[doc(hidden)]
    fn peek(&self, offset: u64, length: usize) -> impl Future<Output = Result<Bytes, ClientError>> + Send {
        self.read(offset, length)
    }
    /// Announces that the first `length` bytes are likely to be read soon.
    #[doc(hidden)]
    fn prefetch(&self, _length: u64) {}
    /// Returns another instance of the blob, if that needs no request.
    #[doc(hidden)]
    fn reopen(&self) -> Option<Self>
    where
        Self: Sized,
    {
        None
    }
}
