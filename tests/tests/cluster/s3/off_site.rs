//! Backups of one cluster to a bucket or a directory. The runner's cluster has the bucket, and `scripts/off_site` has
//! the checks.

use cairn_tests::{ClusterOptions, DevCluster, fuse};

use super::script_runner::ScriptRunner;
use crate::compatibility::samples::as_root_with_mounts;

fn start_source() -> DevCluster {
    DevCluster::start(ClusterOptions::small().secure().s3())
}

/// Runs scripts whose commands use `source`.
fn run(runner: &ScriptRunner, source: &DevCluster, tests: &[&str]) {
    let command = source.cairn(&[]);
    let variables = command.get_envs().filter_map(|(name, value)| Some((name.to_str()?, value?.to_str()?)));
    let description = serde_json::json!({
        "variables": variables.collect::<std::collections::BTreeMap<_, _>>(),
        "directory": source.dir(),
        "mount": source.mount_path().with_file_name("tree"),
    });
    let tests: Vec<String> = tests.iter().map(|test| format!("off_site.{test}")).collect();
    runner.run_with(&tests.iter().map(String::as_str).collect::<Vec<_>>(), &[("TEST_SOURCE", description.to_string())]);
}

fn drill(class: &str) {
    if !fuse::is_usable() {
        return;
    }
    let runner = ScriptRunner::start(ClusterOptions::small().secure());
    for step in ["back_up", "restore"] {
        // Dropping a cluster deletes its disks and its credentials.
        let source = start_source();
        let administrator = source.credentials("administrator");
        let _mount = source.mount_with("tree", &["-o", "directories", "--access-key", administrator.to_str().unwrap()]);
        run(&runner, &source, &[&format!("drill.{class}.{step}")]);
    }
}

#[test]
fn lost_cluster_is_restored_from_a_second_one() {
    drill("ToCairn");
}

#[test]
fn lost_cluster_is_restored_from_a_directory() {
    drill("ToDirectory");
}

#[test]
fn lost_cluster_is_restored_from_an_unencrypted_directory() {
    drill("ToUnencryptedDirectory");
}

#[test]
fn suite_passes_for_a_bucket() {
    run(&ScriptRunner::start(ClusterOptions::small()), &start_source(), &["suite.InBucket"]);
}

#[test]
fn suite_passes_for_a_directory() {
    run(&ScriptRunner::start(ClusterOptions::small()), &start_source(), &["suite.InDirectory"]);
}

#[test]
#[ignore = "extends lost_cluster_is_restored_from_a_second_one"]
fn lost_cluster_is_restored_from_minio() {
    drill("ToMinio");
}

#[test]
fn backups_of_format_6_are_restored_and_continued() {
    as_root_with_mounts(|| {
        let runner = ScriptRunner::start(ClusterOptions::small());
        for step in ["restore_first", "restore_and_continue_second"] {
            let source = DevCluster::start(ClusterOptions::small().s3());
            let _mount = source.mount_with("tree", &["-o", "directories"]);
            run(&runner, &source, &[&format!("sample.Sample.{step}")]);
        }
    });
}

#[test]
fn backups_are_incremental_encrypted_and_pruned() {
    run(&ScriptRunner::start(ClusterOptions::small().secure()), &start_source(), &["increments", "retention"]);
}

#[test]
fn faults_of_the_target_damage_no_backup() {
    run(&ScriptRunner::start(ClusterOptions::small().secure()), &start_source(), &["faults", "interruptions"]);
}

/// Causes `backup_damaged`, `backup_proof_overdue` and `backup_prune_failing`, and ends each as its message says.
#[test]
fn health_covers_only_backups_with_evidence() {
    run(&ScriptRunner::start(ClusterOptions::small()), &start_source(), &["evidence.Commands", "evidence.Health"]);
}

#[test]
fn health_names_each_backup_that_a_changed_target_does_not_restore() {
    run(&ScriptRunner::start(ClusterOptions::small()), &start_source(), &["evidence.Seeded"]);
}

#[test]
fn backups_work_at_stores_that_lack_parts_of_s3() {
    run(&ScriptRunner::start(ClusterOptions::small().secure()), &start_source(), &["stores"]);
}

#[test]
fn restore_keeps_objects_private_and_settings_strict() {
    run(&ScriptRunner::start(ClusterOptions::small().secure()), &start_source(), &["cluster_settings"]);
}
