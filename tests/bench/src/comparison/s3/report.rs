//! The report of the S3 benchmark.

use std::collections::BTreeSet;
use std::io;
use std::path::Path;

use serde::Serialize;

use super::durability::PutSyncs;
use super::measurement::S3Measurement;
use super::row::{Operation, S3Row};
use super::server::S3System;
use crate::comparison::machine::Machine;
use crate::comparison::table_text::{format_number, format_spread, or_dash};
use crate::output;
use crate::spread::{Spread, median};

/// The results of the S3 benchmark.
#[derive(Debug)]
pub struct S3Report {
    machine: Machine,
    pub(super) measurements: Vec<S3Measurement>,
    pub(super) syncs: Vec<PutSyncs>,
}

/// The median rates of a row.
#[derive(Debug, Serialize)]
struct Summary {
    row: S3Row,
    unit: &'static str,
    cairn: Option<f64>,
    minio: Option<f64>,
    /// Cairn's rate divided by MinIO's in each round. A PUT row has none unless both were seen to sync.
    ratio: Option<Spread>,
    minio_cluster: Option<f64>,
    /// The same ratio for the MinIO cluster.
    cluster_ratio: Option<Spread>,
}

impl S3Report {
    pub(super) fn new(machine: Machine) -> Self {
        Self { machine, measurements: Vec::new(), syncs: Vec::new() }
    }

    /// Writes `bench-s3.md` and `bench-s3.json` to `directory`.
    pub fn write(&self, directory: &Path) -> io::Result<()> {
        output::write(directory, "bench-s3", &self.markdown(), &self.json())
    }

    /// Returns the summary and every measurement as one JSON document.
    pub fn json(&self) -> String {
        let Self { machine, measurements, syncs } = self;
        let rows: Vec<Summary> = self.rows().map(|row| self.summary(row)).collect();
        let document =
            serde_json::json!({ "machine": machine, "rows": rows, "syncs": syncs, "measurements": measurements });
        format!("{document:#}")
    }

    /// Returns the tables of rates, CPU times and syncs.
    pub fn markdown(&self) -> String {
        let mut lines = vec![
            format!("# S3 benchmark\n\n{}\n", self.machine.line()),
            "Medians, with (lowest..highest) of the ratios. Payloads are not signed.\n".to_owned(),
            "| row | unit | Cairn | MinIO | Cairn / MinIO | MinIO cluster | Cairn / MinIO cluster |".to_owned(),
            "|---|---|---:|---:|---:|---:|---:|".to_owned(),
        ];
        for row in self.rows() {
            let Summary { unit, cairn, minio, ratio, minio_cluster, cluster_ratio, .. } = self.summary(row);
            let [cairn, minio, cluster] = [cairn, minio, minio_cluster].map(|rate| or_dash(rate.map(format_number)));
            let [ratio, cluster_ratio] = [ratio, cluster_ratio].map(|spread| or_dash(spread.map(format_spread)));
            let title = row.title();
            lines.push(format!("| {title} | {unit} | {cairn} | {minio} | {ratio} | {cluster} | {cluster_ratio} |"));
        }
        lines.push("\nCPU time per request, in ms:\n".to_owned());
        lines.extend(self.cpu_table());
        if !self.syncs.is_empty() {
            lines.push("\nSyncs between the start of a PUT and its response:\n".to_owned());
        }
        for PutSyncs { system, bytes, synced, is_durable } in &self.syncs {
            let verdict =
                if *is_durable { "durable" } else { "NOT SHOWN to be durable, so the PUT rows have no ratio" };
            lines.push(format!("- {}, {} KiB: {synced} ({verdict})", system.title(), bytes >> 10));
        }
        lines.join("\n") + "\n"
    }

