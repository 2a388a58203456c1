//! Goal: the dev clusters and backups in `formats/6` are fully readable, and a cluster can return to their release.

use super::samples::Samples;

const SAMPLES: Samples = Samples(6);

/// After the first use of a higher format, the daemons of 0.6.0 would refuse to start. Queues use state format 10.
#[test]
fn only_queues_need_a_higher_format_than_0_6_0() {
    use cairn_master::store::{RECORD_FORMAT, STATE_FORMAT};
    assert_eq!((STATE_FORMAT, RECORD_FORMAT, cairn_node::FORMAT_VERSION), (10, 1, 2));
}

#[test]
#[ignore = "extends killed_cluster_is_readable"]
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
