//! Goal: a power cut, a full disk or a concurrent command never damages a finished backup, and the next run succeeds.

use std::fs;

use cairn_tests::power_cut_disk::{PowerCutDisk, ProcessState};
use cairn_tests::small_disk::SmallDisk;
use cairn_tests::{COMMAND_DEADLINE, wait};
use nix::sys::signal::Signal;
use serde_json::Value;

use super::fixture::{Contents, Fixture, assert_stderr_contains, large};

fn large_files(count: u64) -> Contents {
    (0..count).map(|number| (format!("file-{number:02}"), large(number))).collect()
}

#[test]
fn copies_and_finished_backups_survive_a_power_cut() {
    if !PowerCutDisk::is_usable() {
        return;
    }
    let mut fixture = Fixture::small();
    let disk = PowerCutDisk::new(&fixture.cluster.scratch_dir("disks").join("backup"));
    fixture.directory = disk.path().join("files");
    let files = large_files(40);
    fixture.put_all(&files);
    let run = fixture.spawn("create", &["--bandwidth", "6MB"]);
    fixture.wait_for_copies(10);
    disk.cut(&[run.process()], ProcessState::Running);
    assert!(!fixture.copies().is_empty(), "the cut left no copy to check");
    for copy in fixture.copies() {
        let bytes = fs::read(&copy).unwrap();
        assert!(files.values().any(|file| *file == bytes), "{} is damaged", copy.display());
    }

    fixture.backup("create", &["--keep", "1"]).expect_success();
    disk.cut(&[], ProcessState::Stopped);
    fixture.backup("verify", &[]).expect_success();
    assert_eq!(fixture.saved_contents(), files);
}

#[test]
fn a_full_disk_fails_the_run_and_prune_frees_it() {
    if !SmallDisk::is_usable() {
        return;
    }
    let mut fixture = Fixture::small();
    let mount = fixture.cluster.scratch_dir("disks").join("backup");
    let _disk = SmallDisk::new(&mount, 800_000);
    fixture.directory = mount.join("files");
    for version in 0..2 {
        fixture.put("file", &large(version));
        fixture.backup("create", &[]).expect_success();
    }
    fixture.put("file", &large(2));
    assert_stderr_contains(&fixture.backup("create", &["--keep", "1"]).expect_code(1), "cairn backup prune");
    fixture.backup("verify", &[]).expect_success();

    let preview = fixture.backup("prune", &["--keep", "1"]).expect_success().text();
    assert!(preview.contains(fixture.lists()[0].to_str().unwrap()), "{preview}");
    assert_eq!((fixture.lists().len(), fixture.copies().len()), (2, 2));
    fixture.backup("prune", &["--keep", "1", "--yes"]).expect_success();
    assert!(fixture.saved_contents()["file"] == large(1));
    fixture.backup("create", &["--keep", "1"]).expect_success();
    assert!(fixture.saved_contents()["file"] == large(2));
}

#[test]
fn locks_block_a_second_writer_and_pruning_during_a_restore() {
    let fixture = Fixture::small();
    let files = large_files(24);
    fixture.put_all(&files);
    let killed = fixture.spawn("create", &["--bandwidth", "4MB"]);
    fixture.wait_for_copies(1);
    killed.process().signal(Signal::SIGSTOP);
    assert_stderr_contains(&fixture.backup("create", &[]).expect_code(1), "another backup");
    drop(killed);
    let left_by_killed_run = fixture.copies().len();
    let resumed: Value = fixture.backup("create", &["--json"]).expect_success().json();
    assert_eq!(resumed["copied_files"], files.len() - left_by_killed_run);

    fixture.remove_all();
    let mut restore = fixture.spawn("restore", &["--bandwidth", "4MB"]);
    wait::until_true("a file is restored", COMMAND_DEADLINE, || !fixture.keys().is_empty());
    restore.process().signal(Signal::SIGSTOP);
    assert_stderr_contains(
        &fixture.backup("create", &["--keep", "1"]).expect_success(),
        "a restore or verify is reading",
    );
    assert_stderr_contains(&fixture.backup("prune", &["--keep", "1", "--yes"]).expect_code(1), "nothing was deleted");
    restore.process().signal(Signal::SIGCONT);
    assert!(restore.wait_for_exit(COMMAND_DEADLINE).success(), "{}", restore.read_log());
    fixture.assert_holds(&files);
}

#[test]
fn a_killed_restore_can_be_repeated_immediately() {
    let fixture = Fixture::small();
    let files = large_files(24);
    fixture.put_all(&files);
    fixture.backup("create", &[]).expect_success();
    fixture.remove_all();
    let killed = fixture.spawn("restore", &["--bandwidth", "4MB"]);
    wait::until_true("a file is restored", COMMAND_DEADLINE, || !fixture.keys().is_empty());
    drop(killed);
    fixture.backup("restore", &[]).expect_success();
    fixture.assert_holds(&files);
}
