use std::slice;

use clap::ValueEnum;
use serde::{Serialize, Serializer};

use super::size_class::SizeClass;

/// A row of the mount benchmark. Rows run in declaration order; `DESIGN.md` describes each.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
#[allow(missing_docs, reason = "the rows are documented in `DESIGN.md`")]
pub enum Row {
    MediumStored,
    #[value(name = "write-16k")]
    Write16k,
    #[value(name = "write-16k-threads")]
    Write16kThreads,
    #[value(name = "write-300k")]
    Write300k,
    #[value(name = "write-300k-threads")]
    Write300kThreads,
    #[value(name = "write-2m")]
    Write2m,
    #[value(name = "write-2m-threads")]
    Write2mThreads,
    #[value(name = "write-3m")]
    Write3m,
    #[value(name = "write-8m")]
    Write8m,
    #[value(name = "write-8m-threads")]
    Write8mThreads,
    #[value(name = "write-2m-bulk")]
    Write2mBulk,
    Record,
    ScatterSmall,
    ScatterLarge,
    Write,
    WriteSynced,
    WritePages,
    WriteStreams,
    WriteHuge,
    WriteRanges,
    WriteRandom,
    ReadWhileWriting,
    AppendSynced,
    Sqlite,
    Rsync,
    UnpackTree,
    UnpackTreeSynced,
    Create,
    CreateThreads,
    CreateSynced,
    CreateSyncedThreads,
    CreateEmptyThreads,
    Delete,
    DeleteThreads,
    ReadCold,
    ReadWarm,
    ReadStreams,
    ReadRandom,
    ReadRandomSmall,
    ReadSmall,
    ReadSmallThreads,
    #[value(name = "read-16k")]
    Read16k,
    #[value(name = "read-16k-threads")]
    Read16kThreads,
    #[value(name = "read-300k")]
    Read300k,
    #[value(name = "read-300k-threads")]
    Read300kThreads,
    #[value(name = "read-2m")]
    Read2m,
    #[value(name = "read-2m-threads")]
    Read2mThreads,
    #[value(name = "read-8m")]
    Read8m,
    #[value(name = "read-8m-threads")]
    Read8mThreads,
    ListNames,
    ListStat,
    StatStorm,
    WalkTree,
    RemoveTree,
    ReadTwoLost,
}

/// The unit of a row's result.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
pub enum Unit {
    /// Throughput in MiB per second.
    #[serde(rename = "MiB/s")]
    Mib,
    /// Files or directory entries per second.
    #[serde(rename = "files/s")]
    Files,
    /// Reads, writes or transactions per second.
    #[serde(rename = "calls/s")]
    Calls,
    /// Disk space used per byte written. Lower is better.
    #[serde(rename = "stored/byte")]
    Stored,
    /// Network traffic per write call, in KiB. Lower is better.
    #[serde(rename = "KiB/write")]
    Sent,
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

    /// Returns the row's name on the command line and in JSON.
    pub(super) fn id(self) -> String {
        self.to_possible_value().expect("no row is hidden from the command line").get_name().to_owned()
    }

