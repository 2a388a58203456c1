use std::collections::VecDeque;

use super::client::{Client, Recorded};
use super::clock::Time;
use super::file_group::FileGroup;
use super::operations::Trees;
use super::point::Point;
use super::reader::Reader;
use super::writer::Writer;

/// The state that a worker keeps between operations.
#[derive(Default)]
pub(super) struct State {
    /// Private files that are changed in place, or the private objects of an S3 worker.
    pub(super) edited: Vec<PrivateFile>,
    /// Private files that are renamed. They are never appended to, since a reader of the old name would follow.
    pub(super) renamed: Vec<PrivateFile>,
    /// Keys that this worker writes through the other mount and reads through its home mount, least recently written
    /// first.
    pub(super) remote: VecDeque<String>,
    /// The keys of the latest listing.
    pub(super) listed: Vec<String>,
    pub(super) handles: Handles,
    /// The files whose states the worker currently records.
    pub(super) group: Option<FileGroup>,
    /// The recorded states of this and earlier groups.
    pub(super) points: Vec<Point>,
    pub(super) trees: Trees,
}

impl State {
    /// Reads and commits the files that are still open, and compares the remaining points.
    pub(super) fn finish(self, client: &Client) {
        self.handles.finish();
        for point in self.points {
            // Any error is already recorded in the history.
            let _: Recorded = point.compare(client);
        }
    }
}

/// A file that only one worker changes, with its expected contents.
pub(super) struct PrivateFile {
    pub(super) key: String,
    pub(super) bytes: Vec<u8>,
}

/// The long-lived file handles of a worker.
#[derive(Default)]
pub(super) struct Handles {
    pub(super) writer: Option<LongLivedWriter>,
    /// The open readers, each with the time at which to close it.
    pub(super) readers: Vec<(Reader, Time)>,
}

/// A write handle that stays open until the time `until`.
pub(super) struct LongLivedWriter {
    pub(super) writer: Writer,
    pub(super) until: Time,
    /// The probability that a step writes. `sync_rate` is the probability that it calls `fsync`.
    pub(super) write_rate: f64,
    pub(super) sync_rate: f64,
}

impl Handles {
    fn finish(self) {
        for (reader, _) in self.readers {
            // Any error is already recorded in the history.
            let _: Recorded = reader.finish();
        }
        drop(self.writer);
    }
}
