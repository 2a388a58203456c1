//! Attribute changes that are acknowledged immediately and sent to the store in batches.

mod change;
mod failures;
mod queue;
mod sender;
#[cfg(test)]
mod tests;
mod watch;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use cairn_client::{
    Anchor, Anchoring, BlobCommit, ClientError, CommitAttributes, DirectoryChange, DirectoryPage, DirectoryTouch,
    FileChange, FollowedKey, FoundName, KeyReservation, ListPage, Precondition, StampedPage, UserAttributeError,
};
use cairn_codec::Layout;
use cairn_proto::ids::BlobId;
use cairn_proto::records::{
    AttributeMask, Attributes, Key, KeyEntry, Segment, StampedEntry, UserAttributeChange, UserAttributes,
};
use cairn_proto::security::Right;
use cairn_proto::wire;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::{Instant, timeout};
use tokio_util::task::AbortOnDropHandle;

use super::blob_store::{BlobStore, Capacity, NameStore, OpenBlob};
use super::directory_attributes::DirectoryAttributes;
use super::lock_service::SharedLocks;
use super::progress::StoreActivity;
use crate::filesystem::posix::next_change_time;
use change::{DeferredChange, describe_failure};
use queue::{MAX_QUEUE_AGE, Queue};
use watch::DeferringWatch;

/// Timeout for earlier deferred changes. After it, an operation fails without having been sent.
const ORDERING_TIMEOUT: Duration = Duration::from_secs(30);

/// A store that acknowledges attribute changes before the masters have applied them.
///
/// Each is applied once, in order. Lookups show their result immediately. Commits, renames and deletions are never
/// deferred, and are sent after all earlier changes are settled. A deferred deletion would destroy what another mount
/// appends after the caller has seen it succeed.
pub struct DeferredNames<S: NameStore> {
    store: Arc<S>,
    pending: Arc<SharedQueue>,
    _sender: AbortOnDropHandle<()>,
}

/// The queue and its signals, shared with the sender and the watch.
struct SharedQueue {
    queue: Mutex<Queue>,
    /// Notified when a change is queued.
    queued: Notify,
    /// Notified when the next batch should be sent without delay.
    flush_requested: Notify,
    /// Notified when every change of a batch has been applied or has failed.
    settled: Notify,
    /// Whether the watch is connected, which means that cached entries are current.
    is_watching: AtomicBool,
}

impl<S: NameStore> DeferredNames<S> {
    /// Wraps `store` and starts the sender task. Must be called within a Tokio runtime.
    pub fn new(store: S) -> Self {
        let (store, pending) = (Arc::new(store), Arc::new(SharedQueue::new()));
        let sender = tokio::spawn(sender::send(Arc::clone(&store), Arc::clone(&pending)));
        Self { store, pending, _sender: AbortOnDropHandle::new(sender) }
    }

    /// Returns true if the masters are expected to accept a change of `key`.
    async fn may_defer(&self, key: &Key) -> bool {
        self.pending.is_watching.load(Ordering::Relaxed) && self.store.owns(&[key]).await
    }

    /// Waits until the queued changes of `key` are settled. Fails after [`ORDERING_TIMEOUT`].
    async fn wait_for_key_changes(&self, key: &Key) -> Result<(), ClientError> {
        with_ordering_timeout(self.pending.wait_for_key(key)).await
    }

