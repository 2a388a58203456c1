//! Attribute changes that are acknowledged immediately and sent to the store in batches.

mod change;
mod failures;
mod queue;
mod sender;
#[cfg(test)]
mod tests;
mod watch;

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use cairn_client::{
    Anchor, Anchoring, BlobCommit, ClientError, CommitAttributes, DirectoryChange, DirectoryPage, DirectoryTouch,
    FileChange, FoundName, ListPage, Precondition, StampedPage, UserAttributeError,
};
use cairn_codec::Layout;
use cairn_proto::records::{
    AttributeMask, Attributes, Key, KeyEntry, Segment, StampedEntry, UserAttributeChange, UserAttributes,
};
use cairn_proto::security::Right;
use cairn_proto::wire;
use tokio::time::{Instant, timeout, timeout_at};
use tokio_util::task::AbortOnDropHandle;

use super::blob_store::{BlobStore, Capacity, DirectoryAttributes, NameStore, OpenBlob};
use super::cluster::ClusterAccess;
use super::compat::basic_forms;
use super::lock_service::SharedLocks;
use super::progress::StoreActivity;
use crate::filesystem::posix::next_change_time;
use change::{DeferredChange, describe_failure};
use queue::{MAX_QUEUE_AGE, SharedQueue};
use watch::DeferringWatch;

/// Timeout for earlier deferred changes in a store without a cluster.
const ORDERING_TIMEOUT: Duration = Duration::from_secs(30);

/// A store that acknowledges attribute changes before the masters have applied them.
///
/// Each is applied once, in order. Lookups show their result immediately. Commits, renames and deletions are never
/// deferred, and apply after all earlier changes are settled. A deferred deletion would destroy what another mount
/// appends after the caller has seen it succeed.
pub struct DeferredNames<S: NameStore> {
    store: Arc<S>,
    pending: Arc<SharedQueue>,
    _sender: AbortOnDropHandle<()>,
}

impl<S: NameStore> DeferredNames<S> {
    /// Wraps `store` and starts the sender task. Must be called within a Tokio runtime.
    pub fn new(store: S) -> Self {
        let (store, pending) = (Arc::new(store), Arc::new(SharedQueue::default()));
        let sender = cairn_proto::spawn(sender::send(Arc::clone(&store), Arc::clone(&pending)));
        Self { store, pending, _sender: AbortOnDropHandle::new(sender) }
    }

    /// Returns true if the masters are expected to accept a change of `key`.
    async fn may_defer(&self, key: &Key) -> bool {
        self.pending.is_watching.load(Ordering::Relaxed) && self.store.owns(&[key]).await
    }

    /// Waits until the queued changes of `key` are settled.
    async fn wait_for_key_changes(&self, key: &Key) -> Result<(), ClientError> {
        self.before_deadline(self.pending.wait_for_key(key)).await
    }

    /// Waits until all queued changes are settled.
    async fn wait_for_all_changes(&self) -> Result<(), ClientError> {
        self.before_deadline(self.pending.wait_for_all()).await
    }

    /// Awaits `settled` for as long as the operation would wait for a master. It then fails without having been sent.
    async fn before_deadline(&self, settled: impl Future<Output = ()>) -> Result<(), ClientError> {
        let deadline = self.store.cluster().request_deadline().unwrap_or_else(|| Instant::now() + ORDERING_TIMEOUT);
        timeout_at(deadline, settled).await.map_err(|_| ClientError::Unavailable {
            what: "send the request",
            why: "no master has confirmed earlier attribute changes".to_owned(),
        })
    }

    /// Waits briefly for the queued changes. During an outage the listing then fails within seconds, while the changes
    /// keep waiting.
    async fn wait_before_listing(&self) {
        if timeout(MAX_QUEUE_AGE, self.pending.wait_for_all()).await.is_err() {
            tracing::debug!("listing without waiting for deferred changes");
            self.pending.queue.lock().invalidate_when_settled();
        }
    }
}

/// Implements each listed method by calling the same method of the wrapped store.
macro_rules! forward {
    ($(fn $name:ident($($argument:ident: $type:ty),*) -> $output:ty;)+) => {
        $(fn $name(&self, $($argument: $type),*) -> $output { self.store.$name($($argument),*) })+
    };
    ($(async fn $name:ident($($argument:ident: $type:ty),*) $(-> $output:ty)?;)+) => {
        $(async fn $name(&self, $($argument: $type),*) $(-> $output)? { self.store.$name($($argument),*).await })+
    };
}

impl<S: NameStore> BlobStore for DeferredNames<S> {
    type Segment = S::Segment;
    type Blob = S::Blob;
    type Watch = DeferringWatch<S>;

    basic_forms!();

