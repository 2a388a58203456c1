//! The thread that opens one device, watches it, closes it after a failure and opens it again.

use std::num::NonZeroUsize;
use std::sync::Arc;
use std::time::Duration;

use cairn_proto::Backoff;
use cairn_proto::wire::Encryption;
use tokio::runtime::{Builder, Runtime};
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep, sleep_until};

use super::{Shared, watchdog};
use crate::device_set::{DeviceThreads, OnlineDevice};
use crate::devices::{Device, Probe, RegisteredDevice};
use crate::disk_sleep::DiskSleep;
use crate::fatal::FatalSignal;
use crate::store::{Store, StoreError, StoreOptions};

/// Minimum time that a device stays offline (ten heartbeat intervals), so that the elected master notices the change.
const MIN_OFFLINE: Duration = Duration::from_secs(5);
/// Maximum delay before a store is opened again. The delay doubles with each failure in quick succession.
const MAX_REOPEN_DELAY: Duration = Duration::from_mins(1);
/// Interval between checks whether an offline device has returned.
const RETURN_POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Time without cells after which an open segment may lose its staging table and its memory for held cells.
const IDLE_AFTER: Duration = Duration::from_secs(1);
/// Time after the start for which a resumed chunk waits for its writer, which may have restored it on another node.
const CLAIM_PERIOD: Duration = Duration::from_hours(1);
/// The devices get one thread for asynchronous operations per this many cores, and each at least one. A spare thread is
/// woken by every operation.
const CORES_PER_WORKER: usize = 2;
/// Number of a device's blocking threads beyond those for read streams, staging tables and rebuilds.
const SPARE_BLOCKING_THREADS: usize = 16;

pub(super) struct DeviceLifecycle {
    pub(super) shared: Arc<Shared>,
    pub(super) index: usize,
    pub(super) name: String,
    /// `None` for the implicit device, which is the node's only device and is never reopened.
    pub(super) registered: Option<RegisteredDevice>,
    /// Receives the result of the first attempt to open the store.
    pub(super) first_open: Option<mpsc::Sender<Result<(), StoreError>>>,
    pub(super) logged_cause: String,
}

/// The resources of an open device.
struct OpenDevice {
    store: Arc<Store>,
    handle: Arc<OnlineDevice>,
    probe: Arc<Probe>,
    fatal: FatalSignal,
    runtime: Runtime,
}

impl DeviceLifecycle {
    /// Runs until the node stops. `first` is the locked device or its fault at startup. Blocks on the disk only while
    /// the device is offline, so a disk that hangs is never opened twice.
    pub(super) fn run(mut self, timers: &Runtime, first: Result<Device, String>) {
        let (mut locked, mut backoff) = (first, Backoff::new(MIN_OFFLINE, MAX_REOPEN_DELAY));
        loop {
            let delay = match locked {
                Ok(device) => {
                    let started = Instant::now();
                    self.use_until_failure(timers, &device);
                    if started.elapsed() > MAX_REOPEN_DELAY {
                        backoff.reset();
                    }
                    backoff.next_delay()
                }
                Err(cause) => {
                    self.set_offline(cause);
                    RETURN_POLL_INTERVAL
                }
            };
            self.first_open = None;
            let waited = timers.block_on(self.shared.stop.run_until_cancelled(async { sleep(delay).await }));
            let Some(registered) = waited.and(self.registered.as_ref()) else { return };
            locked = self.lock_again(registered);
        }
    }

    fn lock_again(&self, registered: &RegisteredDevice) -> Result<Device, String> {
        let device = registered.open().map_err(|error| error.to_string())?;
        let probe = device.probe().map_err(|error| error.to_string())?;
        probe.check().map_err(|error| error.to_string())?;
        self.shared.node_lock.reacquire(self.index).map_err(|error| error.to_string())?;
        Ok(device)
    }

    fn use_until_failure(&mut self, timers: &Runtime, device: &Device) {
        let probe = match device.probe() {
            Ok(probe) => probe,
            Err(error) => return self.fail_to_open(StoreError::ReadFailed { why: error.to_string() }),
        };
        let file_system = probe.file_system();
        match self.open(device, probe) {
            Ok(open) => {
                timers.block_on(self.serve(&open));
                drop(open.runtime);
                open.store.close();
            }
            Err(error) => self.fail_to_open(error),
        }
        if self.registered.is_some() {
            self.shared.node_lock.release_if_on(file_system, self.index);
        }
    }

