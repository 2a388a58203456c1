//! The FUSE adapter: the only place that knows `fuser`. It turns requests of the kernel into operations of the file
//! system, each with one answer, and mounts and unmounts.

mod adapter;
mod deadline;
mod error;
mod file_users;
mod fusermount;
mod kernel_names;
mod measures;
mod mount_point;
mod mount_table;
mod options;
mod request_runner;
#[cfg(test)]
mod tests;

use std::fs::File;
use std::io;
use std::os::fd::OwnedFd;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use fuser::{BackgroundSession, Config, Session, SessionACL};
use tokio::runtime::Handle;
use tokio::select;
use tokio::sync::watch;
use tokio_util::task::AbortOnDropHandle;

use crate::filesystem::{BlobStore, DeferredNames, Drained, FileSystem, LostFile, NameStore};
use adapter::Adapter;
use deadline::Deadline;
use kernel_names::KernelNames;
use mount_point::MountPoint;
use request_runner::RequestRunner;

pub use error::MountError;
pub(crate) use mount_point::{clear_stale, is_disconnected};
pub(crate) use mount_table::mounted_at;
pub use options::{MountOptions, ShownAttributes};

/// Threads that read requests.
const LOOP_THREADS: usize = 2;
/// How long a new mount waits to be told of changes. What is listed before, the kernel keeps for a second only; a mount
/// without it works all the same.
const FOLLOW_WAIT: Duration = Duration::from_secs(1);
/// How long [`Mount::unmount`] waits for programs that use the directory.
const USERS_WAIT: Duration = Duration::from_secs(10);

/// A mounted directory. Dropped without [`Mount::unmount`] it is unmounted, and files being written are lost.
pub struct Mount<S: NameStore> {
    files: Arc<FileSystem<DeferredNames<S>>>,
    point: MountPoint,
    session: BackgroundSession,
    ended: watch::Receiver<bool>,
    /// Has the kernel forget what changes elsewhere.
    following: AbortOnDropHandle<()>,
}

/// A directory that was taken away. Files that programs have open there still work while this lives.
pub struct Detached<S: NameStore> {
    files: Arc<FileSystem<DeferredNames<S>>>,
    is_in_use: bool,
    ended: watch::Receiver<bool>,
    _session: BackgroundSession,
    /// Programs that stay hear of changes made elsewhere.
    _following: AbortOnDropHandle<()>,
}

impl<S: NameStore> Mount<S> {
    /// Mounts `store` at `path`, over what a mount of ours left there when it died. When it returns, the directory
    /// is ready.
    pub async fn new(store: S, options: MountOptions, path: &Path) -> Result<Self, MountError> {
        let deadline = Deadline::new(options.deadline, store.activity());
        let files = Arc::new(FileSystem::new(DeferredNames::new(store), options.files.clone()));
        files.recall_directory().await.map_err(|source| MountError::Store { path: path.to_path_buf(), source })?;
        let (ended_sender, ended) = watch::channel(false);
        let adapter = Adapter {
            files: files.clone(),
            runner: RequestRunner::new(Handle::current(), deadline),
            ended: ended_sender,
            shows_extended_attributes: options.shows_extended_attributes,
            shown: options.shown,
            users: Arc::default(),
            lock_waits: Arc::default(),
            bypasses_pages: false,
        };
        let place = path.to_path_buf();
        let mounting = tokio::task::spawn_blocking(move || {
            clear_stale(&place)?;
            let (point, device) = MountPoint::put_at(&place, &options)?;
            let session = start(adapter, device).map_err(|source| MountError::Mount { path: place, source })?;
            point.raise_read_ahead();
            Ok((point, session))
        });
        let (point, session) = mounting
            .await
            .map_err(|panic| MountError::BadPath { path: path.to_path_buf(), why: panic.to_string() })??;
        files.set_name_cache(Arc::new(KernelNames::start(session.notifier(), point.path())?));
        let followed = files.clone();
        let following = AbortOnDropHandle::new(tokio::spawn(async move { followed.follow().await }));
        if tokio::time::timeout(FOLLOW_WAIT, files.followed()).await.is_err() {
            tracing::warn!("no master tells of changes yet; until one does, names are believed for a second");
        }
        Ok(Self { files, point, session, ended, following })
    }