    fn cpu_table(&self) -> Vec<String> {
        let of_system = |system: S3System| {
            let kinds = system.process_kinds().iter().map(|(kind, _)| *kind).chain(["client", "idle"]);
            kinds.map(move |kind| (system, kind))
        };
        let columns: Vec<_> = S3System::ALL.into_iter().flat_map(of_system).collect();
        let titles: Vec<String> = columns.iter().map(|(system, kind)| format!("{} {kind}", system.title())).collect();
        let line = |row: S3Row| {
            let cell = |(system, kind): &(S3System, &str)| {
                let times = self.of(*system, row).filter_map(|measurement| measurement.cpu_ms_per_request(kind));
                or_dash(median(times.collect()).map(format_number))
            };
            format!("| {} | {} |", row.title(), columns.iter().map(cell).collect::<Vec<_>>().join(" | "))
        };
        let head = format!("| row | {} |\n|---|{}", titles.join(" | "), "---:|".repeat(columns.len()));
        [head].into_iter().chain(self.rows().map(line)).collect()
    }

    fn rows(&self) -> impl Iterator<Item = S3Row> {
        self.measurements.iter().map(|measurement| measurement.row).collect::<BTreeSet<_>>().into_iter()
    }

    /// Returns the measurements of a row in the order of the rounds.
    fn of(&self, system: S3System, row: S3Row) -> impl Iterator<Item = &S3Measurement> {
        self.measurements.iter().filter(move |measurement| (measurement.system, measurement.row) == (system, row))
    }

    fn summary(&self, row: S3Row) -> Summary {
        let rates = |system: S3System| self.of(system, row).map(S3Measurement::rate).collect::<Vec<_>>();
        let counts = |system: S3System| {
            let proves =
                |syncs: &PutSyncs| (syncs.system, syncs.bytes) == (system, row.size.bytes()) && syncs.is_durable;
            row.operation == Operation::Get || self.syncs.iter().any(proves)
        };
        let [ratio, cluster_ratio] = S3System::PEERS.map(|peer| {
            let pairs = rates(S3System::Cairn).into_iter().zip(rates(peer));
            let quotients: Vec<f64> = pairs.map(|(own, other)| own / other).collect();
            Spread::of(&quotients).filter(|_| counts(S3System::Cairn) && counts(peer))
        });
        let [cairn, minio, minio_cluster] = S3System::ALL.map(|system| median(rates(system)));
        Summary { row, unit: row.unit(), cairn, minio, ratio, minio_cluster, cluster_ratio }
    }
}

#[cfg(test)]
mod tests {
    use super::{Machine, PutSyncs, S3Measurement, S3Report, S3System};

    #[test]
    fn ratios_pair_the_rounds_and_put_rows_need_syncs() {
        let mut report = S3Report::new(Machine::default());
        for row in ["put-64m-1", "get-64m-1"] {
            for (round, counts) in (1..).zip([[4, 2], [6, 2], [8, 8]]) {
                for (system, requests) in S3System::ALL.into_iter().zip(counts) {
                    let (row, cpu_seconds) = (row.parse().unwrap(), [("nodes", 3.0)].into());
                    report.measurements.push(S3Measurement { system, row, round, requests, seconds: 2.0, cpu_seconds });
                }
            }
        }
        let syncs = |system| PutSyncs { system, bytes: 64 << 20, synced: String::new(), is_durable: true };
        report.syncs = S3System::ALL.map(syncs).into();
        let text = report.markdown();
        assert!(text.contains("| PUT 64 MiB, 1 client | MiB/s | 192 | 64.0 | 2.00 (1.00..3.00) |"), "{text}");
        assert!(text.contains("| PUT 64 MiB, 1 client | — | — | 500 | — |"), "{text}");
        report.syncs[1].is_durable = false;
        let text = report.markdown();
        assert!(text.contains("| PUT 64 MiB, 1 client | MiB/s | 192 | 64.0 | — |"), "{text}");
        assert!(text.contains("| GET 64 MiB, 1 client | MiB/s | 192 | 64.0 | 2.00 (1.00..3.00) |"), "{text}");
    }
}
