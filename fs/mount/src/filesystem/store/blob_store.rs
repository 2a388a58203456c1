//! The interface between the file system and a cluster, and the objects that it returns.

use std::any::Any;
use std::fmt::Debug;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use cairn_client::{
    Anchor, Anchoring, BlobCommit, BlobHold, ClientError, CommitAttributes, DirectoryChange, DirectoryTouch,
    FileChange, FollowedKey, FoundName, KeyReservation, NamePage, OpenWriteSource, PageDetail, Precondition,
    SessionFence, StampedChange, UserAttributeError, WatchEvent,
};
use cairn_codec::{Digest, Layout};
use cairn_proto::ids::{BlobId, SegmentId};
use cairn_proto::records::{
    AttributeMask, Attributes, Extent, Key, KeyEntry, Segment, StampedEntry, Usage, UserAttributeChange, UserAttributes,
};
use cairn_proto::security::Right;
use cairn_proto::wire;
use tokio::time::Instant;

use super::lock_service::LockService;
use super::values::{Capacity, DirectoryAttributes, Enclosure, Placement, SegmentLayout};

type Result<T, E = ClientError> = std::result::Result<T, E>;
/// Lists the keys of the files that have uncommitted changes.
pub(crate) type OpenWrites = Box<dyn Fn() -> Vec<Key> + Send + Sync>;

/// The requests of a file system. `ClientStore` sends them to a cluster, and the tests have a fake.
///
/// A blob is written in a `CreateBlob` transaction: [`BlobStore::create_blob`] opens it, the [`NewSegment`] writes and
/// seals the rows, and [`BlobStore::commit_blob`] ends it.
#[async_trait]
pub(crate) trait BlobStore: StoreActivity {
    // Lookups and reads.
    /// Returns the cached entry of `key` without sending a request. An entry stays cached only while a watch is
    /// connected and has reported no change to the key.
    fn known_stamped_entry(&self, key: &Key) -> Option<StampedEntry>;
    /// Returns the file number and the blob that the store has last seen under `key`. Sends no request.
    fn seen_version(&self, key: &Key) -> Option<(u64, BlobId)>;
    /// Returns true if the store caches the entries that it lists, which that of a past state does not.
    fn caches_entries(&self) -> bool;
    /// Fetches the current entry of `key`.
    async fn stamped_entry(&self, key: &Key) -> Result<Option<StampedEntry>>;
    /// Returns what renames of `anchor` have made of `key`.
    async fn follow_key(&self, key: &Key, anchor: Anchor) -> Result<FollowedKey>;
    /// Opens the blob that `key` points to. The blob stays readable until the returned value is dropped.
    async fn open(&self, key: &Key) -> Result<Option<Arc<dyn Blob>>>;
    /// Works like [`BlobStore::open`] without a request. Returns `None` unless a lease shows the result.
    async fn open_leased(&self, key: &Key) -> Result<Option<Arc<dyn Blob>>>;

    /// Returns true if a lease shows that `key` does not exist on a flat mount. May cache the entries around it.
    async fn is_known_missing(&self, key: &Key) -> bool;

    /// Works like [`BlobStore::open`], and gives the blob the attributes and the change time of `shown`.
    async fn open_showing(&self, key: &Key, shown: StampedEntry) -> Result<Option<Arc<dyn Blob>>>;
    /// Works like [`BlobStore::open`], and may reuse the metadata of `earlier`, an earlier version of the file.
    async fn open_after(&self, key: &Key, earlier: &dyn Blob) -> Result<Option<Arc<dyn Blob>>>;
    /// Works like [`BlobStore::open`], at the current form of `key`, even if that is none of this store's keys.
    async fn open_anchored(&self, key: &Key, anchor: Anchor) -> Result<Option<Arc<dyn Blob>>>;
    /// Opens the blobs that a program is expected to read next. May return `None` for any of them.
    async fn open_ahead(&self, keys: &[Key]) -> Result<Vec<Option<Arc<dyn Blob>>>>;
    /// Opens the blob of `entry` although its key has changed. Returns `None` if the store no longer has it.
    async fn open_former(&self, entry: KeyEntry) -> Result<Option<Arc<dyn Blob>>>;
    /// Starts a watch of all keys. No response from the store is older than the events that the watch has reported.
    fn watch(&self) -> Box<dyn Watch>;
    /// Returns true if the command at log index `index` is known to have been sent through this store.
    fn made_change(&self, index: u64) -> bool;
    /// Returns the highest log index in any response so far.
    fn observed_index(&self) -> u64;
    /// Returns true if the store shows a past state.
    fn is_past(&self) -> bool;

