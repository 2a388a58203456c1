//! The scale benchmark, which compares routine work in clusters with different numbers of small files.

mod cluster;
mod generated_state;
mod steps;

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};
use std::{fmt, io};

use bytesize::ByteSize;
use cairn_codec::Layout;
use cairn_fs::client::Client;
use cairn_tests::binary::cairn_binary;
use serde::Serialize;

use crate::output;
use cluster::Cluster;
use steps::{Recorder, STEPS, is_counting, seconds};

/// Number of real files after which the progress is shown.
const FILES_PER_BATCH: u32 = 50_000;

/// Options of the scale benchmark.
#[derive(Debug, Clone, clap::Args)]
pub struct ScaleOptions {
    /// Numbers of files on real nodes; 0 skips this part
    #[arg(long, value_delimiter = ',', default_value = "100000,1000000")]
    real: Vec<u32>,
    /// Numbers of files on 100 simulated nodes; 0 skips this part
    #[arg(long, value_delimiter = ',', default_value = "1000000,10000000")]
    simulated: Vec<u32>,
    /// Another `cairn` binary, to measure with the first number of --real
    #[arg(long)]
    other: Option<PathBuf>,
    /// Steps to leave out
    #[arg(long, value_delimiter = ',', value_parser = STEPS.map(|(name, _)| name))]
    skip: Vec<String>,
    /// Layout of the files
    #[arg(long, default_value = "4+2")]
    layout: Layout,
    /// The masters' memory setting; a step fails if a master exceeds it
    #[arg(long, default_value = "512MiB")]
    memory: ByteSize,
}

/// The results of the scale benchmark.
#[derive(Debug, Default, Serialize)]
pub struct ScaleReport {
    clusters: Vec<ClusterFigures>,
    /// The steps that failed.
    pub failures: Vec<String>,
}

#[derive(Debug, Serialize)]
struct ClusterFigures {
    part: &'static str,
    files: u32,
    figures: Vec<(String, f64)>,
}

/// Measures each size in turn, and passes every figure to `show`. A failed step does not end the run.
pub fn measure_scale(options: &ScaleOptions, show: &mut dyn FnMut(fmt::Arguments<'_>)) -> ScaleReport {
    let other = options.real.first().filter(|_| options.other.is_some()).map(|files| ("other binary", *files));
    let real = options.real.iter().map(|files| ("real", *files));
    let simulated = options.simulated.iter().map(|files| ("simulated", *files));
    let mut report = ScaleReport::default();
    let mut previous: Option<Cluster> = None;
    for (part, files) in other.into_iter().chain(real).chain(simulated).filter(|(_, files)| *files > 0) {
        // A real cluster grows to the next size, unless a failed step has left it unusable.
        let smaller = previous.take().filter(|cluster| part == "real" && cluster.files < files);
        let reused = smaller.and_then(|mut cluster| {
            let is_ready = succeeds(|| {
                cluster.start_nodes();
                cluster.remove_added_masters();
            });
            report.failures.extend((!is_ready).then(|| format!("growing to {files} files")));
            is_ready.then_some(cluster)
        });
        let mut cluster = reused.unwrap_or_else(|| match options.other.clone().filter(|_| part == "other binary") {
            Some(other) => Cluster::start(other, options.layout, String::new()),
            None => Cluster::start(cairn_binary(), options.layout, format!("memory = '{}'", options.memory.as_u64())),
        });
        let is_smallest = report.clusters.iter().all(|measured| measured.part != part);
        let mut figures = Vec::new();
        let mut run = |step: &str, work: &dyn Fn(&mut Cluster, Recorder<'_>)| {
            let mut record = |name: &str, value: f64| {
                show(format_args!("{part}, {files} files: {step}: {name}: {value:.2}"));
                figures.push((format!("{step}: {name}"), value));
            };
            let has_passed = succeeds(|| work(&mut cluster, &mut record));
            let peak_mib = cluster.take_peak_mib();
            record("peak memory of a master, MiB", peak_mib);
            if part != "other binary" && peak_mib > options.memory.as_mib() {
                report.failures.push(format!("{step} ({part}, {files} files) within {}", options.memory));
            }
            if !has_passed {
                show(format_args!("{part}, {files} files: {step} failed\n{}", cluster.log_tails()));
                report.failures.push(format!("{step} ({part}, {files} files)"));
            }
            has_passed
        };
        if run("load", &|cluster, record| load(cluster, part == "simulated", files, record)) {
            for (step, work) in &STEPS {
                if applies(step, part, is_smallest) && !options.skip.iter().any(|skipped| skipped == step) {
                    run(step, work);
                }
            }
        }
        report.clusters.push(ClusterFigures { part, files, figures });
        previous = (part == "real").then_some(cluster);
    }
    report
}

fn succeeds(work: impl FnOnce()) -> bool {
    catch_unwind(AssertUnwindSafe(work)).is_ok()
}

fn applies(step: &str, part: &str, is_smallest: bool) -> bool {
    match step {
        "drain" | "restore" => part == "simulated",
        "fsck" => is_smallest,
        _ => true,
    }
}

fn load(cluster: &mut Cluster, is_simulated: bool, files: u32, record: Recorder<'_>) {
    if is_simulated {
        record("generating the records, s", seconds(|| cluster.simulate(files)));
        record("start of the master, s", seconds(|| cluster.call(Client::status)));
    } else {
        cluster.start_nodes();
        while cluster.files < files {
            let added = FILES_PER_BATCH.min(files - cluster.files);
            record("files per second, last batch", f64::from(added) / seconds(|| cluster.write_files(added)));
        }
    }
    cluster.wait_for("all files are shown", |status| status.keys == u64::from(files) && !is_counting(status));
}

impl ScaleReport {
    /// Returns a table for the real and one for the simulated clusters. Each figure is followed by its ratio to the
    /// figure on its left.
    pub fn markdown(&self) -> String {
        let mut lines = Vec::new();
        for clusters in self.clusters.chunk_by(|one, next| (one.part == "simulated") == (next.part == "simulated")) {
            let titles: Vec<_> = clusters.iter().map(|one| format!("{}, {} files", one.part, one.files)).collect();
            lines.push(format!("| figure | {} |\n|---|{}", titles.join(" | "), "---:|".repeat(titles.len())));
            let mut listed = std::collections::HashSet::new();
            for (name, _) in
                clusters.iter().flat_map(|one| &one.figures).filter(|(name, _)| listed.insert(name.clone()))
            {
                let mut left = None;
                let cell = |one: &ClusterFigures| {
                    let value = one.figures.iter().rfind(|(other, _)| other == name).map(|(_, value)| *value);
                    match (std::mem::replace(&mut left, value), value) {
                        (Some(left), Some(value)) if left > 0.0 => format!("{value:.2} ({:.2}x)", value / left),
                        (_, Some(value)) => format!("{value:.2}"),
                        (_, None) => "not measured".to_owned(),
                    }
                };
                lines.push(format!("| {name} | {} |", clusters.iter().map(cell).collect::<Vec<_>>().join(" | ")));
            }
            lines.push(String::new());
        }
        lines.join("\n")
    }

    /// Writes `bench-scale.md` and `bench-scale.json` to `directory`, creating the directory if needed.
    pub fn write(&self, directory: &Path) -> io::Result<()> {
        output::write(directory, "bench-scale", &self.markdown(), &serde_json::to_string_pretty(self)?)
    }
}
