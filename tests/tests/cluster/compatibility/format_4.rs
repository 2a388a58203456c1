//! Goal: all samples in `formats/4` are fully readable, and their buckets keep their settings.

use super::samples::Samples;

const SAMPLES: Samples = Samples(4);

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
fn server_with_one_master_grows_to_three() {
    SAMPLES.check_server();
}
