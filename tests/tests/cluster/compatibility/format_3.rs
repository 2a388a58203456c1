//! Goal: all samples in `formats/3` are fully readable, and their files keep their identity after the upgrade.

use cairn_tests::{COMMAND_DEADLINE, ClusterOptions, wait};

use super::samples::{Samples, as_root_with_mounts, start_gateway};

const SAMPLES: Samples = Samples(3);

#[test]
fn stopped_cluster_is_readable() {
    check_cluster("stopped");
}

#[test]
fn killed_cluster_is_readable() {
    check_cluster("killed");
}

#[test]
fn master_backup_verifies_and_restores() {
    SAMPLES.with_cluster("stopped", |cluster| SAMPLES.check_master_backup(cluster));
}

#[test]
fn file_backup_verifies_and_restores() {
    as_root_with_mounts(|| drop(SAMPLES.check_file_backup(ClusterOptions::one_master())));
}

fn check_cluster(name: &str) {
    SAMPLES.with_cluster(name, |cluster| {
        for built in ["the file index is complete", "the totals and the indexes of segments are complete"] {
            wait::until_true(built, COMMAND_DEADLINE, || {
                cluster.master_names().iter().any(|master| cluster.log(master).contains(built))
            });
        }
        SAMPLES.check_cluster(cluster, &start_gateway(cluster), name);
    });
}
