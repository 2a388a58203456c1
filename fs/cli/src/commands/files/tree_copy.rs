//! The parts that the commands for trees share: the target, and the progress and report of `put -r` and `get -r`.

use cairn_report::{ExitStatus, Failure, KeyLoop, plural, stops_uploads};
use cairn_undo::key_streams::directory_prefix;
use futures_util::Stream;
use serde::Serialize;

use crate::output::{ConsoleReporter, Progress, console};

/// Number of files copied concurrently. The client's memory budgets limit the data in flight.
const CONCURRENT_FILES: usize = 32;

/// Returns the prefix for a destination that the user typed. As in a local path, `.` is the top level.
pub(super) fn given_prefix(given: &str) -> String {
    directory_prefix(given).trim_start_matches("./").to_owned()
}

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
pub(super) struct TreeCopy {
    command: &'static str,
    key_loop: KeyLoop<'static>,
    progress: Progress,
    report: TreeReport,
}

impl TreeCopy {
    pub(super) fn new(command: &'static str) -> Self {
        let key_loop = KeyLoop::new(&ConsoleReporter, command, CONCURRENT_FILES).also_stopping_at(stops_uploads);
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

#[cfg(test)]
mod tests {
    use super::given_prefix;

    #[test]
    fn dot_is_the_top_level() {
        assert_eq!([".", "./", "./a", "a/", ".a", ""].map(given_prefix), ["", "", "a/", "a/", ".a/", ""]);
    }
}
