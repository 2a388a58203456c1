//! Goal: `tests/run` reports each notice once and ends with the result, and no daemon outlives it.
//! `tests/promises` fails unless every test of a promise has run whole.

#![allow(clippy::unwrap_used, reason = "this whole binary is test code, including its helper functions")]

use std::os::unix::fs::symlink;
use std::path::Path;
use std::process::Command;
use std::time::Duration;
use std::{env, fs};

use cairn_tests::binary::{profile_directory, workspace_root};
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
fn output_has_each_notice_once_and_ends_with_the_result() {
    let root = tempfile::tempdir().unwrap();
    let nextest = r#"
        mkdir -p target/nextest/fake
        echo '<testsuites time="75.2">
            <testcase classname="unit" name="b" time="0.5"><system-err>CPU time: 400 ms</system-err></testcase>
            <testcase classname="cluster" name="a" time="9"><failure>NOTICE a: 1 &lt; 2</failure>
                <system-err>NOTICE a: 1 &lt; 2&#10;CPU time: 2600 ms</system-err></testcase>
            </testsuites>' >target/nextest/fake/junit.xml
        exit 100"#;
    let output = run(root.path(), nextest).expect_code(100).text();
    assert_eq!(output.lines().filter(|line| line.contains("NOTICE")).collect::<Vec<_>>(), ["NOTICE a: 1 < 2"]);
    assert!(output.ends_with("75 s, and 3 s of CPU time\nFAILED cluster a\n1 passed, 1 failed\n"), "{output}");
    let times = fs::read_to_string(root.path().join("target/nextest/fake/times.tsv")).unwrap();
    assert_eq!(times, "cpu_s\twall_s\ttest\n2.60\t9.00\tcluster a\n0.40\t0.50\tunit b\n");
}

/// Runs `tests/promises` with a table that names the tests `one` and `two`. The first of two reports has `one`.
fn check_promises(second_report: &str) -> CommandOutput {
    let root = tempfile::tempdir().unwrap();
    let table = "# A\n\n## Promises\n\n| 1 | `put` works. | `one`, `two` |\n\n## Other\n\n| 1 | a | `three` |\n";
    let first = r#"<testcase name="a::one"><system-err>NOTICE a::one: peak memory: 5 MiB</system-err></testcase>
        <testcase name="a::other"><system-err>NOTICE a::other: skipped: needs root</system-err></testcase>"#;
    let [first, second] = [first, second_report].map(|cases| format!("<testsuites>{cases}</testsuites>"));
    let mut command = Command::new(workspace_root().join("tests/promises"));
    for (name, text) in [("design", table), ("first", &first), ("second", &second)] {
        fs::write(root.path().join(name), text).unwrap();
        command.arg(root.path().join(name));
    }
    CommandOutput::run(&mut command, DEADLINE)
}

#[test]
fn promise_is_unchecked_if_a_test_is_absent_fails_or_skips_itself() {
    check_promises(r#"<testcase name="b::two"/>"#).expect_success();
    let notice = |text| format!(r#"<testcase name="b::two"><system-err>NOTICE {text}</system-err></testcase>"#);
    for (report, cause) in [
        (r#"<testcase name="b::twenty_two"/>"#, "did not run"),
        (r#"<testcase name="b::two"><skipped/></testcase>"#, "did not run"),
        (r#"<testcase name="b::two"><failure/></testcase>"#, "failed"),
        (&notice("b::two: skipped: no /dev/fuse"), "skipped: no /dev/fuse"),
        (&notice("a test: partly skipped: needs root"), "partly skipped: needs root"),
    ] {
        let output = check_promises(report).expect_code(1);
        assert!(output.stderr.starts_with(&format!("promise 1: two: {cause}\n")), "{output}");
    }
}

#[test]
fn cpu_time_includes_detached_processes_and_keeps_the_exit_code() {
    // The daemon spins until it has used 20 ticks of 10 ms. Its output ends when it exits, and then it is reaped.
    let daemon = "echo $$; until read -a stat </proc/$$/stat; ((stat[13] + stat[14] >= 20)); do :; done";
    let test = r#"pid=$(setsid --fork bash -c "$0"); while [ -e /proc/$pid ]; do :; done; exit 7"#;
    let mut command = Command::new(profile_directory().join("cairn-cpu-time"));
    let stderr = CommandOutput::run(command.args(["bash", "-c", test, daemon]), DEADLINE).expect_code(7).stderr;
    let ms: u64 = stderr.trim().strip_prefix("CPU time: ").unwrap().strip_suffix(" ms").unwrap().parse().unwrap();
    assert!(ms >= 200, "{stderr}");
}
