//! `cairn debug`: diagnostics for bug reports.

use std::ffi::OsString;
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use cairn_proto::build_version;
use cairn_proto::security::redact;
use cairn_report::{ExitStatus, Failure, size};
use clap::{Args, Subcommand};
use tokio::process::Command;
use tokio::time::timeout;

use crate::connection::ClusterArguments;
use crate::logging::read_tail;
use crate::output::console;

/// Arguments of `cairn debug`.
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  cairn debug bundle")]
pub(crate) struct DebugArguments {
    #[command(subcommand)]
    command: DebugCommand,
}

#[derive(Debug, Subcommand)]
enum DebugCommand {
    /// Write the cluster status and this host's logs and configuration to a tar archive
    Bundle(BundleArguments),
}

impl DebugArguments {
    pub(crate) async fn run(self) -> Result<ExitStatus, Failure> {
        match self.command {
            DebugCommand::Bundle(bundle) => bundle.run().await,
        }
    }
}

/// The `cairn` commands whose output is included in the bundle.
const STATUS_COMMANDS: [&[&str]; 9] = [
    &["status"],
    &["status", "--json"],
    &["ready"],
    &["master", "list", "--json"],
    &["node", "list", "--json"],
    &["node", "rebalance", "--json"],
    &["heal", "status", "--json"],
    &["scrub", "status", "--json"],
    &["settings", "--json"],
];
/// Configuration directory of a packaged installation.
const CONFIG_DIR: &str = "/etc/cairn";
/// Timeout for each command that the bundle runs.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(20);
/// Maximum number of bytes included from the end of each file.
const LOG_LIMIT_BYTES: u64 = 8 << 20;
/// Number of lines included from the systemd journal.
const JOURNAL_LINES: &str = "20000";

/// Arguments of `cairn debug bundle`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  cairn debug bundle\n  cairn debug bundle /tmp/bundle.tar")]
struct BundleArguments {
    /// Tar archive to write [default: cairn-debug-TIME.tar]
    file: Option<PathBuf>,

    /// Directory of a `cairn dev` cluster whose logs and configuration to include
    #[arg(long, value_name = "DIR", default_value = "cairn-dev")]
    dir: PathBuf,

    #[command(flatten)]
    cluster: ClusterArguments,
}

struct Bundle {
    archive: tar::Builder<File>,
    seconds: u64,
    bytes: u64,
}

impl BundleArguments {
    async fn run(self) -> Result<ExitStatus, Failure> {
        let now = SystemTime::now();
        let path = self.file.clone().unwrap_or_else(|| {
            let time = humantime::format_rfc3339_seconds(now).to_string().replace(':', "-");
            PathBuf::from(format!("cairn-debug-{time}.tar"))
        });
        let file = File::create(&path).map_err(Failure::file("create", path.as_path()))?;
        let seconds = now.duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
        let mut bundle = Bundle { archive: tar::Builder::new(file), seconds, bytes: 0 };
        let collected = self.collect(&mut bundle).await;
        collected.and_then(|()| bundle.archive.finish()).map_err(Failure::file("write", path.as_path()))?;
        console::line(format_args!(
            "{}: {}\nThe bundle contains host names, addresses and the keys of lost files; review it before \
             sharing",
            path.display(),
            size(bundle.bytes)
        ))?;
        Ok(ExitStatus::Done)
    }

    async fn collect(&self, bundle: &mut Bundle) -> io::Result<()> {
        let program = std::env::current_exe()?;
        bundle.add("version.txt", build_version().as_bytes())?;
        for arguments in STATUS_COMMANDS {
            let mut command = Command::new(&program);
            command.args(arguments).args(self.cluster.to_arguments());
            let name = arguments.join("-").replace("---json", ".json");
            bundle.add(&format!("cluster/{name}"), &capture_output(command).await)?;
        }
        let mut journal = Command::new("journalctl");
        journal.args(["--unit=cairn-*", "--no-pager", "--output=short-iso-precise", "--lines", JOURNAL_LINES]);
        bundle.add("journal.log", &capture_output(journal).await)?;
        bundle.add_directory(Path::new(CONFIG_DIR), "config", "toml")?;
        bundle.add_directory(&self.dir.join("config"), "dev/config", "toml")?;
        bundle.add_directory(&self.dir.join("log"), "dev/log", "log")
    }
}

