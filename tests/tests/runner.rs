//! Goal: `tests/run` reports each notice once, and no daemon outlives it.

#![allow(clippy::unwrap_used, reason = "this whole binary is test code, including its helper functions")]

use std::os::unix::fs::symlink;
use std::path::Path;
use std::process::Command;
use std::time::Duration;
use std::{env, fs};

use cairn_tests::binary::workspace_root;
use cairn_tests::{CommandOutput, Process};

const DEADLINE: Duration = Duration::from_mins(1);

/// Runs `tests/run` in `root`, with the shell script `nextest` in place of `cargo nextest`.
fn run(root: &Path, nextest: &str) -> CommandOutput {
    symlink(workspace_root().join("tests"), root.join("tests")).unwrap();
    symlink("/bin/sh", root.join("cargo")).unwrap();
    fs::write(root.join("nextest"), nextest).unwrap();
    let mut command = Command::new(root.join("tests/run"));
    command.env("PATH", format!("{}:{}", root.display(), env::var("PATH").unwrap()));
    CommandOutput::run(command.arg("fake").env_remove("NEXTEST_RUN_ID"), DEADLINE)
}

#[test]
fn only_daemons_of_the_same_run_are_killed() {
    let root = tempfile::tempdir().unwrap();
    // `cat` returns once the daemon runs with its final environment.
    let nextest = "
        start() { env $2 setsid --fork sh -c 'echo $$; exec sleep 300 >&-' 2>&- | cat >$1; }
        start daemon NEXTEST_RUN_ID=1
        start other-run 'NEXTEST_RUN_ID=2 CAIRN_TEST_RUN=other'
        start compiler-cache
        exit 100";
    let output = run(root.path(), nextest);
    let processes =
        ["daemon", "other-run", "compiler-cache"].map(|name| Process::from_pid_file(&root.path().join(name)).unwrap());
    processes[0].wait_for_exit(DEADLINE);
    for spared in &processes[1..] {
        assert!(spared.is_alive());
        spared.kill();
    }
    assert!(output.expect_code(100).text().contains("were killed: 1\n"));
}

#[test]
fn notice_of_a_failed_test_is_printed_once_without_markup() {
    let root = tempfile::tempdir().unwrap();
    let nextest = "
        mkdir -p target/nextest/fake
        echo '<testcase><failure>NOTICE a: 1 &lt; 2</failure>
            <system-err>NOTICE a: 1 &lt; 2</system-err></testcase>' >target/nextest/fake/junit.xml
        exit 100";
    let output = run(root.path(), nextest).expect_code(100).text();
    assert_eq!(output.lines().filter(|line| line.contains("NOTICE")).collect::<Vec<_>>(), ["NOTICE a: 1 < 2"]);
}
