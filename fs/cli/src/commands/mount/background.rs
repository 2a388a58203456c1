use std::ffi::OsString;
use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::Stdio;

use cairn_report::WARNING_PREFIX;
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::process::{Child, ChildStdout, Command};

use super::failure::MountFailure;
use super::mount_helper::translate_mount_arguments;
use crate::logging::{log_tail, open_log, read_tail};
use crate::output::console;

/// Prefix of the line that a mount prints when it is ready.
pub(crate) const READY_PREFIX: &str = "mounted at ";
/// Maximum number of bytes of a new log that are searched for warnings.
const STARTUP_LOG_LIMIT_BYTES: u64 = 16 << 20;

/// Re-runs the current command line without `--daemon` as a background process. Returns when that process reports on
/// its standard output that it has mounted, or when it exits.
pub(crate) async fn start(log: &Path) -> Result<(), MountFailure> {
    let (log_file, log_start) = open_log(log).map_err(MountFailure::file("open", log))?;
    let mut child = spawn(log_file).map_err(MountFailure::Start)?;
    let stdout = child.stdout.take().expect("standard output is piped");
    if read_ready_line(stdout).await.map_err(MountFailure::Start)? {
        // A pipe or a terminal cannot be read back.
        if log.is_file() {
            repeat_warnings(log, log_start);
        }
        return Ok(());
    }
    let status = child.wait().await.map_err(MountFailure::Start)?;
    Err(MountFailure::Background { exit_code: status.code(), log: log.to_owned(), tail: log_tail(log, log_start) })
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

fn spawn(log: File) -> std::io::Result<Child> {
    Command::new(std::env::current_exe()?)
        .args(strip_daemon_flag(translate_mount_arguments(std::env::args_os()).into_iter().skip(1)))
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(log)
        .process_group(0)
        .spawn()
}

fn strip_daemon_flag(arguments: impl Iterator<Item = OsString>) -> Vec<OsString> {
    arguments.filter(|argument| argument != "--daemon").collect()
}

async fn read_ready_line(out: ChildStdout) -> std::io::Result<bool> {
    let mut line = String::new();
    BufReader::new(out).read_line(&mut line).await?;
    Ok(line.starts_with(READY_PREFIX))
}

/// Returns the default log file of a mount, in the user's XDG state directory.
pub(crate) fn default_log(mount_point: &Path, variable: impl Fn(&str) -> Option<PathBuf>) -> PathBuf {
    let state = variable("XDG_STATE_HOME").or_else(|| variable("HOME").map(|home| home.join(".local/state")));
    let name = mount_point.to_string_lossy().trim_start_matches('/').replace('/', "-");
    state.unwrap_or_else(std::env::temp_dir).join("cairn").join(format!("mount-{name}.log"))
}

#[cfg(test)]
mod tests {
    use super::{default_log, strip_daemon_flag};
    use std::ffi::OsString;
    use std::path::{Path, PathBuf};

    #[test]
    fn background_process_gets_all_arguments_but_daemon() {
        let arguments = ["mount", "/mnt", "--daemon", "-o", "allow_other"].map(OsString::from);
        assert_eq!(strip_daemon_flag(arguments.into_iter()), ["mount", "/mnt", "-o", "allow_other"]);
    }

    #[test]
    fn default_log_differs_for_each_mount_point() {
        let home = |name: &str| (name == "HOME").then(|| PathBuf::from("/h/me"));
        assert_eq!(
            default_log(Path::new("/mnt/blobs"), home),
            Path::new("/h/me/.local/state/cairn/mount-mnt-blobs.log")
        );
    }
}
