//! The parts that `put -r` and `get -r` share: the progress and the report.

use cairn_report::{ExitStatus, Failure, KeyLoop, Reporter, plural, stops_uploads};
use futures_util::Stream;
use serde::Serialize;

use crate::output::{Progress, console};

/// Number of files copied concurrently. The client's memory budgets limit the data in flight.
const CONCURRENT_FILES: usize = 32;

/// An entry of a tree that was copied.
#[derive(Debug, Clone, Copy)]
pub(super) enum Copied {
    File { size_bytes: u64 },
    Directory,
    Link,
}

/// The totals of a copy, which `put -r --json` prints.
#[derive(Debug, Default, Serialize)]
pub(super) struct TreeReport {
    files: u64,
    directories: u64,
    links: u64,
    bytes: u64,
    failed: u64,
}

impl TreeReport {
    fn count(&mut self, copied: Copied) {
        match copied {
            Copied::File { size_bytes } => {
                self.files += 1;
                self.bytes = self.bytes.saturating_add(size_bytes);
            }
            Copied::Directory => self.directories += 1,
            Copied::Link => self.links += 1,
        }
    }
}

/// The copy of one tree.
pub(super) struct TreeCopy<'a> {
    command: &'static str,
    key_loop: KeyLoop<'a>,
    progress: Progress,
    report: TreeReport,
}

impl<'a> TreeCopy<'a> {
    pub(super) fn new(command: &'static str, reporter: &'a dyn Reporter) -> Self {
        let key_loop = KeyLoop::new(reporter, command, CONCURRENT_FILES).also_stopping_at(stops_uploads);
        Self { command, key_loop, progress: Progress::new(command, None), report: TreeReport::default() }
    }

    /// Copies `entries`, each of which has its name for messages. `copy` receives the progress bar for its bytes.
    pub(super) async fn run<T>(
        &mut self,
        entries: impl Stream<Item = (String, T)>,
        copy: impl AsyncFn(&str, T, Progress) -> Result<Copied, Failure>,
    ) -> Result<(), Failure> {
        let mut title = self.progress.part();
        let count = |_: &String, copied: Result<Copied, Failure>| {
            self.report.count(copied?);
            title.set_subject(format!("{} {},", self.command, plural(self.report.files, "file")));
            Ok(())
        };
        self.key_loop.run(entries, async |name, entry| copy(name, entry, self.progress.part()).await, count).await
    }

    /// Prints the number of failures, if any. Returns the totals and the exit code.
    pub(super) fn finish(self) -> (TreeReport, ExitStatus) {
        drop(self.progress);
        let report = TreeReport { failed: self.key_loop.failed_keys(), ..self.report };
        if report.failed > 0 {
            let (failed, copied) = (plural(report.failed, "path"), report.files + report.directories + report.links);
            console::message(format_args!("cairn: {}: {failed} failed and {copied} succeeded", self.command));
        }
        (report, self.key_loop.status())
    }
}
