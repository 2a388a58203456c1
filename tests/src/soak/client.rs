//! A client for mounts, the command line and the gateway that records each result in the history.

use std::fs::{self, File};
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::clock::{Clock, Time};
use super::content::{self, Content};
use super::event::{
    Access, Change, ChangeKind, ErrorCode, Event, Failure, Listing, Observation, Outcome, Place, Read, View,
};
use super::gateway::{self, Connections, Gateway};
use super::history::Recorder;
use super::open_files;
use super::tenant::TENANTS_PREFIX;
use super::tree::TREE_PREFIX;
use crate::binary::cairn_binary;
use crate::command_output::CommandOutput;
use crate::status::ListedKey;

/// Timeout for a `cairn` command. It exceeds the longest injected outage plus the command's own timeouts.
const COMMAND_TIMEOUT: Duration = Duration::from_mins(4);
/// Timeout of `fsck --deep`, which reads every version that the run has written.
const DEEP_CHECK_TIMEOUT: Duration = Duration::from_mins(15);
/// Size of the range of write ids that each process owns.
const IDS_PER_PROCESS: usize = 10_000_000;
/// The text that a flat mount shows for a slash in a key (S31).
const ESCAPED_SLASH: &str = "%2F";
pub(super) const EXIT_NOT_FOUND: i32 = 3;

/// The result of a recorded call. Errors are already in the history, so the caller only needs to abort its operation.
pub(super) type Recorded<T = ()> = Result<T, ErrorCode>;

/// The settings shared by all processes of a soak run.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct Environment {
    /// The directory that holds the mount points and the history files.
    pub(super) directory: PathBuf,
    pub(super) masters: String,
    pub(super) access_key: Option<PathBuf>,
    /// The file with the gateway's address and credentials, or `None` if the run has no gateway.
    pub(super) s3_env: Option<PathBuf>,
    pub(super) clock: Clock,
}

#[derive(Debug, Clone)]
pub(super) struct Client {
    environment: Environment,
    recorder: Arc<Recorder>,
    next_id: Arc<AtomicUsize>,
    view: View,
    connections: Option<Arc<Connections>>,
}

impl Client {
    pub(super) fn new(environment: Environment, process: usize) -> Self {
        let recorder = Arc::new(Recorder::create(&environment.directory, process));
        let next_id = Arc::new(AtomicUsize::new(process * IDS_PER_PROCESS));
        let connections = environment.s3_env.as_deref().map(|file| Arc::new(Connections::new(file)));
        Self { environment, recorder, next_id, view: View::Flat, connections }
    }

    /// Returns the client for S3 requests, or `None` if the run has no gateway.
    pub(super) fn gateway(&self) -> Option<Gateway> {
        Some(Gateway::new(self.clone(), self.connections.clone()?))
    }

    /// Returns a client whose targets are on the mounts with directories.
    pub(super) fn with_directories(&self) -> Self {
        Self { view: View::Directories, ..self.clone() }
    }

    /// Returns a client whose targets are on the tenants' mounts.
    pub(super) fn with_tenant_mounts(&self) -> Self {
        Self { view: View::Tenant, ..self.clone() }
    }

    pub(super) fn environment(&self) -> &Environment {
        &self.environment
    }

    pub(super) fn clock(&self) -> Clock {
        self.environment.clock
    }

    pub(super) fn record(&self, event: &Event) {
        self.recorder.record(event);
    }

    /// Returns a number that is unique in the run.
    pub(super) fn new_id(&self) -> usize {
        self.next_id.fetch_add(1, Ordering::Relaxed)
    }

    /// Returns `length` bytes that are unique to this write.
    pub(super) fn new_bytes(&self, length: usize) -> Vec<u8> {
        content::generate(self.new_id(), length)
    }

    /// Creates a `Target` for accessing `key` through `place`. Fails if `place` is a mount that is down.
    pub(super) fn target(&self, place: Place, key: &str, access: Access) -> Recorded<Target> {
        let opened = self.clock().now();
        let mut target = Target { client: self.clone(), place, key: key.to_owned(), access, opened, mount: None };
        if place.is_mount() {
            let name = self.view.mount_name(place);
            target.mount = Some(target.call("open the mount", || open_mount(&self.environment.directory, &name))?);
        }
        Ok(target)
    }

    /// Calls `stat` on a file and records its length.
    pub(super) fn stat(&self, mount: Place, key: &str) -> Recorded {
        let target = self.target(mount, key, Access::Read)?;
        let metadata = target.call("stat", || ignore_errno(libc::ENOENT, fs::metadata(target.path())))?;
        target.record_observation(Observation::Length(
            metadata.map(|metadata| usize::try_from(metadata.len()).unwrap_or(usize::MAX)),
        ));
        Ok(())
    }

