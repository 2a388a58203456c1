//! Goal: restoring the masters from a backup destroys no file that the nodes still have.

mod seeded;
mod site;

use std::fs::{self, OpenOptions};
use std::io::Write;
use std::os::unix::fs::FileExt;

use cairn_tests::Mount;
use cairn_tests::workload::random_bytes;
use cairn_tests::{Machine, wait};
use serde_json::Value;

use site::{DEADLINE, Site};

const FILE_BYTES: usize = 300_000;

#[test]
fn files_survive_a_restore_although_all_their_chunks_have_moved() {
    let _machine = Machine::shared();
    let mut site = Site::start("2+1", 3);
    let files = [("before", FILE_BYTES), ("one-cell", 5_000), ("since", FILE_BYTES + 1), ("one-cell-since", 5_001)];
    let files = files.map(|(key, length)| (key, random_bytes(length as u64, length)));
    files[..2].iter().for_each(|(key, bytes)| site.put(key, bytes));
    site.back_up();
    files[2..].iter().for_each(|(key, bytes)| site.put(key, bytes));
    let retired = site.running.clone();
    for node in &retired {
        site.grow();
        site.drain(node);
    }
    site.lose_and_restore_master();
    site.start_master();
    site.wait_active();

    let listed = site.run(&["orphans", "list", "--json"]).expect_success().json_lines::<Value>();
    let listed: Vec<_> = listed.iter().map(|orphan| (orphan["key"].as_str(), orphan["readable"].as_bool())).collect();
    assert_eq!(listed, [(Some("since"), Some(true)), (Some("one-cell-since"), Some(true))]);
    site.run(&["orphans", "adopt", "--all"]).expect_success();
    let refused = site.run(&["orphans", "delete", "--yes"]).expect_code(5);
    assert!(refused.stderr.contains("node-1, node-2, node-3"), "{refused}");
    for (key, bytes) in &files {
        site.assert_reads(key, bytes);
    }
    for node in &retired {
        // No record names the node any more, but the masters cannot know that it has no newer files.
        wait::until_true("the removal needs --force", DEADLINE, || {
            site.run(&["node", "remove", node, "--yes"]).expect_code(5).stderr.contains("may hold chunks of files")
        });
        site.run(&["node", "remove", node, "--yes", "--force"]).expect_success();
    }
    site.run(&["orphans", "delete", "--yes"]).expect_success();
    site.wait_clean();
    for (key, bytes) in &files {
        site.assert_reads(key, bytes);
    }
}

#[test]
fn late_nodes_keep_newer_files_until_they_are_reviewed() {
    let _machine = Machine::shared();
    let mut site = Site::start("2+1", 3);
    let (before, since) = (random_bytes(1, FILE_BYTES), random_bytes(2, FILE_BYTES));
    site.put("before", &before);
    site.back_up();
    site.put("since", &since);
    site.lose_and_restore_master();
    site.stop_node("node-2");
    site.stop_node("node-3");
    site.start_master();
    site.wait_active();

    let listed = site.run(&["orphans", "list"]).expect_success();
    assert!(listed.stderr.contains("node-2, node-3"), "{listed}");
    for command in [["orphans", "delete", "--yes"], ["master", "accept-older-state", "--yes"]] {
        let refused = site.run(&command).expect_code(5);
        assert!(refused.stderr.contains("node-2, node-3") && refused.text().contains("since"), "{refused}");
    }
    site.run(&["orphans", "delete", "--yes", "--force"]).expect_success();
    // The protection must outlast an election. Reading the file needs the chunk of node-1.
    site.stop_master();
    site.start_master();
    site.start_node("node-2");
    site.wait_active();
    wait::until_true("the status names the late node", DEADLINE, || {
        site.run(&["status"]).text().contains("may be on node-2")
    });
    site.run(&["orphans", "adopt", "--all"]).expect_success();
    site.assert_reads("since", &since);
    let files = site.path("files");
    let partial = site.run(&["backup", "create", files.to_str().unwrap()]).expect_code(5);
    assert!(partial.stderr.contains("recovery of the masters was unfinished"), "{partial}");
    let removal = site.run(&["node", "remove", "node-3"]);
    assert!(removal.stderr.contains("gives up newer files' chunks on node-3"), "{removal}");

    site.start_node("node-3");
    site.wait_active();
    site.run(&["orphans", "list"]).expect_success();
    site.run(&["orphans", "delete", "--yes"]).expect_success();
    site.wait_clean();
    site.assert_reads("before", &before);
    site.assert_reads("since", &since);
}

#[test]
fn adoption_keeps_renamed_files_and_files_that_were_synced_in_steps() {
    let _machine = Machine::shared();
    let mut site = Site::start("2+1", 3);
    let versions = [1, 2, 3].map(|seed| random_bytes(seed, FILE_BYTES));
    site.put("report", &versions[0]);
    site.back_up();
    for (version, archive) in versions[1..].iter().zip(["report.1", "report.2"]) {
        site.run(&["mv", "report", archive]).expect_success();
        site.put("report", version);
    }
    // The last commit needs the second one's segment, and the second commit needs the first one's, which is collected.
    let mut database = random_bytes(4, 8 << 20);
    if let Some(mount) = site.mount() {
        write_in_three_commits(&mount, &mut database);
    } else {
        site.put("database", &database);
    }
    site.wait_clean();
    site.lose_and_restore_master();
    site.start_master();
    site.wait_active();

    let adopted = site.run(&["orphans", "adopt", "--all"]).expect_success().text();
    site.run(&["orphans", "delete", "--yes"]).expect_success();
    site.wait_clean();
    site.assert_reads("database", &database);
    site.assert_reads("report", &versions[2]);
    let kept: Vec<&str> = adopted.split('"').filter(|word| word.starts_with("report.recovered-")).collect();
    assert_eq!(kept.len(), 2, "{adopted}");
    kept.iter().zip(&versions).for_each(|(key, version)| site.assert_reads(key, version));
}

#[test]
fn a_file_backup_replaces_a_file_that_only_the_restored_masters_still_list() {
    let _machine = Machine::shared();
    let mut site = Site::start("2+1", 3);
    let (bytes, files) = (random_bytes(1, FILE_BYTES), site.path("files"));
    let restore = ["backup", "restore", files.to_str().unwrap()];
    site.put("deleted", &bytes);
    site.back_up();
    site.run(&["backup", "create", restore[2]]).expect_success();
    site.run(&["rm", "deleted"]).expect_success();
    site.wait_clean();
    site.lose_and_restore_master();
    site.start_master();
    site.wait_active();

    let good = fs::read(site.path("masters")).unwrap();
    let refused = site.run(&["master", "backup", site.path("masters").to_str().unwrap()]).expect_code(5);
    assert!(fs::read(site.path("masters")).unwrap() == good, "{refused}");
    site.run(&["orphans", "delete", "--yes"]).expect_success();
    site.run(&restore).expect_success();
    site.assert_reads("deleted", &bytes);
}

/// Writes the first half, appends the second, and then rewrites the first.
fn write_in_three_commits(mount: &Mount, bytes: &mut [u8]) {
    let mut file = OpenOptions::new().write(true).create_new(true).open(mount.path().join("database")).unwrap();
    let half = bytes.len() / 2;
    for part in bytes.chunks(half) {
        file.write_all(part).unwrap();
        file.sync_all().unwrap();
    }
    bytes[..half].reverse();
    file.write_all_at(&bytes[..half], 0).unwrap();
    file.sync_all().unwrap();
}