    /// Waits until all queued changes are settled. Fails after [`ORDERING_TIMEOUT`].
    async fn wait_for_all_changes(&self) -> Result<(), ClientError> {
        with_ordering_timeout(self.pending.wait_for_all()).await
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

async fn with_ordering_timeout(settled: impl Future<Output = ()>) -> Result<(), ClientError> {
    timeout(ORDERING_TIMEOUT, settled).await.map_err(|_| ClientError::Unavailable {
        what: "send the request",
        why: "no master has confirmed earlier attribute changes".to_owned(),
    })
}

impl SharedQueue {
    fn new() -> Self {
        let (queued, flush_requested, settled) = (Notify::new(), Notify::new(), Notify::new());
        Self { queue: Mutex::default(), queued, flush_requested, settled, is_watching: AtomicBool::new(false) }
    }

    /// Queues a change, and waits first if the queue is full.
    async fn push(&self, change: DeferredChange) {
        loop {
            let settled = self.settled.notified();
            {
                let mut queue = self.queue.lock();
                if queue.has_capacity(Instant::now()) {
                    if queue.push(change, Instant::now()) {
                        self.flush_requested.notify_one();
                    }
                    self.queued.notify_one();
                    return;
                }
            }
            settled.await;
        }
    }

    /// Waits until the change with this number and all earlier ones are settled.
    async fn wait_for(&self, number: u64) {
        loop {
            let settled = self.settled.notified();
            if self.queue.lock().is_settled(number) {
                return;
            }
            self.flush_requested.notify_one();
            settled.await;
        }
    }

    async fn wait_for_key(&self, key: &Key) {
        let last = self.queue.lock().last_change(key);
        self.wait_for(last.unwrap_or(0)).await;
    }

    async fn wait_for_all(&self) {
        let last = self.queue.lock().last();
        self.wait_for(last).await;
    }

    /// Waits until [`Queue::invalidations`] differs from `known`, and returns it.
    async fn wait_for_invalidation(&self, known: u64) -> u64 {
        loop {
            let settled = self.settled.notified();
            let invalidations = self.queue.lock().invalidations();
            if invalidations != known {
                return invalidations;
            }
            settled.await;
        }
    }

    fn shown_entry(&self, key: &Key) -> Option<StampedEntry> {
        self.queue.lock().shown_entry(key)
    }
}

impl<S: NameStore> BlobStore for DeferredNames<S> {
    type Segment = S::Segment;
    type Blob = S::Blob;
    type Watch = DeferringWatch<S>;

    fn known_entry(&self, key: &Key) -> Option<KeyEntry> {
        self.known_stamped_entry(key).map(|stamped| stamped.entry)
    }

    fn known_stamped_entry(&self, key: &Key) -> Option<StampedEntry> {
        self.pending.shown_entry(key).or_else(|| self.store.known_stamped_entry(key))
    }

    async fn entry(&self, key: &Key) -> Result<Option<KeyEntry>, ClientError> {
        Ok(self.stamped_entry(key).await?.map(|stamped| stamped.entry))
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

    async fn open_former(&self, entry: KeyEntry) -> Result<Option<S::Blob>, ClientError> {
        self.store.open_former(entry).await
    }

    fn allows_extent_pages(&self) -> bool {
        self.store.allows_extent_pages()
    }

    async fn is_write_once(&self) -> Result<bool, ClientError> {
        self.store.is_write_once().await
    }

    async fn check_rights(&self, key: &Key, rights: &[Right]) -> Result<(), ClientError> {
        self.store.check_rights(key, rights).await
    }

    async fn list(&self, start_after: Option<&Key>, limit: u32) -> Result<ListPage, ClientError> {
        Ok(self.list_stamped(start_after, limit).await?.into())
    }

    async fn list_stamped(&self, start_after: Option<&Key>, limit: u32) -> Result<StampedPage, ClientError> {
        self.wait_before_listing().await;
        self.store.list_stamped(start_after, limit).await
    }

    async fn begin(
        &self,
        key: &Key,
        precondition: Precondition,
        layout: Option<Layout>,
    ) -> Result<S::Segment, ClientError> {
        self.store.begin(key, precondition, layout).await
    }

    async fn commit(&self, commit: BlobCommit, file: FileChange) -> Result<KeyEntry, ClientError> {
        self.commit_anchored(commit, file, None, Anchoring::default()).await
    }

    async fn reserve(&self, key: &Key, anchoring: Anchoring) -> Result<Option<KeyReservation>, ClientError> {
        self.store.reserve(key, anchoring).await
    }

    async fn allows_special_files(&self) -> Result<bool, ClientError> {
        self.store.allows_special_files().await
    }

    async fn discard(&self, sealed: &Segment) {
        self.store.discard(sealed).await;
    }

    async fn delete(&self, key: &Key) -> Result<(), ClientError> {
        self.wait_for_all_changes().await?;
        self.store.delete(key).await
    }

    async fn rename(&self, from: &Key, to: &Key, no_replace: bool) -> Result<(), ClientError> {
        self.rename_into(from, to, no_replace, None).await
    }

    async fn rename_into(
        &self,
        from: &Key,
        to: &Key,
        no_replace: bool,
        parent_file: Option<u64>,
    ) -> Result<(), ClientError> {
        self.wait_for_all_changes().await?;
        self.store.rename_into(from, to, no_replace, parent_file).await?;
        self.pending.queue.lock().failures.rename(from, to);
        Ok(())
    }

    async fn set_attributes(
        &self,
        key: &Key,
        entry: &KeyEntry,
        attributes: Attributes,
    ) -> Result<KeyEntry, ClientError> {
        let current = self.known_stamped_entry(key).filter(|known| known.entry == *entry).unwrap_or((*entry).into());
        Ok(self.set_attributes_stamped(key, &current, attributes).await?.entry)
    }

    async fn set_attributes_stamped(
        &self,
        key: &Key,
        current: &StampedEntry,
        attributes: Attributes,
    ) -> Result<StampedEntry, ClientError> {
        self.set_masked_attributes(key, current, attributes, AttributeMask::ALL).await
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
        self.pending.push(DeferredChange { key: key.clone(), result: new, mask }).await;
        Ok(new)
    }

    async fn allows_links_and_user_attributes(&self) -> Result<bool, ClientError> {
        self.store.allows_links_and_user_attributes().await
    }

    async fn user_attributes(&self, key: &Key) -> Result<Option<(StampedEntry, UserAttributes)>, ClientError> {
        // Deferred attribute changes do not affect extended attributes.
        self.store.user_attributes(key).await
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

    async fn commit_with_user_attributes(
        &self,
        commit: BlobCommit,
        file: FileChange,
        user_attributes: &UserAttributes,
    ) -> Result<KeyEntry, ClientError> {
        self.commit_anchored(commit, file, Some(&user_attributes.clone().into()), Anchoring::default()).await
    }

    async fn root_user_attributes(&self) -> Result<UserAttributes, ClientError> {
        self.store.root_user_attributes().await
    }

    async fn set_root_user_attributes(&self, user_attributes: &UserAttributes) -> Result<(), ClientError> {
        self.store.set_root_user_attributes(user_attributes).await
    }

    async fn sync_names(&self) -> Result<(), ClientError> {
        self.pending.wait_for_all().await;
        self.pending.queue.lock().failures.take_for_directory().map_or(Ok(()), Err)
    }

    async fn settle_names(&self) {
        self.pending.wait_for_all().await;
    }

    fn shared_locks(&self) -> Option<SharedLocks> {
        self.store.shared_locks()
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

    async fn capacity(&self) -> Result<Capacity, ClientError> {
        self.store.capacity().await
    }

    async fn quotas(&self) -> Result<Vec<wire::Quota>, ClientError> {
        self.store.quotas().await
    }

    fn limits_generation(&self, key: &Key) -> Option<u64> {
        self.store.limits_generation(key)
    }

    async fn limits_of(&self, key: &Key, anchor: Option<Anchor>) -> Result<wire::GetQuotasResponse, ClientError> {
        self.store.limits_of(key, anchor).await
    }

    fn is_low_on_space(&self) -> bool {
        self.store.is_low_on_space()
    }

    async fn keep_refused(
        &self,
        commit: BlobCommit,
        source: Option<BlobId>,
        anchor: Option<Anchor>,
    ) -> Result<u64, ClientError> {
        self.store.keep_refused(commit, source, anchor).await
    }

    fn report_lost_write(&self, key: &Key, cause: String) {
        self.store.report_lost_write(key, cause);
    }

    async fn directory(&self) -> Result<DirectoryAttributes, ClientError> {
        self.store.directory().await
    }

    async fn set_directory(&self, attributes: DirectoryAttributes) -> Result<(), ClientError> {
        self.store.set_directory(attributes).await
    }

    fn watch(&self) -> DeferringWatch<S> {
        DeferringWatch::new(Arc::clone(&self.store), Arc::clone(&self.pending))
    }

    fn made_change(&self, index: u64) -> bool {
        self.store.made_change(index)
    }

    fn activity(&self) -> Option<Arc<dyn StoreActivity>> {
        self.store.activity()
    }

    async fn follow_key(&self, key: &Key, anchor: Anchor) -> Result<Option<FollowedKey>, ClientError> {
        self.store.follow_key(key, anchor).await
    }

    async fn open_anchored(&self, key: &Key, anchor: Anchor) -> Result<Option<Self::Blob>, ClientError> {
        self.wait_for_key_changes(key).await?;
        self.store.open_anchored(key, anchor).await
    }

    async fn begin_anchored(
        &self,
        key: &Key,
        anchor: Anchor,
        precondition: Precondition,
        layout: Option<Layout>,
    ) -> Result<Self::Segment, ClientError> {
        self.store.begin_anchored(key, anchor, precondition, layout).await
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

    fn key_limit_bytes(&self) -> usize {
        self.store.key_limit_bytes()
    }

    async fn check_directories(&self) -> Result<(), ClientError> {
        self.store.check_directories().await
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
