//! Scheduling of the mount benchmark: row dependencies, system order and extra rounds.

use std::time::Duration;

use super::figures::RowResults;
use super::row::Row;
use super::system::System;

/// Ratio of the highest to the lowest result above which a row gets extra rounds.
const MAX_SPREAD_FACTOR: f64 = 1.3;
/// Maximum number of extra rounds for a row with noisy results.
pub(super) const MAX_EXTRA_ROUNDS: usize = 2;

/// Returns the `wanted` rows and the rows that create their files, in execution order.
pub(super) fn steps(wanted: &[Row]) -> Vec<Row> {
    let mut needed = wanted.to_vec();
    // Dependencies precede their dependents, so one reverse pass finds all of them.
    for row in Row::all().iter().rev() {
        if needed.contains(row) {
            needed.extend(row.dependencies());
        }
    }
    Row::all().iter().copied().filter(|row| needed.contains(row)).collect()
}

/// Returns the order of the systems in `round`. The order rotates so that no system always runs first.
pub(super) fn order(systems: &[System], round: usize) -> Vec<System> {
    let mut order = systems.to_vec();
    if !order.is_empty() {
        order.rotate_left(round % systems.len());
    }
    order
}

/// Returns the rows whose results vary too much between rounds on any system.
pub(super) fn noisy_rows(wanted: &[Row], systems: &[System], figures: &RowResults) -> Vec<Row> {
    let differs = |row: Row| {
        // The memory mount only provides an upper bound, so its noise does not matter.
        let compared = systems.iter().filter(|system| **system != System::Memory);
        let spreads = compared.filter_map(|system| figures.spread(*system, row));
        spreads.into_iter().any(|spread| spread.factor() > MAX_SPREAD_FACTOR)
    };
    wanted.iter().copied().filter(|row| !row.runs_once() && differs(*row)).collect()
}

/// Estimates the duration of a round of `steps`. Starts and restarts take as long as in any other round, so only the
/// time of the omitted rows is saved.
pub(super) fn expected_duration(steps: &[Row], longest_round: Duration, figures: &RowResults) -> Duration {
    let omitted = Row::all().iter().filter(|row| !steps.contains(row));
    longest_round.saturating_sub(omitted.map(|row| figures.first_round_time(*row)).sum())
}

#[cfg(test)]
mod tests {
    use super::{expected_duration, noisy_rows, order, steps};
    use crate::comparison::figures::{RowResult, RowResults};
    use crate::comparison::row::Row;
    use crate::comparison::system::System;
    use std::time::Duration;

    #[test]
    fn steps_include_row_dependencies() {
        assert_eq!(steps(&[Row::ReadWarm]), [Row::WriteSynced, Row::ReadCold, Row::ReadWarm]);
        assert_eq!(steps(&[Row::Delete, Row::Write]), [Row::Write, Row::Create, Row::Delete]);
        assert_eq!(steps(&[Row::Read2mThreads]), [Row::Write2mThreads, Row::Read2mThreads]);
        assert_eq!(steps(Row::all()), Row::all());
        assert!(steps(&[]).is_empty());
    }

    #[test]
    fn system_order_rotates_between_rounds() {
        let systems = [System::Disk, System::Cairn, System::Gluster];
        let firsts: Vec<System> = (0..4).map(|round| order(&systems, round)[0]).collect();
        assert_eq!(firsts, [System::Disk, System::Cairn, System::Gluster, System::Disk]);
        assert!(order(&[], 3).is_empty());
    }

    #[test]
    fn row_is_noisy_if_it_varies_on_any_system() {
        let mut figures = RowResults::default();
        for (round, (steady, shaky)) in [(100.0, 100.0), (125.0, 131.0)].into_iter().enumerate() {
            figures.add(RowResult::of_value(Row::ReadCold, System::Cairn, round, steady));
            figures.add(RowResult::of_value(Row::ReadWarm, System::Cairn, round, steady));
            figures.add(RowResult::of_value(Row::ReadWarm, System::Disk, round, shaky));
            figures.add(RowResult::of_value(Row::WriteHuge, System::Disk, round, shaky));
        }
        let systems = [System::Disk, System::Cairn];
        assert_eq!(noisy_rows(Row::all(), &systems, &figures), [Row::ReadWarm]);
        assert!(noisy_rows(&[Row::ReadCold], &systems, &figures).is_empty());
    }

    #[test]
    fn expected_duration_excludes_only_the_omitted_rows() {
        let (mut figures, minute) = (RowResults::default(), Duration::from_mins(1));
        for (row, round) in [(Row::Write, 0), (Row::Create, 0), (Row::Create, 1)] {
            figures.add(RowResult { seconds: 20.0, ..RowResult::of_value(row, System::Cairn, round, 1.0) });
        }
        assert_eq!(expected_duration(&[Row::Write, Row::Create], minute, &figures), minute);
        assert_eq!(expected_duration(&[Row::Write], minute, &figures), Duration::from_secs(40));
    }
}
