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
use nix::libc::{ENOTSUP, iovec, writev};
use tokio::sync::mpsc::{Receiver, Sender, channel};
use tokio::sync::oneshot;

use super::MountError;
use super::directory_nodes::DirectoryNodes;
use super::mount_point::MountPoint;
use super::mount_table::is_mount_point_anywhere;
use crate::filesystem::{Inode, Invalidation, NameCache};

/// The capacity of the invalidation queue. When it is full, names are left to expire and watch events wait.
const INVALIDATION_QUEUE_LIMIT: usize = 1024;
/// The offset that invalidates only an inode's attributes and none of its pages.
const ATTRIBUTES_ONLY: i64 = -1;
/// The length that extends an invalidation to the end of the file.
const TO_THE_END: i64 = 0;
/// The code of `FUSE_NOTIFY_PRUNE`, which Linux has since 6.18 and `fuser` lacks.
const NOTIFY_PRUNE: u32 = 9;
/// The size of that notification for one inode.
const PRUNE_BYTES: u32 = 40;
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
    /// Evicts an unused inode. An older kernel can only invalidate its name.
    Evict(Inode, Invalidation),
    /// Dropped when all earlier jobs are done.
    Flush(oneshot::Receiver<()>),
}

/// Sends cache invalidations to the kernel. The kernel takes the directory's lock to invalidate a name, so this runs on
/// a dedicated thread that no request waits for.
pub(super) struct KernelNotifier {
    queue: Sender<Job>,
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
        std::thread::Builder::new()
            .name("kernel-names".to_owned())
            .spawn({
                let (notifier, device) = (notifier.clone(), Arc::clone(&device));
                move || Self::work(&notifier, &nodes, &device, receiver)
            })
            .map_err(failed)?;
        Ok(Self { queue, notifier, device, device_number: point.device_number().map(String::from) })
    }

    fn work(notifier: &Notifier, nodes: &DirectoryNodes, device: &OwnedFd, mut queue: Receiver<Job>) {
        let send = |what: &Invalidation, notify: fn(&Notifier, INodeNo, &Invalidation) -> io::Result<()>| {
            for node in nodes.nodes(what.inode()) {
                if let Err(error) = notify(notifier, node, what) {
                    tracing::debug!(invalidation = %what, %error, "cannot invalidate the kernel's cache");
                }
            }
        };
        while let Some(job) = queue.blocking_recv() {
            match job {
                Job::Invalidate(what) => send(&what, invalidate),
                Job::Expire(what) => send(&what, expire),
                Job::Evict(inode, name) => {
                    if nodes.nodes(inode).into_iter().try_for_each(|node| prune(device, node)).is_err() {
                        send(&name, invalidate);
                    }
                }
                Job::Flush(done) => drop(done),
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

/// Sends `what` for `node`, which is a node of [`Invalidation::inode`].
fn invalidate(notifier: &Notifier, node: INodeNo, what: &Invalidation) -> io::Result<()> {
    match what {
        Invalidation::Name(_, name) => notifier.inval_entry(node, OsStr::new(name)),
        // Before Linux 6.2 this fails, and the name expires within a second.
        Invalidation::DirectoryName(_, name) => notifier.expire_entry(node, OsStr::new(name)),
        Invalidation::Listing(_) => notifier.inval_inode(node, 0, TO_THE_END),
        Invalidation::Attributes(_) => notifier.inval_inode(node, ATTRIBUTES_ONLY, TO_THE_END),
    }
}

fn expire(notifier: &Notifier, node: INodeNo, what: &Invalidation) -> io::Result<()> {
    let Invalidation::Name(_, name) = what else {
        return invalidate(notifier, node, what);
    };
    match notifier.expire_entry(node, OsStr::new(name)) {
        // Before Linux 6.2. The name of a file would otherwise stay valid for minutes.
        Err(error) if error.raw_os_error() == Some(ENOTSUP) => invalidate(notifier, node, what),
        sent => sent,
    }
}

/// Makes the kernel drop the names of `node` that nothing uses.
fn prune(device: &OwnedFd, node: INodeNo) -> nix::Result<()> {
    // The header has the size, the code and the request id 0. The body has the count, padding and the inodes.
    let words = [PRUNE_BYTES, NOTIFY_PRUNE, 0, 0, 1, 0, 0, 0];
    let message: Vec<u8> = words.into_iter().flat_map(u32::to_ne_bytes).chain(node.0.to_ne_bytes()).collect();
    nix::unistd::write(device, &message).map(drop)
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
