//! Mounts a Cairn cluster as a local directory through FUSE.
//!
//! [`Mount::new`] mounts the cluster's blobs as the files of one flat directory and serves them in the background on
//! the current Tokio runtime. [`Mount::unmount`] commits the files that are still being written and reports any lost
//! data. Mounting needs Linux, access to `/dev/fuse`, and either root or `fusermount3`.
//! `fs/docs/reference/semantics.md` specifies the behavior of each system call.
//!
//! ```no_run
//! use std::path::Path;
//!
//! use cairn_client::{Client, ClientOptions};
//! use cairn_mount::fuse::{Mount, MountOptions};
//!
//! # async fn example() -> Result<(), Box<dyn std::error::Error>> {
//! let client = Client::connect(ClientOptions::new(vec!["127.0.0.1:7001".to_owned()], "example mount")).await?;
//! let mount = Mount::new(client.clone(), MountOptions::default(), Path::new("/mnt/cairn")).await?;
//!
//! // This runtime serves the mount, so its threads must not block on the mounted directory.
//! tokio::task::spawn_blocking(|| std::fs::write("/mnt/cairn/hello.txt", "hello")).await??;
//!
//! for file in mount.unmount().await?.lost {
//!     eprintln!("lost {}: {}", file.key, file.error);
//! }
//! client.close().await;
//! # Ok(())
//! # }
//! ```

mod adapter;
mod deadline;
mod description;
mod descriptors;
mod directory_nodes;
mod early_invalidations;
mod error;
mod first_connection;
mod fusermount;
mod kernel_notifier;
mod kernel_timeout;
mod last_requests;
mod lazy_task;
mod metrics;
mod mount_end;
mod mount_point;
mod mount_table;
mod open_files;
mod options;
mod relay;
mod request_runner;
mod session;
#[cfg(test)]
mod tests;

use std::fs::File;
use std::io;
use std::os::fd::OwnedFd;
use std::path::Path;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use fuser::BackgroundSession;
use futures_util::future::BoxFuture;
use tokio::runtime::Handle;
use tokio::select;
use tokio::sync::watch;
use tokio_util::task::AbortOnDropHandle;

use crate::filesystem::{BlobStore, ClientStore, Drained, FileSystem, LostFile, PayloadBuffer};
use adapter::Adapter;
use deadline::Deadline;
use directory_nodes::DirectoryNodes;
use first_connection::FirstConnection;
use kernel_notifier::KernelNotifier;
use kernel_timeout::KernelTimeout;
use lazy_task::PollingPermit;
use mount_end::WaitingCommits;
use mount_point::MountPoint;
use relay::Connections;
use request_runner::RequestRunner;

#[doc(hidden)]
pub use description::read_description;
pub use error::MountError;
#[doc(hidden)]
pub use mount_end::Terminator;
#[doc(hidden)]
pub use mount_point::clear_stale;
#[doc(hidden)]
pub use mount_point::is_disconnected;
#[doc(hidden)]
pub use mount_table::{MountEntry, mount_points, mount_table, mounted_at};
#[doc(hidden)]
pub use open_files::read_open_files;
pub use options::{MountOptions, ShownAttributes};
#[doc(hidden)]
pub use relay::MountRelay;

/// Timeout for the watch of a new mount to connect. The mount also works without the watch, but the kernel then
/// caches names for only one second.
const WATCH_CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
/// Time for which a mount that connects later waits after it is attached, so that it can report a refusal.
const REFUSAL_TIMEOUT: Duration = Duration::from_secs(2);
/// Timeout of [`Mount::unmount`] for programs to close their files.
const UNMOUNT_GRACE_PERIOD: Duration = Duration::from_secs(10);

/// A mounted directory. Dropping it without calling [`Mount::unmount`] also unmounts it, but loses uncommitted data.
pub struct Mount {
    files: Arc<FileSystem>,
    point: MountPoint,
    session: BackgroundSession,
    device: OwnedFd,
    description: Arc<OnceLock<Vec<u8>>>,
    connection: FirstConnection,
    waiting_commits: WaitingCommits,
    ended: watch::Receiver<bool>,
    /// The task that watches the store, invalidates the kernel's caches and stores the open files periodically.
    following: AbortOnDropHandle<()>,
    polling: PollingPermit,
}

/// A mount that has been removed from the directory tree. Files that are already open keep working until this value is
/// dropped.
pub struct Detached {
    files: Arc<FileSystem>,
    is_in_use: bool,
    was_aborted: bool,
    ended: watch::Receiver<bool>,
    _session: BackgroundSession,
    /// The watch task, which keeps running for the files that are still open.
    _following: AbortOnDropHandle<()>,
    _polling: PollingPermit,
}