    // Deferred changes do not affect these.
    forward! {
        fn cluster() -> ClusterAccess<'_>;
        fn allows_extent_pages() -> bool;
        fn key_limit_bytes() -> usize;
        fn made_change(index: u64) -> bool;
        fn activity() -> Option<Arc<dyn StoreActivity>>;
        fn shared_locks() -> Option<SharedLocks>;
    }
    forward! {
        async fn is_write_once() -> Result<bool, ClientError>;
        async fn check_rights(key: &Key, rights: &[Right]) -> Result<(), ClientError>;
        async fn capacity() -> Result<Capacity, ClientError>;
        async fn quotas() -> Result<Vec<wire::Quota>, ClientError>;
        async fn open_former(entry: KeyEntry) -> Result<Option<S::Blob>, ClientError>;
        async fn begin_anchored(key: &Key, anchor: Option<Anchor>, precondition: Precondition, layout: Option<Layout>)
            -> Result<Self::Segment, ClientError>;
        async fn discard(sealed: &Segment);
        async fn directory() -> Result<DirectoryAttributes, ClientError>;
        async fn set_directory(attributes: DirectoryAttributes) -> Result<(), ClientError>;
        async fn check_directories() -> Result<(), ClientError>;
        async fn allows_links_and_user_attributes() -> Result<bool, ClientError>;
        async fn user_attributes(key: &Key) -> Result<Option<(StampedEntry, UserAttributes)>, ClientError>;
        async fn root_user_attributes() -> Result<UserAttributes, ClientError>;
        async fn set_root_user_attributes(user_attributes: &UserAttributes) -> Result<(), ClientError>;
    }

    fn known_stamped_entry(&self, key: &Key) -> Option<StampedEntry> {
        self.pending.shown_entry(key).or_else(|| self.store.known_stamped_entry(key))
    }

    async fn stamped_entry(&self, key: &Key) -> Result<Option<StampedEntry>, ClientError> {
        match self.pending.shown_entry(key) {
            Some(stamped) => Ok(Some(stamped)),
            None => self.store.stamped_entry(key).await,
        }
    }

    async fn open(&self, key: &Key) -> Result<Option<S::Blob>, ClientError> {
        // Readers do not wait for new attributes: rsync opens each file between setting its times and its mode.
        if let Some(shown) = self.pending.shown_entry(key) {
            self.pending.queue.lock().expect_more();
            let blob = self.store.open(key).await?.map(|blob| S::with_stamped_entry(blob, shown));
            if blob.as_ref().is_some_and(|blob| blob.entry() == shown.entry) {
                return Ok(blob);
            }
            self.wait_for_key_changes(key).await?;
        }
        self.store.open(key).await
    }

    async fn open_after(&self, key: &Key, earlier: &S::Blob) -> Result<Option<S::Blob>, ClientError> {
        if self.pending.shown_entry(key).is_some() {
            self.open(key).await
        } else {
            self.store.open_after(key, earlier).await
        }
    }

    async fn list_stamped(&self, start_after: Option<&Key>, limit: u32) -> Result<StampedPage, ClientError> {
        self.wait_before_listing().await;
        self.store.list_stamped(start_after, limit).await
    }

    async fn delete(&self, key: &Key) -> Result<(), ClientError> {
        self.wait_for_all_changes().await?;
        self.store.delete(key).await
    }

    async fn rename_into(
        &self,
        from: &Key,
        to: &Key,
        no_replace: bool,
        parent_file: Option<u64>,
    ) -> Result<(), ClientError> {
        if let Some(awaited) = self.pending.flush_for_rename(from)
            && self.store.cluster().rename_after((from, to), no_replace, parent_file, &awaited).await?
        {
            // Until their response arrives, the changes would show the file under its former key.
            self.pending.wait_for_key(from).await;
        } else {
            self.wait_for_all_changes().await?;
            self.store.rename_into(from, to, no_replace, parent_file).await?;
        }
        self.pending.queue.lock().failures.rename(from, to);
        Ok(())
    }

    async fn set_masked_attributes(
        &self,
        key: &Key,
        current: &StampedEntry,
        attributes: Attributes,
        mask: AttributeMask,
    ) -> Result<StampedEntry, ClientError> {
        let previous = match self.pending.shown_entry(key) {
            Some(shown) if shown.entry.blob != current.entry.blob => {
                return Err(ClientError::KeyChanged { key: key.to_string() });
            }
            Some(shown) => shown.changed.max(current.changed),
            None => current.changed,
        };
        if !self.may_defer(key).await {
            self.wait_for_all_changes().await?;
            return self.store.set_masked_attributes(key, current, attributes, mask).await;
        }
        let new = StampedEntry {
            entry: KeyEntry { attributes, ..current.entry },
            changed: next_change_time(previous),
            // A write session does not know the flag. Setting it needlessly only costs a request.
            has_user_attributes: current.has_user_attributes
                || self.known_stamped_entry(key).is_none_or(|known| known.has_user_attributes),
            ..*current
        };
        let fence = self.store.cluster().session_fence();
        self.pending.push(DeferredChange { key: key.clone(), result: new, mask, fence }).await;
        Ok(new)
    }

