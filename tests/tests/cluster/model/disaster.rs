//! Destroys the masters, follows the recovery guide, and checks the result.
//!
//! The guide allows several outcomes for changes that only the masters had. After the check, a file backup therefore
//! brings the cluster to the one state that the model continues from.

use std::collections::BTreeMap;
use std::fs::{self, Metadata};
use std::os::unix::fs::MetadataExt;

use cairn_tests::wait;

use super::state::{Model, within};
use super::step::{MASTERS, VERSIONED, bucket_of, is_directory};
use super::subject::{DEADLINE, FILE_BACKUP, MASTER_BACKUP, Subject, owner};
use super::versions;
use super::views::{self, INTERNAL};

const MASTER: &str = MASTERS[0];

pub(super) fn lose_masters(subject: &mut Subject, before: &Model, after: &Model) {
    let backup = before.master_backup.as_deref().unwrap();
    let has_lock = |model: &Model| model.versions.as_ref().is_some_and(|versions| versions.has_lock);
    restore_master(subject, has_lock(before) && !has_lock(backup));
    subject.synchronize_mount();
    let found = views::walk(&subject.path(""), "");
    check_recoverable_files(subject, &found, before);
    check_other_entries(subject, &found, before, backup);
    versions::check_restored(subject, backup, before);
    for (point, tree) in &after.points {
        views::check_point(subject, *point, tree);
    }
    restore_files(subject, backup, after);
}

/// `has_newer_lock` tells that the bucket got object lock after the backup, which the guide repeats before adopting.
fn restore_master(subject: &Subject, has_newer_lock: bool) {
    let cluster = &subject.cluster;
    for master in MASTERS {
        cluster.dev_kill(master).expect_success();
    }
    fs::remove_dir_all(cluster.data(MASTER)).unwrap();
    let config = cluster.dir().join(format!("config/{MASTER}.toml"));
    subject.run(&["master", "restore", "--config", config.to_str().unwrap(), MASTER_BACKUP]);
    cluster.restart_daemons(&[MASTER]);
    if has_newer_lock {
        let lock = ["versioning", VERSIONED.trim_end_matches('/'), "--lock", "--yes"];
        wait::until_true("the bucket has object lock again", DEADLINE, || cluster.run(&lock).succeeded());
    }
    // Files that were being collected cannot be adopted, and need --force. The checks show whether any other was lost.
    let mut force = None;
    wait::until_true("the restored metadata is accepted", DEADLINE, || {
        cluster.run(&["orphans", "list"]).succeeded() && {
            let adopted = cluster.run(&["orphans", "adopt", "--all"]);
            fs::write(cluster.scratch_dir("test-logs").join("adoption.log"), adopted.to_string()).unwrap();
            cluster.run(&[&["orphans", "delete", "--yes"], force.replace("--force").as_slice()].concat()).succeeded()
        }
    });
    subject.run(&["ready", "--wait"]);
    subject.run(&["access-key", "enable", &cluster.s3_environment()["AWS_ACCESS_KEY_ID"]]);
}

/// Checks the entries that are unchanged since the backup, or whose last change reached the nodes.
fn check_recoverable_files(subject: &mut Subject, found: &BTreeMap<String, Metadata>, lost: &Model) {
    for (key, file) in lost.files.iter().filter(|(key, _)| !lost.unrecoverable.contains(*key)) {
        let entry = found.get(key).unwrap_or_else(|| panic!("the recovery lost {key}; it has {:?}", found.keys()));
        if !is_directory(key) {
            views::check_contents(subject, key, file, file.object.is_some() && has_bucket(lost, key));
        }
        let access = (entry.mode() & 0o7777, (entry.uid(), entry.gid()));
        assert_eq!(access, (file.mode, owner(file.has_other_owner)), "the mode and owner of the recovered {key}");
    }
}

/// Returns true if the bucket of the object `key` is in the backup, or must return with the object.
fn has_bucket(lost: &Model, key: &str) -> bool {
    let backup = &lost.master_backup.as_ref().unwrap().files;
    backup.contains_key(bucket_of(key)) || backup.get(key) != lost.files.get(key)
}

/// Checks that unknown directories are private, and that no file has contents that never existed.
fn check_other_entries(subject: &mut Subject, found: &BTreeMap<String, Metadata>, lost: &Model, backup: &Model) {
    let unreadable = subject.cluster.fsck(&[]).problems;
    for (key, entry) in found {
        if is_directory(key) {
            if within(&backup.files, key).is_empty() && entry.mode() & 0o077 != 0 {
                subject.report("adoption closes unknown directories", format!("{key} has mode {:o}", entry.mode()));
            }
        } else if lost.unrecoverable.contains(key) || !lost.files.contains_key(key) {
            if unreadable.iter().any(|problem| problem.key.as_ref() == Some(key)) {
                continue;
            }
            let read = subject.get(key);
            assert!(lost.all_contents.iter().any(|bytes| *bytes == read), "no file ever had the contents of {key}");
        }
    }
}

fn restore_files(subject: &mut Subject, backup: &Model, after: &Model) {
    subject.run(&["settings", "set", "--history", "off"]);
    for (point, _) in backup.snapshots().filter(|(point, _)| !after.points.contains_key(point)) {
        subject.run(&["snapshot", "delete", &subject.points[point], "--yes"]);
    }
    for bucket in views::buckets(&backup.files) {
        for upload in subject.s3.list_uploads(bucket.trim_end_matches('/')).unwrap() {
            if after.uploads.values().all(|open| subject.uploads[&open.id].0 != upload) {
                subject.s3.abort_upload(&upload).unwrap();
            }
        }
    }
    if after.versions.is_some() {
        // Adoption assigns new ids. The file backup has the former ones, with the markers and locks.
        versions::destroy_all(subject).unwrap();
    }
    let mut extra = subject.keys(&[]);
    extra.retain(|key| !key.starts_with(INTERNAL) && !after.files.contains_key(key));
    extra.extend(subject.keys(&[&format!("{INTERNAL}recovered/*")]));
    for key in extra.iter().rev() {
        // A marker goes only with its files, which the restore brings back.
        let options: &[&str] = if is_directory(key) { &["-r", "--yes"] } else { &[] };
        subject.run(&[&["rm", key.as_str()], options].concat());
    }
    subject.run(&["backup", "restore", FILE_BACKUP, "--overwrite", "--no-settings"]);
}