    /// Lists all keys except those of the trees and tenants, which have their own checkers, and the gateway's own.
    pub(super) fn list(&self, place: Place) -> Recorded<Vec<String>> {
        let target = self.target(place, "", Access::Read)?;
        let mut keys: Vec<String> = if place == Place::CommandLine {
            target.command(&["ls", "--json"], &[])?.json_lines::<ListedKey>().into_iter().map(|line| line.key).collect()
        } else {
            let name =
                |entry: io::Result<fs::DirEntry>| Ok(entry?.file_name().to_string_lossy().replace(ESCAPED_SLASH, "/"));
            target.call("readdir", || fs::read_dir(target.path())?.map(name).collect())?
        };
        keys.retain(|key| {
            ![TREE_PREFIX, TENANTS_PREFIX, open_files::PREFIX].iter().any(|prefix| key.starts_with(prefix))
                && !gateway::is_internal_key(key)
        });
        target.record_listing(&keys);
        Ok(keys)
    }

    /// Reads a key with `cairn cat`.
    pub(super) fn cat(&self, key: &str) -> Recorded {
        let target = self.target(Place::CommandLine, key, Access::Read)?;
        let output = target.command(&["cat", key], &[EXIT_NOT_FOUND])?;
        target.record_observation(Observation::Content(output.succeeded().then(|| Content::describe(&output.stdout))));
        Ok(())
    }

    /// Writes a key with `cairn put`.
    pub(super) fn put(&self, key: &str, bytes: &[u8]) -> Recorded {
        let target = self.target(Place::CommandLine, key, Access::Write)?;
        let result = self.with_file(bytes, |path| target.command(&["put", path, key], &[]));
        target.record_change(target.opened, ChangeKind::Replace, Some(bytes), Outcome::of_commit(&result));
        result.map(drop)
    }

    /// Calls `use_file` with the path of a temporary file that holds `bytes`.
    pub(super) fn with_file<T>(&self, bytes: &[u8], use_file: impl FnOnce(&str) -> T) -> T {
        let file = tempfile::NamedTempFile::new_in(&self.environment.directory)
            .expect("cannot create a file in the run directory");
        fs::write(&file, bytes).expect("cannot write to the run directory");
        use_file(file.path().to_str().expect("the path is valid UTF-8"))
    }

    /// Renames a file that holds `bytes`. With `contended`, returns false if another client renamed it first.
    pub(super) fn rename(&self, place: Place, from: &str, to: &str, bytes: &[u8], contended: bool) -> Recorded<bool> {
        let (source, destination) = (self.target(place, from, Access::Write)?, self.target(place, to, Access::Write)?);
        let result = if place == Place::CommandLine {
            source.command(&["mv", from, to], &[]).map(|_| true)
        } else {
            source.call("rename", || match fs::rename(source.path(), destination.path()) {
                result if contended => Ok(ignore_errno(libc::ENOENT, result)?.is_some()),
                result => result.map(|()| true),
            })
        };
        let outcome = if result == Ok(false) { Outcome::Failed } else { Outcome::of_commit(&result) };
        source.record_change(source.opened, ChangeKind::Replace, None, outcome);
        destination.record_change(source.opened, ChangeKind::Replace, Some(bytes), outcome);
        result
    }

    /// Deletes a file. With `contended`, other clients may write or delete it at the same time.
    pub(super) fn delete(&self, place: Place, key: &str, contended: bool) -> Recorded {
        let target = self.target(place, key, Access::Write)?;
        let (kind, result) = match (place, contended) {
            (Place::CommandLine, false) => (ChangeKind::Replace, target.command(&["rm", key], &[]).map(drop)),
            (Place::CommandLine, true) => (ChangeKind::Replace, target.command(&["rm", "-f", key], &[]).map(drop)),
            (_, false) => (ChangeKind::Replace, target.call("unlink", || fs::remove_file(target.path()))),
            (_, true) => {
                let result = target.call("unlink", || ignore_errno(libc::ENOENT, fs::remove_file(target.path())));
                if result == Ok(None) {
                    target.record_observation(Observation::Length(None));
                    return Ok(());
                }
                (ChangeKind::ContendedUnlink, result.map(drop))
            }
        };
        target.record_change(target.opened, kind, None, Outcome::of_commit(&result));
        result
    }

    pub(super) fn sync_directory(&self, mount: Place) -> Recorded {
        let target = self.target(mount, "", Access::Write)?;
        target.call("fsync of the directory", || File::open(target.path())?.sync_all())
    }

    /// Runs `cairn` without recording anything.
    pub(super) fn run(&self, arguments: &[&str]) -> CommandOutput {
        run_cairn(&self.environment.masters, self.environment.access_key.as_deref(), arguments)
    }
}

