//! Supervision of a node's devices: each has a thread that takes it offline when it fails and online when it returns.

mod device_lifecycle;
mod watchdog;

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use cairn_proto::ids::BootId;
use futures_util::future::join_all;
use tokio::runtime::Builder;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, timeout};
use tokio_util::sync::CancellationToken;

use crate::config::Config;
use crate::device_set::DeviceSet;
use crate::disk_sleep::DiskSleep;
use crate::node_directory::{NodeDirectory, StartingDevice};
use crate::node_lock::NodeLock;
use crate::scrub::Scrubbers;
use crate::store::{Compression, MemoryShares, Store, StoreError, WalSyncMode, reserve_background_threads};
use device_lifecycle::DeviceLifecycle;

/// Maximum time that the start waits for the next store once one is open. Later stores come online when they are open.
const LATE_STORE_WAIT: Duration = Duration::from_secs(30);
/// Maximum time that a shutdown waits for an online and for an offline device to close.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(15);
const OFFLINE_CLOSE_TIMEOUT: Duration = Duration::from_secs(2);
/// Maximum time that a shutdown waits for a device to make its unsealed chunks durable. `cairn server` kills a
/// daemon that has not stopped after 15 s.
const SUSPEND_TIMEOUT: Duration = Duration::from_secs(10);

/// The owner of the device threads. Dropping it closes the devices in the background.
pub(crate) struct Supervisor {
    shared: Arc<Shared>,
    /// One channel per device, which closes when the device's thread ends.
    threads: Vec<oneshot::Receiver<()>>,
    first_opens: mpsc::Receiver<Result<(), StoreError>>,
}

/// The state shared by all device threads.
struct Shared {
    devices: Arc<DeviceSet>,
    device_count: usize,
    scrubbers: Arc<Scrubbers>,
    node_lock: Arc<NodeLock>,
    owner: String,
    /// The memory of one device.
    shares: MemoryShares,
    compression: Compression,
    syncing: WalSyncMode,
    sleep: Option<DiskSleep>,
    node_started: OnceLock<Instant>,
    stop: CancellationToken,
}

impl Supervisor {
    /// Starts to open all stores concurrently.
    pub(crate) fn start(
        config: &Config,
        syncing: WalSyncMode,
        sleep: Option<DiskSleep>,
        directory: &NodeDirectory,
        devices: Vec<StartingDevice>,
        scrubbers: Arc<Scrubbers>,
    ) -> Result<Self, StoreError> {
        reserve_background_threads(devices.len())?;
        let shared = Arc::new(Shared {
            devices: Arc::new(DeviceSet::new(devices.iter().map(|device| device.name.clone()))),
            device_count: devices.len(),
            scrubbers,
            node_lock: directory.lock(),
            owner: format!("{} {}", directory.identity().node, directory.identity().incarnation),
            shares: MemoryShares::of(config.memory.as_u64()).divided_by(devices.len()),
            compression: config.compression,
            syncing,
            sleep,
            node_started: OnceLock::new(),
            stop: CancellationToken::new(),
        });
        let (first_open, first_opens) = mpsc::channel(devices.len());
        let mut supervisor = Self { shared, threads: Vec::new(), first_opens };
        for (index, StartingDevice { name, registered, locked }) in devices.into_iter().enumerate() {
            let (shared, first_open) = (Arc::clone(&supervisor.shared), Some(first_open.clone()));
            let lifecycle =
                DeviceLifecycle { shared, index, name, registered, first_open, logged_cause: String::new() };
            let (running, ended) = oneshot::channel();
            let run = move || {
                let timers = Builder::new_current_thread().enable_time().build();
                let timers = timers.expect("a runtime without threads and I/O needs no system resources");
                lifecycle.run(&timers, locked.map_err(|error| error.to_string()));
                drop(running);
            };
            let thread = std::thread::Builder::new().name("device-watch".to_owned());
            thread.spawn(run).map_err(|error| thread_failure(&error))?;
            supervisor.threads.push(ended);
        }
        Ok(supervisor)
    }

    pub(crate) fn devices(&self) -> &Arc<DeviceSet> {
        &self.shared.devices
    }

    /// Waits until the node can serve. Fails if no store can be opened, or if a database belongs to another node.
    pub(crate) async fn wait_for_stores(&mut self) -> Result<(), StoreError> {
        let (mut has_store, mut failure) = (false, None);
        loop {
            match timeout(LATE_STORE_WAIT, self.first_opens.recv()).await {
                Ok(Some(Ok(()))) => has_store = true,
                Ok(Some(Err(error @ StoreError::ForeignDatabase { .. }))) => return Err(error),
                Ok(Some(Err(error))) => failure = Some(error),
                Err(_) if !has_store => tracing::info!("still opening the stores"),
                Ok(None) | Err(_) => break,
            }
        }
        self.shared.node_started.get_or_init(Instant::now);
        failure.filter(|_| !has_store).map_or(Ok(()), Err)
    }

    /// Keeps the unsealed chunks for the next start. The node must have stopped serving.
    pub(crate) async fn suspend_writes(&self, boot: BootId) {
        let mut devices = self.shared.devices.online();
        devices.retain(|device| device.in_memory(Store::open_segments) > 0);
        let suspensions = devices.into_iter().map(|device| async move {
            let suspension = device.run(|store| async move { store.suspend(boot).await });
            let cause = match timeout(SUSPEND_TIMEOUT, suspension).await {
                Ok(Ok(())) => return,
                Ok(Err(error)) => error.to_string(),
                Err(error) => error.to_string(),
            };
            tracing::warn!(device = device.name, cause, "cannot keep the unsealed chunks for the next start");
        });
        join_all(suspensions).await;
    }

    /// Closes all devices, except those that hang, and unlocks the node directory.
    pub(crate) async fn stop(mut self) {
        let close_timeout = CLOSE_TIMEOUT + self.shared.sleep.as_ref().map_or(Duration::ZERO, |_| DiskSleep::WAKE_TIME);
        let closing = self.threads.drain(..).enumerate().map(|(index, ended)| {
            timeout(if self.shared.devices.is_online(index) { close_timeout } else { OFFLINE_CLOSE_TIMEOUT }, ended)
        });
        let closing: Vec<_> = closing.collect();
        self.shared.stop.cancel();
        if join_all(closing).await.iter().any(Result::is_err) {
            tracing::warn!("stopping without closing a device that does not respond");
            // The lock on the node directory is the only lock of the implicit device.
            if self.shared.device_count == 1 {
                return;
            }
        }
        self.shared.node_lock.release();
    }
}

impl Drop for Supervisor {
    fn drop(&mut self) {
        self.shared.stop.cancel();
    }
}

fn thread_failure(error: &std::io::Error) -> StoreError {
    StoreError::WriteFailed { why: format!("cannot start the threads of a device: {error}") }
}