    // The `CreateBlob` transaction.
    /// Reserves `key` for an exclusive create, and fails if it exists. The fake returns no reservation to release.
    async fn reserve(&self, key: &Key, anchoring: Anchoring) -> Result<Option<KeyReservation>>;
    /// Opens a `CreateBlob` transaction, which checks the precondition, places a segment and reserves space. With an
    /// anchor, a refused request is repeated at the current form of `key`.
    async fn create_blob(
        &self,
        key: &Key,
        anchor: Option<Anchor>,
        precondition: Precondition,
        layout: SegmentLayout,
    ) -> Result<Box<dyn NewSegment>>;
    /// Returns a transaction for a further commit of `key` if that needs no request. Only the commit checks the key.
    async fn take_prepared(&self, key: &Key, layout: Layout) -> Result<Option<Box<dyn NewSegment>>>;
    /// Commits a blob at the current form of its key, which makes it visible and ends its `CreateBlob` transaction.
    async fn commit_blob(
        &self,
        commit: BlobCommit,
        file: FileChange,
        attributes: Option<&CommitAttributes>,
        anchoring: Anchoring,
    ) -> Result<KeyEntry>;
    /// Keeps the blob of a successful `commit` from being collected. The fake collects nothing, and returns `None`.
    fn hold(&self, commit: &BlobCommit) -> Option<BlobHold>;
    /// Stores a commit that lost a conflict as a refused version, and returns the version's number. `source` is the
    /// blob whose extents it reuses.
    async fn keep_refused(&self, commit: BlobCommit, source: Option<BlobId>, anchor: Option<Anchor>) -> Result<u64>;
    /// Stores a commit as an unfinished version, and returns the usage that quotas count for it. Its rows stay
    /// readable after a refusal.
    async fn save_unfinished(
        &self,
        commit: BlobCommit,
        source: Option<BlobId>,
        anchor: Option<Anchor>,
        attributes: CommitAttributes,
    ) -> Result<(wire::UnfinishedId, StampedEntry, Usage)>;
    /// Discards an unfinished version, or with `only_abandons` leaves it to the administrators.
    async fn release_unfinished(&self, version: wire::UnfinishedId, only_abandons: bool) -> Result<()>;
    /// Lets the queues take the file with this number, or fail it if it `is_incomplete`. Sends no request unless its
    /// last commit has made it wait.
    async fn end_write(&self, file: u64, is_incomplete: bool) -> Result<()>;

    // Names and attributes.
    async fn delete(&self, key: &Key) -> Result<()>;
    /// Renames a key, atomically replacing `to` unless `no_replace`. The marker of the directory that contains `to`
    /// must have the number `parent_file`, if that is given.
    async fn rename_into(&self, from: &Key, to: &Key, no_replace: bool, parent_file: Option<u64>) -> Result<()>;
    /// Renames a file once it has the attributes of `awaited`. Returns false if the caller must wait for them instead.
    async fn rename_after(
        &self,
        keys: (&Key, &Key),
        no_replace: bool,
        parent_file: Option<u64>,
        awaited: &StampedEntry,
    ) -> Result<bool>;
    /// Sets the attributes in `mask` of a key that must still point at the blob of `current`.
    async fn set_masked_attributes(
        &self,
        key: &Key,
        current: &StampedEntry,
        attributes: Attributes,
        mask: AttributeMask,
    ) -> Result<StampedEntry>;
    /// Returns true if the masters are expected to accept a batched change of `key`.
    async fn may_batch(&self, key: &Key) -> bool;
    /// Applies `changes` in order and returns the result of each. A failed change does not prevent later ones. When
    /// this returns, the request can no longer take effect. [`ClientError::OutcomeUnknown`] means that it may have.
    async fn change_names(&self, changes: &[(StampedChange, AttributeMask)]) -> Vec<Result<()>>;
    /// Fetches the current entry of `key` with its extended attributes.
    async fn user_attributes(&self, key: &Key) -> Result<Option<(StampedEntry, UserAttributes)>>;
    /// Changes the extended attributes of a key that must still have the file number `file`, and returns its new entry.
    async fn change_user_attributes(
        &self,
        key: &Key,
        file: u64,
        change: &UserAttributeChange,
    ) -> Result<StampedEntry, UserAttributeError>;

