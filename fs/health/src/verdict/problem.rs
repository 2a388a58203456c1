use serde::{Serialize, Serializer};

/// Severity of a problem, and of a cluster's worst problem. The numbers are the values of the health metrics.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Level {
    Healthy = 0,
    /// Reads and writes work, but redundancy or free space is reduced.
    Degraded = 1,
    /// Writes fail, or files are unreadable, or one more failure would make files unreadable.
    Critical = 2,
}

impl Level {
    pub fn name(self) -> &'static str {
        match self {
            Self::Healthy => "healthy",
            Self::Degraded => "degraded",
            Self::Critical => "critical",
        }
    }
}

/// A readiness condition. Each variant implies the preceding variants.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Requirement {
    /// The cluster accepts writes in the default layout.
    Writes,
    /// Open files have finished rebuilding every lost chunk that can be rebuilt.
    OpenFilesRestored,
    /// Every daemon is up and no chunk is missing or poorly spread, so it is safe to stop the next host.
    FullRedundancy,
    /// The default layout and the drives let new files survive the loss of a disk.
    DiskTolerance,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ProblemKind {
    NoMaster,
    OlderState,
    MastersFull,
    NodesFull,
    TooFewNodes,
    FilesLost,
    NoSpareChunk,
    NodesDown,
    NodesInMaintenance,
    MastersDown,
    MasterOutdated,
    MasterBehind,
    ClockWrong,
    ClockStepped,
    MasterDamaged,
    MetadataDamaged,
    RepairsPending,
    NewFilesDegraded,
    OpenFilesRestoring,
    OpenFilesDegraded,
    RecoveryUnfinished,
    NearlyFull,
    MasterDiskLow,
    InodesLow,
    WritesFailing,
    SingleMaster,
    NoCodeChunks,
    PoorSpread,
    FilesExposed,
    RedundancyUnknown,
    DevicesOffline,
    SlowNodes,
    SnapshotMissed,
    TwoMasters,
    MastersJoining,
    JobFailing,
    Unencrypted,
    ScrubFailing,
    SharedDrive,
    SharedMachine,
    ServerFault,
    CertificateExpiring,
    /// A scheduled backup of the files or the metadata has not completed in time.
    BackupOverdue,
    /// A kept backup cannot be fully restored, and no administrator has acknowledged that.
    BackupDamaged,
    /// The checks of the kept backups keep failing or are late.
    BackupProofOverdue,
    BackupPruneFailing,
    /// A fact that the health depends on is missing or out of date.
    FactsUnknown,
    LinksDown,
    LinksSlow,
    /// A mount has lost a write, and no administrator has acknowledged that.
    WritesLost,
    /// A queue has not recorded some removals, and no `cairn queue retry` has acknowledged that.
    RemovalsDropped,
    /// A right on `site` also reaches keys such as `site-private/a`.
    RightsReachSiblings,
}

impl ProblemKind {
    pub const ALL: [Self; 52] = [
        Self::NoMaster,
        Self::OlderState,
        Self::MastersFull,
        Self::NodesFull,
        Self::TooFewNodes,
        Self::FilesLost,
        Self::NoSpareChunk,
        Self::NodesDown,
        Self::NodesInMaintenance,
        Self::MastersDown,
        Self::MasterOutdated,
        Self::MasterBehind,
        Self::ClockWrong,
        Self::ClockStepped,
        Self::MasterDamaged,
        Self::MetadataDamaged,
        Self::RepairsPending,
        Self::NewFilesDegraded,
        Self::OpenFilesRestoring,
        Self::OpenFilesDegraded,
        Self::RecoveryUnfinished,
        Self::NearlyFull,
        Self::MasterDiskLow,
        Self::InodesLow,
        Self::WritesFailing,
        Self::SingleMaster,
        Self::NoCodeChunks,
        Self::PoorSpread,
        Self::FilesExposed,
        Self::RedundancyUnknown,
        Self::DevicesOffline,
        Self::SlowNodes,
        Self::SnapshotMissed,
        Self::TwoMasters,
        Self::MastersJoining,
        Self::JobFailing,
        Self::Unencrypted,
        Self::ScrubFailing,
        Self::SharedDrive,
        Self::SharedMachine,
        Self::ServerFault,
        Self::CertificateExpiring,
        Self::BackupOverdue,
        Self::BackupDamaged,
        Self::BackupProofOverdue,
        Self::BackupPruneFailing,
        Self::FactsUnknown,
        Self::LinksDown,
        Self::LinksSlow,
        Self::WritesLost,
        Self::RemovalsDropped,
        Self::RightsReachSiblings,
    ];

