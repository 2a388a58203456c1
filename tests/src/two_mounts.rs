//! A small cluster with two mounts, for tests that make exact system calls from Python.

use std::io::{Read, Write};
use std::net::Shutdown;
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::process::Command;
use std::thread;
use std::time::Duration;

use crate::{ClusterOptions, CommandOutput, DevCluster, Mount, fuse, tools};

/// Definitions that every script gets. `here` and `there` are the two mounts, and the script runs in `here`.
const PRELUDE: &str = r#"
import contextlib, errno, fcntl, json, os, signal, subprocess, sys, tempfile, threading, time
here, there, cairn = sys.argv[1:4]
here_pid = int(sys.argv[4])
os.chdir(here)
harness = os.dup(0)
os.dup2(os.open(os.devnull, os.O_RDONLY), 0)

def sized(quick, full):
    return full if os.environ.get("CAIRN_FULL") == "1" else quick

def write(path, data, mode="wb"):
    with open(path, mode) as file:
        file.write(data)

def read(path):
    with open(path, "rb") as file:
        return file.read()

def stored(key):
    """The committed bytes of a key; None if it does not exist."""
    result = subprocess.run([cairn, "cat", f"s3://{key}"], capture_output=True)
    assert result.returncode in (0, 3), result
    return None if result.returncode else result.stdout

def until(holds):
    deadline, pause = time.monotonic() + 60, 0.01
    while not holds():
        assert time.monotonic() < deadline, "the condition never held"
        time.sleep(pause)
        pause = min(1.5 * pause, 0.5)

def settle() -> None:
    """Calls `DevCluster::settle`."""
    os.write(harness, b".")
    assert os.read(harness, 1), "the cluster did not settle"

def fails_with(code, call, *arguments):
    try:
        call(*arguments)
    except OSError as error:
        assert error.errno == code, error
    else:
        raise AssertionError(f"{call} succeeded; expected {errno.errorcode[code]}")

def shell(script):
    return subprocess.run(["bash", "-ec", script], check=True, stdout=subprocess.PIPE).stdout

def in_thread(call, *arguments):
    """Runs a call on another thread, so that the mount sees another caller."""
    from concurrent.futures import ThreadPoolExecutor
    with ThreadPoolExecutor(1) as pool:
        return pool.submit(call, *arguments).result()

def run(*arguments, code=0):
    """Runs the program, checks its exit code, and returns both of its outputs."""
    result = subprocess.run([cairn, *arguments], capture_output=True, text=True)
    assert result.returncode == code, result
    return result.stdout + result.stderr

@contextlib.contextmanager
def mounted(*options):
    """Mounts the cluster once more."""
    path = tempfile.mkdtemp(dir=os.path.dirname(here))
    process = subprocess.Popen([cairn, "mount", path, *options], stdout=subprocess.PIPE)
    try:
        assert process.stdout.readline(), "the mount failed"
        yield path
    finally:
        process.terminate()
        process.wait()

def put(key, data):
    """Commits a file without a write session on either mount."""
    subprocess.run([cairn, "put", "-", f"s3://{key}"], input=data, check=True, capture_output=True)
"#;

/// A cluster of one master and three nodes, mounted twice. The field order is the drop order.
#[derive(Debug)]
pub struct TwoMounts {
    here: Mount,
    there: Mount,
    cluster: DevCluster,
}

impl TwoMounts {
    /// Starts the cluster and mounts it twice. Returns `None` if this machine cannot mount.
    #[must_use]
    pub fn start() -> Option<Self> {
        Self::start_with(ClusterOptions::small())
    }

    /// Like [`Self::start`], for another kind of cluster.
    #[must_use]
    pub fn start_with(options: ClusterOptions) -> Option<Self> {
        if !fuse::is_usable() {
            return None;
        }
        let cluster = DevCluster::start(options);
        Some(Self { here: cluster.mount("here"), there: cluster.mount("there"), cluster })
    }

    /// Returns the cluster.
    #[must_use]
    pub fn cluster(&self) -> &DevCluster {
        &self.cluster
    }

    /// Runs a Python script with the definitions of `PRELUDE` in scope.
    ///
    /// # Panics
    /// Panics if the script fails.
    #[track_caller]
    pub fn run(&self, script: &str) {
        self.run_within(script, tools::BULK_DEADLINE);
    }

    /// Like [`Self::run`], for a script that needs another deadline.
    ///
    /// # Panics
    /// Panics if the script fails.
    #[track_caller]
    pub fn run_within(&self, script: &str, deadline: Duration) {
        let mut python = Command::new("python3");
        // Scripts use only the standard library, and importing `site` can take longer than starting Python.
        python.args(["-S", "-c", &format!("{PRELUDE}\n{script}")]).args([self.here.path(), self.there.path()]);
        python.arg(self.cluster.cairn(&[]).get_program()).arg(self.here.process().id().to_string());
        python.env("CAIRN_MASTERS", self.cluster.masters());
        let (requests, input) = UnixStream::pair().expect("failed to create sockets");
        let cluster = &self.cluster;
        let finished = thread::scope(|scope| {
            let _connection = Connection(&requests);
            scope.spawn(|| Connection(&requests).serve(cluster));
            CommandOutput::run_with_input(&mut python, OwnedFd::from(input).into(), deadline)
        });
        assert!(finished.succeeded(), "{finished}\nthe mount's log:\n{}", self.here.read_log());
    }
}

/// The socket on which a script calls `settle`. Dropping it ends the waits on both sides, also after a panic.
struct Connection<'socket>(&'socket UnixStream);

impl Connection<'_> {
    fn serve(mut self, cluster: &DevCluster) {
        while self.0.read(&mut [0]).expect("failed to read from the script") > 0 {
            cluster.settle();
            self.0.write_all(b".").expect("failed to respond to the script");
        }
    }
}

impl Drop for Connection<'_> {
    fn drop(&mut self) {
        self.0.shutdown(Shutdown::Both).expect("failed to shut down a socket");
    }
}
