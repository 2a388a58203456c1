//! Former versions, snapshots and quotas in a restore of the masters.

use std::process::Command;
use std::time::Duration;

use cairn_tests::status::ListedKey;
use cairn_tests::workload::random_bytes;
use cairn_tests::{COMMAND_DEADLINE, CommandOutput, wait};
use serde_json::Value;

use super::FILE_BYTES;
use super::fixture::{DEADLINE, Fixture, HISTORY_ON};

const SHORT_HISTORY: &str = "1s";
/// Time for which nothing may expire. It covers `SHORT_HISTORY`, several rounds of expiry and the collection grace.
const NO_EXPIRY_WINDOW: Duration = Duration::from_secs(4);

#[test]
#[ignore = "extends cluster_agrees_with_the_model"]
fn past_states_deleted_files_and_quotas_survive_a_restore() {
    let mut fixture = Fixture::start("2+1", 3, HISTORY_ON);
    let [first, second, third, early, late, added] =
        [1, 2, 3, 4, 5, 6].map(|number| random_bytes(number as u64, FILE_BYTES + number));
    fixture.run(&["quota", "set", "team/", "--bytes", "20MiB", "--keys", "10"]).expect_success();
    fixture.put("team/report", &first);
    let time = current_time();
    fixture.put("team/report", &second);
    fixture.put("team/deleted-early", &early);
    fixture.run(&["snapshot", "create", "before"]).expect_success();
    fixture.run(&["rm", "team/deleted-early"]).expect_success();
    fixture.put("team/report", &third);
    fixture.put("team/deleted-late", &late);
    fixture.back_up();
    fixture.run(&["rm", "team/deleted-late"]).expect_success();
    fixture.put("team/added", &added);
    let newest = fixture.run(&["changes", "--limit", "1", "--json"]).expect_success().json::<Value>();
    let lost_points = [current_time(), newest["after"].as_str().unwrap().to_owned()];
    fixture.run(&["snapshot", "create", "after"]).expect_success();
    // The backup then has outdated locations for some chunks of former versions.
    fixture.grow();
    fixture.drain("node-1");
    fixture.wait_clean();
    fixture.lose_and_restore_master();
    fixture.start_master();
    fixture.wait_active();

    let assert_past_states = || {
        assert_state(&fixture, &["--at", &time], &[("team/report", &first)]);
        assert_state(&fixture, &["--at", "before"], &[("team/deleted-early", &early), ("team/report", &second)]);
    };
    assert_past_states();
    assert_state(&fixture, &[], &[("team/deleted-late", &late), ("team/report", &third)]);
    let lost = fixture.run(&["ls", "--at", "after"]).expect_code(3);
    assert!(lost.stderr.contains("snapshot"), "{lost}");

    fixture.run(&["orphans", "adopt", "--all"]).expect_success();
    assert_quota_usage(&fixture, &[&added, &late, &third]);
    wait::until_true("the drained node is removed", DEADLINE, || {
        fixture.run(&["node", "remove", "node-1", "--yes", "--force"]).succeeded()
    });
    fixture.run(&["orphans", "delete", "--yes"]).expect_success();
    fixture.wait_clean();
    for point in &lost_points {
        let refused = fixture.run(&["revert", "-r", "team", "--at", point, "--yes"]);
        assert!(!refused.succeeded() && refused.stderr.contains("the last known one is point:"), "{refused}");
    }
    // The only deletion is before the log indexes that the restore skips.
    let changes = fixture.run(&["changes"]).expect_success();
    assert!(String::from_utf8_lossy(&changes.stdout).contains("1 deleted"), "{changes}");
    fixture.run(&["undelete", "team/*"]).expect_success();
    let files: [(&str, &[u8]); 4] =
        [("team/added", &added), ("team/deleted-early", &early), ("team/deleted-late", &late), ("team/report", &third)];
    assert_state(&fixture, &[], &files);
    assert_quota_usage(&fixture, &files.map(|(_, bytes)| bytes));
    assert_past_states();
    fixture.run(&["fsck", "--deep"]).expect_success();
}

#[test]
#[ignore = "extends late_nodes_keep_newer_files_until_they_are_reviewed"]
fn versions_expire_only_after_the_metadata_is_accepted() {
    let mut fixture = Fixture::start("2+1", 3, HISTORY_ON);
    let bytes = random_bytes(1, FILE_BYTES);
    fixture.put("deleted", &bytes);
    let time = current_time();
    fixture.run(&["rm", "deleted"]).expect_success();
    fixture.back_up();
    fixture.lose_and_restore_master();
    fixture.start_master();
    fixture.wait_active();

    // This has the effect of a backup that is older than the period of the history.
    fixture.run(&["settings", "set", "--history", SHORT_HISTORY, "--yes"]).expect_success();
    let has_expired = || fixture.run(&["status", "--json"]).json::<Value>()["history"]["versions"] == 0;
    assert_eq!(wait::within(NO_EXPIRY_WINDOW, || has_expired().then_some(())), None, "the version expired");
    assert_state(&fixture, &["--at", &time], &[("deleted", &bytes)]);

    fixture.run(&["orphans", "list"]).expect_success();
    fixture.run(&["orphans", "delete", "--yes"]).expect_success();
    wait::until_true("the version expires", DEADLINE, has_expired);
    fixture.wait_clean();
    wait::until_true("the nodes have no chunks", DEADLINE, || {
        fixture.nodes().iter().map(|node| node.chunks).eq([0; 3])
    });
}

/// Returns the current time as an argument of `--at`.
fn current_time() -> String {
    let date = CommandOutput::run(Command::new("date").arg("+@%s.%N"), COMMAND_DEADLINE).expect_success();
    date.text().trim().to_owned()
}

/// Asserts that `ls` and `cat` with `options` show exactly `files`.
#[track_caller]
fn assert_state(fixture: &Fixture, options: &[&str], files: &[(&str, &[u8])]) {
    let run = |arguments: &[&str]| fixture.run(&[arguments, options].concat());
    let listed = run(&["ls", "--json"]).expect_success().json_lines::<ListedKey>();
    let listed: Vec<_> = listed.iter().map(|line| (line.key.as_str(), line.size)).collect();
    assert_eq!(listed, files.iter().map(|(key, bytes)| (*key, bytes.len() as u64)).collect::<Vec<_>>());
    for (key, bytes) in files {
        assert!(run(&["cat", key]).expect_success().stdout == *bytes, "{key} has the wrong contents");
    }
}

#[track_caller]
fn assert_quota_usage(fixture: &Fixture, files: &[&[u8]]) {
    let listed: Value = fixture.run(&["quota", "list", "--json"]).expect_success().json();
    assert_eq!(listed["quotas"][0]["used_keys"], files.len());
    assert_eq!(listed["quotas"][0]["used_bytes"], files.iter().map(|bytes| bytes.len()).sum::<usize>());
}