    /// Returns the problem's stable name in JSON and metrics, its severity, and the weakest requirement that it blocks.
    fn properties(self) -> (&'static str, Level, Option<Requirement>) {
        use Level::{Critical, Degraded};
        use Requirement::{FullRedundancy, OpenFilesRestored, Writes};
        match self {
            Self::NoMaster => ("no_master", Critical, Some(Writes)),
            Self::OlderState => ("older_state", Critical, Some(Writes)),
            Self::MastersFull => ("masters_full", Critical, Some(Writes)),
            Self::NodesFull => ("nodes_full", Critical, Some(Writes)),
            Self::TooFewNodes => ("too_few_nodes", Critical, Some(Writes)),
            Self::FilesLost => ("files_lost", Critical, Some(FullRedundancy)),
            // Missing chunks already block as `NodesDown` or `RepairsPending`. A file whose own layout has no code
            // chunks must not block readiness.
            Self::NoSpareChunk => ("no_spare_chunk", Critical, None),
            Self::NodesDown => ("nodes_down", Degraded, Some(FullRedundancy)),
            Self::NodesInMaintenance => ("nodes_in_maintenance", Degraded, Some(FullRedundancy)),
            Self::MastersDown => ("masters_down", Degraded, Some(FullRedundancy)),
            Self::MasterOutdated => ("master_outdated", Degraded, Some(FullRedundancy)),
            Self::MasterBehind => ("master_behind", Degraded, Some(FullRedundancy)),
            Self::ClockWrong => ("clock_wrong", Degraded, None),
            Self::ClockStepped => ("clock_stepped", Degraded, None),
            Self::MasterDamaged => ("master_damaged", Degraded, Some(FullRedundancy)),
            Self::MetadataDamaged => ("metadata_damaged", Critical, Some(FullRedundancy)),
            Self::RepairsPending => ("repairs_pending", Degraded, Some(FullRedundancy)),
            Self::NewFilesDegraded => ("new_files_degraded", Degraded, Some(FullRedundancy)),
            Self::OpenFilesRestoring => ("open_files_restoring", Degraded, Some(OpenFilesRestored)),
            Self::OpenFilesDegraded => ("open_files_degraded", Degraded, Some(FullRedundancy)),
            Self::RecoveryUnfinished => ("recovery_unfinished", Degraded, None),
            Self::NearlyFull => ("nearly_full", Degraded, None),
            Self::MasterDiskLow => ("master_disk_low", Degraded, None),
            Self::InodesLow => ("inodes_low", Degraded, None),
            Self::WritesFailing => ("writes_failing", Degraded, None),
            Self::SingleMaster => ("single_master", Degraded, None),
            Self::NoCodeChunks => ("no_code_chunks", Degraded, None),
            Self::PoorSpread => ("poor_spread", Degraded, Some(FullRedundancy)),
            Self::FilesExposed => ("files_exposed", Degraded, Some(FullRedundancy)),
            Self::RedundancyUnknown => ("redundancy_unknown", Degraded, Some(FullRedundancy)),
            Self::DevicesOffline => ("devices_offline", Degraded, Some(FullRedundancy)),
            Self::ScrubFailing => ("scrub_failing", Degraded, Some(FullRedundancy)),
            Self::SnapshotMissed => ("snapshot_missed", Degraded, None),
            Self::Unencrypted => ("unencrypted", Degraded, None),
            Self::SlowNodes => ("slow_nodes", Degraded, None),
            Self::JobFailing => ("job_failing", Degraded, None),
            Self::SharedDrive => ("shared_drive", Degraded, None),
            Self::SharedMachine => ("shared_machine", Degraded, None),
            // A node or master that is missing for it blocks by itself.
            Self::ServerFault => ("server_fault", Degraded, None),
            Self::CertificateExpiring => ("certificate_expiring", Degraded, None),
            Self::BackupOverdue => ("backup_overdue", Degraded, None),
            Self::BackupDamaged => ("backup_damaged", Degraded, None),
            Self::BackupProofOverdue => ("backup_proof_overdue", Degraded, None),
            Self::BackupPruneFailing => ("backup_prune_failing", Degraded, None),
            Self::WritesLost => ("writes_lost", Degraded, None),
            Self::RemovalsDropped => ("removals_dropped", Degraded, None),
            Self::RightsReachSiblings => ("rights_reach_siblings", Degraded, None),
            Self::FactsUnknown => ("facts_unknown", Degraded, Some(FullRedundancy)),
            Self::LinksDown => ("links_down", Degraded, Some(FullRedundancy)),
            Self::LinksSlow => ("links_slow", Degraded, Some(FullRedundancy)),
            Self::TwoMasters => ("two_masters", Degraded, None),
            Self::MastersJoining => ("masters_joining", Degraded, Some(FullRedundancy)),
        }
    }

    pub fn name(self) -> &'static str {
        self.properties().0
    }

    pub fn level(self) -> Level {
        self.properties().1
    }

    pub(super) fn blocks(self) -> Option<Requirement> {
        self.properties().2
    }
}

impl Serialize for ProblemKind {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(self.name())
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub(super) struct Problem {
    pub(super) kind: ProblemKind,
    pub(super) level: Level,
    /// The cause and the next step. Never contains a key name, because it is served over unauthenticated HTTP.
    pub(super) message: String,
}

impl Problem {
    pub(super) fn new(kind: ProblemKind, message: String) -> Self {
        Self { kind, level: kind.level(), message }
    }
}
