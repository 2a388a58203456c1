//! Goal: all samples in `formats/7` are fully readable, and their buckets keep their settings.

mod queues_sample;

use super::samples::Samples;

const SAMPLES: Samples = Samples(7);

#[test]
fn stopped_cluster_is_readable() {
    SAMPLES.check_cluster_and_buckets("stopped", true);
}

#[test]
fn killed_cluster_is_readable() {
    SAMPLES.check_cluster_and_buckets("killed", false);
}

#[test]
fn master_backup_verifies_and_restores() {
    SAMPLES.check_master_backup_and_totals();
}

#[test]
fn file_backup_verifies_and_restores() {
    SAMPLES.check_file_backup_and_buckets();
}

#[test]
fn server_disks_backup_and_cache_are_readable() {
    SAMPLES.check_server();
}

#[test]
fn encrypted_disks_keep_versions_locks_and_snapshots() {
    SAMPLES.check_encrypted_disks();
}

#[test]
fn file_backup_restores_versions_and_locks() {
    SAMPLES.check_locked_file_backup();
}

#[test]
fn killed_hosts_keep_their_files_locks_and_undo() {
    SAMPLES.check_hosts();
}
