use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use cairn_proto::{Erased, wire};
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::Semaphore;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

use super::MAX_CAUSE_BYTES;
use super::activity::Activity;
use crate::devices::Probe;
use crate::fatal::FatalSignal;
use crate::store::{Store, StoreError, Usage, WriteThread};

/// Time after a sync for which a disk is certainly awake. No disk spins down sooner.
const AWAKE_PERIOD: Duration = Duration::from_secs(5);

/// The result of a store operation. Its type is erased, so that all operations share their task code.
type Outcome = Result<Erased, StoreError>;

/// The threads that do all disk I/O of one device, so that a disk that hangs blocks no other thread.
pub(crate) struct DeviceThreads {
    pub(crate) runtime: Handle,
    pub(crate) probe: Weak<Probe>,
    pub(crate) fatal: FatalSignal,
}

impl DeviceThreads {
    fn spawn(&self, thread: WriteThread, work: BoxFuture<'static, Outcome>) -> JoinHandle<Outcome> {
        match thread {
            WriteThread::Writer => self.runtime.spawn(work),
            WriteThread::Caller => self.runtime.spawn_blocking(move || Handle::current().block_on(work)),
        }
    }
}

/// A handle to the store of a device, valid until the device goes offline. It does not keep the store open.
pub(crate) struct OnlineDevice {
    pub(crate) name: String,
    pub(crate) encryption: wire::Encryption,
    /// The id of the store's file system, or empty if that is unknown.
    pub(crate) file_system: String,
    /// Cancelled once the device has left its `DeviceSet`.
    pub(crate) offline: CancellationToken,
    /// Limits the device's share of the node's read streams.
    pub(crate) reads: Arc<Semaphore>,
    /// Held while a system record is written, so that an older value cannot overtake a newer one.
    pub(crate) system_record_lock: tokio::sync::Mutex<()>,
    /// The system records whose current values were not written, because the disk may be asleep.
    pub(super) deferred_records: Mutex<BTreeSet<&'static str>>,
    pub(crate) activity: Activity,
    store: Weak<Store>,
    /// `None` runs operations on the caller's thread.
    threads: Option<DeviceThreads>,
    space: Mutex<MeasuredSpace>,
    is_stalled: AtomicBool,
    may_sleep: AtomicBool,
    is_probe_requested: AtomicBool,
    /// The end of the latest successful probe, or the time at which the store was opened.
    last_probe: Mutex<Instant>,
}

struct MeasuredSpace {
    usage: Usage,
    refusal: Option<String>,
    lacks_inodes: bool,
}

impl OnlineDevice {
    /// Creates a handle that reports no space until `measure_space` is called.
    pub(crate) fn new(name: &str, store: &Arc<Store>, threads: Option<DeviceThreads>, read_streams: usize) -> Self {
        Self {
            name: name.to_owned(),
            encryption: wire::Encryption::Unspecified,
            file_system: String::new(),
            offline: CancellationToken::new(),
            reads: Arc::new(Semaphore::new(read_streams)),
            system_record_lock: tokio::sync::Mutex::default(),
            deferred_records: Mutex::default(),
            activity: Activity::default(),
            store: Arc::downgrade(store),
            threads,
            space: Mutex::new(MeasuredSpace {
                usage: Usage { limit_bytes: 0, used_bytes: 0 },
                refusal: None,
                lacks_inodes: false,
            }),
            is_stalled: AtomicBool::new(false),
            may_sleep: AtomicBool::new(false),
            is_probe_requested: AtomicBool::new(false),
            last_probe: Mutex::new(Instant::now()),
        }
    }

    /// Runs an asynchronous store operation on the device's threads. Fails as soon as the device goes offline.
    pub(crate) async fn run<T: Send + 'static, Work: Future<Output = Result<T, StoreError>> + Send + 'static>(
        self: &Arc<Self>,
        work: impl FnOnce(Arc<Store>) -> Work,
    ) -> Result<T, StoreError> {
        self.run_for(WriteThread::Writer, work).await
    }

