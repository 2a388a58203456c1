//! Results of the mount benchmark.

use std::time::Duration;

use serde::Serialize;

use super::costs::{ResourceUsage, count};
use super::row::{Row, Unit};
use super::sync_proof::SyncProofs;
use super::system::System;
use crate::spread::Spread;

/// The result of one row on one system in one round.
#[derive(Debug, Clone, Serialize)]
pub struct RowResult {
    /// The measured row.
    pub row: Row,
    /// The measured system.
    pub system: System,
    /// The round number, starting at 0.
    pub round: usize,
    /// The result, in the row's unit.
    pub value: f64,
    /// Elapsed time.
    pub seconds: f64,
    /// Work done, in GiB of user data or thousands of files.
    pub amount: f64,
    /// Resource usage during the row.
    pub costs: ResourceUsage,
}

impl RowResult {
    /// Creates the result of a row that processed `done` bytes or files in the time `took`.
    pub(super) fn new(row: Row, system: System, round: usize, done: u64, took: Duration, costs: ResourceUsage) -> Self {
        let (done, seconds) = (count(done), took.as_secs_f64());
        let (value, amount) = match row.unit() {
            Unit::Mib => (mib(done) / seconds, mib(done) / 1024.0),
            Unit::Files | Unit::Calls | Unit::Stored | Unit::Sent => (done / seconds, done / 1000.0),
        };
        Self { row, system, round, value, seconds, amount, costs }
    }

    #[cfg(test)]
    pub(super) fn of_value(row: Row, system: System, round: usize, value: f64) -> Self {
        Self { row, system, round, value, seconds: 1.0, amount: 1.0, costs: ResourceUsage::default() }
    }

    /// Returns the CPU seconds per GiB or per 1,000 files, or `None` if no work was done.
    pub(super) fn processor(&self) -> Option<f64> {
        (self.amount > 0.0).then(|| self.costs.processor_s / self.amount)
    }
}

/// A kind of resource usage that is reported with each row.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Resource {
    /// CPU seconds of all processes, per GiB or per 1,000 files.
    Processor,
    /// Peak memory of all daemons, in MiB.
    Memory,
    /// Bytes written to disk per user byte.
    Written,
    /// Bytes that the block device wrote per user byte.
    DeviceWritten,
    /// Bytes that the block device read per user byte.
    DeviceRead,
    /// Average number of busy CPUs.
    Busy,
}

/// The results of all rounds on all systems.
#[derive(Debug, Clone, Default, Serialize)]
#[serde(transparent)]
pub struct RowResults(Vec<RowResult>);

impl RowResults {
    pub(super) fn add(&mut self, figure: RowResult) {
        self.0.push(figure);
    }

    fn of(&self, system: System, row: Row) -> impl Iterator<Item = &RowResult> {
        self.0.iter().filter(move |figure| figure.system == system && figure.row == row)
    }

    /// Returns the total time that all systems spent in the timed part of `row` in the first round.
    pub(super) fn first_round_time(&self, row: Row) -> Duration {
        let figures = self.0.iter().filter(|figure| figure.row == row && figure.round == 0);
        figures.map(|figure| Duration::from_secs_f64(figure.seconds)).sum()
    }

    /// Returns the median and range of a row's results on `system` across rounds.
    pub fn spread(&self, system: System, row: Row) -> Option<Spread> {
        Spread::of(&self.of(system, row).map(|figure| figure.value).collect::<Vec<_>>())
    }

    /// Returns the median and range of a row's resource usage on `system` across rounds.
    pub(super) fn cost(&self, system: System, row: Row, cost: Resource) -> Option<Spread> {
        let values = self.of(system, row).filter_map(|figure| match cost {
            Resource::Processor => figure.processor(),
            Resource::Memory => Some(figure.costs.peak_mib).filter(|mib| *mib > 0.0),
            Resource::Written => figure.costs.written_per_byte,
            Resource::DeviceWritten => figure.costs.device_written_per_byte,
            Resource::DeviceRead => figure.costs.device_read_per_byte,
            Resource::Busy => Some(figure.costs.processor_s / figure.seconds).filter(|busy| busy.is_finite()),
        });
        Spread::of(&values.collect::<Vec<_>>())
    }

    /// Returns the median and range of the ratio `over / under`, using the rounds that measured both.
    pub(super) fn ratio(&self, over: (System, Row), under: (System, Row)) -> Option<Spread> {
        let pairs = self.of(over.0, over.1).flat_map(|one| {
            let same_round = self.of(under.0, under.1).filter(|other| other.round == one.round && other.value > 0.0);
            same_round.map(|other| one.value / other.value)
        });
        Spread::of(&pairs.collect::<Vec<_>>())
    }

    /// Returns the peer with the best median in `row`. For a synced row, excludes peers whose trace shows no syncs.
    pub(super) fn better_peer(&self, systems: &[System], row: Row, proofs: &SyncProofs) -> Option<System> {
        let counts = |peer: &System| row.synced_file_bytes().is_none_or(|bytes| proofs.holds_for(*peer, bytes));
        let peers = systems.iter().copied().filter(|system| system.is_peer()).filter(counts);
        let measured = peers.filter_map(|peer| Some((peer, self.spread(peer, row)?.median)));
        let better = |one: &f64, other: &f64| match row.unit() {
            Unit::Stored | Unit::Sent => other.total_cmp(one),
            _ => one.total_cmp(other),
        };
        measured.max_by(|(_, one), (_, other)| better(one, other)).map(|(peer, _)| peer)
    }
}

