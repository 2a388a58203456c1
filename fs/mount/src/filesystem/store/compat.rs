//! The basic forms of the store's operations and the wrapper [`DeferredNames`], which earlier releases require.

use std::any::Any;
use std::marker::PhantomData;
use std::sync::Arc;
use std::time::Duration;

use cairn_client::{
    Anchor, Anchoring, BlobCommit, ClientError, CommitAttributes, DirectoryChange, DirectoryPage, DirectoryTouch,
    FileChange, FoundName, ListPage, NamePage, PageDetail, Precondition, StampedPage, UserAttributeError, WatchEvent,
};
use cairn_codec::Layout;
use cairn_proto::records::{
    AttributeMask, Attributes, Key, KeyEntry, Segment, StampedEntry, UserAttributeChange, UserAttributes,
};
use cairn_proto::security::Right;
use cairn_proto::wire;

use super::Store;
use super::blob_store::{BlobStore, Capacity, DirectoryAttributes, NameStore, OpenBlob, StoreWatch};
use super::cluster::ClusterAccess;
use super::deferred_names::FilteredWatch;
use super::interface::Blob;
use super::lock_service::SharedLocks;
use super::progress::StoreActivity;

/// Derives the basic forms of `BlobStore` from the full ones. The store must implement all full forms, because their
/// defaults call the basic ones.
macro_rules! basic_forms {
    () => {
        fn known_entry(&self, key: &Key) -> Option<KeyEntry> {
            self.known_stamped_entry(key).map(|stamped| stamped.entry)
        }

        async fn entry(&self, key: &Key) -> Result<Option<KeyEntry>, ClientError> {
            Ok(self.stamped_entry(key).await?.map(|stamped| stamped.entry))
        }

        async fn list(&self, start_after: Option<&Key>, limit: u32) -> Result<ListPage, ClientError> {
            Ok(self.list_stamped(start_after, limit).await?.into())
        }

        async fn begin(
            &self,
            key: &Key,
            precondition: Precondition,
            layout: Option<Layout>,
        ) -> Result<Self::Segment, ClientError> {
            self.begin_anchored(key, None, precondition, layout).await
        }

        async fn commit(&self, commit: BlobCommit, file: FileChange) -> Result<KeyEntry, ClientError> {
            self.commit_anchored(commit, file, None, Anchoring::default()).await
        }

        async fn commit_with_user_attributes(
            &self,
            commit: BlobCommit,
            file: FileChange,
            user_attributes: &UserAttributes,
        ) -> Result<KeyEntry, ClientError> {
            self.commit_anchored(commit, file, Some(&user_attributes.clone().into()), Anchoring::default()).await
        }

        async fn rename(&self, from: &Key, to: &Key, no_replace: bool) -> Result<(), ClientError> {
            self.rename_into(from, to, no_replace, None).await
        }

        async fn set_attributes(&self, key: &Key, entry: &KeyEntry, new: Attributes) -> Result<KeyEntry, ClientError> {
            let known = self.known_stamped_entry(key).filter(|known| known.entry == *entry);
            Ok(self.set_attributes_stamped(key, &known.unwrap_or((*entry).into()), new).await?.entry)
        }

        async fn set_attributes_stamped(
            &self,
            key: &Key,
            current: &StampedEntry,
            attributes: Attributes,
        ) -> Result<StampedEntry, ClientError> {
            self.set_masked_attributes(key, current, attributes, AttributeMask::ALL).await
        }
    };
}

pub(super) use basic_forms;

/// A store that acknowledges attribute changes before the masters have applied them. A mount does so without it.
///
/// Each change is applied once, in order. Lookups show their result immediately. Commits, renames and deletions are
/// never deferred, and apply after all earlier changes are settled.
pub struct DeferredNames<S: NameStore> {
    store: Store,
    backend: Arc<S>,
}

impl<S: NameStore> DeferredNames<S> {
    /// Wraps `store` and starts the sender task. Must be called within a Tokio runtime.
    pub fn new(store: S) -> Self {
        let backend = Arc::new(store);
        Self { store: Store::deferring(Arc::clone(&backend)), backend }
    }
}

/// The watch of [`DeferredNames`]. It is a different type for each store, as in earlier releases.
pub struct DeferringWatch<S: BlobStore>(FilteredWatch, PhantomData<fn() -> S>);

impl<S: BlobStore> StoreWatch for DeferringWatch<S> {
    async fn next(&mut self) -> Result<WatchEvent, ClientError> {
        self.0.next().await
    }
}

/// Implements each listed method by calling the same method of `self.$to`. A function after `=>` converts the result.
macro_rules! forward {
    ($to:ident: $(fn $name:ident($($argument:ident: $type:ty),*) -> $output:ty;)+) => {
        $(fn $name(&self, $($argument: $type),*) -> $output { self.$to.$name($($argument),*) })+
    };
    ($to:ident: $(async fn $name:ident($($argument:ident: $type:ty),*) $(-> $output:ty)? $(=> $convert:expr)?;)+) => {
        $(async fn $name(&self, $($argument: $type),*) $(-> $output)? {
            self.$to.$name($($argument),*).await $(.map($convert))?
        })+
    };
}

