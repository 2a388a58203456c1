//! External merge sort, which keeps the memory of backup commands independent of the number of files.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::fs::File;
use std::io::{BufRead, BufReader, Lines};

use cairn_report::Failure;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::table::{temporary_error, write_lines};

/// Maximum number of records held in memory. A record takes at most about 1.2 KiB, mostly for the key.
const MAX_RECORDS_IN_MEMORY: usize = if cfg!(test) { 4 } else { 8192 };
/// Maximum size of the further data of the records in memory, such as extended attributes.
const MAX_EXTRA_BYTES: usize = 8 << 20;
/// Number of runs per level that are merged into one longer run. This limits the number of open files.
const MERGE_FAN_IN: usize = if cfg!(test) { 3 } else { 32 };

/// An external sorter that spills sorted runs of records to unnamed temporary files.
#[derive(Default)]
pub(crate) struct Sorter<T> {
    pending: Vec<T>,
    extra_bytes: usize,
    /// A run of level N + 1 is merged from [`MERGE_FAN_IN`] runs of level N.
    levels: Vec<Vec<File>>,
}

/// An iterator that merges sorted runs and yields the records in ascending order.
pub(crate) struct SortedRecords<T> {
    runs: Vec<Run<T>>,
    /// The first unread record of each run, with the run's index.
    heads: BinaryHeap<Reverse<(T, usize)>>,
}

enum Run<T> {
    Memory(std::vec::IntoIter<T>),
    Disk(Lines<BufReader<File>>),
}

impl<T: Ord + Serialize + DeserializeOwned> Sorter<T> {
    pub(crate) fn new() -> Self {
        Self { pending: Vec::new(), extra_bytes: 0, levels: Vec::new() }
    }

    pub(crate) fn push(&mut self, record: T) -> Result<(), Failure> {
        self.push_large(record, 0)
    }

    /// Adds a record that takes `extra_bytes` more than an ordinary one.
    pub(crate) fn push_large(&mut self, record: T, extra_bytes: usize) -> Result<(), Failure> {
        self.pending.push(record);
        self.extra_bytes += extra_bytes;
        if self.pending.len() < MAX_RECORDS_IN_MEMORY && self.extra_bytes < MAX_EXTRA_BYTES {
            return Ok(());
        }
        self.extra_bytes = 0;
        self.spill()
    }

    pub(crate) fn finish(mut self) -> Result<SortedRecords<T>, Failure> {
        self.pending.sort_unstable();
        let runs = self.levels.into_iter().flatten().map(Run::from_file).chain([Run::Memory(self.pending.into_iter())]);
        SortedRecords::new(runs.collect())
    }

    fn spill(&mut self) -> Result<(), Failure> {
        self.pending.sort_unstable();
        let mut run = write_run(self.pending.drain(..).map(Ok))?;
        for level in &mut self.levels {
            level.push(run);
            if level.len() < MERGE_FAN_IN {
                return Ok(());
            }
            run = write_run(SortedRecords::<T>::new(level.drain(..).map(Run::from_file).collect())?)?;
        }
        self.levels.push(vec![run]);
        Ok(())
    }
}

fn write_run<T: Serialize>(records: impl Iterator<Item = Result<T, Failure>>) -> Result<File, Failure> {
    write_lines(records.map(|record| Ok(serde_json::to_string(&record?).expect("a record has only text and numbers"))))
}

impl<T: DeserializeOwned> Run<T> {
    fn from_file(file: File) -> Self {
        Self::Disk(BufReader::new(file).lines())
    }

    fn read(&mut self) -> Result<Option<T>, Failure> {
        match self {
            Self::Memory(records) => Ok(records.next()),
            Self::Disk(lines) => {
                lines.next().map(|line| Ok(serde_json::from_str(&line?)?)).transpose().map_err(temporary_error)
            }
        }
    }
}

impl<T: Ord + DeserializeOwned> SortedRecords<T> {
    fn new(mut runs: Vec<Run<T>>) -> Result<Self, Failure> {
        let mut heads = BinaryHeap::new();
        for (index, run) in runs.iter_mut().enumerate() {
            heads.extend(run.read()?.map(|record| Reverse((record, index))));
        }
        Ok(Self { runs, heads })
    }

    /// Returns the next record without consuming it.
    pub(crate) fn peek(&self) -> Option<&T> {
        self.heads.peek().map(|Reverse((record, _))| record)
    }

    fn pop(&mut self) -> Result<Option<T>, Failure> {
        let Some(Reverse((record, index))) = self.heads.pop() else { return Ok(None) };
        self.heads.extend(self.runs[index].read()?.map(|next| Reverse((next, index))));
        Ok(Some(record))
    }
}

impl<T: Ord + DeserializeOwned> Iterator for SortedRecords<T> {
    type Item = Result<T, Failure>;

    fn next(&mut self) -> Option<Self::Item> {
        self.pop().transpose()
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::{prop_assert, prop_assert_eq, proptest};

    use super::{MAX_RECORDS_IN_MEMORY, MERGE_FAN_IN, Sorter};

    proptest! {
        #[test]
        fn sorter_sorts_within_memory_and_file_limits(mut records in proptest::collection::vec("[ab\n]{0,3}", 0..200)) {
            let mut sorter = Sorter::new();
            for record in &records {
                sorter.push(record.clone()).unwrap();
                prop_assert!(sorter.pending.len() < MAX_RECORDS_IN_MEMORY);
                prop_assert!(sorter.levels.iter().all(|level| level.len() < MERGE_FAN_IN));
            }
            records.sort();
            prop_assert_eq!(sorter.finish().unwrap().map(Result::unwrap).collect::<Vec<_>>(), records);
        }
    }
}
