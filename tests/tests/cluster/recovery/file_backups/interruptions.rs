//! Goal: a power cut or a full disk never damages a finished backup, and the next run succeeds.

use cairn_tests::power_cut_disk::{PowerCutDisk, ProcessState};
use cairn_tests::small_disk::SmallDisk;
use cairn_tests::{COMMAND_DEADLINE, wait};
use nix::sys::signal::Signal;

use super::fixture::{Contents, Fixture, assert_stderr_contains, large};

fn large_files(count: u64) -> Contents {
    (0..count).map(|number| (format!("file-{number:02}"), large(number))).collect()
}

#[test]
fn finished_backups_survive_a_power_cut() {
    if !PowerCutDisk::is_usable() {
        return;
    }
    let mut fixture = Fixture::small();
    let disk = PowerCutDisk::new(&fixture.cluster.scratch_dir("disks").join("backup"));
    fixture.directory = disk.path().join("files");
    let mut files = large_files(2);
    fixture.put_all(&files);
    fixture.backup("create", &[]).expect_success();
    files = large_files(24);
    fixture.put_all(&files);
    let run = fixture.spawn_create(&[]);
    disk.cut(&[run.process()], ProcessState::Running);
    fixture.backup("verify", &[]).expect_success();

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
    let _disk = SmallDisk::new(&mount, 1_150_000);
    fixture.directory = mount.join("files");
    for version in 0..3 {
        fixture.put("file", &large(version));
        fixture.backup("create", &[]).expect_success();
    }
    fixture.put("file", &large(3));
    assert_stderr_contains(&fixture.backup("create", &["--keep", "1"]).expect_code(1), "cairn backup prune");
    fixture.backup("verify", &[]).expect_success();

    let preview = fixture.backup("prune", &["--keep", "1"]).expect_success().text();
    assert!(preview.contains(fixture.lists()[0].to_str().unwrap()), "{preview}");
    assert_eq!((fixture.lists().len(), fixture.objects("packs").len()), (3, 3));
    fixture.backup("prune", &["--keep", "1", "--yes"]).expect_success();
    assert!(fixture.saved_contents()["file"] == large(2));
    fixture.backup("create", &["--keep", "1"]).expect_success();
    assert!(fixture.saved_contents()["file"] == large(3));
}

#[test]
fn run_fails_if_a_pack_that_it_reuses_is_deleted_meanwhile() {
    let fixture = Fixture::small();
    fixture.put("reused", &large(99));
    fixture.backup("create", &[]).expect_success();
    fixture.put_all(&large_files(24));
    let mut run = fixture.spawn_create(&[]);
    run.process().signal(Signal::SIGSTOP);
    std::fs::remove_file(&fixture.objects("packs")[0]).unwrap();
    run.process().signal(Signal::SIGCONT);
    assert_eq!(run.wait_for_exit(COMMAND_DEADLINE).code(), Some(1), "{}", run.read_log());
    assert_eq!(fixture.lists().len(), 1);
}

#[test]
fn run_fails_if_its_disk_is_unmounted_meanwhile() {
    if !SmallDisk::is_usable() {
        return;
    }
    let mut fixture = Fixture::small();
    fixture.directory = fixture.cluster.scratch_dir("disks").join("backup");
    let disk = SmallDisk::new(&fixture.directory, 20_000_000);
    fixture.put_all(&large_files(24));
    let mut run = fixture.spawn_create(&[]);
    run.process().signal(Signal::SIGSTOP);
    drop(disk);
    run.process().signal(Signal::SIGCONT);
    assert_eq!(run.wait_for_exit(COMMAND_DEADLINE).code(), Some(1), "{}", run.read_log());
    assert!(run.read_log().contains("unmounted during the run"), "{}", run.read_log());
    assert_eq!(std::fs::read_dir(&fixture.directory).unwrap().count(), 0);
}

#[test]
fn scheduled_target_that_is_empty_needs_its_disk_or_a_full_run() {
    let fixture = Fixture::small();
    fixture.backup("create", &["--every", "1h"]).expect_success();
    std::fs::remove_dir_all(&fixture.directory).unwrap();
    for options in [&["--every", "1h"][..], &[]] {
        assert_stderr_contains(&fixture.backup("create", options).expect_code(1), "mount its disk");
    }
    assert!(!fixture.directory.exists());
    fixture.backup("create", &["--full"]).expect_success();
    fixture.backup("create", &["--every", "1h"]).expect_success();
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
