use std::ffi::OsStr;
use std::io;
use std::os::fd::{AsRawFd, OwnedFd};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use fuser::{INodeNo, Notifier};
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use nix::errno::Errno;
use nix::libc::{iovec, writev};
use tokio::sync::mpsc::{Receiver, Sender, channel};
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::MountError;
use super::directory_nodes::DirectoryNodes;
use super::early_invalidations::EarlyInvalidations;
use super::mount_point::MountPoint;
use super::mount_table::is_mount_point_anywhere;
use crate::filesystem::{FileSystem, Inode, Invalidation, NameCache};

/// The capacity of the invalidation queue. When it is full, names are left to expire and watch events wait.
const INVALIDATION_QUEUE_LIMIT: usize = 1024;
/// The offset that invalidates only an inode's attributes and none of its pages.
const ATTRIBUTES_ONLY: i64 = -1;
/// The length that extends an invalidation to the end of the file.
const TO_THE_END: i64 = 0;
/// The size of the header of a notification.
const HEADER_BYTES: usize = 16;
/// The codes of `FUSE_NOTIFY_INVAL_INODE` and `FUSE_NOTIFY_INVAL_ENTRY`. `fuser` hides that the kernel lacks the item.
const NOTIFY_INODE: u32 = 2;
const NOTIFY_ENTRY: u32 = 3;
/// The flag `FUSE_EXPIRE_ONLY` of the latter.
const EXPIRE_ONLY: u32 = 1;
/// The code of `FUSE_NOTIFY_PRUNE`, which Linux has since 6.18 and `fuser` lacks.
const NOTIFY_PRUNE: u32 = 9;
/// The code of `FUSE_NOTIFY_STORE`.
const NOTIFY_STORE: u32 = 4;
/// The size of that notification for one byte.
const STORE_BYTES: u32 = 41;
/// The time after which a search of the mount tables has no result.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(5);

/// An item in the queue of the invalidation thread.
enum Job {
    Invalidate(Invalidation),
    Expire(Invalidation),
    /// Sends an item again that the kernel has refused since this time.
    Repeat(Invalidation, Instant),
    /// Evicts an unused inode. An older kernel can only invalidate its name.
    Evict(Inode, Invalidation),
    /// Dropped when all earlier jobs are done.
    Flush(oneshot::Receiver<()>),
}

/// The state of the invalidation thread.
struct Worker {
    nodes: Arc<DirectoryNodes>,
    device: Arc<OwnedFd>,
    early: Arc<EarlyInvalidations>,
    /// Whether the kernel can expire a name, which it can since Linux 6.2.
    can_expire: bool,
}

/// Sends cache invalidations to the kernel. The kernel takes the directory's lock to invalidate a name, so this runs on
/// a dedicated thread that no request waits for.
pub(super) struct KernelNotifier {
    queue: Sender<Job>,
    early: Arc<EarlyInvalidations>,
    notifier: Notifier,
    device: Arc<OwnedFd>,
    /// The file system's `major:minor` in mount tables.
    device_number: Option<String>,
}

impl KernelNotifier {
    pub(super) fn start(
        notifier: Notifier,
        nodes: Arc<DirectoryNodes>,
        device: &OwnedFd,
        point: &MountPoint,
    ) -> Result<Self, MountError> {
        let failed = |source| MountError::Mount { path: point.path().to_path_buf(), source };
        let device = Arc::new(device.try_clone().map_err(failed)?);
        let (queue, receiver) = channel(INVALIDATION_QUEUE_LIMIT);
        let early = Arc::new(EarlyInvalidations::default());
        // No node has this id, so only the support is tested.
        let can_expire = notifier.expire_entry(INodeNo(0), OsStr::new("none")).is_ok();
        let worker = Worker { nodes, device: Arc::clone(&device), early: Arc::clone(&early), can_expire };
        let thread = std::thread::Builder::new().name("kernel-names".to_owned());
        thread.spawn(move || worker.run(receiver)).map_err(failed)?;
        Ok(Self { queue, early, notifier, device, device_number: point.device_number().map(String::from) })
    }

    /// Repeats the refused invalidations for which the kernel may still store a reply of `files`. Runs until dropped.
    pub(super) async fn repeat_refused(&self, files: &FileSystem) {
        loop {
            for (what, first_at) in self.early.next_due().await {
                if files.has_counted_lookup(&what) {
                    self.queue(Job::Repeat(what, first_at)).await;
                }
            }
        }
    }

    fn queue_if_possible(&self, job: Job) {
        if self.queue.try_send(job).is_err() {
            tracing::trace!("invalidation queue is full; a name stays cached until it expires");
        }
    }

    async fn queue(&self, job: Job) {
        if self.queue.send(job).await.is_err() {
            tracing::debug!("dropping an invalidation because the mount has ended");
        }
    }
}

