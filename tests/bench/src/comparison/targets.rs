//! Performance targets of the mount benchmark.

use serde::Serialize;

use super::figures::{Resource, RowResults};
use super::row::Row;
use super::sync_proof::SyncProofs;
use super::system::System;

/// A bound that Cairn's result in one row must meet.
#[derive(Debug, Clone, Copy)]
pub(super) struct Target {
    pub(super) row: Row,
    measure: Measure,
    bound: f64,
}

/// The quantity that a target bounds.
#[derive(Debug, Clone, Copy)]
enum Measure {
    /// Minimum ratio to the better peer.
    BetterPeer,
    /// Minimum ratio to the given system.
    Times(System),
    /// Minimum ratio of Cairn's result to its own result in the given benchmark row.
    OwnRow(Row),
    /// Maximum ratio of Cairn's result to its own result in the given benchmark row.
    AtMostOwnRow(Row),
    /// Maximum ratio of CPU time to that of the given system.
    Processor(System),
    /// Maximum number of bytes written to disk per user byte.
    Written,
    /// Maximum number of bytes that the block device wrote per user byte.
    DeviceWritten,
    /// Maximum value of the result itself.
    AtMost,
}

/// The outcome of checking a performance target.
#[derive(Debug, Clone, Copy, PartialEq, Serialize)]
#[serde(tag = "verdict", content = "found", rename_all = "lowercase")]
pub enum Verdict {
    /// The target was met, with this value.
    Reached(f64),
    /// The target was missed, with this value.
    Missed(f64),
    /// The result is invalid, because the trace does not show the syncs that the row requires.
    Void,
    /// A result that the target needs was not measured.
    Unmeasured,
}

const fn target(row: Row, measure: Measure, bound: f64) -> Target {
    Target { row, measure, bound }
}

/// All performance targets.
pub(super) const TARGETS: [Target; 30] = [
    target(Row::MediumStored, Measure::AtMost, 1.9),
    target(Row::Write8m, Measure::DeviceWritten, 2.0),
    target(Row::Write8mThreads, Measure::DeviceWritten, 2.0),
    target(Row::Write8mThreads, Measure::OwnRow(Row::WriteSynced), 0.7),
    target(Row::Write2mBulk, Measure::DeviceWritten, 3.2),
    target(Row::Record, Measure::Written, 6.0),
    target(Row::ScatterLarge, Measure::AtMostOwnRow(Row::ScatterSmall), 2.0),
    target(Row::WriteSynced, Measure::BetterPeer, 4.5),
    target(Row::WriteSynced, Measure::Processor(System::Gluster), 1.0 / 3.0),
    target(Row::WriteSynced, Measure::Written, 1.6),
    target(Row::WritePages, Measure::OwnRow(Row::WriteSynced), 0.8),
    target(Row::Rsync, Measure::BetterPeer, 2.0),
    target(Row::CreateSynced, Measure::BetterPeer, 4.0),
    target(Row::CreateSyncedThreads, Measure::BetterPeer, 10.0),
    target(Row::CreateEmptyThreads, Measure::BetterPeer, 1.0),
    target(Row::Delete, Measure::BetterPeer, 3.0),
    target(Row::DeleteThreads, Measure::BetterPeer, 5.0),
    target(Row::ReadCold, Measure::Times(System::Disk), 1.3),
    target(Row::ReadCold, Measure::Times(System::Gluster), 5.0),
    target(Row::ReadCold, Measure::BetterPeer, 2.5),
    target(Row::ReadCold, Measure::Processor(System::Gluster), 1.0 / 3.0),
    target(Row::ReadWarm, Measure::Times(System::Disk), 0.9),
    target(Row::ReadRandom, Measure::BetterPeer, 1.5),
    target(Row::ReadRandomSmall, Measure::BetterPeer, 2.0),
    target(Row::ReadSmall, Measure::Times(System::MooseFs), 2.0),
    target(Row::ReadSmallThreads, Measure::Times(System::MooseFs), 2.0),
    target(Row::Read8m, Measure::BetterPeer, 1.0),
    target(Row::ListNames, Measure::BetterPeer, 1.0),
    target(Row::ListStat, Measure::Times(System::MooseFs), 4.0),
    target(Row::ReadTwoLost, Measure::OwnRow(Row::ReadCold), 0.75),
];