    /// Returns the thread for the write of an operation that is about to start. Concurrent writes need the writer
    /// thread, so that they share its syncs.
    pub(crate) fn write_thread(&self) -> WriteThread {
        if self.threads.is_some() && self.activity.is_idle() { WriteThread::Caller } else { WriteThread::Writer }
    }

    /// Works like [`Self::run`], for an operation that writes on `thread`. One that blocks gets a thread to itself.
    pub(crate) async fn run_for<T: Send + 'static, Work: Future<Output = Result<T, StoreError>> + Send + 'static>(
        self: &Arc<Self>,
        thread: WriteThread,
        work: impl FnOnce(Arc<Store>) -> Work,
    ) -> Result<T, StoreError> {
        let (device, store) = (Arc::clone(self), self.store()?);
        let (work, operation) = (work(Arc::clone(&store)), self.activity.begin());
        let measured = async move {
            let _operation = operation;
            let outcome = work.await.map(Erased::new);
            device.measure_space(&store).and(outcome)
        }
        .boxed();
        let outcome = match &self.threads {
            Some(threads) => self.finish(threads, threads.spawn(thread, measured)).await,
            None => measured.await,
        };
        outcome.map(Erased::restore)
    }

    /// Runs a blocking store operation on the device's threads. Fails as soon as the device goes offline.
    pub(crate) async fn run_blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Store) -> Result<T, StoreError> + Send + 'static,
    ) -> Result<T, StoreError> {
        let store = self.store()?;
        let Some(threads) = &self.threads else { return work(&store) };
        let operation = self.activity.begin();
        let work: Box<dyn FnOnce() -> Outcome + Send> = Box::new(move || {
            let _operation = operation;
            work(&store).map(Erased::new)
        });
        self.finish(threads, threads.runtime.spawn_blocking(work)).await.map(Erased::restore)
    }

    /// Calls a store method that never waits for the disk. Returns the default if the store is closed.
    pub(crate) fn in_memory<T: Default>(&self, call: impl FnOnce(&Store) -> T) -> T {
        self.store.upgrade().map_or_default(|store| call(&store))
    }

    /// Updates the results of `usage` and `refuses_writes`. Blocks on disk I/O.
    pub(crate) fn measure_space(&self, store: &Store) -> Result<(), StoreError> {
        let measured = MeasuredSpace {
            usage: store.usage()?,
            refusal: store.refuses_writes(),
            lacks_inodes: store.lacks_inodes(),
        };
        *self.space.lock() = measured;
        Ok(())
    }

    pub(crate) fn usage(&self) -> wire::Device {
        let MeasuredSpace { usage: Usage { limit_bytes, used_bytes }, lacks_inodes, .. } = *self.space.lock();
        let reserved_bytes = self.in_memory(Store::reserved_bytes);
        let mut write_error = self.in_memory(Store::write_error).unwrap_or_default();
        write_error.truncate(write_error.floor_char_boundary(MAX_CAUSE_BYTES));
        let (name, file_system) = (self.name.clone(), self.file_system.clone());
        wire::Device { name, limit_bytes, used_bytes, reserved_bytes, lacks_inodes, write_error, file_system }
    }

    pub(crate) fn refuses_writes(&self) -> Option<String> {
        self.space.lock().refusal.clone()
    }

    pub(crate) fn is_offline(&self) -> bool {
        self.offline.is_cancelled()
    }

    /// Returns true if the disk is late, but not yet considered hung.
    pub(crate) fn is_stalled(&self) -> bool {
        self.is_stalled.load(Ordering::Relaxed)
    }

    pub(crate) fn set_stalled(&self, is_stalled: bool) {
        self.is_stalled.store(is_stalled, Ordering::Relaxed);
    }

    /// Returns true if the disk is left alone while it is idle. Any I/O may then have to wait until it has woken.
    pub(crate) fn may_sleep(&self) -> bool {
        self.may_sleep.load(Ordering::Relaxed)
    }

    pub(crate) fn set_may_sleep(&self, may_sleep: bool) {
        self.may_sleep.store(may_sleep, Ordering::Relaxed);
    }

    /// Returns true if I/O now would wake no disk.
    pub(crate) fn is_awake(&self) -> bool {
        !self.may_sleep() || self.probe_age() < AWAKE_PERIOD
    }

    /// Has the watchdog's next round probe the disk, even if that wakes it.
    pub(crate) fn request_probe(&self) {
        self.is_probe_requested.store(true, Ordering::Relaxed);
    }

    pub(crate) fn take_probe_request(&self) -> bool {
        self.is_probe_requested.swap(false, Ordering::Relaxed)
    }

    pub(crate) fn record_probe(&self) {
        *self.last_probe.lock() = Instant::now();
    }

    /// Returns the time since the disk last proved to work, by a probe or by a sync of the store.
    pub(crate) fn probe_age(&self) -> Duration {
        let last_probe = *self.last_probe.lock();
        self.in_memory(Store::last_sync).map_or(last_probe, |sync| sync.max(last_probe)).elapsed()
    }

    fn store(&self) -> Result<Arc<Store>, StoreError> {
        self.store.upgrade().filter(|_| !self.is_offline()).ok_or_else(|| self.offline_error())
    }

    /// Waits for a task. After a fatal error, discards its result and returns only when the device is offline, so that
    /// nothing is acknowledged and the caller's retry goes to another device.
    async fn finish(&self, threads: &DeviceThreads, task: JoinHandle<Outcome>) -> Outcome {
        let task_failure = |error| StoreError::WriteFailed { why: format!("a store task failed: {error}") };
        let checked = async {
            let outcome = task.await.map_err(task_failure)?;
            if matches!(outcome, Err(StoreError::WriteFailed { .. } | StoreError::ReadFailed { .. }))
                && let Some(probe) = threads.probe.upgrade()
                && let Err(error) = threads.runtime.spawn_blocking(move || probe.check()).await.map_err(task_failure)?
            {
                threads.fatal.raise(error.to_string());
            }
            outcome
        };
        if let Some(outcome) = self.offline.run_until_cancelled(checked).await
            && threads.fatal.cause().is_none()
        {
            return outcome;
        }
        self.offline.cancelled().await;
        Err(self.offline_error())
    }

    fn offline_error(&self) -> StoreError {
        let cause = self.threads.as_ref().and_then(|threads| threads.fatal.cause());
        let cause = cause.as_deref().unwrap_or("the node is stopping");
        StoreError::WriteFailed { why: format!("device {} is offline: {cause}", self.name) }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::{Arc, Weak, mpsc};

    use tokio::runtime::Builder;
    use tokio::sync::oneshot;

    use super::{DeviceThreads, FatalSignal, OnlineDevice, WriteThread};
    use crate::fixtures::open;

    #[test]
    fn direct_write_that_waits_for_the_disk_blocks_no_other_operation() {
        let dir = tempfile::tempdir().unwrap();
        let store = Arc::new(open(dir.path()));
        let runtime = Builder::new_multi_thread().worker_threads(1).build().unwrap();
        let threads =
            DeviceThreads { runtime: runtime.handle().clone(), probe: Weak::new(), fatal: FatalSignal::new() };
        let device = Arc::new(OnlineDevice::new("disk", &store, Some(threads), 0));
        let ((begin, started), (sync, disk)) = (oneshot::channel(), mpsc::channel());
        assert_eq!(device.write_thread(), WriteThread::Caller);
        let slow = device.run_for(WriteThread::Caller, |_| async move {
            begin.send(()).unwrap();
            disk.recv().unwrap();
            Ok(())
        });
        let other = async {
            started.await.unwrap();
            assert_eq!(device.write_thread(), WriteThread::Writer);
            device.run(|_| async { Ok(()) }).await.unwrap();
            sync.send(()).unwrap();
        };
        runtime.block_on(futures_util::future::join(slow, other)).0.unwrap();
        assert_eq!(device.write_thread(), WriteThread::Caller);
    }
}
