//! The trait objects behind [`Store`](super::Store), through which the file system is compiled once for all types of
//! store. They have only the full form of each operation. The public traits document the methods.

#![allow(clippy::elidable_lifetime_names, clippy::needless_lifetimes, reason = "one signature serves all methods")]

use std::any::Any;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use cairn_client::{
    Anchor, Anchoring, BlobCommit, ClientError, CommitAttributes, DirectoryChange, DirectoryPage, DirectoryTouch,
    FileChange, FoundName, NamePage, PageDetail, Precondition, StampedChange, StampedPage, UserAttributeError,
    WatchEvent,
};
use cairn_codec::{Digest, Layout};
use cairn_proto::ids::SegmentId;
use cairn_proto::records::{
    AttributeMask, Attributes, Extent, Key, KeyEntry, Segment, StampedEntry, UserAttributeChange, UserAttributes,
};
use cairn_proto::security::Right;
use cairn_proto::wire;
use futures_util::TryFutureExt;
use futures_util::future::BoxFuture;

use super::blob_store::{
    BlobStore, Capacity, DirectoryAttributes, NameStore, OpenBlob, OpenSegment, Placement, StoreWatch,
};
use super::cluster::ClusterAccess;
use super::lock_service::SharedLocks;
use super::progress::StoreActivity;

type Result<T, E = ClientError> = std::result::Result<T, E>;

/// Declares the trait `$name`, and implements it for each type `T` that implements `$public`.
///
/// The `sync` and `async` methods call the public method of the same name. A function after `=>` converts its result.
macro_rules! dyn_trait {
    (
        $name:ident: Send $(+ $bound:ident)* for $public:ident;
        sync { $(fn $sync:ident($($sync_argument:ident: $sync_type:ty),*) -> $sync_output:ty;)* }
        async($receiver:ty) { $(fn $method:ident($($argument:ident: $type:ty),*) -> $output:ty $(=> $convert:expr)?;)* }
        $(fn $other:ident $(<$lifetime:lifetime>)? ($($parameters:tt)*) -> $other_output:ty $body:block)*
    ) => {
        pub(crate) trait $name: Send $(+ $bound)* {
            $(fn $sync(&self, $($sync_argument: $sync_type),*) -> $sync_output;)*
            $(fn $method<'a>(self: $receiver, $($argument: $type),*) -> BoxFuture<'a, $output>;)*
            $(fn $other $(<$lifetime>)? ($($parameters)*) -> $other_output;)*
        }

        impl<T: $public> $name for T {
            $(fn $sync(&self, $($sync_argument: $sync_type),*) -> $sync_output {
                $public::$sync(self, $($sync_argument),*)
            })*
            $(fn $method<'a>(self: $receiver, $($argument: $type),*) -> BoxFuture<'a, $output> {
                Box::pin($public::$method(self, $($argument),*) $(.map_ok($convert))?)
            })*
            $(fn $other $(<$lifetime>)? ($($parameters)*) -> $other_output $body)*
        }
    };
}