    // Directories.
    /// Loads the stored attributes of the root directory.
    async fn directory(&self) -> Result<DirectoryAttributes>;
    /// Stores the attributes of the root directory durably.
    async fn set_directory(&self, attributes: DirectoryAttributes) -> Result<()>;
    /// Fetches the markers that contain all keys of the store.
    async fn enclosure(&self) -> Result<Enclosure>;
    /// Sets the attributes in `mask` of the directory that the store's prefix names, if it names one. A missing marker
    /// is created with all of `attributes`.
    async fn set_root_marker(&self, attributes: Attributes, mask: AttributeMask) -> Result<()>;
    /// Loads the extended attributes of the root directory.
    async fn root_user_attributes(&self) -> Result<UserAttributes>;
    /// Stores the extended attributes of the root directory durably.
    async fn set_root_user_attributes(&self, user_attributes: &UserAttributes) -> Result<()>;
    /// Finds the directory with this marker key, and the file whose key is the marker without its final `/`.
    async fn find_name(&self, marker: &Key) -> Result<FoundName>;
    /// Works like [`BlobStore::find_name`], and also opens the file if that needs no further request.
    async fn find_name_with_blob(&self, marker: &Key) -> Result<(FoundName, Option<Arc<dyn Blob>>)>;
    /// Lists up to `limit` keys and subdirectories directly below `directory`, or else of all keys, after
    /// `start_after`. May omit the attributes that `detail` does not request.
    async fn list_names(
        &self,
        directory: Option<&str>,
        start_after: Option<&Key>,
        limit: u32,
        detail: PageDetail,
    ) -> Result<NamePage>;
    /// Deletes a marker if its directory is empty.
    async fn remove_directory(&self, marker: &Key) -> Result<DirectoryChange>;
    /// Atomically renames all keys that start with the marker `from`. An empty directory `to` is replaced unless
    /// `no_replace`. The marker of the parent of `to` must have the number `parent_file`, if that is given.
    async fn rename_directory(
        &self,
        from: &Key,
        to: &Key,
        no_replace: bool,
        parent_file: Option<u64>,
    ) -> Result<DirectoryChange>;
    /// Sets the modification times of markers that have not changed since those times.
    async fn touch_directories(&self, touches: &[DirectoryTouch]) -> Result<()>;
    /// Requests the lease and the transactions that save round trips for the files of a new directory.
    async fn prepare_directory(&self, marker: &Key, layout: Option<Layout>) -> Result<()>;
    /// Renews the lease on the tree in which the file `key` is being created, if this store has created that tree.
    async fn renew_lease(&self, key: &Key) -> Result<()>;
    /// Returns true if `key` exists although a lease has reported it as missing.
    async fn is_hidden_by_lease(&self, key: &Key) -> Result<bool>;

    // Settings, rights and space.
    /// Returns true if the cluster forbids overwriting existing keys.
    async fn is_write_once(&self) -> Result<bool>;
    /// Returns true if the masters keep the versions of deleted files.
    async fn keeps_history(&self) -> Result<bool>;
    /// Fails with [`ClientError::AccessDenied`] if one of `rights` on `key` is known to be missing.
    async fn check_rights(&self, key: &Key, rights: &[Right]) -> Result<()>;
    /// Returns the maximum length of the store's keys.
    fn key_limit_bytes(&self) -> usize;
    /// Returns the cluster's total and free space.
    async fn capacity(&self) -> Result<Capacity>;
    /// Returns true if some node is nearly full, so that writers should call [`NewSegment::reserve`].
    fn is_low_on_space(&self) -> bool;
    /// Returns the quotas that apply to all of the store's keys.
    async fn quotas(&self) -> Result<Vec<wire::Quota>>;
    /// Returns a number that changes with the quotas, or `None` if no quota or full master disk is known to limit
    /// `key`.
    fn limits_generation(&self, key: &Key) -> Option<u64>;
    /// Returns false if a placement rule is known to forbid the two keys to share data.
    fn may_share(&self, from: &Key, to: &Key) -> Result<bool>;
    /// Fetches the limits of `key`, or of its current form if `anchor` is given.
    async fn limits_of(&self, key: &Key, anchor: Option<Anchor>) -> Result<wire::GetQuotasResponse>;

    // The client session and outages.
    /// Returns the access to locks that other mounts see, or `None` for a past state.
    fn shared_locks(&self) -> Option<Arc<dyn LockService>>;
    /// Returns the fence for a change that is accepted now.
    fn session_fence(&self) -> SessionFence;
    /// Returns true if the ended session of `fence` is known to have timed out, and not to have been evicted.
    async fn has_timed_out(&self, fence: &SessionFence) -> Result<bool>;
    /// Fails while programs rely on locks that have ended with their session.
    fn check_locks(&self) -> Result<()>;
    /// Limits the time for which writes wait for the cluster.
    fn set_write_timeout(&self, timeout: Option<Duration>);
    /// Returns the deadline of a request that the current operation starts now.
    fn request_deadline(&self) -> Instant;
    /// Returns true if the store has lacked masters or nodes at any time since `start`.
    fn had_outage_since(&self, start: Instant) -> bool;
    /// Returns true while some write waits for an outage.
    fn has_waiting_writes(&self) -> bool;
    /// Shows the files that `list` returns to the cluster's administrators, until the result is dropped.
    fn report_open_writes(&self, list: OpenWrites) -> Arc<OpenWriteSource>;
    /// Reports to the cluster's administrators that an acknowledged change of `key` was not stored.
    fn report_lost_write(&self, key: &Key, cause: String);
}

