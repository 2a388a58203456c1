//! A private hosts file, which lets a test change host name resolution while daemons are running.

use std::fmt::Write;
use std::fs;
use std::path::PathBuf;
use std::process::Command;
use std::thread;

use nix::errno::Errno;
use nix::mount::{MsFlags, mount};
use nix::unistd::Uid;
use tempfile::TempDir;

use crate::fuse::{UNMOUNT_OTHER_TESTS, notice};

const HOSTS: &str = "/etc/hosts";

/// An `/etc/hosts` file that is visible only to one thread and to the threads and processes that it starts.
#[derive(Debug)]
pub struct PrivateHosts {
    file: PathBuf,
    _directory: TempDir,
}

impl PrivateHosts {
    /// Runs `test` in a new mount namespace with a private hosts file. Without root, prints a notice and skips `test`.
    ///
    /// # Panics
    /// Panics if `test` panics.
    pub fn with(test: impl FnOnce(&Self) + Send) {
        if !Uid::effective().is_root() {
            notice("skipped: mounting a private hosts file requires root");
            return;
        }
        let ran = thread::scope(|scope| scope.spawn(|| test(&Self::install())).join());
        if let Err(panic) = ran {
            std::panic::resume_unwind(panic);
        }
    }

    fn install() -> Self {
        #[allow(unsafe_code)]
        // SAFETY: `unshare` takes only an integer and accesses no memory. It moves this thread to a new mount
        // namespace.
        let result = unsafe { libc::unshare(libc::CLONE_NEWNS) };
        Errno::result(result).expect("failed to create a mount namespace");
        let private = MsFlags::MS_REC | MsFlags::MS_PRIVATE;
        mount(None::<&str>, "/", None::<&str>, private, None::<&str>).expect("failed to make the mounts private");
        let unmounted = Command::new("sh").args(["-c", UNMOUNT_OTHER_TESTS]).status();
        assert!(unmounted.expect("failed to run a shell").success());
        let directory = tempfile::tempdir().expect("failed to write a temporary file");
        let hosts = Self { file: directory.path().join("hosts"), _directory: directory };
        hosts.set(&[]);
        let bound = mount(Some(&hosts.file), HOSTS, None::<&str>, MsFlags::MS_BIND, None::<&str>);
        bound.expect("failed to bind-mount the file");
        hosts
    }

    /// Replaces the hosts file with these (name, address) pairs and `localhost`.
    ///
    /// # Panics
    /// Panics if the file cannot be written.
    pub fn set(&self, names: &[(String, String)]) {
        let mut text = "127.0.0.1 localhost\n".to_owned();
        for (name, address) in names {
            writeln!(text, "{address} {name}").expect("writing to a string cannot fail");
        }
        // Write in place, because the bind mount refers to the inode and not to the path.
        fs::write(&self.file, text).expect("failed to write a temporary file");
    }
}

#[cfg(test)]
mod tests {
    use std::net::ToSocketAddrs;

    use super::PrivateHosts;

    #[test]
    fn hosts_changes_are_private_to_the_test() {
        let resolve = || {
            let mut found: Vec<_> = ("one.cairn.test", 7).to_socket_addrs().into_iter().flatten().collect();
            found.sort_unstable();
            found.iter().map(ToString::to_string).collect::<Vec<_>>()
        };
        PrivateHosts::with(|hosts| {
            let name = |address: &str| ("one.cairn.test".to_owned(), address.to_owned());
            hosts.set(&[name("127.0.0.5"), name("127.0.0.6")]);
            assert_eq!(resolve(), ["127.0.0.5:7", "127.0.0.6:7"]);
            hosts.set(&[name("127.0.0.7")]);
            assert_eq!(resolve(), ["127.0.0.7:7"]);
        });
        let text = std::fs::read_to_string(super::HOSTS).unwrap();
        assert!(!text.contains("one.cairn.test"));
    }
}
