//! Measures what a queue costs the writers and the masters, and what its idle worker costs.

use std::ops::Range;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use cairn_tests::binary::profile_directory;
use cairn_tests::numbered_keys::{create_file, for_each, key};
use cairn_tests::resident_memory::peak_bytes;
use cairn_tests::{ClusterOptions, DevCluster, ForegroundDaemon, wait};

use super::KeysError;
use crate::cpu_time;
use crate::spread::Spread;

/// Number of times that the two clusters take turns.
const ROUNDS: u32 = 20;
const IDLE_TIME: Duration = Duration::from_secs(30);
const EMPTY_PER_STORED_FILE: u32 = 5;
/// Too large for the metadata, so it goes to a node.
static STORED_FILE: [u8; 16 << 10] = [1; 16 << 10];

/// Fills two new dev clusters in turns with `keys` empty files, and then with fewer small ones. All wait in a queue of
/// the second cluster. Returns a Markdown table.
pub fn measure_queue(keys: u32) -> Result<String, KeysError> {
    let parent = profile_directory().join("clusters");
    std::fs::create_dir_all(&parent)?;
    let clusters =
        [(); 2].map(|()| DevCluster::start(ClusterOptions::default().nodes(1).layout("1+0").inside(&parent)));
    let queued = &clusters[1];
    for (name, pattern) in [("all", "key-*[0-9]"), ("idle", "other/")] {
        queued.run(&["queue", "create", name, pattern]).expect_success();
    }
    let step = keys.div_ceil(ROUNDS);
    let (keys, stored_step) = (ROUNDS * step, step.div_ceil(EMPTY_PER_STORED_FILE));
    let create = |index: usize, numbers, contents: &'static [u8]| {
        Ok(for_each(&clusters[index].addresses(), numbers, move |client, number| {
            create_file(client, number, contents)
        })?)
    };
    let empty = creation_cells(0, step, |index, numbers| create(index, numbers, &[]))?;
    let stored = creation_cells(keys, stored_step, |index, numbers| create(index, numbers, &STORED_FILE))?;
    let keys = keys + ROUNDS * stored_step;
    let (source, mounts) = (queued.scratch_dir("source"), clusters.each_ref().map(|it| it.mount_with("cp", &[])));
    let copied =
        creation_cells(keys, stored_step, |index, numbers| copy_files(&source, mounts[index].path(), numbers))?;
    let keys = keys + ROUNDS * stored_step;
    let shown: serde_json::Value = queued.run(&["queue", "show", "all", "--json"]).expect_success().json();
    if shown["waiting"] != keys {
        return Err(KeysError::Wrong { listed: format!("{} in the queue", shown["waiting"]), keys });
    }
    let [plain_mib, queued_mib] = clusters.each_ref().map(|it| peak_bytes(it.process(&it.elected())) >> 20);
    let idle_percent = idle_worker_percent(queued);
    Ok(format!(
        "| with {keys} keys | no queue | all in a queue | ratio |\n|---|---:|---:|---:|\n\
         | `cp` of 16 KiB, files per second | {copied} |\n\
         | library, files of 16 KiB per second | {stored} |\n\
         | library, empty files per second | {empty} |\n\
         | peak memory of the elected master, MiB | {plain_mib} | {queued_mib} | |\n\
         | an idle worker's share of one CPU | | {idle_percent:.2} % | |\n"
    ))
}

/// Creates `step` files in each cluster and round, from the number `first` on. Returns both rates and their ratio.
fn creation_cells(
    first: u32,
    step: u32,
    create: impl Fn(usize, Range<u32>) -> Result<Duration, KeysError>,
) -> Result<String, KeysError> {
    let mut rates = [Vec::new(), Vec::new()];
    for round in 0..ROUNDS {
        for index in if round % 2 == 0 { [0, 1] } else { [1, 0] } {
            let took = create(index, first + round * step..first + (round + 1) * step)?;
            rates[index].push(f64::from(step) / took.as_secs_f64());
        }
    }
    let ratios: Vec<f64> = rates[1].iter().zip(&rates[0]).map(|(with, without)| with / without).collect();
    let spread = |values: &[f64]| Spread::of(values).expect("there are rounds");
    let (without, with) = (spread(&rates[0]).median, spread(&rates[1]).median);
    let Spread { median, low, high } = spread(&ratios);
    Ok(format!("{without:.0} | {with:.0} | {median:.2} ({low:.2} to {high:.2})"))
}

/// Writes the files with these `numbers` to `source`, and returns the time of one `cp` of them to `target`.
fn copy_files(source: &Path, target: &Path, numbers: Range<u32>) -> Result<Duration, KeysError> {
    let files: Vec<_> = numbers.map(|number| source.join(key(number).as_str())).collect();
    files.iter().try_for_each(|file| std::fs::write(file, STORED_FILE))?;
    let started = Instant::now();
    let status = Command::new("cp").args(&files).arg(target).status()?;
    if !status.success() {
        return Err(std::io::Error::other(format!("cp failed with {status}")).into());
    }
    Ok(started.elapsed())
}

fn idle_worker_percent(cluster: &DevCluster) -> f64 {
    let log = cluster.scratch_dir("worker").join("log");
    let worker = ForegroundDaemon::spawn_command(&mut cluster.cairn(&["queue", "run", "idle", "--", "true"]), &log);
    wait::until_true("the worker runs", IDLE_TIME, || {
        cluster.run(&["queue", "show", "idle", "--json"]).json::<serde_json::Value>()["workers"] == 1
    });
    let used = || cpu_time::of(&[worker.process()]);
    let before = used();
    wait::pause(IDLE_TIME);
    100.0 * used().saturating_sub(before).as_secs_f64() / IDLE_TIME.as_secs_f64()
}
