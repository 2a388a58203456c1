use std::ffi::{OsStr, OsString};
use std::fs::File;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::process::Stdio;

use cairn_report::WARNING_PREFIX;
use nix::sys::signal::SigSet;
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::process::{Child, ChildStdout, Command};

use super::control;
use super::failure::MountFailure;
use super::mount_helper::translate_mount_arguments;
use crate::logging::{log_tail, open_log, read_tail};
use crate::output::console;

/// Prefix of the line that a mount prints when it is ready.
pub(crate) const READY_PREFIX: &str = "mounted at ";
/// The hidden flags that replace `--daemon` in the background process.
const DETACH: &str = "--detach";
const DETACH_WITHOUT_LOG: &str = "--detach-without-log";
const JOIN: &str = "--join";
/// The volatile directory of a user without `XDG_RUNTIME_DIR`, such as root at boot.
const SYSTEM_RUNTIME_DIR: &str = "/run/log";
/// Maximum number of bytes of a new log that are searched for warnings.
const STARTUP_LOG_LIMIT_BYTES: u64 = 16 << 20;

/// Re-runs the current command line as a background process. Returns when that process reports on its standard output
/// that it has mounted, or when it exits. Without a `log`, it writes to standard error until then.
pub(super) async fn start(log: Option<Log>) -> Result<(), MountFailure> {
    let mut child = spawn(log.as_ref()).map_err(MountFailure::Start)?;
    let stdout = child.stdout.take().expect("standard output is piped");
    if read_ready_line(stdout).await.map_err(MountFailure::Start)? {
        // A pipe or a terminal cannot be read back.
        if let Some(log) = log.filter(|log| log.path.is_file()) {
            repeat_warnings(&log.path, log.start);
        }
        return Ok(());
    }
    let exit_code = child.wait().await.map_err(MountFailure::Start)?.code();
    let log = log.map(|log| format!("; last lines of {}:\n{}", log.path.display(), log_tail(&log.path, log.start)));
    Err(MountFailure::Background { exit_code, log: log.unwrap_or_default() })
}

/// The open log of a background mount.
pub(super) struct Log {
    path: PathBuf,
    file: File,
    /// The offset of this mount's first line.
    start: u64,
}

impl Log {
    pub(super) fn open(path: PathBuf) -> Result<Self, MountFailure> {
        let (file, start) = open_log(&path).map_err(MountFailure::file("open", &path))?;
        Ok(Self { path, file, start })
    }

    /// Opens the first default log that is writable. A mount does not depend on its log, so there may be none.
    pub(super) fn open_default(mount_point: &Path) -> Option<Self> {
        let [usual, volatile] = default_logs(mount_point, |name| std::env::var_os(name).map(PathBuf::from));
        let failure = match Self::open(usual) {
            Ok(log) => return Some(log),
            Err(failure) => failure,
        };
        let log = Self::open(volatile).ok();
        match &log {
            Some(log) => console::warning(format_args!("{failure}; logging to {} instead", log.path.display())),
            None => console::warning(format_args!("{failure}; the mount keeps no log")),
        }
        log
    }
}

/// Returns whether a process with the same command line serves `mount_point`.
///
/// `mount -a` repeats a line of the form `cairn#ADDRESSES`, because the mount table shows only the addresses.
pub(super) fn is_running(mount_point: &Path) -> bool {
    // Any failure leads to the usual attempt to mount, which reports it.
    let Ok(Some(pid)) = control::owner(mount_point) else { return false };
    let Ok(line) = std::fs::read(format!("/proc/{pid}/cmdline")) else { return false };
    let theirs = line.strip_suffix(b"\0").unwrap_or(&line).split(|byte| *byte == 0);
    common_arguments(theirs.map(|word| OsStr::from_bytes(word).to_owned())) == common_arguments(own_command_line())
}

fn own_command_line() -> Vec<OsString> {
    translate_mount_arguments(std::env::args_os())
}