impl Mount {
    /// Mounts `store` at `path`, and returns when the directory is ready for use. A dead Cairn mount at `path` is
    /// cleared first.
    ///
    /// `store` is a [`Client`](cairn_client::Client), which mounts all keys, or a [`ClientStore`], which mounts the
    /// keys under a prefix.
    pub async fn new(store: impl Into<ClientStore>, options: MountOptions, path: &Path) -> Result<Self, MountError> {
        Self::of_cluster(store.into(), options, path, FirstConnection::default()).await
    }

    /// Works like [`Mount::new`], but attaches the directory first, and succeeds even if no master responds.
    #[doc(hidden)]
    pub async fn connecting_later(store: ClientStore, options: MountOptions, path: &Path) -> Result<Self, MountError> {
        Self::of_cluster(store, options, path, FirstConnection::pending()).await
    }

    /// Returns false until the mount has reached the cluster for the first time.
    #[doc(hidden)]
    pub fn is_connected(&self) -> bool {
        self.connection.is_established()
    }

    /// Returns true if the kernel has ended the mount while it was in use, as `umount -f` does.
    #[doc(hidden)]
    pub fn was_aborted(&self) -> bool {
        mount_end::has_ended(&self.device) && (self.waiting_commits.any() || self.is_there().unwrap_or(false))
    }

    /// Returns a handle that can end this mount by force, also after [`Mount::detach`].
    #[doc(hidden)]
    pub fn terminator(&self) -> Terminator {
        Terminator { files: self.files.clone(), abort_switch: self.abort_switch().ok() }
    }

    /// Returns the canonical path of the mount point.
    pub fn path(&self) -> &Path {
        self.point.path()
    }

    /// Returns true if this mount is still attached at its path. Another process may have detached it.
    pub fn is_there(&self) -> io::Result<bool> {
        self.point.is_there()
    }

    /// Returns a future that completes when the kernel ends the mount, for example after an external `umount`.
    pub fn ended(&self) -> impl Future<Output = ()> + Send + 'static {
        wait_for_end(self.ended.clone())
    }

    /// Returns the files whose last writes could not be committed when they were closed.
    pub fn lost_files(&self) -> Vec<LostFile> {
        self.files.lost_files()
    }

    /// Unmounts the directory, stores the files that are still open as [`Detached::drain`] does, and reports the result.
    ///
    /// A directory that is in use is detached, so it disappears immediately. Programs then have ten seconds to close
    /// their files, which stop working when this process exits.
    pub async fn unmount(self) -> Result<Drained, MountError> {
        let detached = self.detach().await?;
        if tokio::time::timeout(UNMOUNT_GRACE_PERIOD, detached.unused()).await.is_err() {
            tracing::warn!("timed out waiting for programs to close their files in the detached directory");
        }
        Ok(detached.drain().await)
    }

    /// Opens the connection's `abort` file in `/sys/fs/fuse/connections`. Writing to it makes the kernel end the
    /// connection and fail all pending requests.
    pub fn abort_switch(&self) -> io::Result<File> {
        self.point.abort_switch()
    }

    /// Publishes the bytes that [`read_description`] returns. Returns false if they are too long or not the first.
    #[doc(hidden)]
    pub fn describe(&self, bytes: Vec<u8>) -> bool {
        bytes.len() <= description::LIMIT_BYTES && self.description.set(bytes).is_ok()
    }

    /// Removes the mount from the directory tree immediately, even if programs are using it.
    pub async fn detach(self) -> Result<Detached, MountError> {
        let was_aborted = self.was_aborted();
        let Self { files, point, session, device, ended, following, polling, .. } = self;
        let taking = tokio::task::spawn_blocking(move || point.unmount());
        taking.await.unwrap_or_else(|panic| std::panic::resume_unwind(panic.into_panic()))?;
        let is_in_use = !mount_end::has_ended(&device);
        Ok(Detached {
            files,
            is_in_use,
            was_aborted,
            ended,
            _session: session,
            _following: following,
            _polling: polling,
        })
    }

    /// The box makes the compiler generate the file system's code in this crate and with its optimization level, and
    /// not in each caller's.
    fn of_cluster(
        store: ClientStore,
        options: MountOptions,
        path: &Path,
        connection: FirstConnection,
    ) -> BoxFuture<'_, Result<Self, MountError>> {
        let commands = store.present().map(|(client, prefix)| Arc::new(Connections::new(client, prefix)));
        Box::pin(Self::attach(Arc::new(store), commands, options, path, connection))
    }

    async fn attach(
        store: Arc<dyn BlobStore>,
        commands: Option<Arc<Connections>>,
        options: MountOptions,
        path: &Path,
        connection: FirstConnection,
    ) -> Result<Self, MountError> {
        let kernel_timeout = KernelTimeout::read();
        let deadline = Deadline::new(options.deadline, store.clone())
            .with_write_timeout(options.files.write_timeout)
            .with_reply_limit(kernel_timeout.reply_limit());
        let mut files = FileSystem::new(store, options.files.clone());
        files.stall_limit = Some(options.deadline);
        if !options.allow_other && !options.files.inherits_owner && !nix::unistd::geteuid().is_root() {
            files.ignore_root_owner();
        }
        let files = Arc::new(files);
        let store_error = |source| MountError::Store { path: path.to_path_buf(), source };
        if connection.is_established() {
            files.load_directory_attributes().await.map_err(store_error)?;
        }
        let (ended_sender, ended) = watch::channel(false);
        let (mut runner, polling) = RequestRunner::new(Handle::current(), deadline);
        runner.callers = Arc::clone(&files.callers);
        runner.connection = connection.clone();
        let waiting_commits = runner.waiting_commits.clone();
        let description = Arc::new(OnceLock::new());
        let nodes = Arc::new(DirectoryNodes::default());
        let adapter = Adapter {
            files: files.clone(),
            nodes: Arc::clone(&nodes),
            runner,
            ended: ended_sender,
            shows_extended_attributes: options.shows_extended_attributes,
            shown: options.shown,
            allows_others: options.allow_other,
            last_requests: Arc::default(),
            description: Arc::clone(&description),
            commands,
            lock_waits: Arc::default(),
            payloads: Arc::new(PayloadBuffer::open()),
            kernel_timeout,
            supports_direct_mmap: false,
        };
        let place = path.to_path_buf();
        let mounting = tokio::task::spawn_blocking(move || {
            clear_stale(&place)?;
            let (point, device) = MountPoint::mount_at(&place, &options)?;
            if let Some(number) = point.device_number() {
                adapter.last_requests.set_device(number);
            }
            let session = device.try_clone().and_then(|device| session::start(adapter, device));
            let session = session.map_err(|source| MountError::Mount { path: place, source })?;
            point.raise_read_ahead();
            Ok((point, session, device))
        });
        let (point, session, device) = mounting
            .await
            .map_err(|panic| MountError::BadPath { path: path.to_path_buf(), why: panic.to_string() })??;
        let notifier = Arc::new(KernelNotifier::start(session.notifier(), nodes, &device, &point)?);
        files.set_name_cache(notifier.clone());
        let (watcher, connecting) = (files.clone(), connection.clone());
        let following = AbortOnDropHandle::new(tokio::spawn(async move {
            connecting.establish(&watcher).await;
            tokio::join!(watcher.watch_changes(), watcher.store_periodically(), notifier.repeat_refused(&watcher));
        }));
        if let Ok(outcome) = tokio::time::timeout(REFUSAL_TIMEOUT, connection.outcome()).await {
            outcome.map_err(store_error)?;
            if tokio::time::timeout(WATCH_CONNECT_TIMEOUT, files.wait_for_watch()).await.is_err() {
                tracing::warn!("watch not connected yet; caching names for 1 s until it connects");
            }
        }
        Ok(Self { files, point, session, device, description, connection, waiting_commits, ended, following, polling })
    }
}

