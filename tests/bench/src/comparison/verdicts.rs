//! The report's table of performance targets.

use super::figures::{Resource, RowResults};
use super::sync_proof::SyncProofs;
use super::system::System;
use super::table_text::{add, format_number};
use super::targets::{Target, Verdict};

/// Renders one line per target: Cairn's result, the verdict, the number of busy CPUs, and the memory mount's result as
/// an upper bound.
pub(super) fn table(targets: &[Target], systems: &[System], figures: &RowResults, proofs: &SyncProofs) -> String {
    let mut text = "| row | target | result | verdict | busy CPUs | result of memory mount |\n\
                    |---|---|---:|---|---:|---:|"
        .to_owned();
    for target in targets {
        let (value, verdict) = match target.evaluate(systems, figures, proofs) {
            Verdict::Reached(value) => (format_number(value), "reached"),
            Verdict::Missed(value) => (format_number(value), "**missed**"),
            Verdict::Void => ("—".to_owned(), "void: no sync shown"),
            Verdict::Unmeasured => ("—".to_owned(), "not measured"),
        };
        let row = target.row;
        let busy = figures.cost(System::Cairn, row, Resource::Busy).map(|spread| spread.median);
        let ceiling = target.value(System::Memory, systems, figures, proofs);
        let bounds = [busy, ceiling].map(|value| value.map_or_else(|| "—".to_owned(), format_number)).join(" | ");
        let peer = target.better_peer(systems, figures, proofs).map_or_else(String::new, |peer| format!(" ({peer})"));
        add(&mut text, &format!("\n| {} | {}{peer} | {value} | {verdict} | {bounds} |", row.name(), target.text()));
    }
    text.push('\n');
    text
}

#[cfg(test)]
mod tests {
    use super::table;
    use crate::comparison::costs::ResourceUsage;
    use crate::comparison::figures::{RowResult, RowResults};
    use crate::comparison::row::Row;
    use crate::comparison::sync_proof::SyncProofs;
    use crate::comparison::system::System;
    use crate::comparison::targets::TARGETS;

    #[test]
    fn table_shows_memory_mount_as_upper_bound() {
        let systems = [System::Disk, System::Memory, System::Cairn];
        let mut figures = RowResults::default();
        for (system, value) in systems.into_iter().zip([20.0, 10.0, 8.0]) {
            let costs = ResourceUsage { processor_s: 1.5, ..ResourceUsage::default() };
            figures.add(RowResult { costs, ..RowResult::of_value(Row::ReadWarm, system, 0, value) });
        }
        let targets = TARGETS.into_iter().filter(|target| target.row == Row::ReadWarm).collect::<Vec<_>>();
        let text = table(&targets, &systems, &figures, &SyncProofs::default());
        assert!(text.ends_with("| read warm | ≥ 0.9x disk | 0.40 | **missed** | 1.50 | 0.50 |\n"), "{text}");
    }
}