impl Target {
    /// Describes the target for the report.
    pub(super) fn text(self) -> String {
        let bound = self.bound;
        match self.measure {
            Measure::BetterPeer => format!("≥ {bound}x the better peer"),
            Measure::Times(system) => format!("≥ {bound}x {system}"),
            Measure::OwnRow(row) => format!("≥ {bound}x \"{}\"", row.name()),
            Measure::AtMostOwnRow(row) => format!("≤ {bound}x \"{}\"", row.name()),
            Measure::DeviceWritten => format!("≤ {bound} device bytes written per user byte"),
            Measure::Processor(system) => format!("CPU time ≤ {bound:.2}x {system}'s"),
            Measure::Written => format!("≤ {bound} bytes written to disk per user byte"),
            Measure::AtMost => format!("≤ {bound}"),
        }
    }

    /// Checks the target against the median results. A synced row is void unless Cairn's trace shows its syncs.
    ///
    /// A peer that the target names is used even if its trace shows no syncs, since skipping syncs can only make it
    /// faster.
    pub(super) fn evaluate(self, systems: &[System], figures: &RowResults, proofs: &SyncProofs) -> Verdict {
        let void = self.row.synced_file_bytes().is_some_and(|bytes| !proofs.holds_for(System::Cairn, bytes));
        match self.value(System::Cairn, systems, figures, proofs) {
            _ if void => Verdict::Void,
            None => Verdict::Unmeasured,
            Some(value) if self.allows(value) => Verdict::Reached(value),
            Some(value) => Verdict::Missed(value),
        }
    }

    /// Returns the better peer in the target's row, if the target is relative to it.
    pub(super) fn better_peer(self, systems: &[System], figures: &RowResults, proofs: &SyncProofs) -> Option<System> {
        figures.better_peer(systems, self.row, proofs).filter(|_| matches!(self.measure, Measure::BetterPeer))
    }

    fn allows(self, value: f64) -> bool {
        match self.measure {
            Measure::BetterPeer | Measure::Times(_) | Measure::OwnRow(_) => value >= self.bound,
            Measure::AtMostOwnRow(_)
            | Measure::Processor(_)
            | Measure::Written
            | Measure::DeviceWritten
            | Measure::AtMost => value <= self.bound,
        }
    }