/// Runs `cairn` against the cluster of `masters`.
pub(super) fn run_cairn(masters: &str, access_key: Option<&Path>, arguments: &[&str]) -> CommandOutput {
    let timeout = if arguments.contains(&"--deep") { DEEP_CHECK_TIMEOUT } else { COMMAND_TIMEOUT };
    CommandOutput::run(cairn_command(masters, access_key).args(arguments), timeout)
}

/// Returns a `cairn` command without arguments for the cluster of `masters`.
pub(super) fn cairn_command(masters: &str, access_key: Option<&Path>) -> Command {
    let mut command = Command::new(cairn_binary());
    command.env("CAIRN_MASTERS", masters).envs(access_key.map(|file| ("CAIRN_ACCESS_KEY_FILE", file)));
    command
}

/// Opens the root directory of a mount. During a restart the mount point is a plain directory, so all calls go through
/// this descriptor to avoid accessing it.
fn open_mount(directory: &Path, name: &str) -> io::Result<File> {
    let root = File::options().read(true).custom_flags(libc::O_PATH).open(directory.join(name))?;
    if root.metadata()?.dev() == fs::metadata(directory)?.dev() {
        return Err(io::Error::from_raw_os_error(libc::ENOTCONN));
    }
    Ok(root)
}

/// Maps the expected error `errno` to `Ok(None)`.
pub(super) fn ignore_errno<T>(errno: i32, result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.raw_os_error() == Some(errno) => Ok(None),
        result => result.map(Some),
    }
}

/// A key accessed through one place, for one operation or the lifetime of a handle.
#[derive(Debug)]
pub(super) struct Target {
    pub(super) client: Client,
    pub(super) place: Place,
    pub(super) key: String,
    pub(super) opened: Time,
    access: Access,
    mount: Option<File>,
}

impl Target {
    pub(super) fn path(&self) -> PathBuf {
        let mount = self.mount.as_ref().expect("only keys on mounts have paths");
        let name = if self.client.view == View::Flat { &self.key.replace('/', ESCAPED_SLASH) } else { &self.key };
        format!("/proc/self/fd/{}/{name}", mount.as_raw_fd()).into()
    }

    pub(super) fn now(&self) -> Time {
        self.client.clock().now()
    }

    /// Runs a system call, and records a failure in the history.
    pub(super) fn call<T>(&self, name: &str, call: impl FnOnce() -> io::Result<T>) -> Recorded<T> {
        let start = self.now();
        call().map_err(|error| {
            self.record_failure(start, name, ErrorCode::Errno(error.raw_os_error().unwrap_or(0)), error.to_string())
        })
    }

    /// Runs `cairn`, and records a failure unless it exits with 0 or one of `expected_codes`.
    pub(super) fn command(&self, arguments: &[&str], expected_codes: &[i32]) -> Recorded<CommandOutput> {
        let start = self.now();
        let finished = self.client.run(arguments);
        let code = finished.code().unwrap_or(-1);
        if code == 0 || expected_codes.contains(&code) {
            return Ok(finished);
        }
        Err(self.record_failure(start, arguments[0], ErrorCode::Exit(code), finished.stderr.trim().to_owned()))
    }

    pub(super) fn record_failure(&self, start: Time, call: &str, code: ErrorCode, message: String) -> ErrorCode {
        let Self { place, opened, access, .. } = *self;
        let (key, span, call) = (self.key.clone(), self.client.clock().since(start), call.to_owned());
        self.client.record(&Event::Failure(Failure { key, place, span, opened, access, call, code, message }));
        code
    }

    /// Records a change that began at `start` and ends now.
    pub(super) fn record_change(&self, start: Time, kind: ChangeKind, bytes: Option<&[u8]>, outcome: Outcome) {
        let (key, place, span) = (self.key.clone(), self.place, self.client.clock().since(start));
        let content = bytes.map(Content::describe);
        self.client.record(&Event::Change(Change { key, place, span, kind, content, outcome }));
    }

    /// Records the result of listing the keys that begin with the target's key.
    pub(super) fn record_listing(&self, keys: &[String]) {
        let (prefix, span) = (self.key.clone(), self.client.clock().since(self.opened));
        self.client.record(&Event::Listing(Listing { place: self.place, span, prefix, keys: keys.to_vec() }));
    }

    /// Records the observation made by a single call.
    pub(super) fn record_observation(&self, seen: Observation) {
        self.record_read(self.opened, self.now(), seen);
    }

    /// Records a read that ends now, and whose version was selected between `start` and `opened`.
    pub(super) fn record_read(&self, start: Time, opened: Time, seen: Observation) {
        let (key, place, span) = (self.key.clone(), self.place, self.client.clock().since(start));
        self.client.record(&Event::Read(Read { key, place, span, opened, seen }));
    }
}
