//! Attribute changes that are acknowledged immediately and sent to the backend in batches.
//!
//! Each is applied once, in order. Lookups show their result immediately. Commits, renames and deletions are never
//! deferred, and apply after all earlier changes are settled. A deferred deletion would destroy what another mount
//! appends after the caller has seen it succeed.

mod change;
mod failures;
mod queue;
mod sender;
#[cfg(test)]
mod tests;
mod watch;

use std::ops::Deref;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use cairn_client::{
    Anchor, Anchoring, BlobCommit, ClientError, CommitAttributes, DirectoryChange, DirectoryTouch, FileChange,
    FoundName, NamePage, PageDetail, RequestContext, UserAttributeError,
};
use cairn_proto::records::{AttributeMask, Attributes, Key, KeyEntry, StampedEntry, UserAttributeChange};
use tokio::time::{timeout, timeout_at};
use tokio_util::task::AbortOnDropHandle;

use super::blob_store::{Blob, BlobStore};
use crate::filesystem::posix::next_change_time;
use change::{DeferredChange, describe_failure};
use queue::{MAX_QUEUE_AGE, SharedQueue};
use watch::FilteredWatch;

/// The file system's store: a backend, and the attribute changes that are acknowledged but not applied there yet.
///
/// Its methods take precedence over those of the backend, which all other calls reach directly. So a new operation
/// needs a method here only if it must see the queued changes, or apply after them.
pub(crate) struct Store {
    backend: Arc<dyn BlobStore>,
    pending: Arc<SharedQueue>,
    _sender: AbortOnDropHandle<()>,
}

impl Deref for Store {
    type Target = dyn BlobStore;

    fn deref(&self) -> &Self::Target {
        &*self.backend
    }
}

impl Store {
    /// Starts the task that sends the deferred changes. Must be called within a Tokio runtime.
    pub(crate) fn new(backend: Arc<dyn BlobStore>) -> Self {
        let pending = Arc::default();
        let sender = cairn_proto::spawn(sender::send(Arc::clone(&backend), Arc::clone(&pending)));
        Self { backend, pending, _sender: AbortOnDropHandle::new(sender) }
    }

