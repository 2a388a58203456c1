//! Tracing of the sync calls of a writer and all daemons with `strace`.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use nix::sys::signal::Signal;

use super::system_under_test::{Daemon, SystemUnderTest};
use cairn_tests::command_output::CommandOutput;
use cairn_tests::process::Process;
use cairn_tests::wait;

use super::sync_proof::{SMALL_BYTES, SyncProof};
use super::synchronous_writes::{writes_with_sync_attribute, writes_with_sync_flag};
use super::system::System;
use super::system_error::SystemError;

/// Timeout for `strace` to attach to every thread of every daemon.
const ATTACH_TIMEOUT: Duration = Duration::from_secs(30);
/// Timeout for writing a few MiB while the writer and the daemons are traced.
const WRITE_TIMEOUT: Duration = Duration::from_mins(2);
/// Sizes of the traced files: a small file, and one large enough to reach every node.
const TRACED_FILE_SIZES: [u64; 2] = [SMALL_BYTES, 8 << 20];
/// The `strace` filter for system calls that flush data to stable storage, or that show synchronous writes.
const SYNC_FILTER: &str = "trace=fsync,fdatasync,sync,syncfs,openat,write,pwrite64";

/// A system call parsed from the output of `strace -ttt -T`.
#[derive(Debug, Clone, Copy, PartialEq)]
struct Call<'line> {
    begun_s: f64,
    ended_s: f64,
    text: &'line str,
}

/// Writes a small and a large file, and reports which daemons synced before each `fsync` returned.
pub(super) fn trace_syncs(subject: &dyn SystemUnderTest, work_directory: &Path) -> Result<Vec<SyncProof>, SystemError> {
    TRACED_FILE_SIZES.iter().map(|bytes| trace_one(subject, work_directory, *bytes)).collect()
}

fn trace_one(subject: &dyn SystemUnderTest, work_directory: &Path, bytes: u64) -> Result<SyncProof, SystemError> {
    let output = work_directory.join(format!("trace-{}-{bytes}", subject.system()));
    let daemons = subject.daemons()?;
    let file = subject.directory().join(format!("trace-{bytes}"));
    let (writer, traces) = trace_daemons(&daemons, &output, || write_traced(&file, bytes, &output))?;
    let window = fsync_window(&writer);
    let all = daemons.iter().map(|daemon| daemon.name.clone()).collect();
    let synced = window.map(|window| daemons_synced_in(subject.system(), &traces, window));
    let synced = synced.transpose()?.unwrap_or_default();
    Ok(SyncProof::new(subject.system(), bytes, &all, &synced, window.is_some()))
}

/// Traces `daemons` while `work` runs, with files in `output`. Returns the result of `work` and each daemon's trace.
pub(super) fn trace_daemons<T>(
    daemons: &[Daemon],
    output: &Path,
    work: impl FnOnce() -> Result<T, SystemError>,
) -> Result<(T, BTreeMap<String, String>), SystemError> {
    fs::create_dir_all(output).map_err(|error| SystemError::failed(output.display().to_string(), &error))?;
    let tracer = Tracer::start(daemons, output)?;
    let mut threads = daemon_names_by_thread(daemons);
    let result = work()?;
    threads.extend(daemon_names_by_thread(daemons));
    drop(tracer);
    // Join the traces of a daemon's threads, because one thread may open a file and another may write it.
    let mut by_daemon = BTreeMap::<String, String>::new();
    for (thread, name) in threads {
        let path = output.join(format!("daemon.{thread}"));
        let trace = match fs::read_to_string(&path) {
            Ok(trace) => trace,
            // A thread that `strace` never attached to has no file.
            Err(error) if error.kind() == io::ErrorKind::NotFound => String::new(),
            Err(error) => return Err(SystemError::failed(path.display().to_string(), &error)),
        };
        by_daemon.entry(name).or_default().extend([&trace, "\n"]);
    }
    Ok((result, by_daemon))
}

/// An `strace` process attached to all daemons. It detaches on drop.
struct Tracer(Option<Child>);

