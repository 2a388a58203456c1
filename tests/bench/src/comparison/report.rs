//! The report of the mount benchmark, in Markdown and JSON.

use std::io;
use std::path::Path;

use super::figures::{Resource, RowResults};
use super::machine::Machine;
use super::row::Row;
use super::summary::Summary;
use super::sync_proof::SyncProofs;
use super::system::System;
use super::table_text::{add, format_number, format_spread, or_dash};
use super::targets::{TARGETS, Target};
use super::verdicts;
use super::workload_size::WorkloadSize;
use crate::output;

/// The results and parameters of a mount benchmark.
#[derive(Debug)]
pub struct Report {
    pub(super) figures: RowResults,
    pub(super) systems: Vec<System>,
    pub(super) rows: Vec<Row>,
    pub(super) amount: WorkloadSize,
    pub(super) proofs: SyncProofs,
    pub(super) machine: Machine,
}

impl Report {
    /// Renders the full report as Markdown.
    #[must_use]
    pub fn markdown(&self) -> String {
        let Self { figures, systems, rows, proofs, .. } = self;
        let summary = Summary { figures, systems, rows, proofs };
        let sections =
            [self.head(), summary.results(), summary.device_bytes(), self.verdicts(), self.speeds(), self.costs()];
        sections.into_iter().filter(|section| !section.is_empty()).collect::<Vec<_>>().join("\n")
    }

    fn head(&self) -> String {
        let WorkloadSize { big_mib, huge_mib, stream_mib, small_files, set_mib, set_files, .. } = self.amount;
        let WorkloadSize { scatter_mib: (small_mib, large_mib), scattered_writes, tree_files, .. } = self.amount;
        let seconds = |row| self.amount.time_limit(row).as_secs_f64();
        let mut text = format!(
            "{}\n\nCells show the median across rounds, some with (lowest..highest). Ratios are medians of the \
             per-round ratios. The better peer is the one with the best median; in synced rows, only peers whose \
             trace shows syncs qualify.\n\n\
             A row stops at its size limit or after {} s. Large files are {big_mib} MiB, each of the 4 streams is \
             {stream_mib} MiB, and the huge file is {huge_mib} MiB or as much as is written in {} s. Each set of \
             4 KiB files or empty files has {small_files} files. Each set of 16 KiB to 8 MiB files has at most \
             {set_mib} MiB and {set_files} files; the rows with these or with empty files stop after {} s, except \
             for the write of 8 MiB files by 8 threads. The bulk row writes {huge_mib} MiB, and {scattered_writes} \
             scattered writes change files of {small_mib} and {large_mib} MiB; these rows and the recording stop \
             after {} s. A tree has {tree_files} files.\n",
            self.machine.line(),
            seconds(Row::Write),
            seconds(Row::WriteHuge),
            seconds(Row::Write8m),
            seconds(Row::Write2mBulk),
        );
        for system in &self.systems {
            let seen: Vec<String> =
                self.proofs.of(*system).map(|proof| format!("{} KiB: {proof}", proof.bytes >> 10)).collect();
            add(&mut text, &format!("\n- `{system}` is {}.", system.description()));
            if !seen.is_empty() {
                add(&mut text, &format!(" Syncs before `fsync` returned: {}.", seen.join("; ")));
            }
        }
        text.push('\n');
        text
    }

    fn speeds(&self) -> String {
        let heads: Vec<String> = self.systems.iter().map(System::to_string).collect();
        let mut text = format!(
            "Results with their ranges:\n\n| row | unit | {} | cairn / disk | cairn / better peer | better peer |\n|---|---|{}---|",
            heads.join(" | "),
            "---:|".repeat(self.systems.len() + 2)
        );
        for row in &self.rows {
            let cells = self.systems.iter().map(|system| self.speed(*system, *row));
            let peer = self.figures.better_peer(&self.systems, *row, &self.proofs);
            let ratios = [Some(System::Disk), peer].map(|other| self.ratio(other, *row));
            let cells: Vec<String> = cells.chain(ratios).chain([or_dash(peer)]).collect();
            add(&mut text, &format!("\n| {} | {} | {} |", row.name(), row.unit().name(), cells.join(" | ")));
        }
        text.push('\n');
        text
    }

    fn speed(&self, system: System, row: Row) -> String {
        match self.figures.spread(system, row) {
            Some(spread) => {
                let shown = row.synced_file_bytes().is_none_or(|bytes| self.proofs.holds_for(system, bytes));
                format!("{}{}", format_spread(spread), if shown { "" } else { " (no sync shown)" })
            }
            None if row == Row::ReadTwoLost && system == System::Disk => "— (has no nodes)".to_owned(),
            None => "—".to_owned(),
        }
    }

    fn ratio(&self, other: Option<System>, row: Row) -> String {
        let ratio = other.and_then(|other| self.figures.ratio((System::Cairn, row), (other, row)));
        ratio.map_or_else(|| "—".to_owned(), format_spread)
    }

    fn verdicts(&self) -> String {
        let targets: Vec<Target> = self.targets_of_rows().collect();
        verdicts::table(&targets, &self.systems, &self.figures, &self.proofs)
    }

    fn targets_of_rows(&self) -> impl Iterator<Item = Target> {
        TARGETS.into_iter().filter(|target| self.rows.contains(&target.row))
    }

    fn costs(&self) -> String {
        let heads: Vec<String> = self.systems.iter().map(System::to_string).collect();
        let mut text = format!(
            "Resource usage (medians): CPU seconds of all processes per GiB (rows in MiB/s) or per 1,000 \
             files / busy CPUs / peak memory of the daemons in MiB / bytes written to disk per user \
             byte.\n\n| row | {} |\n|---|{}",
            heads.join(" | "),
            "---:|".repeat(heads.len())
        );
        for row in &self.rows {
            let cells: Vec<String> = self.systems.iter().map(|system| self.cost_cell(*system, *row)).collect();
            add(&mut text, &format!("\n| {} | {} |", row.name(), cells.join(" | ")));
        }
        text.push('\n');
        text
    }

