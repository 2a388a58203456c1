//! The rows that write and read sets of files of one size.

use super::row::Row;

/// Number of threads in the multi-threaded rows of this module, and in the row that creates empty files.
pub(super) const THREADS: usize = 8;

/// A set of files of one size, with the rows that write and read it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct SizeClass {
    pub(super) write: Row,
    pub(super) read: Option<Row>,
    pub(super) file_bytes: usize,
    pub(super) threads: usize,
}

const fn class(write: Row, read: Row, file_bytes: usize, threads: usize) -> SizeClass {
    SizeClass { write, read: Some(read), file_bytes, threads }
}

/// Each read row has its own files, so that one restart makes all of them cold.
static SIZE_CLASSES: [SizeClass; 10] = [
    class(Row::Write16k, Row::Read16k, 16 << 10, 1),
    class(Row::Write16kThreads, Row::Read16kThreads, 16 << 10, THREADS),
    class(Row::Write300k, Row::Read300k, 300 << 10, 1),
    class(Row::Write300kThreads, Row::Read300kThreads, 300 << 10, THREADS),
    class(Row::Write2m, Row::Read2m, 2 << 20, 1),
    class(Row::Write2mThreads, Row::Read2mThreads, 2 << 20, THREADS),
    class(Row::Write8m, Row::Read8m, 8 << 20, 1),
    class(Row::Write8mThreads, Row::Read8mThreads, 8 << 20, THREADS),
    SizeClass { write: Row::Write3m, read: None, file_bytes: 3 << 20, threads: 1 },
    SizeClass { write: Row::Write2mBulk, read: None, file_bytes: 2 << 20, threads: THREADS },
];

impl SizeClass {
    /// Returns the class whose files `row` writes or reads.
    pub(super) fn of(row: Row) -> Option<&'static Self> {
        SIZE_CLASSES.iter().find(|class| class.write == row || class.read == Some(row))
    }
}

#[cfg(test)]
mod tests {
    use super::SIZE_CLASSES;

    #[test]
    fn row_labels_match_file_size_and_threads() {
        for class in &SIZE_CLASSES {
            let kib = class.file_bytes >> 10;
            let size = if kib < 1024 { format!(" {kib} KiB files") } else { format!(" {} MiB files", kib >> 10) };
            for label in class.read.into_iter().chain([class.write]).map(super::Row::name) {
                assert!(label.contains(&size) && label.contains(&format!(" {} thread", class.threads)), "{label}");
            }
        }
    }
}