    /// Returns the row's label in reports.
    pub fn name(self) -> &'static str {
        match self {
            Self::MediumStored => "disk bytes per user byte, 300 KiB files",
            Self::Write16k => "write 16 KiB files, synced, 1 thread",
            Self::Write16kThreads => "write 16 KiB files, synced, 8 threads",
            Self::Write300k => "write 300 KiB files, synced, 1 thread",
            Self::Write300kThreads => "write 300 KiB files, synced, 8 threads",
            Self::Write2m => "write 2 MiB files, synced, 1 thread",
            Self::Write2mThreads => "write 2 MiB files, synced, 8 threads",
            Self::Write3m => "write 3 MiB files, synced, 1 thread",
            Self::Write8m => "write 8 MiB files, synced, 1 thread",
            Self::Write8mThreads => "write 8 MiB files, synced, 8 threads",
            Self::Write2mBulk => "write 2 MiB files in bulk, synced, 8 threads, once",
            Self::Record => "record with a sync every 256 KiB, once",
            Self::ScatterSmall => "traffic of scattered synced writes, small file, once",
            Self::ScatterLarge => "traffic of scattered synced writes, large file, once",
            Self::Write => "write sequential",
            Self::WriteSynced => "write sequential, synced",
            Self::WritePages => "write in pieces of 4 KiB, synced",
            Self::WriteStreams => "write 4 streams, synced",
            Self::WriteHuge => "write huge file, synced, once",
            Self::WriteRanges => "write 4 ranges of one file, synced",
            Self::WriteRandom => "write random 4 KiB, synced at the end",
            Self::ReadWhileWriting => "read random 4 KiB before the sync",
            Self::AppendSynced => "append 4 KiB and sync",
            Self::Sqlite => "SQLite transactions, synced",
            Self::Rsync => "rsync files of up to 9 kB",
            Self::UnpackTree => "unpack a tree with tar",
            Self::UnpackTreeSynced => "unpack a tree with tar, synced",
            Self::Create => "create 4 KiB, 1 thread",
            Self::CreateThreads => "create 4 KiB, 16 threads",
            Self::CreateSynced => "create 4 KiB, synced, 1 thread",
            Self::CreateSyncedThreads => "create 4 KiB, synced, 16 threads",
            Self::CreateEmptyThreads => "create empty files, 8 threads",
            Self::Delete => "delete, 1 thread",
            Self::DeleteThreads => "delete, 16 threads",
            Self::ReadCold => "read cold",
            Self::ReadWarm => "read warm",
            Self::ReadStreams => "read 4 streams cold",
            Self::ReadRandom => "read random 128 KiB cold",
            Self::ReadRandomSmall => "read random 4 KiB cold",
            Self::ReadSmall => "read 4 KiB files cold, 1 thread",
            Self::ReadSmallThreads => "read 4 KiB files cold, 16 threads",
            Self::Read16k => "read 16 KiB files cold, 1 thread",
            Self::Read16kThreads => "read 16 KiB files cold, 8 threads",
            Self::Read300k => "read 300 KiB files cold, 1 thread",
            Self::Read300kThreads => "read 300 KiB files cold, 8 threads",
            Self::Read2m => "read 2 MiB files cold, 1 thread",
            Self::Read2mThreads => "read 2 MiB files cold, 8 threads",
            Self::Read8m => "read 8 MiB files cold, 1 thread",
            Self::Read8mThreads => "read 8 MiB files cold, 8 threads",
            Self::ListNames => "list names",
            Self::ListStat => "list with stat",
            Self::StatStorm => "stat storm, 16 threads",
            Self::WalkTree => "walk a tree cold, with stat",
            Self::RemoveTree => "remove a tree",
            Self::ReadTwoLost => "read cold, two nodes dead",
        }
    }

    /// Returns the unit of the row's result.
    pub fn unit(self) -> Unit {
        match self {
            Self::MediumStored => Unit::Stored,
            Self::ScatterSmall | Self::ScatterLarge => Unit::Sent,
            Self::Record
            | Self::WriteRanges
            | Self::Write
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
            _ if SizeClass::of(self).is_some() => Unit::Mib,
            _ if self.is_access_pattern() => Unit::Calls,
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
            Self::WalkTree | Self::RemoveTree => &[Self::UnpackTree],
            Self::ReadSmall => &[Self::CreateSynced],
            Self::ReadSmallThreads => &[Self::CreateSyncedThreads],
            Self::ListNames | Self::ListStat | Self::StatStorm => &[Self::CreateSynced, Self::CreateSyncedThreads],
            _ => SizeClass::of(self)
                .filter(|class| class.write != self)
                .map_or(&[], |class| slice::from_ref(&class.write)),
        }
    }

    /// Returns a file size that selects the sync trace for this row, or `None` if the row does not call `fsync`.
    pub(super) fn synced_file_bytes(self) -> Option<u64> {
        match self {
            Self::WriteSynced
            | Self::WritePages
            | Self::WriteStreams
            | Self::WriteHuge
            | Self::Record
            | Self::ScatterSmall
            | Self::ScatterLarge
            | Self::UnpackTreeSynced => Some(1 << 20),
            Self::CreateSynced | Self::CreateSyncedThreads => Some(4096),
            _ if self.is_access_pattern() => Some(1 << 20),
            _ => SizeClass::of(self).filter(|class| class.write == self).map(|class| class.file_bytes as u64),
        }
    }

    /// Returns true if the row writes user data, so that write amplification can be reported.
    pub(super) fn writes(self) -> bool {
        self < Self::Delete
    }

    /// Returns true if the row uses subdirectories.
    pub(super) fn needs_directories(self) -> bool {
        matches!(self, Self::UnpackTree | Self::UnpackTreeSynced | Self::WalkTree | Self::RemoveTree)
    }

    /// Returns true if the row uses one file in another way than from start to end with one sync.
    pub(super) fn is_access_pattern(self) -> bool {
        matches!(
            self,
            Self::WriteRanges | Self::WriteRandom | Self::ReadWhileWriting | Self::AppendSynced | Self::Sqlite
        )
    }

    /// Returns true if the row runs only in the first round.
    pub(super) fn runs_once(self) -> bool {
        matches!(self, Self::WriteHuge | Self::Write2mBulk | Self::Record | Self::ScatterSmall | Self::ScatterLarge)
    }

    /// Returns true if the row reports device bytes. Only some rows do, because each must wait for an idle disk.
    pub(super) fn counts_device_bytes(self) -> bool {
        matches!(self, Self::Record | Self::WriteSynced | Self::ReadCold | Self::ReadRandom | Self::ReadRandomSmall)
            || matches!(self, Self::WriteRanges | Self::AppendSynced)
            || SizeClass::of(self).is_some()
    }
}

impl Serialize for Row {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&self.id())
    }
}

impl Unit {
    /// Returns the unit's label in reports.
    pub fn name(self) -> &'static str {
        match self {
            Self::Mib => "MiB/s",
            Self::Files => "files/s",
            Self::Calls => "calls/s",
            Self::Stored => "bytes",
            Self::Sent => "KiB/write",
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
    fn json_uses_the_command_line_names() {
        let rows = [Row::MediumStored, Row::Write300kThreads, Row::ReadTwoLost];
        assert_eq!(
            serde_json::json!(rows),
            serde_json::json!(["medium-stored", "write-300k-threads", "read-two-lost"])
        );
    }

    #[test]
    fn rows_are_sorted_by_phase() {
        let phases: Vec<_> = Row::all().iter().map(|row| row.phase()).collect();
        assert!(phases.is_sorted(), "{phases:?}");
    }
}
