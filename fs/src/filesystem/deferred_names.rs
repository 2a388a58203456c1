//! Changes of names that are answered at once and made in the store soon after, many by one command.

mod queue;
mod sender;
#[cfg(test)]
mod tests;
mod watch;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use cairn_codec::Layout;
use cairn_proto::records::{Attributes, Key, KeyEntry, Segment};
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::{Instant, timeout};
use tokio_util::task::AbortOnDropHandle;

use super::DirectoryAttributes;
use super::blob_store::{BlobStore, Capacity, NameStore, OpenBlob};
use crate::client::{BlobCommit, ClientError, FileChange, ListPage, NameChange, NameChangeKind, Precondition};
use queue::{PATIENCE, Queue, Shown};
use sender::BatchInFlight;
use watch::DeferringWatch;

/// A store in which deletions, renames and new attributes need not be waited for.
///
/// They are carried out in the order in which they were asked for. Whoever asks for a key that one of them touches sees it
/// done, or waits until it is; whoever commits something or asks for it waits for all that was asked for before.
pub struct DeferredNames<S: NameStore> {
    store: Arc<S>,
    pending: Arc<Pending>,
    _sender: AbortOnDropHandle<()>,
}

/// What was answered and is not made yet.
struct Pending {
    queue: Mutex<Queue>,
    /// Something was queued.
    queued: Notify,
    /// Somebody waits for what is queued.
    wanted: Notify,
    /// Some of it was made, or given up.
    settled: Notify,
    /// Changes made elsewhere are told, so that the kernel knows which names there are.
    is_told: AtomicBool,
}

impl<S: NameStore> DeferredNames<S> {
    /// Over `store`. Must be called within a runtime.
    pub fn new(store: S) -> Self {
        let (store, pending) = (Arc::new(store), Arc::new(Pending::new()));
        let sender = tokio::spawn(sender::send(Arc::clone(&store), Arc::clone(&pending)));
        Self { store, pending, _sender: AbortOnDropHandle::new(sender) }
    }

    /// Whether changes of these keys may be answered before they are made: they will be allowed, and the kernel is told in
    /// time what others do.
    async fn may_defer(&self, keys: &[&Key]) -> bool {
        self.pending.is_told.load(Ordering::Relaxed) && self.store.owns(keys).await
    }

    /// Queues a change of the file that is known, so that it never meets another one that takes its name later; `shown`: what
    /// its key, or the new one of two, points at then.
    async fn push(&self, kind: NameChangeKind, known: KeyEntry, shown: Option<KeyEntry>) {
        // New attributes are for whatever is written to the file. Its name goes with what it had when that was asked for.
        let serial = if matches!(kind, NameChangeKind::Attributes(..)) { 0 } else { known.serial };
        self.pending.push(NameChange { kind, file: known.file, serial }, shown).await;
    }

    /// What `key` points at: whoever changes its name is answered before others could say that it changed.
    async fn existing(&self, key: &Key) -> Result<KeyEntry, ClientError> {
        match self.known_entry(key) {
            Some(known) => Ok(known),
            None => self.entry(key).await?.ok_or_else(|| missing(key)),
        }
    }

    /// Commits, and makes the changes by the same command.
    async fn commit_with(
        &self,
        taken: BatchInFlight<'_>,
        commit: BlobCommit,
        file: FileChange,
    ) -> Result<KeyEntry, ClientError> {
        match self.store.commit_after(taken.changes(), commit, file).await {
            Ok((committed, answers)) => {
                taken.finish(self.store.as_ref(), answers).await;
                Ok(committed)
            }
            Err(error) => {
                if error.is_no_answer() {
                    taken.may_be_made();
                }
                Err(error)
            }
        }
    }

    /// Returns once no change of `key` is queued.
    async fn settle(&self, key: &Key) {
        let last = self.pending.queue.lock().last_change(key);
        if let Some(last) = last {
            self.pending.wait_for(last).await;
        }
    }
}

impl Pending {
    fn new() -> Self {
        let (queued, wanted, settled) = (Notify::new(), Notify::new(), Notify::new());
        Self { queue: Mutex::default(), queued, wanted, settled, is_told: AtomicBool::new(false) }
    }

    /// Queues a change once there is room. While masters are late, that is once they have answered.
    async fn push(&self, change: NameChange, shown: Option<KeyEntry>) {
        loop {
            let settled = self.settled.notified();
            {
                let mut queue = self.queue.lock();
                if queue.takes_more(Instant::now()) {
                    if queue.push(change, shown, Instant::now()) {
                        self.wanted.notify_one();
                    }
                    self.queued.notify_one();
                    return;
                }
            }
            settled.await;
        }
    }

    /// Returns once the change with this number, and all before it, are made or given up.
    async fn wait_for(&self, number: u64) {
        loop {
            let settled = self.settled.notified();
            if self.queue.lock().is_settled(number) {
                return;
            }
            self.wanted.notify_one();
            settled.await;
        }
    }

    /// Has all that is queued made at once; the future ends when it is, or was given up.
    fn wait_for_all(&self) -> impl Future<Output = ()> {
        let (last, is_settled) = {
            let queue = self.queue.lock();
            (queue.last(), queue.is_settled(queue.last()))
        };
        if !is_settled {
            self.wanted.notify_one();
        }
        self.wait_for(last)
    }

    /// Returns how many changes were given up so far, once it is another number than `known`.
    async fn failures_beyond(&self, known: u64) -> u64 {
        loop {
            let settled = self.settled.notified();
            let failures = self.queue.lock().failures();
            if failures != known {
                return failures;
            }
            settled.await;
        }
    }

    fn shown(&self, key: &Key) -> Option<Shown> {
        self.queue.lock().shown(key)
    }
}