    async fn change_user_attributes(
        &self,
        key: &Key,
        file: u64,
        change: &UserAttributeChange,
    ) -> Result<StampedEntry, UserAttributeError> {
        self.wait_for_all_changes().await?;
        self.store.change_user_attributes(key, file, change).await
    }

    async fn sync_names(&self) -> Result<(), ClientError> {
        self.pending.wait_for_all().await;
        self.pending.queue.lock().failures.take_for_directory().map_or(Ok(()), Err)
    }

    async fn settle_names(&self) {
        self.pending.wait_for_all().await;
    }

    async fn sync_key(&self, key: &Key) -> Result<(), ClientError> {
        self.pending.wait_for_key(key).await;
        self.pending.queue.lock().failures.take_for_key(key).map_or(Ok(()), Err)
    }

    async fn lost_changes(&self, wait: Duration) -> Vec<(Key, ClientError)> {
        let is_settled = timeout(wait, self.pending.wait_for_all()).await.is_ok();
        let queue = self.pending.queue.lock();
        let mut lost: Vec<_> = queue.failures.list().collect();
        if !is_settled {
            let unconfirmed = |change: &DeferredChange| {
                (change.key.clone(), describe_failure("no master has confirmed the change".to_owned()))
            };
            lost.extend(queue.changes().map(unconfirmed));
        }
        lost
    }

    fn watch(&self) -> DeferringWatch<S> {
        DeferringWatch::new(Arc::clone(&self.store), Arc::clone(&self.pending))
    }

    async fn open_anchored(&self, key: &Key, anchor: Anchor) -> Result<Option<Self::Blob>, ClientError> {
        self.wait_for_key_changes(key).await?;
        self.store.open_anchored(key, anchor).await
    }

    async fn commit_anchored(
        &self,
        commit: BlobCommit,
        file: FileChange,
        attributes: Option<&CommitAttributes>,
        anchoring: Anchoring,
    ) -> Result<KeyEntry, ClientError> {
        self.wait_for_all_changes().await?;
        let key = commit.key.clone();
        let committed = self.store.commit_anchored(commit, file, attributes, anchoring).await?;
        // A commit that stores all attributes supersedes an earlier failed attribute change.
        if attributes.is_none_or(|attributes| attributes.merge.is_none()) {
            self.pending.queue.lock().failures.take_for_key(&key);
        }
        Ok(committed)
    }

    async fn find_name(&self, marker: &Key) -> Result<FoundName, ClientError> {
        // Read before the request, because a change may be settled while an older response is in flight.
        let file = marker.as_str().strip_suffix('/').and_then(|file| Key::try_from(file).ok());
        let file = file.and_then(|file| self.pending.shown_entry(&file));
        let deferred = self.pending.shown_entry(marker);
        let mut found = self.store.find_name(marker).await?;
        found.file = file.or(found.file);
        if let Some((directory, deferred)) = found.directory.as_mut().zip(deferred) {
            directory.marker = Some(deferred);
        }
        Ok(found)
    }

    async fn find_name_with_blob(&self, marker: &Key) -> Result<(FoundName, Option<S::Blob>), ClientError> {
        let file = marker.as_str().strip_suffix('/').and_then(|file| Key::try_from(file).ok());
        if file.iter().chain([marker]).any(|key| self.pending.shown_entry(key).is_some()) {
            return Ok((self.find_name(marker).await?, None));
        }
        self.store.find_name_with_blob(marker).await
    }

    async fn list_directory(
        &self,
        prefix: &str,
        start_after: Option<&Key>,
        limit: u32,
    ) -> Result<DirectoryPage, ClientError> {
        self.wait_before_listing().await;
        self.store.list_directory(prefix, start_after, limit).await
    }

    async fn remove_directory(&self, marker: &Key) -> Result<DirectoryChange, ClientError> {
        self.wait_for_all_changes().await?;
        self.store.remove_directory(marker).await
    }

    async fn rename_directory(
        &self,
        from: &Key,
        to: &Key,
        no_replace: bool,
        parent_file: Option<u64>,
    ) -> Result<DirectoryChange, ClientError> {
        self.wait_for_all_changes().await?;
        let renamed = self.store.rename_directory(from, to, no_replace, parent_file).await?;
        if renamed == DirectoryChange::Done {
            self.pending.queue.lock().failures.rename_directory(from, to);
        }
        Ok(renamed)
    }

    async fn touch_directories(&self, touches: &[DirectoryTouch]) -> Result<(), ClientError> {
        self.wait_for_all_changes().await?;
        self.store.touch_directories(touches).await
    }
}
