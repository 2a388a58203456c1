//! Goal: a killed benchmark leaves no daemon, mount or data behind, and the next run produces results.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use cairn_tests::binary::profile_directory;
use cairn_tests::{CommandOutput, Process, fuse, wait};
use nix::unistd::Uid;

/// Time allowed for a benchmark to mount a cluster, and for the cleanup after it is killed.
const DEADLINE: Duration = Duration::from_mins(3);

/// Returns a mount point of the benchmarked cluster, if one is mounted.
fn mount(work_dir: &Path) -> Option<PathBuf> {
    let entries = |directory: &Path| fs::read_dir(directory).into_iter().flatten().flatten().map(|entry| entry.path());
    let mut directories = entries(work_dir).flat_map(|cluster| entries(&cluster).collect::<Vec<_>>());
    directories.find(|directory| fuse::is_mounted(directory))
}

/// Kills a benchmark while it has a mount.
fn kill_while_mounted(arguments: &[&str]) {
    let work_dir = profile_directory().join("clusters/comparison");
    let mut benchmark =
        Command::new(env!("CARGO_BIN_EXE_cairn-bench")).args(arguments).stdout(Stdio::null()).spawn().unwrap();
    let mount = wait::until("the benchmark mounts a cluster", DEADLINE, || mount(&work_dir));
    let processes =
        CommandOutput::run(Command::new("ip").args(["netns", "pids", "cairn-bench-cairn"]), DEADLINE).text();
    let processes: Vec<_> = processes.lines().map(|pid| Process::new(pid.parse().unwrap())).collect();
    assert!(!processes.is_empty(), "a mounted cluster has daemons");

    Process::new(benchmark.id()).kill();
    benchmark.wait().unwrap();
    wait::until_true("the benchmark's directory is removed", DEADLINE, || !work_dir.exists());
    assert!(!processes.into_iter().any(Process::is_alive), "a daemon outlived the benchmark");
    assert!(!fuse::is_mounted(&mount), "{} is still mounted", mount.display());
}

#[test]
#[ignore = "full size"]
fn killed_benchmark_is_cleaned_up() {
    if !fuse::is_usable() || !Uid::effective().is_root() {
        fuse::notice("skipped: the benchmark needs root and FUSE");
        return;
    }
    kill_while_mounted(&["run", "--quick", "--rows", "write-synced", "--rounds", "100"]);

    let output = tempfile::tempdir().unwrap();
    let mut next = Command::new(env!("CARGO_BIN_EXE_cairn-bench"));
    next.args(["run", "--quick", "--rows", "create", "--output"]).arg(output.path());
    CommandOutput::run(&mut next, DEADLINE).expect_success();
    let figures = fs::read(output.path().join("bench.json")).unwrap();
    let figures: serde_json::Value = serde_json::from_slice(&figures).unwrap();
    let systems: Vec<&str> =
        figures["figures"].as_array().unwrap().iter().map(|figure| figure["system"].as_str().unwrap()).collect();
    assert_eq!(systems, ["disk", "memory", "cairn"]);
}
