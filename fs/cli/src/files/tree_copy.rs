//! The parts that `cairn put -r` and `cairn get -r` share: the bounded concurrency, the progress and the report.

use std::cell::RefCell;
use std::pin::pin;

use cairn_client::ClientError;
use futures_util::{Stream, StreamExt};
use serde::Serialize;

use super::recode::stops_all_files;
use crate::output::{ExitStatus, Failure, Progress, console, plural};

/// Number of files copied concurrently. The client's memory budgets limit the data in flight.
const CONCURRENT_FILES: usize = 32;

/// An entry of a tree that was copied.
#[derive(Debug, Clone, Copy)]
pub(super) enum Copied {
    File { size_bytes: u64 },
    Directory,
    Link,
}

/// The name of an entry in messages, and the result of copying it.
pub(super) type EntryResult = (String, Result<Copied, Failure>);

/// The totals of a copy, which `put -r --json` prints.
#[derive(Debug, Default, Serialize)]
pub(super) struct TreeReport {
    files: u64,
    directories: u64,
    links: u64,
    bytes: u64,
    failed: u64,
    /// The exit code of the last failure.
    #[serde(skip)]
    status: Option<ExitStatus>,
}

impl TreeReport {
    /// Prints the number of failures, if any, and returns the exit code.
    pub(super) fn finish(&self, command: &str) -> ExitStatus {
        let Some(status) = self.status else { return ExitStatus::Done };
        let (failed, copied) = (plural(self.failed, "path"), self.files + self.directories + self.links);
        console::message(format_args!("cairn: {command}: {failed} failed and {copied} succeeded"));
        status
    }
}

/// The copy of one tree.
pub(super) struct TreeCopy {
    command: &'static str,
    progress: RefCell<Progress>,
    report: RefCell<TreeReport>,
}

impl TreeCopy {
    pub(super) fn new(command: &'static str) -> Self {
        Self { command, progress: RefCell::new(Progress::new(command, None)), report: RefCell::default() }
    }

    /// Returns the progress bar for the bytes of one file.
    pub(super) fn file_progress(&self) -> Progress {
        self.progress.borrow().part()
    }

    /// Runs the copies of entries concurrently. Prints each failure and continues, unless all others would fail too.
    pub(super) async fn run(&self, copies: impl Stream<Item: Future<Output = EntryResult>>) -> Result<(), Failure> {
        let mut results = pin!(copies.buffer_unordered(CONCURRENT_FILES));
        while let Some(result) = results.next().await {
            self.record(result)?;
        }
        Ok(())
    }

    /// Counts an entry, or prints its failure. Returns the failure instead if all other entries would fail too.
    pub(super) fn record(&self, (name, result): EntryResult) -> Result<(), Failure> {
        let mut report = self.report.borrow_mut();
        match result {
            Ok(Copied::File { size_bytes }) => {
                report.files += 1;
                report.bytes = report.bytes.saturating_add(size_bytes);
            }
            Ok(Copied::Directory) => report.directories += 1,
            Ok(Copied::Link) => report.links += 1,
            // Older masters refuse only links and extended attributes.
            Err(Failure::Client(error)) if stops_all_files(&error) && !matches!(error, ClientError::Refused { .. }) => {
                return Err(error.into());
            }
            Err(failure) => {
                report.status = Some(failure.print_for(self.command, &name));
                report.failed += 1;
            }
        }
        self.progress.borrow_mut().set_subject(format!("{} {},", self.command, plural(report.files, "file")));
        Ok(())
    }

    pub(super) fn into_report(self) -> TreeReport {
        self.report.into_inner()
    }
}
