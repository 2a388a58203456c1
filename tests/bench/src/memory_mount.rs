//! An in-memory FUSE file system with a single directory. It shows the best performance that FUSE allows on a machine.

mod adapter;
mod files;

use std::io::{self, Read, Write};
use std::path::Path;

use fuser::{Config, MountOption, Session};

use adapter::Adapter;

/// Number of threads that read FUSE requests, the same as in a Cairn mount.
const LOOP_THREADS: usize = 2;
/// The line printed once the file system is mounted.
pub(super) const READY: &str = "mounted";

/// Mounts the file system, prints `READY` to standard output, and unmounts when standard input closes.
pub fn serve_memory_mount(path: &Path) -> io::Result<()> {
    let mut config = Config::default();
    config.mount_options = vec![MountOption::FSName("memory".to_owned()), MountOption::DefaultPermissions];
    config.n_threads = Some(LOOP_THREADS);
    config.clone_fd = true;
    let session = Session::new(Adapter::default(), path, &config)?.spawn()?;
    writeln!(io::stdout(), "{READY}")?;
    io::stdin().read_to_end(&mut Vec::new())?;
    session.umount_and_join()
}
