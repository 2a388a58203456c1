//! Goal: a power cut, a full disk or a concurrent command costs no finished backup, and the next run succeeds.

use std::fs;

use cairn_tests::power_cut_disk::{PowerCutDisk, ProcessState};
use cairn_tests::small_disk::SmallDisk;
use cairn_tests::{COMMAND_DEADLINE, Machine, wait};
use nix::sys::signal::Signal;
use serde_json::Value;

use super::site::{Contents, Site, assert_says, large};

fn large_files(count: u64) -> Contents {
    (0..count).map(|number| (format!("file-{number:02}"), large(number))).collect()
}

#[test]
fn a_power_cut_leaves_only_intact_copies_and_spares_a_finished_backup() {
    if !PowerCutDisk::is_usable() {
        return;
    }
    let _machine = Machine::shared();
    let mut site = Site::small();
    let disk = PowerCutDisk::new(&site.cluster.scratch_dir("disks").join("backup"));
    site.directory = disk.path().join("files");
    let files = large_files(40);
    site.put_all(&files);
    let run = site.spawn("create", &["--bandwidth", "6MB"]);
    site.wait_for_copies(10);
    disk.cut(&[run.process()], ProcessState::Running);
    assert!(!site.copies().is_empty(), "the cut left no copy to check");
    for copy in site.copies() {
        let bytes = fs::read(&copy).unwrap();
        assert!(files.values().any(|file| *file == bytes), "{} is damaged", copy.display());
    }

    site.backup("create", &["--keep", "1"]).expect_success();
    disk.cut(&[], ProcessState::Stopped);
    site.backup("verify", &[]).expect_success();
    assert!(site.saved_contents() == files);
}

#[test]
fn a_full_disk_fails_the_run_and_prune_frees_it() {
    if !SmallDisk::is_usable() {
        return;
    }
    let _machine = Machine::shared();
    let mut site = Site::small();
    let mount = site.cluster.scratch_dir("disks").join("backup");
    let _disk = SmallDisk::new(&mount, 800_000);
    site.directory = mount.join("files");
    for version in 0..2 {
        site.put("file", &large(version));
        site.backup("create", &[]).expect_success();
    }
    site.put("file", &large(2));
    assert_says(&site.backup("create", &["--keep", "1"]).expect_code(1), "cairn backup prune");
    site.backup("verify", &[]).expect_success();

    let preview = site.backup("prune", &["--keep", "1"]).expect_success().text();
    assert!(preview.contains(site.lists()[0].to_str().unwrap()), "{preview}");
    assert_eq!((site.lists().len(), site.copies().len()), (2, 2));
    site.backup("prune", &["--keep", "1", "--yes"]).expect_success();
    assert!(site.saved_contents()["file"] == large(1));
    site.backup("create", &["--keep", "1"]).expect_success();
    assert!(site.saved_contents()["file"] == large(2));
}

#[test]
fn a_second_writer_is_refused_and_nothing_is_deleted_under_a_restore() {
    let _machine = Machine::shared();
    let site = Site::small();
    let files = large_files(24);
    site.put_all(&files);
    let killed = site.spawn("create", &["--bandwidth", "4MB"]);
    site.wait_for_copies(1);
    killed.process().signal(Signal::SIGSTOP);
    assert_says(&site.backup("create", &[]).expect_code(1), "another backup");
    drop(killed);
    let left_by_killed_run = site.copies().len();
    let resumed: Value = site.backup("create", &["--json"]).expect_success().json();
    assert_eq!(resumed["copied_files"], files.len() - left_by_killed_run);

    site.remove_all();
    let mut restore = site.spawn("restore", &["--bandwidth", "4MB"]);
    wait::until_true("a file is restored", COMMAND_DEADLINE, || !site.keys().is_empty());
    restore.process().signal(Signal::SIGSTOP);
    assert_says(&site.backup("create", &["--keep", "1"]).expect_success(), "a restore or verify is reading");
    assert_says(&site.backup("prune", &["--keep", "1", "--yes"]).expect_code(1), "nothing was deleted");
    restore.process().signal(Signal::SIGCONT);
    assert!(restore.wait_for_exit(COMMAND_DEADLINE).success(), "{}", restore.read_log());
    site.assert_holds(&files);
}

#[test]
fn a_killed_restore_can_be_repeated_immediately() {
    let _machine = Machine::shared();
    let site = Site::small();
    let files = large_files(24);
    site.put_all(&files);
    site.backup("create", &[]).expect_success();
    site.remove_all();
    let killed = site.spawn("restore", &["--bandwidth", "4MB"]);
    wait::until_true("a file is restored", COMMAND_DEADLINE, || !site.keys().is_empty());
    drop(killed);
    site.backup("restore", &[]).expect_success();
    site.assert_holds(&files);
}