fn mib(bytes: f64) -> f64 {
    bytes / f64::from(1 << 20)
}

#[cfg(test)]
mod tests {
    use super::{Resource, RowResult, RowResults};
    use crate::comparison::costs::ResourceUsage;
    use crate::comparison::row::Row;
    use crate::comparison::sync_proof::{SyncProof, SyncProofs};
    use crate::comparison::system::System;
    use std::time::Duration;

    fn close(one: f64, other: f64) -> bool {
        (one - other).abs() < 1e-9
    }

    #[test]
    fn throughput_is_in_mib_and_cpu_time_per_gib() {
        let costs =
            ResourceUsage { processor_s: 3.0, peak_mib: 7.0, written_per_byte: Some(1.5), ..ResourceUsage::default() };
        let figure = RowResult::new(Row::WriteSynced, System::Cairn, 0, 512 << 20, Duration::from_secs(2), costs);
        assert!(close(figure.value, 256.0) && close(figure.amount, 0.5), "{figure:?}");
        let mut figures = RowResults::default();
        figures.add(figure);
        let cost = |cost| figures.cost(System::Cairn, Row::WriteSynced, cost).unwrap().median;
        assert!(
            close(cost(Resource::Processor), 6.0)
                && close(cost(Resource::Memory), 7.0)
                && close(cost(Resource::Written), 1.5)
        );
    }

    #[test]
    fn cpu_time_is_per_thousand_files() {
        let costs = ResourceUsage { processor_s: 3.0, ..ResourceUsage::default() };
        let figure = RowResult::new(Row::ListStat, System::Disk, 0, 3000, Duration::from_secs(2), costs);
        assert!(close(figure.value, 1500.0) && close(figure.processor().unwrap(), 1.0), "{figure:?}");
        let mut figures = RowResults::default();
        figures.add(figure);
        assert_eq!(figures.cost(System::Disk, Row::ListStat, Resource::Memory), None);
    }

    #[test]
    fn ratio_uses_only_common_rounds() {
        let mut figures = RowResults::default();
        for (round, ours, theirs) in [(0, 10.0, 5.0), (1, 30.0, 10.0), (2, 40.0, 10.0)] {
            figures.add(RowResult::of_value(Row::ReadCold, System::Cairn, round, ours));
            figures.add(RowResult::of_value(Row::ReadCold, System::Disk, round, theirs));
        }
        figures.add(RowResult::of_value(Row::ReadCold, System::Cairn, 3, 1000.0));
        let ratio = figures.ratio((System::Cairn, Row::ReadCold), (System::Disk, Row::ReadCold)).unwrap();
        assert!(close(ratio.median, 3.0) && close(ratio.low, 2.0) && close(ratio.high, 4.0), "{ratio:?}");
        assert_eq!(figures.ratio((System::Cairn, Row::ReadCold), (System::Gluster, Row::ReadCold)), None);
    }

    #[test]
    fn better_peer_is_faster_or_uses_less_space() {
        let (systems, mut figures) = ([System::Disk, System::Gluster, System::MooseFs], RowResults::default());
        for (system, value) in [(System::Disk, 99.0), (System::Gluster, 1.6), (System::MooseFs, 3.2)] {
            figures.add(RowResult::of_value(Row::ReadCold, system, 0, value));
            figures.add(RowResult::of_value(Row::MediumStored, system, 0, value));
        }
        let proofs = SyncProofs::default();
        assert_eq!(figures.better_peer(&systems, Row::ReadCold, &proofs), Some(System::MooseFs));
        assert_eq!(figures.better_peer(&systems, Row::MediumStored, &proofs), Some(System::Gluster));
        assert_eq!(figures.better_peer(&[System::Disk], Row::ReadCold, &proofs), None);
    }

    #[test]
    fn synced_rows_exclude_peers_without_sync_proof() {
        let (systems, mut figures) = ([System::Gluster, System::MooseFs], RowResults::default());
        for (system, value) in [(System::Gluster, 1.6), (System::MooseFs, 3.2)] {
            figures.add(RowResult::of_value(Row::WriteSynced, system, 0, value));
            figures.add(RowResult::of_value(Row::Write, system, 0, value));
        }
        let proof = |system, nodes| SyncProof { system, bytes: 8 << 20, masters: (1, 1), nodes, writer: true };
        let mut proofs = SyncProofs::default();
        proofs.add(proof(System::MooseFs, (0, 3)));
        assert_eq!(figures.better_peer(&systems, Row::WriteSynced, &proofs), None);
        proofs.add(proof(System::Gluster, (6, 6)));
        assert_eq!(figures.better_peer(&systems, Row::WriteSynced, &proofs), Some(System::Gluster));
        assert_eq!(figures.better_peer(&systems, Row::Write, &proofs), Some(System::MooseFs));
    }
}