/// Prints the warnings that the mount has logged after offset `from`.
fn repeat_warnings(log: &Path, from: u64) {
    match read_tail(log, from, STARTUP_LOG_LIMIT_BYTES) {
        Ok(text) => {
            String::from_utf8_lossy(&text)
                .lines()
                .filter(|line| line.starts_with(WARNING_PREFIX))
                .for_each(console::message);
        }
        Err(error) => console::warning(format_args!("cannot read {}: {error}", log.display())),
    }
}

/// Starts the background process in the caller's process group, which it leaves once it has mounted.
fn spawn(log: Option<&Log>) -> std::io::Result<Child> {
    let mut arguments = common_arguments(own_command_line());
    // The position after the subcommand precedes any `--`.
    let position = arguments.iter().position(|word| word == "mount").map_or(0, |index| index + 1);
    arguments.insert(position, if log.is_some() { DETACH } else { DETACH_WITHOUT_LOG }.into());
    // A signal that the caller has blocked could never stop the mount.
    SigSet::empty().thread_set_mask()?;
    Command::new(std::env::current_exe()?)
        .args(arguments)
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(log.map_or(Ok(Stdio::inherit()), |log| log.file.try_clone().map(Stdio::from))?)
        .spawn()
}

/// Returns the arguments of a command line that the caller's process and the background process share.
fn common_arguments(line: impl IntoIterator<Item = OsString>) -> Vec<OsString> {
    let is_shared = |word: &OsString| ["--daemon", DETACH, DETACH_WITHOUT_LOG].iter().all(|flag| word != flag);
    let mut words: Vec<OsString> = line.into_iter().skip(1).filter(is_shared).collect();
    // The caller has used the token, and the mount point leads to its access key.
    if let Some(at) = words.iter().position(|word| word == JOIN) {
        words.drain(at..words.len().min(at + 2));
    }
    words.retain(|word| !word.as_bytes().starts_with(format!("{JOIN}=").as_bytes()));
    words
}

async fn read_ready_line(out: ChildStdout) -> std::io::Result<bool> {
    let mut line = String::new();
    BufReader::new(out).read_line(&mut line).await?;
    Ok(line.starts_with(READY_PREFIX))
}

/// Returns the default log files of a mount: in the user's XDG state directory, and in a volatile one.
fn default_logs(mount_point: &Path, variable: impl Fn(&str) -> Option<PathBuf>) -> [PathBuf; 2] {
    let state = variable("XDG_STATE_HOME").or_else(|| variable("HOME").map(|home| home.join(".local/state")));
    let name = mount_point.to_string_lossy().trim_start_matches('/').replace('/', "-");
    let volatile = variable("XDG_RUNTIME_DIR").unwrap_or_else(|| SYSTEM_RUNTIME_DIR.into());
    [state.unwrap_or_else(std::env::temp_dir), volatile]
        .map(|base| base.join("cairn").join(format!("mount-{name}.log")))
}

#[cfg(test)]
mod tests {
    use super::{common_arguments, default_logs};
    use std::ffi::OsString;
    use std::path::{Path, PathBuf};

    #[test]
    fn background_process_gets_all_arguments_but_daemon_and_the_token() {
        let arguments = ["cairn", "mount", "/mnt", "--daemon", "-o", "allow_other"].map(OsString::from);
        assert_eq!(common_arguments(arguments), ["mount", "/mnt", "-o", "allow_other"]);
        for line in ["cairn mount --join secret /mnt", "cairn mount /mnt --join=secret"] {
            assert_eq!(common_arguments(line.split(' ').map(OsString::from)), ["mount", "/mnt"]);
        }
    }

    #[test]
    fn default_log_differs_for_each_mount_point() {
        let home = |name: &str| (name == "HOME").then(|| PathBuf::from("/h/me"));
        assert_eq!(
            default_logs(Path::new("/mnt/blobs"), home),
            ["/h/me/.local/state/cairn/mount-mnt-blobs.log", "/run/log/cairn/mount-mnt-blobs.log"].map(PathBuf::from)
        );
    }
}