impl Bundle {
    /// Adds a text file to the archive, with any private keys redacted.
    fn add(&mut self, name: &str, contents: &[u8]) -> io::Result<()> {
        let contents = redact(&String::from_utf8_lossy(contents));
        let mut header = tar::Header::new_gnu();
        header.set_size(contents.len() as u64);
        header.set_mode(0o600);
        header.set_mtime(self.seconds);
        header.set_cksum();
        self.bytes += contents.len() as u64;
        self.archive.append_data(&mut header, format!("cairn-debug/{name}"), contents.as_bytes())
    }

    /// Adds the tail of each file in `directory` that has the given extension. Skips a missing directory.
    fn add_directory(&mut self, directory: &Path, name: &str, extension: &str) -> io::Result<()> {
        for entry in fs::read_dir(directory).into_iter().flatten() {
            let path = entry?.path();
            if path.extension().is_none_or(|found| found != extension) {
                continue;
            }
            let file_name = path.file_name().unwrap_or_default().to_string_lossy();
            let end = read_tail(&path, 0, LOG_LIMIT_BYTES);
            let contents = end.unwrap_or_else(|error| format!("cannot read the file: {error}").into_bytes());
            self.add(&format!("{name}/{file_name}"), &contents)?;
        }
        Ok(())
    }
}

/// Runs `command` and returns its stdout and stderr, or an error message if it cannot start or times out.
async fn capture_output(mut command: Command) -> Vec<u8> {
    command.stdin(Stdio::null()).kill_on_drop(true);
    match timeout(COMMAND_TIMEOUT, command.output()).await {
        Ok(Ok(output)) => [output.stdout, output.stderr].concat(),
        Ok(Err(error)) => error.to_string().into_bytes(),
        Err(_) => format!("timed out after {COMMAND_TIMEOUT:?}").into_bytes(),
    }
}

impl ClusterArguments {
    /// Converts the options back to command-line arguments for a child process.
    fn to_arguments(&self) -> Vec<OsString> {
        let mut arguments = Vec::new();
        let masters = self.named_masters();
        if !masters.is_empty() {
            arguments.extend([OsString::from("--masters"), masters.join(",").into()]);
        }
        if let Some(key) = &self.access_key {
            arguments.extend([OsString::from("--access-key"), key.into()]);
        }
        if let Some(config) = &self.config {
            arguments.extend([OsString::from("--config"), config.into()]);
        }
        arguments
    }
}

#[cfg(test)]
mod tests {
    use std::fs::File;

    use super::Bundle;

    #[test]
    fn add_directory_filters_by_extension() {
        let dir = tempfile::tempdir().unwrap();
        let archive = dir.path().join("b.tar");
        std::fs::write(dir.path().join("a.toml"), "id = 1").unwrap();
        std::fs::write(dir.path().join("a.key"), "secret").unwrap();
        let mut bundle = Bundle { archive: tar::Builder::new(File::create(&archive).unwrap()), seconds: 1, bytes: 0 };
        bundle.add_directory(dir.path(), "config", "toml").unwrap();
        bundle.add_directory(&dir.path().join("missing"), "config", "toml").unwrap();
        bundle.archive.finish().unwrap();
        let mut read = tar::Archive::new(File::open(&archive).unwrap());
        let names: Vec<_> = read.entries().unwrap().map(|entry| entry.unwrap().path().unwrap().into_owned()).collect();
        assert_eq!(names, [std::path::Path::new("cairn-debug/config/a.toml")]);
    }
}
