use clap::ValueEnum;

use super::row::Row;
use super::size_class::SizeClass;
use super::workload_size::WorkloadSize;

/// A named selection of rows, with the workload size that it runs at.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Suite {
    /// All rows except those of `amplification` and `trees`
    Standard,
    /// Files of 16 KiB to 8 MiB, one large file, random reads and empty files, with a shorter workload
    FileSizes,
    /// 8 GiB of 2 MiB files, a recording with frequent syncs, and scattered writes; meant for Cairn alone
    Amplification,
    /// Unpacking, walking and removing a source tree; Cairn is mounted with `-o directories`
    Trees,
}

impl Suite {
    /// Returns the suite's rows in execution order.
    pub fn rows(self) -> Vec<Row> {
        Row::all().iter().copied().filter(|row| self.contains(*row)).collect()
    }

    /// Returns the size and time limits of the suite's rows.
    pub fn workload_size(self) -> WorkloadSize {
        match self {
            Self::Standard | Self::Amplification | Self::Trees => WorkloadSize::FULL,
            Self::FileSizes => WorkloadSize::SHORT,
        }
    }

    fn contains(self, row: Row) -> bool {
        let amplification = matches!(row, Row::Write2mBulk | Row::Record | Row::ScatterSmall | Row::ScatterLarge);
        let reference =
            matches!(row, Row::WriteSynced | Row::ReadRandom | Row::ReadRandomSmall | Row::CreateEmptyThreads);
        match self {
            Self::Standard => !amplification && !row.needs_directories(),
            Self::FileSizes => !amplification && (reference || SizeClass::of(row).is_some()),
            Self::Amplification => amplification,
            Self::Trees => row.needs_directories(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{Row, Suite};

    #[test]
    fn standard_amplification_and_tree_suites_partition_the_rows() {
        let mut rows = [Suite::Standard.rows(), Suite::Amplification.rows(), Suite::Trees.rows()].concat();
        rows.sort_unstable();
        assert_eq!(rows, Row::all());
    }

    #[test]
    fn file_sizes_suite_has_both_rows_of_the_ratio_to_a_large_file() {
        let rows = Suite::FileSizes.rows();
        assert!(rows.contains(&Row::Write8mThreads) && rows.contains(&Row::WriteSynced), "{rows:?}");
        assert!(!rows.contains(&Row::Write2mBulk), "{rows:?}");
    }
}
