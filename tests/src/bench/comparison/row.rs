use clap::ValueEnum;
use serde::Serialize;

/// A row of the mount benchmark. Rows run in declaration order; `DESIGN.md` describes each.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, ValueEnum)]
#[serde(rename_all = "kebab-case")]
#[allow(missing_docs, reason = "the rows are documented in `DESIGN.md`")]
pub enum Row {
    MediumStored,
    Write,
    WriteSynced,
    WritePages,
    WriteStreams,
    WriteHuge,
    Rsync,
    Create,
    CreateThreads,
    CreateSynced,
    CreateSyncedThreads,
    Delete,
    DeleteThreads,
    ReadCold,
    ReadWarm,
    ReadStreams,
    ReadRandom,
    ReadRandomSmall,
    ReadSmall,
    ReadSmallThreads,
    ListNames,
    ListStat,
    StatStorm,
    ReadTwoLost,
}

/// The unit of a row's result.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
pub enum Unit {
    /// Throughput in MiB per second.
    #[serde(rename = "MiB/s")]
    Mib,
    /// Files, directory entries or calls per second.
    #[serde(rename = "files/s")]
    Files,
    /// Disk space used per byte written. Lower is better.
    #[serde(rename = "stored/byte")]
    Stored,
}

/// The state that the system must be in for a row.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Phase {
    /// Running since the start of the round.
    Started,
    /// Daemons and mount restarted, and caches dropped.
    Cold,
    /// Like `Cold`, with two nodes killed afterwards.
    TwoNodesDown,
}

impl Row {
    /// Returns all rows in execution order.
    pub fn all() -> &'static [Self] {
        Self::value_variants()
    }

    /// Returns the row's label in reports.
    pub fn name(self) -> &'static str {
        match self {
            Self::MediumStored => "disk bytes per user byte, 300 KiB files",
            Self::Write => "write sequential",
            Self::WriteSynced => "write sequential, synced",
            Self::WritePages => "write in pieces of 4 KiB, synced",
            Self::WriteStreams => "write 4 streams, synced",
            Self::WriteHuge => "write huge file, synced, once",
            Self::Rsync => "rsync files of up to 9 kB",
            Self::Create => "create 4 KiB, 1 thread",
            Self::CreateThreads => "create 4 KiB, 16 threads",
            Self::CreateSynced => "create 4 KiB, synced, 1 thread",
            Self::CreateSyncedThreads => "create 4 KiB, synced, 16 threads",
            Self::Delete => "delete, 1 thread",
            Self::DeleteThreads => "delete, 16 threads",
            Self::ReadCold => "read cold",
            Self::ReadWarm => "read warm",
            Self::ReadStreams => "read 4 streams cold",
            Self::ReadRandom => "read random 128 KiB cold",
            Self::ReadRandomSmall => "read random 4 KiB cold",
            Self::ReadSmall => "read 4 KiB files cold, 1 thread",
            Self::ReadSmallThreads => "read 4 KiB files cold, 16 threads",
            Self::ListNames => "list names",
            Self::ListStat => "list with stat",
            Self::StatStorm => "stat storm, 16 threads",
            Self::ReadTwoLost => "read cold, two nodes dead",
        }
    }

    /// Returns the unit of the row's result.
    pub fn unit(self) -> Unit {
        match self {
            Self::MediumStored => Unit::Stored,
            Self::Write
            | Self::WriteSynced
            | Self::WritePages
            | Self::WriteStreams
            | Self::WriteHuge
            | Self::ReadCold
            | Self::ReadWarm
            | Self::ReadStreams
            | Self::ReadRandom
            | Self::ReadRandomSmall
            | Self::ReadTwoLost => Unit::Mib,
            _ => Unit::Files,
        }
    }

    pub(super) fn phase(self) -> Phase {
        match self {
            Self::ReadTwoLost => Phase::TwoNodesDown,
            row if row < Self::ReadCold => Phase::Started,
            _ => Phase::Cold,
        }
    }

    /// Returns the rows that this row depends on. All of them run earlier.
    pub(super) fn dependencies(self) -> &'static [Self] {
        match self {
            Self::Delete => &[Self::Create],
            Self::DeleteThreads => &[Self::CreateThreads],
            Self::ReadCold => &[Self::WriteSynced],
            Self::ReadWarm | Self::ReadTwoLost => &[Self::WriteSynced, Self::ReadCold],
            Self::ReadStreams => &[Self::WriteStreams],
            Self::ReadRandom | Self::ReadRandomSmall => &[Self::Write],
            Self::ReadSmall => &[Self::CreateSynced],
            Self::ReadSmallThreads => &[Self::CreateSyncedThreads],
            Self::ListNames | Self::ListStat | Self::StatStorm => &[Self::CreateSynced, Self::CreateSyncedThreads],
            _ => &[],
        }
    }

    /// Returns a file size that selects the sync trace for this row, or `None` if the row does not call `fsync`.
    pub(super) fn synced_file_bytes(self) -> Option<u64> {
        match self {
            Self::WriteSynced | Self::WritePages | Self::WriteStreams | Self::WriteHuge => Some(1 << 20),
            Self::CreateSynced | Self::CreateSyncedThreads => Some(4096),
            _ => None,
        }
    }

    /// Returns true if the row writes user data, so that write amplification can be reported.
    pub(super) fn writes(self) -> bool {
        self < Self::Delete
    }

    /// Returns true if the row runs only in the first round.
    pub(super) fn runs_once(self) -> bool {
        self == Self::WriteHuge
    }
}

impl Unit {
    /// Returns the unit's label in reports.
    pub fn name(self) -> &'static str {
        match self {
            Self::Mib => "MiB/s",
            Self::Files => "files/s",
            Self::Stored => "bytes",
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Row;

    #[test]
    fn row_dependencies_are_ordered_before_the_row() {
        for row in Row::all() {
            assert!(row.dependencies().iter().all(|needed| needed < row && needed.phase() <= row.phase()), "{row:?}");
        }
    }

    #[test]
    fn rows_are_sorted_by_phase() {
        let phases: Vec<_> = Row::all().iter().map(|row| row.phase()).collect();
        assert!(phases.is_sorted(), "{phases:?}");
    }
}