impl Worker {
    fn run(&self, mut queue: Receiver<Job>) {
        while let Some(job) = queue.blocking_recv() {
            match job {
                Job::Invalidate(what) => self.send_or_repeat(what, false, None),
                // Without the expiry, the name of a file would stay valid for minutes.
                Job::Expire(what) => self.send_or_repeat(what, self.can_expire, None),
                // The name may be right by now, and something may be mounted on it.
                Job::Repeat(what, first_at) => self.send_or_repeat(what, true, Some(first_at)),
                Job::Evict(inode, name) => {
                    if self.nodes.nodes(inode).into_iter().try_for_each(|node| prune(&self.device, node)).is_err() {
                        self.send(&name, false);
                    }
                }
                Job::Flush(done) => drop(done),
            }
        }
    }

    fn send_or_repeat(&self, what: Invalidation, only_expires: bool, first_at: Option<Instant>) {
        // The name of a directory is cached for a second, and a late expiry would look like a refused move.
        let may_repeat = matches!(what, Invalidation::Name(..) | Invalidation::Attributes(_));
        if !self.send(&what, only_expires) && may_repeat {
            let now = Instant::now();
            self.early.add(what, first_at.unwrap_or(now), now);
        }
    }

    /// Sends `what` for each node of its inode. Returns false if the kernel has the item under none of them.
    fn send(&self, what: &Invalidation, only_expires: bool) -> bool {
        let mut is_known = false;
        for node in self.nodes.nodes(what.inode()) {
            let sent = match what {
                Invalidation::Name(_, name) if !only_expires => invalidate_entry(&self.device, node, name, 0),
                Invalidation::Name(_, name) | Invalidation::DirectoryName(_, name) if self.can_expire => {
                    invalidate_entry(&self.device, node, name, EXPIRE_ONLY)
                }
                // Such a kernel needs no repetition, because it locks the directory before it searches for a name.
                Invalidation::Name(..) | Invalidation::DirectoryName(..) => Ok(()),
                Invalidation::Listing(_) => invalidate_inode(&self.device, node, 0),
                Invalidation::Attributes(_) => invalidate_inode(&self.device, node, ATTRIBUTES_ONLY),
            };
            match sent {
                Ok(()) => {}
                Err(Errno::ENOENT) => continue,
                Err(error) => tracing::debug!(invalidation = %what, %error, "cannot invalidate the kernel's cache"),
            }
            is_known = true;
        }
        is_known
    }
}

/// Sends the notification `code`, whose body consists of `fields`.
fn notify(device: &OwnedFd, code: u32, fields: &[&[u8]]) -> nix::Result<()> {
    let body = fields.concat();
    let size = u32::try_from(HEADER_BYTES + body.len()).map_err(|_| Errno::E2BIG)?;
    // The header has the size, the code and the request id 0.
    let message: Vec<u8> = [size, code, 0, 0].into_iter().flat_map(u32::to_ne_bytes).chain(body).collect();
    nix::unistd::write(device, &message).map(drop)
}

/// Invalidates the attributes of `node`, and its pages from the offset `from` on. Fails with ENOENT if it is unknown.
fn invalidate_inode(device: &OwnedFd, node: INodeNo, from: i64) -> nix::Result<()> {
    notify(device, NOTIFY_INODE, &[&node.0.to_ne_bytes(), &from.to_ne_bytes(), &TO_THE_END.to_ne_bytes()])
}

/// Invalidates the entry `name` in `parent`. Fails with ENOENT if it is unknown.
fn invalidate_entry(device: &OwnedFd, parent: INodeNo, name: &str, flags: u32) -> nix::Result<()> {
    let length = u32::try_from(name.len()).map_err(|_| Errno::ENAMETOOLONG)?;
    let (parent, length, flags) = (parent.0.to_ne_bytes(), length.to_ne_bytes(), flags.to_ne_bytes());
    notify(device, NOTIFY_ENTRY, &[&parent, &length, &flags, name.as_bytes(), b"\0"])
}

/// Makes the kernel drop the names of `node` that nothing uses.
fn prune(device: &OwnedFd, node: INodeNo) -> nix::Result<()> {
    // The body has the count, padding and the inodes.
    notify(device, NOTIFY_PRUNE, &[&1_u32.to_ne_bytes(), &[0; 12], &node.0.to_ne_bytes()])
}

/// Makes the length of `inode` include `offset` without changing a page, which no notification offers. The kernel raises
/// the length before it copies the data of a store, so this stores a byte from an address that cannot be read.
#[allow(unsafe_code, reason = "a slice cannot have an unreadable address")]
fn store_without_data(device: &OwnedFd, inode: Inode, offset: u64) -> nix::Result<()> {
    // The header has the size, the code and the request id 0. The body has the inode, the offset, the count and padding.
    let header = [STORE_BYTES, NOTIFY_STORE, 0, 0].into_iter().flat_map(u32::to_ne_bytes);
    let body = [inode.raw(), offset].into_iter().flat_map(u64::to_ne_bytes);
    let mut message: Vec<u8> = header.chain(body).chain([1, 0].into_iter().flat_map(u32::to_ne_bytes)).collect();
    let parts = [
        iovec { iov_base: message.as_mut_ptr().cast(), iov_len: message.len() },
        iovec { iov_base: std::ptr::null_mut(), iov_len: 1 },
    ];
    // SAFETY: `parts` has two elements. The kernel only reads through them, and checks each address.
    match Errno::result(unsafe { writev(device.as_raw_fd(), parts.as_ptr(), 2) }) {
        Ok(_) | Err(Errno::EFAULT) => Ok(()),
        Err(error) => Err(error),
    }
}