fn missing(key: &Key) -> ClientError {
    ClientError::KeyNotFound { key: key.to_string() }
}

impl<S: NameStore> BlobStore for DeferredNames<S> {
    type Segment = S::Segment;
    type Blob = S::Blob;
    type Watch = DeferringWatch<S>;

    fn known_entry(&self, key: &Key) -> Option<KeyEntry> {
        match self.pending.shown(key) {
            Some(Shown::Entry(entry)) => Some(entry),
            Some(Shown::Removed | Shown::Moved) => None,
            None => self.store.known_entry(key),
        }
    }

    async fn entry(&self, key: &Key) -> Result<Option<KeyEntry>, ClientError> {
        match self.pending.shown(key) {
            Some(Shown::Entry(entry)) => return Ok(Some(entry)),
            Some(Shown::Removed) => return Ok(None),
            Some(Shown::Moved) => self.settle(key).await,
            None => {}
        }
        self.store.entry(key).await
    }

    async fn open(&self, key: &Key) -> Result<Option<S::Blob>, ClientError> {
        match self.pending.shown(key) {
            Some(Shown::Removed) => return Ok(None),
            // New attributes alone are not waited for: rsync opens each file between setting its times and its mode.
            Some(Shown::Entry(shown)) => {
                let blob = self.store.open(key).await?.map(|blob| S::with_attributes(blob, shown.attributes));
                if blob.as_ref().is_some_and(|blob| blob.entry() == shown) {
                    return Ok(blob);
                }
            }
            Some(Shown::Moved) | None => {}
        }
        self.settle(key).await;
        self.store.open(key).await
    }

    async fn is_write_once(&self) -> Result<bool, ClientError> {
        self.store.is_write_once().await
    }

    async fn list(&self, start_after: Option<&Key>, limit: u32) -> Result<ListPage, ClientError> {
        if timeout(PATIENCE, self.pending.wait_for_all()).await.is_err() {
            // The store will say what is wrong sooner than they are made.
            tracing::debug!("a listing does not wait for changes of names any more");
            self.pending.queue.lock().doubt();
        }
        self.store.list(start_after, limit).await
    }

    async fn begin(
        &self,
        key: &Key,
        precondition: Precondition,
        layout: Option<Layout>,
    ) -> Result<S::Segment, ClientError> {
        if precondition != Precondition::None {
            self.settle(key).await;
        }
        self.store.begin(key, precondition, layout).await
    }

    async fn commit(&self, commit: BlobCommit, file: FileChange) -> Result<KeyEntry, ClientError> {
        // All that was asked for with this key goes before it: in the same command, or in one that is waited for.
        let taken = BatchInFlight::next(&self.pending).filter(|taken| taken.has_latest(&commit.key));
        if taken.is_none() {
            self.settle(&commit.key).await;
        }
        // Those that others send, at the same time: they are about other keys.
        let before = self.pending.wait_for_all();
        let committed = match taken {
            Some(taken) => self.commit_with(taken, commit, file).await?,
            None => self.store.commit(commit, file).await?,
        };
        before.await;
        Ok(committed)
    }

    async fn discard(&self, sealed: &Segment) {
        self.store.discard(sealed).await;
    }

    async fn delete(&self, key: &Key) -> Result<(), ClientError> {
        if let Some(Shown::Removed) = self.pending.shown(key) {
            return Err(missing(key));
        }
        if !self.may_defer(&[key]).await {
            self.settle(key).await;
            return self.store.delete(key).await;
        }
        self.push(NameChangeKind::Delete(key.clone()), self.existing(key).await?, None).await;
        Ok(())
    }

    async fn rename(&self, from: &Key, to: &Key, no_replace: bool) -> Result<(), ClientError> {
        if let Some(Shown::Removed) = self.pending.shown(from) {
            return Err(missing(from));
        }
        if no_replace || !self.may_defer(&[from, to]).await {
            self.settle(from).await;
            self.settle(to).await;
            return self.store.rename(from, to, no_replace).await;
        }
        let moved = self.existing(from).await?;
        self.push(NameChangeKind::Rename(from.clone(), to.clone()), moved, Some(moved)).await;
        Ok(())
    }

    async fn set_attributes(
        &self,
        key: &Key,
        entry: &KeyEntry,
        attributes: Attributes,
    ) -> Result<KeyEntry, ClientError> {
        match self.pending.shown(key) {
            Some(Shown::Removed) => return Err(missing(key)),
            Some(Shown::Entry(shown)) if shown.blob != entry.blob => {
                return Err(ClientError::KeyChanged { key: key.to_string() });
            }
            _ => {}
        }
        if !self.may_defer(&[key]).await {
            self.settle(key).await;
            return self.store.set_attributes(key, entry, attributes).await;
        }
        let changed = KeyEntry { attributes, ..*entry };
        self.push(NameChangeKind::Attributes(key.clone(), attributes), *entry, Some(changed)).await;
        Ok(changed)
    }

    async fn sync_names(&self) -> Result<(), ClientError> {
        self.pending.wait_for_all().await;
        self.pending.queue.lock().take_failure().map_or(Ok(()), Err)
    }

    async fn capacity(&self) -> Result<Capacity, ClientError> {
        self.store.capacity().await
    }

    async fn directory(&self) -> Result<DirectoryAttributes, ClientError> {
        self.store.directory().await
    }

    async fn set_directory(&self, attributes: DirectoryAttributes) -> Result<(), ClientError> {
        self.store.set_directory(attributes).await
    }

    fn watch(&self) -> DeferringWatch<S> {
        DeferringWatch::new(self.store.watch(), Arc::clone(&self.pending))
    }

    fn made_change(&self, index: u64) -> bool {
        self.store.made_change(index)
    }
}