impl<S: NameStore> BlobStore for DeferredNames<S> {
    type Segment = S::Segment;
    type Blob = S::Blob;
    type Watch = DeferringWatch<S>;

    basic_forms!();

    fn watch(&self) -> DeferringWatch<S> {
        DeferringWatch(self.store.watch(), PhantomData)
    }

    forward! { store:
        fn cluster() -> ClusterAccess<'_>;
        fn allows_extent_pages() -> bool;
        fn key_limit_bytes() -> usize;
        fn made_change(index: u64) -> bool;
        fn activity() -> Option<Arc<dyn StoreActivity>>;
        fn shared_locks() -> Option<SharedLocks>;
        fn known_stamped_entry(key: &Key) -> Option<StampedEntry>;
    }
    forward! { backend:
        async fn begin_anchored(key: &Key, anchor: Option<Anchor>, precondition: Precondition, layout: Option<Layout>)
            -> Result<S::Segment, ClientError>;
        async fn begin_prepared(key: &Key, layout: Layout) -> Result<Option<S::Segment>, ClientError>;
    }
    forward! { store:
        async fn stamped_entry(key: &Key) -> Result<Option<StampedEntry>, ClientError>;
        async fn list_stamped(start_after: Option<&Key>, limit: u32) -> Result<StampedPage, ClientError>;
        async fn open(key: &Key) -> Result<Option<S::Blob>, ClientError> => typed;
        async fn open_after(key: &Key, earlier: &S::Blob) -> Result<Option<S::Blob>, ClientError> => typed;
        async fn open_anchored(key: &Key, anchor: Anchor) -> Result<Option<S::Blob>, ClientError> => typed;
        async fn open_former(entry: KeyEntry) -> Result<Option<S::Blob>, ClientError> => typed;
        async fn commit_anchored(
            commit: BlobCommit, file: FileChange, attributes: Option<&CommitAttributes>, anchoring: Anchoring
        ) -> Result<KeyEntry, ClientError>;
        async fn discard(sealed: &Segment);
        async fn delete(key: &Key) -> Result<(), ClientError>;
        async fn rename_into(from: &Key, to: &Key, no_replace: bool, parent_file: Option<u64>)
            -> Result<(), ClientError>;
        async fn set_masked_attributes(key: &Key, current: &StampedEntry, attributes: Attributes, mask: AttributeMask)
            -> Result<StampedEntry, ClientError>;
        async fn sync_key(key: &Key) -> Result<(), ClientError>;
        async fn sync_names() -> Result<(), ClientError>;
        async fn settle_names();
        async fn lost_changes(wait: Duration) -> Vec<(Key, ClientError)>;
        async fn is_write_once() -> Result<bool, ClientError>;
        async fn check_rights(key: &Key, rights: &[Right]) -> Result<(), ClientError>;
        async fn capacity() -> Result<Capacity, ClientError>;
        async fn quotas() -> Result<Vec<wire::Quota>, ClientError>;
        async fn directory() -> Result<DirectoryAttributes, ClientError>;
        async fn set_directory(attributes: DirectoryAttributes) -> Result<(), ClientError>;
        async fn check_directories() -> Result<(), ClientError>;
        async fn find_name(marker: &Key) -> Result<FoundName, ClientError>;
        async fn find_name_with_blob(marker: &Key)
            -> Result<(FoundName, Option<S::Blob>), ClientError> => |(found, blob)| (found, typed(blob));
        async fn list_directory(prefix: &str, start_after: Option<&Key>, limit: u32)
            -> Result<DirectoryPage, ClientError>;
        async fn list_names(directory: Option<&str>, start_after: Option<&Key>, limit: u32, detail: PageDetail)
            -> Result<NamePage, ClientError>;
        async fn remove_directory(marker: &Key) -> Result<DirectoryChange, ClientError>;
        async fn rename_directory(from: &Key, to: &Key, no_replace: bool, parent_file: Option<u64>)
            -> Result<DirectoryChange, ClientError>;
        async fn touch_directories(touches: &[DirectoryTouch]) -> Result<(), ClientError>;
        async fn allows_links_and_user_attributes() -> Result<bool, ClientError>;
        async fn user_attributes(key: &Key) -> Result<Option<(StampedEntry, UserAttributes)>, ClientError>;
        async fn change_user_attributes(key: &Key, file: u64, change: &UserAttributeChange)
            -> Result<StampedEntry, UserAttributeError>;
        async fn root_user_attributes() -> Result<UserAttributes, ClientError>;
        async fn set_root_user_attributes(user_attributes: &UserAttributes) -> Result<(), ClientError>;
    }
}

/// Restores the type of a blob that [`Store`] has just opened.
fn typed<B: OpenBlob>(blob: Option<Arc<dyn Blob>>) -> Option<B> {
    let blob: Arc<dyn Any + Send + Sync> = blob?;
    Some(blob.downcast().ok().and_then(Arc::into_inner).expect("the store keeps no blob, and has only one backend"))
}