    /// Where it is mounted.
    pub fn path(&self) -> &Path {
        self.point.path()
    }

    /// Whether the path still shows it: somebody may have detached it while programs use it.
    pub fn is_there(&self) -> io::Result<bool> {
        self.point.is_there()
    }

    /// Returns when the kernel has ended the mount, whoever asked for it.
    pub fn ended(&self) -> impl Future<Output = ()> + Send + 'static {
        end_of(self.ended.clone())
    }

    /// Files whose last bytes could not be committed when they were released.
    pub fn lost_files(&self) -> Vec<LostFile> {
        self.files.lost_files()
    }

    /// Unmounts, commits files that are still being written, and says what became of them.
    ///
    /// A directory that is in use is detached: it disappears at once, and programs that have files open there lose
    /// them when this process ends. They have ten seconds to close them.
    pub async fn unmount(self) -> Result<Drained, MountError> {
        let detached = self.detach().await?;
        if tokio::time::timeout(USERS_WAIT, detached.unused()).await.is_err() {
            tracing::warn!("programs still have files of the detached directory open");
        }
        Ok(detached.drain().await)
    }

    /// The file by which whoever writes to it has the kernel end the connection, and everybody's wait for an answer.
    pub fn abort_switch(&self) -> io::Result<File> {
        self.point.abort_switch()
    }

    /// Takes the directory away, at once even where programs use it.
    pub async fn detach(self) -> Result<Detached<S>, MountError> {
        let Self { files, point, session, ended, following } = self;
        let taking = tokio::task::spawn_blocking(move || point.take_away());
        let is_in_use = taking.await.unwrap_or_else(|panic| std::panic::resume_unwind(panic.into_panic()))?;
        Ok(Detached { files, is_in_use, ended, _session: session, _following: following })
    }
}

impl<S: NameStore> Detached<S> {
    /// Files and directories that programs have open; none where the kernel let nobody stay.
    pub fn open_handles(&self) -> usize {
        if self.is_in_use { self.files.open_handles() } else { 0 }
    }

    /// Returns when no program has a file open any more.
    pub async fn unused(&self) {
        let ended = end_of(self.ended.clone());
        // Where nobody was left, handles that the kernel did not give back are nobody's.
        if self.is_in_use {
            select! {
                () = ended => {}
                () = self.files.all_closed() => {}
            }
        } else {
            ended.await;
        }
    }

    /// Lists the files, deletions and attribute changes that are lost so far. Waits up to ten seconds for deferred changes.
    pub async fn losses(&self) -> Vec<LostFile> {
        self.files.losses().await
    }

    /// Commits every file that is still being written, as it is, and says what became of them.
    pub async fn drain(self) -> Drained {
        self.files.drain().await
    }
}

async fn end_of(mut ended: watch::Receiver<bool>) {
    // An adapter that is gone has ended too.
    if ended.wait_for(|ended| *ended).await.is_err() {
        tracing::debug!("the mount's session is gone");
    }
}

/// Starts the session: when it returns, kernel and adapter have agreed.
fn start<S: BlobStore>(adapter: Adapter<S>, device: OwnedFd) -> io::Result<BackgroundSession> {
    let mut config = Config::default();
    config.n_threads = Some(LOOP_THREADS);
    // A user who mounts by the helper may be unable to open the device, and then shares one descriptor.
    config.clone_fd = std::fs::OpenOptions::new().read(true).write(true).open("/dev/fuse").is_ok();
    // The kernel lets nobody in but whom it was told to, and those who were given a descriptor.
    Session::from_fd(adapter, device, SessionACL::All, config)?.spawn()
}