impl NameCache for KernelNotifier {
    fn forget_name(&self, parent: Inode, name: &str) {
        self.queue_if_possible(Job::Invalidate(Invalidation::Name(parent, name.to_owned())));
    }

    fn expire_name(&self, parent: Inode, name: &str) {
        self.queue_if_possible(Job::Expire(Invalidation::Name(parent, name.to_owned())));
    }

    fn is_mount_point(&self, path: PathBuf) -> BoxFuture<'_, bool> {
        async move {
            let Some(device) = self.device_number.clone() else { return false };
            let search = cairn_proto::spawn_blocking(move || is_mount_point_anywhere(&device, &path));
            let found: io::Result<bool> = async { tokio::time::timeout(SEARCH_TIMEOUT, search).await?? }.await;
            // A name that is kept needlessly only limits mappings, but a detached mount redirects writes.
            found.inspect_err(|error| tracing::warn!(%error, "cannot search the mount tables")).unwrap_or(true)
        }
        .boxed()
    }

    fn evict(&self, inode: Inode, parent: Inode, name: &str) {
        self.queue_if_possible(Job::Evict(inode, Invalidation::Name(parent, name.to_owned())));
    }

    /// Bypasses the invalidation thread, which may be waiting for the lock of a directory.
    fn prune(&self, inodes: Vec<Inode>) -> BoxFuture<'_, ()> {
        let device = Arc::clone(&self.device);
        let prune_all = move || inodes.into_iter().try_for_each(|inode| prune(&device, INodeNo(inode.raw())));
        async move {
            match cairn_proto::spawn_blocking(prune_all).await {
                Ok(Ok(())) => {}
                Ok(Err(error)) => tracing::debug!(%error, "cannot make the kernel forget unused inodes"),
                Err(panic) => tracing::warn!(%panic, "the task that evicts inodes panicked"),
            }
        }
        .boxed()
    }

    fn forget(&self, what: Invalidation) -> BoxFuture<'_, ()> {
        self.queue(Job::Invalidate(what)).boxed()
    }

    fn expire(&self, what: Invalidation) -> BoxFuture<'_, ()> {
        self.queue(Job::Expire(what)).boxed()
    }

    fn flush(&self) -> BoxFuture<'_, ()> {
        async move {
            let (mut done, waiting) = oneshot::channel::<()>();
            if self.queue.send(Job::Flush(waiting)).await.is_ok() {
                done.closed().await;
            }
        }
        .boxed()
    }

    /// Bypasses the invalidation thread, because the caller may be blocking a request that holds the directory's lock.
    fn drop_pages(&self, inode: Inode, from: u64) -> BoxFuture<'_, ()> {
        let notifier = self.notifier.clone();
        let drop_pages = move || {
            let from = i64::try_from(from).unwrap_or(i64::MAX);
            if let Err(error) = notifier.inval_inode(INodeNo(inode.raw()), from, TO_THE_END) {
                tracing::debug!(%inode, from, %error, "cannot invalidate the kernel's cached pages");
            }
        };
        async move {
            if let Err(panic) = cairn_proto::spawn_blocking(drop_pages).await {
                tracing::warn!(%inode, %panic, "the task that invalidates cached pages panicked");
            }
        }
        .boxed()
    }

    fn store_last_byte(&self, inode: Inode, offset: u64, byte: u8) -> BoxFuture<'_, ()> {
        let notifier = self.notifier.clone();
        async move {
            match cairn_proto::spawn_blocking(move || notifier.store(INodeNo(inode.raw()), offset, &[byte])).await {
                // The mount recognizes a reader that follows appends by its READ of this page.
                Ok(Ok(())) => self.drop_pages(inode, offset).await,
                Ok(Err(error)) => tracing::debug!(%inode, offset, %error, "cannot raise the kernel's length of a file"),
                Err(panic) => tracing::warn!(%inode, %panic, "the task that raises a file's length panicked"),
            }
        }
        .boxed()
    }

    fn raise_length(&self, inode: Inode, size_bytes: u64) -> BoxFuture<'_, ()> {
        let device = Arc::clone(&self.device);
        async move {
            let Some(offset) = size_bytes.checked_sub(1) else { return };
            match cairn_proto::spawn_blocking(move || store_without_data(&device, inode, offset)).await {
                Ok(Ok(())) => {}
                Ok(Err(error)) => tracing::debug!(%inode, offset, %error, "cannot raise the kernel's length of a file"),
                Err(panic) => tracing::warn!(%inode, %panic, "the task that raises a file's length panicked"),
            }
        }
        .boxed()
    }
}
