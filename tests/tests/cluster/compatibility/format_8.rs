//! Goal: all samples in `formats/8` are fully readable, and a cluster can return to their release.

mod joined_sample;

use super::samples::Samples;

const SAMPLES: Samples = Samples(8);

/// After the first use of a higher format, the daemons of 0.8.0 refuse to start. State format 12 is first used by a save
/// of an open file, or by a commit of an open file into a queue.
#[test]
fn only_the_state_format_is_higher_than_in_0_8_0() {
    use cairn_master::store::{RECORD_FORMAT, STATE_FORMAT};
    assert_eq!((STATE_FORMAT, RECORD_FORMAT, cairn_node::FORMAT_VERSION), (12, 1, 2));
}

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