    /// Returns true if the masters are expected to accept a change of `key`.
    async fn may_defer(&self, key: &Key) -> bool {
        self.pending.is_watching.load(Ordering::Relaxed) && self.backend.may_batch(key).await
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
        timeout_at(self.backend.request_deadline(), settled).await.map_err(|_| ClientError::Unavailable {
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

    pub(crate) fn known_stamped_entry(&self, key: &Key) -> Option<StampedEntry> {
        self.pending.shown_entry(key).or_else(|| self.backend.known_stamped_entry(key))
    }

    pub(crate) async fn stamped_entry(&self, key: &Key) -> Result<Option<StampedEntry>, ClientError> {
        match self.pending.shown_entry(key) {
            Some(stamped) => Ok(Some(stamped)),
            None => self.backend.stamped_entry(key).await,
        }
    }

    pub(crate) async fn open(&self, key: &Key) -> Result<Option<Arc<dyn Blob>>, ClientError> {
        // Readers do not wait for new attributes: rsync opens each file between setting its times and its mode.
        if let Some(shown) = self.pending.shown_entry(key) {
            self.pending.queue.lock().expect_more();
            let blob = self.backend.open_showing(key, shown).await?;
            if blob.as_ref().is_some_and(|blob| blob.entry() == shown.entry) {
                return Ok(blob);
            }
            self.wait_for_key_changes(key).await?;
        }
        self.backend.open(key).await
    }

    /// Works like [`Self::open`], without a request if a lease shows the result.
    pub(crate) async fn open_for_reader(&self, key: &Key) -> Result<Option<Arc<dyn Blob>>, ClientError> {
        if self.pending.shown_entry(key).is_none()
            && let Some(blob) = self.backend.open_leased(key).await?
        {
            return Ok(Some(blob));
        }
        self.open(key).await
    }

    pub(crate) async fn open_after(&self, key: &Key, earlier: &dyn Blob) -> Result<Option<Arc<dyn Blob>>, ClientError> {
        if self.pending.shown_entry(key).is_some() {
            self.open(key).await
        } else {
            self.backend.open_after(key, earlier).await
        }
    }

    pub(crate) async fn delete(&self, key: &Key) -> Result<(), ClientError> {
        self.wait_for_all_changes().await?;
        self.backend.delete(key).await
    }

    pub(crate) async fn rename_into(
        &self,
        from: &Key,
        to: &Key,
        no_replace: bool,
        parent_file: Option<u64>,
    ) -> Result<(), ClientError> {
        if let Some(awaited) = self.pending.flush_for_rename(from)
            && self.backend.rename_after((from, to), no_replace, parent_file, &awaited).await?
        {
            // Until their response arrives, the changes would show the file under its former key.
            self.pending.wait_for_key(from).await;
        } else {
            self.wait_for_all_changes().await?;
            self.backend.rename_into(from, to, no_replace, parent_file).await?;
        }
        self.pending.queue.lock().failures.rename(from, to);
        Ok(())
    }

    pub(crate) async fn set_masked_attributes(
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
            return self.backend.set_masked_attributes(key, current, attributes, mask).await;
        }
        let new = StampedEntry {
            entry: KeyEntry { attributes, ..current.entry },
            changed: next_change_time(previous),
            // A write session does not know the flag. Setting it needlessly only costs a request.
            has_user_attributes: current.has_user_attributes
                || self.known_stamped_entry(key).is_none_or(|known| known.has_user_attributes),
            ..*current
        };
        let fence = self.backend.session_fence();
        self.pending
            .push(DeferredChange { key: key.clone(), result: new, mask, fence, origin: RequestContext::origin() })
            .await;
        Ok(new)
    }

    pub(crate) async fn change_user_attributes(
        &self,
        key: &Key,
        file: u64,
        change: &UserAttributeChange,
    ) -> Result<StampedEntry, UserAttributeError> {
        self.wait_for_all_changes().await?;
        self.backend.change_user_attributes(key, file, change).await
    }

    /// Waits until all acknowledged attribute changes are durable. Fails if one of them was lost and that failure has
    /// not been reported yet.
    pub(crate) async fn sync_names(&self) -> Result<(), ClientError> {
        self.pending.wait_for_all().await;
        self.pending.queue.lock().failures.take_for_directory().map_or(Ok(()), Err)
    }

    /// Waits until all acknowledged attribute changes are applied or have failed.
    pub(crate) async fn settle_names(&self) {
        self.pending.wait_for_all().await;
    }

    /// Waits until the acknowledged attribute changes of `key` are durable. Fails once if one of them was lost.
    pub(crate) async fn sync_key(&self, key: &Key) -> Result<(), ClientError> {
        self.pending.wait_for_key(key).await;
        self.pending.queue.lock().failures.take_for_key(key).map_or(Ok(()), Err)
    }

    /// Lists the acknowledged attribute changes that failed, or that are not durable after `wait`.
    pub(crate) async fn lost_changes(&self, wait: Duration) -> Vec<(Key, ClientError)> {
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

    pub(crate) fn watch(&self) -> FilteredWatch {
        FilteredWatch::new(Arc::clone(&self.backend), Arc::clone(&self.pending))
    }

    pub(crate) async fn open_anchored(&self, key: &Key, anchor: Anchor) -> Result<Option<Arc<dyn Blob>>, ClientError> {
        self.wait_for_key_changes(key).await?;
        self.backend.open_anchored(key, anchor).await
    }

    pub(crate) async fn commit_blob(
        &self,
        commit: BlobCommit,
        file: FileChange,
        attributes: Option<&CommitAttributes>,
        anchoring: Anchoring,
    ) -> Result<KeyEntry, ClientError> {
        self.wait_for_all_changes().await?;
        let key = commit.key.clone();
        let committed = self.backend.commit_blob(commit, file, attributes, anchoring).await?;
        // A commit that stores all attributes supersedes an earlier failed attribute change.
        if attributes.is_none_or(|attributes| attributes.merge.is_none()) {
            self.pending.queue.lock().failures.take_for_key(&key);
        }
        Ok(committed)
    }

    pub(crate) async fn find_name(&self, marker: &Key) -> Result<FoundName, ClientError> {
        // Read before the request, because a change may be settled while an older response is in flight.
        let file = marker.as_str().strip_suffix('/').and_then(|file| Key::try_from(file).ok());
        let file = file.and_then(|file| self.pending.shown_entry(&file));
        let deferred = self.pending.shown_entry(marker);
        let mut found = self.backend.find_name(marker).await?;
        found.file = file.or(found.file);
        if let Some((directory, deferred)) = found.directory.as_mut().zip(deferred) {
            directory.marker = Some(deferred);
        }
        Ok(found)
    }

    pub(crate) async fn find_name_with_blob(
        &self,
        marker: &Key,
    ) -> Result<(FoundName, Option<Arc<dyn Blob>>), ClientError> {
        let file = marker.as_str().strip_suffix('/').and_then(|file| Key::try_from(file).ok());
        if file.iter().chain([marker]).any(|key| self.pending.shown_entry(key).is_some()) {
            return Ok((self.find_name(marker).await?, None));
        }
        self.backend.find_name_with_blob(marker).await
    }

    pub(crate) async fn list_names(
        &self,
        directory: Option<&str>,
        start_after: Option<&Key>,
        limit: u32,
        detail: PageDetail,
    ) -> Result<NamePage, ClientError> {
        self.wait_before_listing().await;
        self.backend.list_names(directory, start_after, limit, detail).await
    }

    pub(crate) async fn remove_directory(&self, marker: &Key) -> Result<DirectoryChange, ClientError> {
        self.wait_for_all_changes().await?;
        self.backend.remove_directory(marker).await
    }

    pub(crate) async fn rename_directory(
        &self,
        from: &Key,
        to: &Key,
        no_replace: bool,
        parent_file: Option<u64>,
    ) -> Result<DirectoryChange, ClientError> {
        self.wait_for_all_changes().await?;
        let renamed = self.backend.rename_directory(from, to, no_replace, parent_file).await?;
        if renamed == DirectoryChange::Done {
            self.pending.queue.lock().failures.rename_directory(from, to);
        }
        Ok(renamed)
    }

    pub(crate) async fn touch_directories(&self, touches: &[DirectoryTouch]) -> Result<(), ClientError> {
        self.wait_for_all_changes().await?;
        self.backend.touch_directories(touches).await
    }
}