    fn cost_cell(&self, system: System, row: Row) -> String {
        let cost = |cost| {
            self.figures.cost(system, row, cost).map_or_else(|| "—".to_owned(), |spread| format_number(spread.median))
        };
        [Resource::Processor, Resource::Busy, Resource::Memory, Resource::Written].map(cost).join(" / ")
    }

    /// Renders the results of all rounds, the targets and their verdicts as JSON.
    #[must_use]
    pub fn json(&self) -> String {
        let evaluate = |target: Target| {
            let verdict = target.evaluate(&self.systems, &self.figures, &self.proofs);
            let peer = target.better_peer(&self.systems, &self.figures, &self.proofs);
            serde_json::json!({ "row": target.row, "target": target.text(), "verdict": verdict, "better_peer": peer })
        };
        let document = serde_json::json!({
            "machine": self.machine,
            "amount": self.amount,
            "systems": self.systems,
            "rows": self.rows,
            "syncs": self.proofs,
            "targets": self.targets_of_rows().map(evaluate).collect::<Vec<_>>(),
            "figures": self.figures,
        });
        serde_json::to_string_pretty(&document).expect("results serialize to JSON")
    }

    /// Writes `bench.md` and `bench.json` to `directory`, creating the directory if needed.
    pub fn write(&self, directory: &Path) -> io::Result<()> {
        output::write(directory, "bench", &self.markdown(), &self.json())
    }
}

#[cfg(test)]
mod tests {
    use super::Report;
    use crate::comparison::figures::{RowResult, RowResults};
    use crate::comparison::machine::Machine;
    use crate::comparison::row::Row;
    use crate::comparison::sync_proof::{SyncProof, SyncProofs};
    use crate::comparison::system::System;
    use crate::comparison::workload_size::WorkloadSize;

    fn report(syncing: bool) -> Report {
        let (mut figures, mut proofs) = (RowResults::default(), SyncProofs::default());
        for row in [Row::WriteSynced, Row::ReadCold] {
            for (round, values) in
                [[8.0, 10.0, 1.0, 2.0], [8.0, 20.0, 1.0, 2.0], [8.0, 40.0, 1.0, 4.0]].iter().enumerate()
            {
                let systems = [System::Disk, System::Cairn, System::Gluster, System::MooseFs];
                for (system, value) in systems.into_iter().zip(values) {
                    figures.add(RowResult::of_value(row, system, round, *value));
                }
            }
        }
        let masters = if syncing { (2, 3) } else { (1, 3) };
        proofs.add(SyncProof { system: System::Cairn, bytes: 8 << 20, masters, nodes: (6, 6), writer: true });
        proofs.add(SyncProof { system: System::MooseFs, bytes: 8 << 20, masters: (1, 1), nodes: (3, 3), writer: true });
        Report {
            figures,
            systems: vec![System::Disk, System::Cairn, System::Gluster, System::MooseFs],
            rows: vec![Row::WriteSynced, Row::ReadCold, Row::ReadTwoLost],
            amount: WorkloadSize::QUICK,
            proofs,
            machine: Machine::default(),
        }
    }

    fn line<'text>(text: &'text str, start: &str) -> &'text str {
        text.lines()
            .find(|line| line.starts_with(start))
            .unwrap_or_else(|| panic!("no line starts with {start} in {text}"))
    }

    #[test]
    fn each_row_shows_medians_ranges_and_ratios() {
        let text = report(true).speeds();
        assert_eq!(
            line(&text, "| read cold |"),
            "| read cold | MiB/s | 8.00 (8.00..8.00) | 20.0 (10.0..40.0) | 1.00 (1.00..1.00) | 2.00 (2.00..4.00) | \
             2.50 (1.25..5.00) | 10.0 (5.00..10.0) | moosefs |"
        );
        let missing = line(&text, "| read cold, two nodes dead |");
        assert_eq!(missing, "| read cold, two nodes dead | MiB/s | — (has no nodes) | — | — | — | — | — | — |");
    }

    #[test]
    fn synced_targets_are_void_without_sync_proof() {
        let start = "| write sequential, synced | ≥ 4.5x the better peer (moosefs) |";
        assert!(line(&report(true).verdicts(), start).ends_with("| 10.0 | reached | 0.00 | — |"));
        assert!(line(&report(false).verdicts(), start).ends_with("| — | void: no sync shown | 0.00 | — |"));
        let head = report(false).head();
        assert!(head.contains("masters 1 of 3, nodes 6 of 6 (NOT SHOWN)"), "{head}");
        assert!(line(&report(false).speeds(), "| write sequential, synced |").contains("40.0) (no sync shown)"));
        assert!(
            line(&report(true).verdicts(), "| read cold, two nodes dead |").ends_with("| — | not measured | — | — |")
        );
    }

    #[test]
    fn report_shows_resource_usage() {
        let text = report(true).costs();
        assert_eq!(line(&text, "| read cold |").matches("0.00 / 0.00 / — / —").count(), 4, "{text}");
    }

    #[test]
    fn json_contains_every_round() {
        let document: serde_json::Value = serde_json::from_str(&report(true).json()).unwrap();
        assert_eq!(document["figures"].as_array().unwrap().len(), 24);
        assert_eq!(document["figures"][0]["row"], "write-synced");
        assert_eq!(document["targets"][0]["verdict"]["verdict"], "reached");
        assert_eq!(document["targets"][0]["better_peer"], "moosefs");
    }
}