    /// Returns the value for the system `evaluated` that is compared with the bound.
    pub(super) fn value(
        self,
        evaluated: System,
        systems: &[System],
        figures: &RowResults,
        proofs: &SyncProofs,
    ) -> Option<f64> {
        let ours = (evaluated, self.row);
        let against = |system| figures.ratio(ours, (system, self.row));
        let processor = |system| figures.cost(system, self.row, Resource::Processor);
        match self.measure {
            Measure::BetterPeer => against(figures.better_peer(systems, self.row, proofs)?).map(|spread| spread.median),
            Measure::Times(system) => against(system).map(|spread| spread.median),
            Measure::OwnRow(row) | Measure::AtMostOwnRow(row) => {
                figures.ratio(ours, (evaluated, row)).map(|spread| spread.median)
            }
            Measure::Processor(system) => Some(processor(evaluated)?.median / processor(system)?.median),
            Measure::Written => figures.cost(evaluated, self.row, Resource::Written).map(|spread| spread.median),
            Measure::DeviceWritten => {
                figures.cost(evaluated, self.row, Resource::DeviceWritten).map(|spread| spread.median)
            }
            Measure::AtMost => figures.spread(evaluated, self.row).map(|spread| spread.median),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{Measure, Target, Verdict, target};
    use crate::comparison::costs::ResourceUsage;
    use crate::comparison::figures::{RowResult, RowResults};
    use crate::comparison::row::Row;
    use crate::comparison::sync_proof::{SyncProof, SyncProofs};
    use crate::comparison::system::System;

    const SYSTEMS: [System; 4] = [System::Disk, System::Cairn, System::Gluster, System::MooseFs];

    fn figures(row: Row, values: [f64; 4]) -> RowResults {
        let mut figures = RowResults::default();
        for (system, value) in SYSTEMS.into_iter().zip(values) {
            let costs = ResourceUsage {
                processor_s: value,
                written_per_byte: Some(value),
                device_written_per_byte: Some(2.0 * value),
                ..ResourceUsage::default()
            };
            figures.add(RowResult { costs, ..RowResult::of_value(row, system, 0, value) });
        }
        figures
    }

    fn proven() -> SyncProofs {
        let mut proofs = SyncProofs::default();
        for (system, bytes) in SYSTEMS.into_iter().flat_map(|system| [(system, 4096), (system, 1 << 20)]) {
            proofs.add(SyncProof { system, bytes, masters: (2, 3), nodes: (6, 6), writer: true });
        }
        proofs
    }

    fn verdict(target: Target, figures: &RowResults, proofs: &SyncProofs) -> Verdict {
        target.evaluate(&SYSTEMS, figures, proofs)
    }

    #[test]
    fn target_compares_with_better_peer() {
        let write = target(Row::WriteSynced, Measure::BetterPeer, 5.0);
        let reached = verdict(write, &figures(Row::WriteSynced, [0.0, 50.0, 10.0, 5.0]), &proven());
        assert_eq!(reached, Verdict::Reached(5.0));
        let missed = verdict(write, &figures(Row::WriteSynced, [0.0, 50.0, 10.0, 20.0]), &proven());
        assert_eq!(missed, Verdict::Missed(2.5));
    }

    #[test]
    fn only_synced_rows_need_sync_proof() {
        let write = target(Row::WriteSynced, Measure::BetterPeer, 5.0);
        let values = [0.0, 50.0, 10.0, 5.0];
        assert_eq!(verdict(write, &figures(Row::WriteSynced, values), &SyncProofs::default()), Verdict::Void);
        let read = target(Row::ReadCold, Measure::BetterPeer, 5.0);
        assert_eq!(verdict(read, &figures(Row::ReadCold, values), &SyncProofs::default()), Verdict::Reached(5.0));
    }

    #[test]
    fn resource_targets_are_upper_bounds() {
        let processor = target(Row::ReadCold, Measure::Processor(System::Gluster), 0.5);
        let (cheap, dear) = ([0.0, 1.0, 2.0, 0.0], [0.0, 3.0, 2.0, 0.0]);
        assert_eq!(verdict(processor, &figures(Row::ReadCold, cheap), &proven()), Verdict::Reached(0.5));
        assert_eq!(verdict(processor, &figures(Row::ReadCold, dear), &proven()), Verdict::Missed(1.5));
        let written = target(Row::ReadCold, Measure::Written, 1.6);
        assert_eq!(verdict(written, &figures(Row::ReadCold, dear), &proven()), Verdict::Missed(3.0));
        let device = target(Row::ReadCold, Measure::DeviceWritten, 2.0);
        assert_eq!(verdict(device, &figures(Row::ReadCold, cheap), &proven()), Verdict::Reached(2.0));
        assert_eq!(verdict(device, &figures(Row::ReadCold, dear), &proven()), Verdict::Missed(6.0));
    }

    #[test]
    fn target_can_compare_two_rows_of_one_system() {
        let mut both = figures(Row::ReadTwoLost, [0.0, 80.0, 0.0, 0.0]);
        let lost = target(Row::ReadTwoLost, Measure::OwnRow(Row::ReadCold), 0.75);
        assert_eq!(verdict(lost, &both, &proven()), Verdict::Unmeasured);
        both.add(RowResult::of_value(Row::ReadCold, System::Cairn, 0, 100.0));
        assert_eq!(verdict(lost, &both, &proven()), Verdict::Reached(0.8));
        let upper = target(Row::ReadTwoLost, Measure::AtMostOwnRow(Row::ReadCold), 0.75);
        assert_eq!(verdict(upper, &both, &proven()), Verdict::Missed(0.8));
    }
}
