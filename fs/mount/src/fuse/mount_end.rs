//! Detects how the kernel's connection has ended, and ends it by force.

use std::fs::File;
use std::io::Write;
use std::os::fd::{AsRawFd, OwnedFd};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use futures_util::future::BoxFuture;
use nix::libc;

use crate::filesystem::{Drained, FileSystem, LostFile};

/// Ends a mount without waiting for programs or the cluster, at any stage of an unmount.
#[non_exhaustive]
pub struct Terminator {
    pub(super) files: Arc<FileSystem>,
    /// Without this file, the connection ends with the process.
    pub(super) abort_switch: Option<File>,
}

impl Terminator {
    /// Fails all requests, discards the uncommitted data, and lists everything that the mount has lost.
    pub fn terminate(self) -> BoxFuture<'static, Vec<LostFile>> {
        Box::pin(async move {
            if let Some(mut switch) = self.abort_switch
                && let Err(error) = switch.write_all(b"1\n")
            {
                tracing::warn!(%error, "cannot abort the FUSE connection; it ends with this process");
            }
            self.files.abandon().await
        })
    }
}

/// Stores the files that are still being written. Without the box, each calling crate would compile the commits again.
pub(super) fn drain(files: &FileSystem, is_unused: bool) -> BoxFuture<'_, Drained> {
    Box::pin(async move {
        files.collect_mapped_pages().await;
        files.wait_for_links().await;
        files.drain(is_unused).await
    })
}

/// Waits for the commits of closed files, and lists the losses. Boxed for the same reason as [`drain`].
pub(super) fn losses(files: &FileSystem) -> BoxFuture<'_, Vec<LostFile>> {
    Box::pin(async {
        files.wait_for_released_files().await;
        files.losses().await
    })
}

/// The number of `close` and `fsync` calls that wait for their reply. Each keeps the mount busy, so only a forced
/// unmount can end the connection meanwhile. Reads, writes and releases can come from the kernel itself.
#[derive(Debug, Clone, Default)]
pub(super) struct WaitingCommits(Arc<AtomicUsize>);

impl WaitingCommits {
    /// Counts the request `name` until `respond` is called.
    pub(super) fn count<T, R: FnOnce(T)>(&self, name: &str, respond: R) -> impl FnOnce(T) + use<T, R> {
        let counter = matches!(name, "flush" | "fsync").then(|| Arc::clone(&self.0));
        if let Some(counter) = &counter {
            counter.fetch_add(1, Ordering::SeqCst);
        }
        move |result| {
            if let Some(counter) = counter {
                counter.fetch_sub(1, Ordering::SeqCst);
            }
            respond(result);
        }
    }

    pub(super) fn any(&self) -> bool {
        self.0.load(Ordering::SeqCst) > 0
    }
}

/// Returns true if the kernel has ended the connection of `device`. An unmount does so before it returns, unless an
/// open file, a working directory, a bind mount or another mount namespace still refers to the file system.
pub(super) fn has_ended(device: &OwnedFd) -> bool {
    let mut request = libc::pollfd { fd: device.as_raw_fd(), events: 0, revents: 0 };
    // SAFETY: the pointer refers to one `pollfd`, which outlives the call.
    #[allow(unsafe_code)]
    let ready = unsafe { libc::poll(&raw mut request, 1, 0) };
    ready == 1 && request.revents & libc::POLLERR != 0
}
