use std::io;
use std::path::{Path, PathBuf};
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::thread::JoinHandle;
use std::time::Duration;

use super::manifest_mark::{ManifestError, ManifestMark, file_error};

/// Polling interval, and thus the maximum lag of the mark. The `RocksDB` bindings offer no notification when the
/// manifest grows. A poll reads only a name and a size, and syncs only after a change.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// A background thread that keeps a database's mark file up to date with its manifest. Writes never wait for it.
///
/// The manifest is synced before the mark is written, so the mark is always a lower bound of what survives a crash or
/// power failure.
#[derive(Debug)]
pub struct ManifestWatcher {
    /// Dropping this sender stops the thread.
    stop: Option<Sender<()>>,
    thread: Option<JoinHandle<()>>,
}

impl ManifestWatcher {
    /// Writes the mark for the open database in `dir` and starts the thread. Drop the result after closing the
    /// database, so that the final mark covers the whole manifest.
    pub fn start(dir: &Path) -> Result<Self, ManifestError> {
        Self::start_with(dir, POLL_INTERVAL)
    }

    fn start_with(dir: &Path, period: Duration) -> Result<Self, ManifestError> {
        let mut marker = Marker { dir: dir.to_owned(), marked: None, failing: false };
        marker.mark().map_err(file_error(dir))?;
        let (stop, stopped) = channel();
        let thread = std::thread::Builder::new()
            .name("manifest-watch".to_owned())
            .spawn(move || marker.run(&stopped, period))
            .map_err(file_error(dir))?;
        Ok(Self { stop: Some(stop), thread: Some(thread) })
    }
}

impl Drop for ManifestWatcher {
    /// Waits for the final mark, so that the thread does not write to the directory afterwards.
    fn drop(&mut self) {
        self.stop = None;
        if let Some(thread) = self.thread.take()
            && thread.join().is_err()
        {
            tracing::error!("the manifest watcher thread panicked");
        }
    }
}

struct Marker {
    dir: PathBuf,
    /// The last mark that was written.
    marked: Option<ManifestMark>,
    failing: bool,
}

impl Marker {
    fn run(mut self, stopped: &Receiver<()>, period: Duration) {
        while let Err(RecvTimeoutError::Timeout) = stopped.recv_timeout(period) {
            self.mark_or_warn();
        }
        self.mark_or_warn();
    }

    /// Updates the mark, and logs the first of consecutive failures. After a failure the previous mark is still valid.
    fn mark_or_warn(&mut self) {
        match self.mark() {
            Ok(()) => self.failing = false,
            Err(_) if self.failing => {}
            Err(error) => {
                self.failing = true;
                let dir = self.dir.display();
                tracing::warn!(%error, %dir, "cannot record the size of the RocksDB manifest; will retry");
            }
        }
    }

    /// Writes a new mark if the manifest changed. Syncs the manifest and its directory first.
    fn mark(&mut self) -> io::Result<()> {
        if ManifestMark::current(&self.dir)? == self.marked {
            return Ok(());
        }
        let Some(synced) = ManifestMark::sync_current(&self.dir)? else { return Ok(()) };
        synced.store(&self.dir)?;
        self.marked = Some(synced);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::fs::{self, OpenOptions};
    use std::io::Write;
    use std::path::Path;
    use std::time::{Duration, Instant};

    use super::ManifestWatcher;
    use crate::check_manifest;

    /// A short polling interval, so that marks and manifest changes interleave in every order.
    const PERIOD: Duration = Duration::from_micros(100);
    /// Number of mark updates to observe.
    const MARKS: u32 = 50;
    const DEADLINE: Duration = Duration::from_mins(1);
    /// Number of appends to a manifest before it is replaced.
    const APPENDS: u64 = 20;

    fn name(number: u64) -> String {
        format!("MANIFEST-{number:06}")
    }

    fn mark(dir: &Path) -> Vec<u8> {
        fs::read(dir.join("manifest.synced")).unwrap()
    }

    fn append(dir: &Path, number: u64, bytes: &[u8]) {
        let file = OpenOptions::new().create(true).append(true).open(dir.join(name(number)));
        file.unwrap().write_all(bytes).unwrap();
    }

    /// Replaces the manifest as `RocksDB` does: writes the new one, updates CURRENT, then deletes the old one.
    fn roll_over(dir: &Path, number: u64) {
        append(dir, number, b"all there is");
        fs::write(dir.join("CURRENT.dbtmp"), format!("{}\n", name(number))).unwrap();
        fs::rename(dir.join("CURRENT.dbtmp"), dir.join("CURRENT")).unwrap();
        if let Some(old) = number.checked_sub(1) {
            fs::remove_file(dir.join(name(old))).unwrap();
        }
    }

    #[test]
    fn mark_never_exceeds_manifest() {
        let dir = tempfile::tempdir().unwrap();
        roll_over(dir.path(), 0);
        let watch = ManifestWatcher::start_with(dir.path(), PERIOD).unwrap();
        let deadline = Instant::now() + DEADLINE;
        let mut last = mark(dir.path());
        let (mut step, mut marks) = (0, 0);
        while marks < MARKS {
            assert!(Instant::now() < deadline, "{marks} marks after {step} steps");
            step += 1;
            let number = step / APPENDS;
            if step % APPENDS == 0 {
                roll_over(dir.path(), number);
            } else {
                append(dir.path(), number, b"an edit");
            }
            check_manifest(dir.path()).unwrap();
            let now = mark(dir.path());
            marks += u32::from(now != last);
            last = now;
        }
        drop(watch);
        check_manifest(dir.path()).unwrap();
    }

    #[test]
    fn final_mark_covers_whole_manifest() {
        let dir = tempfile::tempdir().unwrap();
        roll_over(dir.path(), 0);
        let watch = ManifestWatcher::start_with(dir.path(), Duration::from_hours(1)).unwrap();
        append(dir.path(), 0, b"later");
        drop(watch);
        let length = fs::metadata(dir.path().join(name(0))).unwrap().len();
        OpenOptions::new().write(true).open(dir.path().join(name(0))).unwrap().set_len(length - 1).unwrap();
        check_manifest(dir.path()).unwrap_err();
    }

    #[test]
    fn mark_is_updated_in_background() {
        let dir = tempfile::tempdir().unwrap();
        roll_over(dir.path(), 0);
        let _watch = ManifestWatcher::start_with(dir.path(), PERIOD).unwrap();
        let before = mark(dir.path());
        append(dir.path(), 0, b"later");
        let deadline = Instant::now() + DEADLINE;
        while mark(dir.path()) == before {
            assert!(Instant::now() < deadline, "the mark was not updated in time");
            std::thread::yield_now();
        }
    }
}