impl Tracer {
    fn start(daemons: &[Daemon], output: &Path) -> Result<Self, SystemError> {
        if daemons.is_empty() {
            return Ok(Self(None));
        }
        let mut command = Command::new("strace");
        command.args(["-ff", "-ttt", "-T", "-y", "-s0", "-e", SYNC_FILTER, "-o"]).arg(output.join("daemon"));
        for daemon in daemons {
            command.args(["-p", &daemon.process.id().to_string()]);
        }
        let message = File::create(output.join("stderr")).map_err(|error| SystemError::failed("strace", &error))?;
        let child = command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(message).spawn();
        let tracer = Self(Some(
            child.map_err(|error| SystemError::failed("cannot run strace (install it with `make setup`)", &error))?,
        ));
        let attached = wait::within(ATTACH_TIMEOUT, || daemons.iter().all(is_traced).then_some(()));
        let message = || fs::read_to_string(output.join("stderr")).unwrap_or_default();
        attached
            .map(|()| tracer)
            .ok_or_else(|| SystemError::failed("strace did not attach to every thread", &message()))
    }
}

impl Drop for Tracer {
    fn drop(&mut self) {
        if let Some(mut child) = self.0.take() {
            // On SIGINT, `strace` detaches from all processes before it exits.
            Process::new(child.id()).signal(Signal::SIGINT);
            child.wait().expect("cannot wait for strace");
        }
    }
}

fn threads(process: Process) -> impl Iterator<Item = PathBuf> {
    fs::read_dir(format!("/proc/{}/task", process.id())).into_iter().flatten().flatten().map(|entry| entry.path())
}

fn is_traced(daemon: &Daemon) -> bool {
    threads(daemon.process).all(|thread| {
        // A thread that has exited has no status, and counts as traced.
        let status = fs::read_to_string(thread.join("status")).unwrap_or_default();
        !status.lines().any(|line| line.strip_prefix("TracerPid:").is_some_and(|tracer| tracer.trim() == "0"))
    })
}

/// Returns a map from thread id to daemon name.
fn daemon_names_by_thread(daemons: &[Daemon]) -> BTreeMap<String, String> {
    let of_one = |daemon: &Daemon| {
        let name = daemon.name.clone();
        threads(daemon.process).filter_map(move |thread| {
            let number = thread.file_name()?.to_str()?.to_owned();
            Some((number, name.clone()))
        })
    };
    daemons.iter().flat_map(of_one).collect()
}

/// Writes `file` with `dd conv=fsync` under `strace`, and returns the trace.
fn write_traced(file: &Path, bytes: u64, output: &Path) -> Result<String, SystemError> {
    let trace = output.join("writer");
    let (block, count) = if bytes > SMALL_BYTES { (1 << 20, bytes >> 20) } else { (bytes, 1) };
    let mut command = Command::new("strace");
    command.args(["-ttt", "-T", "-e", "trace=openat,fsync", "-o"]).arg(&trace);
    // Zeros could be stored as a hole, or be compressed to a size that takes another write path.
    command.args([
        "dd",
        "if=/dev/urandom",
        "iflag=fullblock",
        "conv=fsync",
        &format!("bs={block}"),
        &format!("count={count}"),
    ]);
    command.arg(format!("of={}", file.display()));
    let finished = CommandOutput::run(&mut command, WRITE_TIMEOUT);
    if !finished.succeeded() {
        return Err(SystemError::failed("the traced write failed", &finished));
    }
    let read: io::Result<String> = fs::read_to_string(&trace);
    read.map_err(|error| SystemError::failed(trace.display().to_string(), &error))
}

/// Returns the interval from the writer's `open` to the return of its `fsync`.
fn fsync_window(writer: &str) -> Option<(f64, f64)> {
    let calls: Vec<Call> = writer.lines().filter_map(parse).collect();
    let opened = calls.iter().find(|call| call.text.starts_with("openat(") && call.text.contains("O_CREAT"))?;
    let synced = calls.iter().find(|call| is_sync(call.text) && call.begun_s >= opened.begun_s)?;
    Some((opened.begun_s, synced.ended_s))
}