    fn open(&self, device: &Device, probe: Probe) -> Result<OpenDevice, StoreError> {
        let Shared { owner, shares, compression, syncing, device_count, .. } = &*self.shared;
        let options = StoreOptions {
            database: device.database(),
            staging: device.staging(),
            owner: owner.clone(),
            limit_bytes: device.limit_bytes(),
            shares: *shares,
            table_threshold_bytes: None,
            compression: *compression,
            syncing: *syncing,
        };
        let (fatal, probe) = (FatalSignal::new(), Arc::new(probe));
        let store = Arc::new(Store::open(&options, fatal.clone())?);
        let cores = std::thread::available_parallelism().map_or(1, NonZeroUsize::get);
        let runtime = Builder::new_multi_thread()
            .thread_name("device-io")
            .worker_threads((cores / CORES_PER_WORKER / device_count).max(1))
            .max_blocking_threads(shares.read_streams + shares.staging_files + shares.rebuilds + SPARE_BLOCKING_THREADS)
            .enable_time()
            .build()
            .map_err(|error| super::thread_failure(&error))?;
        let threads =
            DeviceThreads { runtime: runtime.handle().clone(), probe: Arc::downgrade(&probe), fatal: fatal.clone() };
        // A disk that hangs must leave read streams for the others.
        let read_streams = if *device_count > 1 { shares.read_streams * 3 / 4 } else { shares.read_streams };
        let mut handle = OnlineDevice::new(&self.name, &store, Some(threads), read_streams);
        handle.encryption = Encryption::weakest([&*options.database, &*options.staging].map(Encryption::of_directory));
        match cairn_disk::file_system_id(&options.database) {
            Ok(id) => handle.file_system = id,
            Err(error) => tracing::info!(%error, "cannot identify the file system; it counts as a separate disk"),
        }
        handle.measure_space(&store)?;
        handle.set_may_sleep(self.shared.sleep.as_ref().is_some_and(DiskSleep::applies));
        Ok(OpenDevice { store, handle: Arc::new(handle), probe, fatal, runtime })
    }

    /// Keeps the device online until it fails or the node stops.
    async fn serve(&mut self, OpenDevice { store, handle, probe, fatal, runtime }: &OpenDevice) {
        let shared = Arc::clone(&self.shared);
        if let Some(started) = shared.node_started.get() {
            if shared.stop.run_until_cancelled(sleep_until(*started + MIN_OFFLINE)).await.is_none() {
                return;
            }
            // The device has missed revocations, and its writers may have begun their chunks again on another device.
            drop_unclaimed_chunks(Arc::clone(store), Duration::ZERO).await;
            self.logged_cause.clear();
            tracing::info!(device = self.name, "a device is online again");
        }
        let scrubber = runtime.spawn(shared.scrubbers.add(&self.name, Arc::clone(store), handle.offline.clone()));
        runtime.spawn(release_idle_segments(Arc::clone(store), handle.activity.subscribe()));
        runtime.spawn(drop_unclaimed_chunks(Arc::clone(store), CLAIM_PERIOD));
        shared.devices.set_online(self.index, Arc::clone(handle));
        self.report_first_open(Ok(()));
        let failure = tokio::select! {
            biased;
            cause = fatal.raised() => Some(cause),
            () = shared.stop.cancelled() => None,
            cause = watchdog::watch(handle, probe, shared.sleep.as_ref()) => Some(cause),
            Err(error) = shared.devices.copy_system_records(handle) => Some(error.to_string()),
        };
        if let Some(cause) = failure {
            fatal.raise(cause.clone());
            self.set_offline(cause);
        } else {
            if let Err(error) = shared.devices.write_deferred_records(handle).await {
                tracing::warn!(device = self.name, %error, "cannot store the latest state of the masters");
            }
            shared.devices.set_offline(self.index, "the node is stopping".to_owned());
        }
        shared.scrubbers.remove(&self.name);
        if let Err(error) = scrubber.await {
            tracing::error!(%error, "the scrubber task failed");
        }
    }

    fn fail_to_open(&mut self, error: StoreError) {
        self.set_offline(error.to_string());
        self.report_first_open(Err(error));
    }

    fn report_first_open(&mut self, outcome: Result<(), StoreError>) {
        if let Some(first_open) = self.first_open.take() {
            // The node may have started without this device.
            let _ = first_open.try_send(outcome);
        }
    }

    fn set_offline(&mut self, cause: String) {
        if cause != self.logged_cause {
            tracing::error!(device = self.name, cause, "a device is offline");
            self.logged_cause.clone_from(&cause);
        }
        self.shared.devices.set_offline(self.index, cause);
    }
}

async fn drop_unclaimed_chunks(store: Arc<Store>, delay: Duration) {
    sleep(delay).await;
    if let Err(error) = store.drop_unclaimed().await {
        tracing::warn!(%error, "cannot discard the unsealed chunks of the previous run");
    }
}

async fn release_idle_segments(store: Arc<Store>, mut activity: watch::Receiver<usize>) {
    // Each pause follows the first operation, so that the others do not wake this task's thread.
    while store.open_segments() > 0 || activity.changed().await.is_ok() {
        sleep(IDLE_AFTER).await;
        activity.mark_unchanged();
        store.release_idle(IDLE_AFTER).await;
    }
}