impl Detached {
    /// Returns true if an open file, a working directory or another mount of the file system outlasted the unmount.
    #[doc(hidden)]
    pub const fn is_in_use(&self) -> bool {
        self.is_in_use
    }

    /// Waits until no open file, working directory or bind mount refers to the file system.
    #[doc(hidden)]
    pub async fn ended(&self) {
        wait_for_end(self.ended.clone()).await;
    }

    /// Returns the number of files and directories that programs still have open, or 0 if the mount was not busy when
    /// it was detached.
    pub fn open_handles(&self) -> usize {
        if self.is_in_use { self.files.open_handles() } else { 0 }
    }

    /// Waits until programs have closed all their files.
    pub async fn unused(&self) {
        let ended = wait_for_end(self.ended.clone());
        // If the mount was not busy, handles that the kernel never released belong to no program.
        if self.is_in_use {
            select! {
                () = ended => {}
                () = self.files.all_closed() => {}
            }
        } else {
            ended.await;
        }
    }

    /// Lists the files and attribute changes that are lost so far. First waits for the commits of closed files,
    /// and for deferred changes.
    pub async fn losses(&self) -> Vec<LostFile> {
        mount_end::losses(&self.files).await
    }

    /// Commits the appends to files that are still open, saves their other changes as unfinished versions, and reports
    /// the result.
    pub async fn drain(self) -> Drained {
        let is_unused = *self.ended.borrow() && !self.was_aborted;
        mount_end::drain(&self.files, is_unused).await
    }
}

async fn wait_for_end(mut ended: watch::Receiver<bool>) {
    // A dropped adapter also means that the mount has ended.
    if ended.wait_for(|ended| *ended).await.is_err() {
        tracing::debug!("the FUSE session has ended");
    }
}