/// Returns the names of the daemons that completed a sync or a synchronous write within `window`.
fn daemons_synced_in(
    system: System,
    traces: &BTreeMap<String, String>,
    window: (f64, f64),
) -> Result<BTreeSet<String>, SystemError> {
    let mut synced = BTreeSet::new();
    for (name, trace) in traces {
        let calls = calls_within(trace, window);
        if has_sync(&calls) || (system.needs_sync_attribute() && writes_with_sync_attribute(&calls)?) {
            synced.insert(name.clone());
        }
    }
    Ok(synced)
}

pub(super) fn calls_within(trace: &str, (begun_s, ended_s): (f64, f64)) -> Vec<&str> {
    let calls = trace.lines().filter_map(parse);
    calls.filter(|call| call.begun_s >= begun_s && call.ended_s <= ended_s).map(|call| call.text).collect()
}

pub(super) fn has_sync(calls: &[&str]) -> bool {
    calls.iter().copied().any(is_sync) || writes_with_sync_flag(calls)
}

fn is_sync(call: &str) -> bool {
    call.split_once('(').is_some_and(|(name, _)| name.contains("sync")) && call.ends_with("= 0")
}

/// Parses a line such as `1732266000.123456 fsync(3) = 0 <0.001234>`.
fn parse(line: &str) -> Option<Call<'_>> {
    let (begun, rest) = line.split_once(' ')?;
    let (text, took) = rest.trim_end().strip_suffix('>')?.rsplit_once('<')?;
    let (begun_s, took_s): (f64, f64) = (begun.parse().ok()?, took.parse().ok()?);
    Some(Call { begun_s, ended_s: begun_s + took_s, text: text.trim() })
}

#[cfg(test)]
mod tests {
    use super::{SyncProof, calls_within, fsync_window, has_sync, trace_syncs};
    use crate::comparison::system_under_test::DiskBaseline;

    const WRITER: &str = "100.000000 openat(AT_FDCWD, \"/etc/ld.so.cache\", O_RDONLY|O_CLOEXEC) = 3 <0.000010>\n\
        101.000000 openat(AT_FDCWD, \"/m/f\", O_WRONLY|O_CREAT|O_TRUNC, 0666) = 3 <0.000500>\n\
        102.000000 fsync(1) = 0 <0.250000>\n\
        103.000000 +++ exited with 0 +++\n";

    #[test]
    fn window_spans_open_to_fsync_return() {
        assert_eq!(fsync_window(WRITER), Some((101.0, 102.25)));
        assert_eq!(fsync_window(&WRITER.replace("fsync(1) = 0", "fsync(1) = -1 EIO (Input/output error)")), None);
        assert_eq!(fsync_window(""), None);
    }

    #[test]
    fn only_successful_syncs_inside_window_count() {
        let window = (101.0, 102.25);
        assert!(has_sync(&calls_within("102.100000 fdatasync(12) = 0 <0.100000>\n", window)));
        for line in [
            "102.100000 fdatasync(12) = 0 <0.200000>",
            "100.900000 fsync(12) = 0 <0.200000>",
            "102.000000 fsync(12) = -1 EIO (Input/output error) <0.000100>",
            "102.000000 fsync(12",
            "102.000000 write(3</sync/missing>, \"\", 0) = 0 <0.000100>",
            "nonsense",
        ] {
            assert!(!has_sync(&calls_within(line, window)), "{line}");
        }
    }

    #[test]
    fn trace_detects_sync_on_local_disk() {
        cairn_tests::tools::assert_installed("strace");
        let directory = tempfile::tempdir_in(cairn_tests::binary::profile_directory()).unwrap();
        let proofs = trace_syncs(&DiskBaseline::new(directory.path()), directory.path()).unwrap();
        assert!(proofs.len() == 2 && proofs.iter().all(SyncProof::holds), "{proofs:?}");
    }
}
