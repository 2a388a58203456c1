//! The scale benchmark, which compares routine work in clusters with different numbers of small files.

mod cluster;
mod generated_state;
mod steps;

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};
use std::{fmt, io};

use cairn_codec::Layout;
use cairn_fs::client::Client;
use cairn_tests::binary::cairn_binary;
use cairn_tests::wait;
use serde::Serialize;

use crate::output;
use cluster::{Cluster, WORK_TIMEOUT, peak_mib};
use steps::{Recorder, STEPS, is_counting, seconds};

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
    /// The masters' memory setting
    #[arg(long, default_value = "512MiB")]
    memory: String,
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

/// Measures each cluster in turn, and passes every figure to `show`. A failed step does not end the run.
pub fn measure_scale(options: &ScaleOptions, show: &mut dyn FnMut(fmt::Arguments<'_>)) -> ScaleReport {
    let other = options.real.first().filter(|_| options.other.is_some()).map(|files| ("other binary", *files));
    let real = options.real.iter().map(|files| ("real", *files));
    let simulated = options.simulated.iter().map(|files| ("simulated", *files));
    let mut report = ScaleReport::default();
    for (part, files) in other.into_iter().chain(real).chain(simulated).filter(|(_, files)| *files > 0) {
        let mut cluster = match options.other.clone().filter(|_| part == "other binary") {
            Some(other) => Cluster::start(other, options.layout, String::new()),
            None => Cluster::start(cairn_binary(), options.layout, format!("memory = {:?}", options.memory)),
        };
        let (mut figures, mut peak) = (Vec::new(), 0.0);
        let mut run = |step: &str, work: &dyn Fn(&mut Cluster, Recorder<'_>)| {
            let mut record = |name: &str, value: f64| {
                show(format_args!("{part}, {files} files: {step}: {name}: {value:.2}"));
                figures.push((format!("{step}: {name}"), value));
            };
            let has_failed = catch_unwind(AssertUnwindSafe(|| work(&mut cluster, &mut record))).is_err();
            peak = cluster.masters.values().filter_map(|master| peak_mib(master.process())).fold(peak, f64::max);
            record("peak memory of a master so far, MiB", peak);
            report.failures.extend(has_failed.then(|| format!("{step} ({part}, {files} files)")));
            !has_failed
        };
        if run("load", &|cluster, record| load(cluster, part == "simulated", files, record)) {
            for (step, work) in STEPS.iter().filter(|(step, _)| !options.skip.iter().any(|skipped| skipped == step)) {
                run(step, work);
            }
        }
        report.clusters.push(ClusterFigures { part, files, figures });
    }
    report
}

fn load(cluster: &mut Cluster, is_simulated: bool, files: u32, record: Recorder<'_>) {
    if !is_simulated {
        return record("files per second", f64::from(files) / seconds(|| cluster.load(files)));
    }
    record("generating the records, s", seconds(|| cluster.simulate(files)));
    record("start of the master, s", seconds(|| cluster.call(Client::status)));
    let is_built = || {
        let status = cluster.call(Client::status);
        status.keys == u64::from(files) && !is_counting(&status)
    };
    let took = seconds(|| wait::until_true_polling_slowly("the totals are built", WORK_TIMEOUT, is_built));
    record("building the totals and indexes, s", took);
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
                    let value = one.figures.iter().find(|(other, _)| other == name).map(|(_, value)| *value);
                    match (std::mem::replace(&mut left, value), value) {
                        (Some(left), Some(value)) if left > 0.0 => format!("{value:.2} ({:.2}x)", value / left),
                        (_, Some(value)) => format!("{value:.2}"),
                        (_, None) => "failed".to_owned(),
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