/// Reports a store's data transfers and master outages, which distinguish a slow operation from a stuck one.
pub(crate) trait StoreActivity: Debug + Send + Sync {
    /// Returns the time of the last transfer of file data. Waiting for a bandwidth limit counts as a transfer.
    fn last_transfer(&self) -> Option<Instant>;
    /// Returns the time since which no elected master has been reachable, or `None` if there is no outage.
    fn outage_since(&self) -> Option<Instant>;
}

/// A watch of all keys.
#[async_trait]
pub(crate) trait Watch: Send {
    /// Waits for the next event, without a timeout.
    async fn next(&mut self) -> Result<WatchEvent>;
}

/// The segment of an open `CreateBlob` transaction. Rows are numbered from 0, and may be sent in any order and resent
/// until the seal. At the seal, the rows must have no gaps and all but the last must be full.
///
/// Dropping the segment aborts the transaction in the background, unless it was committed.
#[async_trait]
pub(crate) trait NewSegment: Send {
    fn layout(&self) -> Layout;
    fn id(&self) -> SegmentId;
    /// Returns the file number to use if the commit creates a new file.
    fn new_file(&self) -> u64;
    /// Prepares for a row of `length` bytes. If its nodes are full or it was sealed, the store may pad the short rows
    /// and continue in a further segment. The caller must then use [`NewSegment::locate`]. A refusal changes nothing.
    async fn make_room(&mut self, length: usize) -> Result<()>;
    /// Works like [`NewSegment::make_room`], and keeps the space for all `length` bytes of rows that are still unsent.
    async fn reserve(&mut self, length: usize) -> Result<()>;
    /// Returns true if the segment can accept no further row.
    fn is_exhausted(&self) -> bool;
    /// Returns true if the written rows can be committed, or can at least be read.
    async fn has_rows_intact(&mut self) -> bool;
    /// Returns the row at which the latest further segment starts, or 0. Earlier rows can only be read.
    fn first_writable_row(&self) -> u64;
    /// Replaces the rows of [`NewSegment::id`] in `extents` with those of the segments that store them.
    fn locate(&self, extents: Vec<Extent>) -> Vec<Extent>;
    /// Announces that [`NewSegment::seal`] follows the next rows immediately.
    fn expect_seal(&mut self);
    async fn write_row(&mut self, row: u64, data: Bytes) -> Result<()>;
    /// Reads back `range` of a row that was written earlier.
    async fn read_range(&mut self, row: u64, range: Range<usize>) -> Result<Bytes>;
    /// Makes all rows durable in preparation for `commit`. They stay readable until the segment is dropped, even if the
    /// commit is refused because the key has changed or space is short.
    async fn seal(&mut self, commit: &BlobCommit) -> Result<Segment>;
    /// Aborts the transaction and discards the rows.
    async fn abort(self: Box<Self>);
}

/// A committed blob open for reading.
#[async_trait]
pub(crate) trait Blob: Send + Sync + Any {
    /// Returns the key's entry at the time the blob was opened.
    fn entry(&self) -> KeyEntry;
    /// Returns [`Blob::entry`] with the file's change time.
    fn stamped_entry(&self) -> StampedEntry;
    fn extents(&self) -> Vec<Extent>;
    /// Returns the first range of data that ends after `offset`, or `None` if only a hole follows.
    fn next_data(&self, offset: u64) -> Option<Range<u64>>;
    /// Returns the layout of the blob's extents, or `None` if the blob is empty or is one hole.
    fn layout(&self) -> Option<Layout>;
    /// Returns a summary of the nodes that store the blob's chunks.
    fn placement(&self) -> Placement;
    /// Returns the blob's digest, which is the sum of its row digests.
    fn digest(&self) -> Digest;
    /// Reads `length` bytes at `offset`, or fewer at the end of the blob.
    async fn read(&self, offset: u64, length: usize) -> Result<Bytes>;
    /// Reads like [`Blob::read`], but need not copy the bytes into one buffer.
    async fn read_pieces(&self, offset: u64, length: usize) -> Result<Vec<Bytes>>;
    /// Reads like [`Blob::read`], but does not affect the read-ahead of other reads.
    async fn peek(&self, offset: u64, length: usize) -> Result<Bytes>;
    /// Announces that the first `length` bytes are likely to be read soon.
    fn prefetch(&self, length: u64);
    /// Returns another instance of the blob, without a request.
    fn reopen(&self) -> Arc<dyn Blob>;
}