dyn_trait! {
    Backend: Send + Sync for BlobStore;
    sync {
        fn known_stamped_entry(key: &Key) -> Option<StampedEntry>;
        fn made_change(index: u64) -> bool;
        fn allows_extent_pages() -> bool;
        fn key_limit_bytes() -> usize;
        fn activity() -> Option<Arc<dyn StoreActivity>>;
        fn shared_locks() -> Option<SharedLocks>;
        fn cluster() -> ClusterAccess<'_>;
    }
    async(&'a Self) {
        fn stamped_entry(key: &'a Key) -> Result<Option<StampedEntry>>;
        fn list_stamped(start_after: Option<&'a Key>, limit: u32) -> Result<StampedPage>;
        fn open(key: &'a Key) -> Result<Option<Arc<dyn Blob>>> => shared;
        fn open_anchored(key: &'a Key, anchor: Anchor) -> Result<Option<Arc<dyn Blob>>> => shared;
        fn open_ahead(keys: &'a [Key])
            -> Result<Vec<Option<Arc<dyn Blob>>>> => |blobs| blobs.into_iter().map(shared).collect::<Vec<_>>();
        fn open_former(entry: KeyEntry) -> Result<Option<Arc<dyn Blob>>> => shared;
        fn begin_anchored(key: &'a Key, anchor: Option<Anchor>, precondition: Precondition, layout: Option<Layout>)
            -> Result<Box<dyn NewSegment>> => boxed;
        fn begin_prepared(key: &'a Key, layout: Layout) -> Result<Option<Box<dyn NewSegment>>> => |it| it.map(boxed);
        fn commit_anchored(
            commit: BlobCommit, file: FileChange, attributes: Option<&'a CommitAttributes>, anchoring: Anchoring
        ) -> Result<KeyEntry>;
        fn discard(sealed: &'a Segment) -> ();
        fn delete(key: &'a Key) -> Result<()>;
        fn rename_into(from: &'a Key, to: &'a Key, no_replace: bool, parent_file: Option<u64>) -> Result<()>;
        fn set_masked_attributes(key: &'a Key, current: &'a StampedEntry, attributes: Attributes, mask: AttributeMask)
            -> Result<StampedEntry>;
        fn sync_key(key: &'a Key) -> Result<()>;
        fn sync_names() -> Result<()>;
        fn settle_names() -> ();
        fn lost_changes(wait: Duration) -> Vec<(Key, ClientError)>;
        fn is_write_once() -> Result<bool>;
        fn check_rights(key: &'a Key, rights: &'a [Right]) -> Result<()>;
        fn capacity() -> Result<Capacity>;
        fn quotas() -> Result<Vec<wire::Quota>>;
        fn directory() -> Result<DirectoryAttributes>;
        fn set_directory(attributes: DirectoryAttributes) -> Result<()>;
        fn check_directories() -> Result<()>;
        fn find_name(marker: &'a Key) -> Result<FoundName>;
        fn find_name_with_blob(marker: &'a Key)
            -> Result<(FoundName, Option<Arc<dyn Blob>>)> => |(found, blob)| (found, shared(blob));
        fn list_directory(prefix: &'a str, start_after: Option<&'a Key>, limit: u32) -> Result<DirectoryPage>;
        fn list_names(directory: Option<&'a str>, start_after: Option<&'a Key>, limit: u32, detail: PageDetail)
            -> Result<NamePage>;
        fn remove_directory(marker: &'a Key) -> Result<DirectoryChange>;
        fn rename_directory(from: &'a Key, to: &'a Key, no_replace: bool, parent_file: Option<u64>)
            -> Result<DirectoryChange>;
        fn touch_directories(touches: &'a [DirectoryTouch]) -> Result<()>;
        fn allows_links_and_user_attributes() -> Result<bool>;
        fn user_attributes(key: &'a Key) -> Result<Option<(StampedEntry, UserAttributes)>>;
        fn change_user_attributes(key: &'a Key, file: u64, change: &'a UserAttributeChange)
            -> Result<StampedEntry, UserAttributeError>;
        fn root_user_attributes() -> Result<UserAttributes>;
        fn set_root_user_attributes(user_attributes: &'a UserAttributes) -> Result<()>;
    }
    fn open_after<'a>(&'a self, key: &'a Key, earlier: &'a dyn Blob) -> BoxFuture<'a, Result<Option<Arc<dyn Blob>>>> {
        let earlier = (earlier as &dyn Any).downcast_ref().expect("all blobs of a file system come from its store");
        Box::pin(BlobStore::open_after(self, key, earlier).map_ok(shared))
    }
    fn watch(&self) -> Box<dyn Watch> {
        Box::new(BlobStore::watch(self))
    }
}

dyn_trait! {
    BatchBackend: Send + Sync + Backend for NameStore;
    sync {}
    async(&'a Self) {
        fn owns(keys: &'a [&'a Key]) -> bool;
        fn change_names_masked(changes: &'a [(StampedChange, AttributeMask)]) -> Vec<Result<()>>;
    }
    fn open_showing<'a>(&'a self, key: &'a Key, shown: StampedEntry) -> BoxFuture<'a, Result<Option<Arc<dyn Blob>>>> {
        let show = move |blob| T::with_stamped_entry(blob, shown);
        Box::pin(BlobStore::open(self, key).map_ok(move |blob| shared(blob.map(show))))
    }
}

dyn_trait! {
    Blob: Send + Sync + Any for OpenBlob;
    sync {
        fn entry() -> KeyEntry;
        fn stamped_entry() -> StampedEntry;
        fn extents() -> Vec<Extent>;
        fn next_data(offset: u64) -> Option<Range<u64>>;
        fn layout() -> Option<Layout>;
        fn placement() -> Placement;
        fn digest() -> Digest;
        fn prefetch(length: u64) -> ();
    }
    async(&'a Self) {
        fn read(offset: u64, length: usize) -> Result<Bytes>;
        fn read_pieces(offset: u64, length: usize) -> Result<Vec<Bytes>>;
        fn peek(offset: u64, length: usize) -> Result<Bytes>;
    }
    fn reopen(&self) -> Option<Arc<dyn Blob>> {
        shared(OpenBlob::reopen(self))
    }
}

dyn_trait! {
    NewSegment: Send for OpenSegment;
    sync {
        fn layout() -> Layout;
        fn id() -> SegmentId;
        fn new_file() -> u64;
        fn first_writable_row() -> u64;
        fn locate(extents: Vec<Extent>) -> Vec<Extent>;
    }
    async(&'a mut Self) {
        fn make_room(length: usize) -> Result<()>;
        fn write_row(row: u64, data: Bytes) -> Result<()>;
        fn read_range(row: u64, range: Range<usize>) -> Result<Bytes>;
        fn may_lack_space(row_length: usize) -> bool;
        fn confirm_rows() -> Result<()>;
        fn seal_readable(commit: &'a BlobCommit) -> Result<Option<Segment>>;
    }
    fn seal(self: Box<Self>, commit: &BlobCommit) -> BoxFuture<'_, Result<Segment>> {
        Box::pin(OpenSegment::seal(*self, commit))
    }
    fn abort(self: Box<Self>) -> BoxFuture<'static, ()> {
        Box::pin(OpenSegment::abort(*self))
    }
}

dyn_trait! {
    Watch: Send for StoreWatch;
    sync {}
    async(&'a mut Self) {
        fn next() -> Result<WatchEvent>;
    }
}

fn shared(blob: Option<impl OpenBlob>) -> Option<Arc<dyn Blob>> {
    Some(Arc::new(blob?))
}

fn boxed(segment: impl OpenSegment) -> Box<dyn NewSegment> {
    Box::new(segment)
}
