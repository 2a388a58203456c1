//! Goal: Chromium does each action of the console, and mounts show the results. The checks are Python `unittest`
//! modules in `scripts`, whose `fixture.py` reads the variables set here.

use std::env;
use std::process::Command;
use std::time::Duration;

use cairn_tests::binary::{cairn_binary, workspace_root};
use cairn_tests::tools::assert_installed;
use cairn_tests::{ClusterOptions, CommandOutput, DevCluster, fuse};

use crate::s3::script_runner::python_with_clients;

/// Timeout for the scripts of one test at full size. It ends before the cluster's watchdog does.
const SCRIPTS_DEADLINE: Duration = Duration::from_mins(25);
/// The only variables that scripts inherit. Others could direct a client to the developer's proxy or account.
const INHERITED: [&str; 2] = ["PATH", "CAIRN_FULL"];

/// Runs the modules against a new cluster with two mounts, and panics with their report if any fails.
#[track_caller]
fn run_scripts(is_secure: bool, modules: &[&str]) {
    run_scripts_on(ClusterOptions::small(), is_secure, modules);
}

#[track_caller]
fn run_scripts_on(options: ClusterOptions, is_secure: bool, modules: &[&str]) {
    if !fuse::is_usable() {
        return;
    }
    assert_installed("chromium");
    assert_installed("chromedriver");
    let options = options.s3().mounted_with_directories();
    let cluster = DevCluster::start(if is_secure { options.secure() } else { options });
    let administrator = cluster.credentials("administrator");
    let access_key = ["--access-key", administrator.to_str().unwrap()];
    let flat = cluster.mount_with("flat-mount", if is_secure { &access_key } else { &[] });
    let (home, cairn) = (cluster.scratch_dir("client-home"), cluster.cairn(&[]));
    // The shell reads `s3.env`, because a failure prints the command with its variables.
    let mut command = Command::new("bash");
    command
        .args(["-c", r#". "$TEST_DEV_DIR/s3.env" && exec "$@""#, "bash"])
        .arg(python_with_clients())
        // The tests share a page, so those after a failure could each wait for their whole timeout.
        .args(["-B", "-m", "unittest", "--verbose", "--failfast"])
        .args(modules)
        .current_dir(workspace_root().join("tests/tests/cluster/console/scripts"))
        .env_clear()
        .envs(INHERITED.into_iter().filter_map(|name| Some((name, env::var_os(name)?))))
        .envs(cairn.get_envs().filter_map(|(name, value)| Some((name, value?))))
        .envs([("HOME", &home), ("TMPDIR", &home)])
        .envs([("AWS_EC2_METADATA_DISABLED", "true"), ("LC_ALL", "C.UTF-8")])
        .env("TEST_CAIRN", cairn_binary())
        .env("TEST_DEV_DIR", cluster.dir())
        .env("TEST_MOUNT", cluster.mount_path())
        .env("TEST_FLAT_MOUNT", flat.path());
    println!("{}", CommandOutput::run(&mut command, SCRIPTS_DEADLINE).expect_success().stderr);
}

#[test]
fn files_are_managed_and_changes_undone() {
    run_scripts(false, &["files", "earlier_states"]);
}

#[test]
fn selections_are_moved_copied_and_restored() {
    run_scripts(false, &["selections"]);
}

#[test]
fn interrupted_moves_and_copies_are_reported() {
    run_scripts(false, &["interruptions"]);
}

#[test]
fn names_are_searched_and_sizes_summed() {
    run_scripts(false, &["searches"]);
}

#[test]
fn zip_unpacks_equal_also_behind_https_and_during_outages() {
    assert_installed("unzip");
    assert_installed("openssl");
    run_scripts_on(ClusterOptions::small().nodes(4).layout("2+2"), false, &["archives", "sessions", "outages"]);
}

#[test]
fn reports_and_offers_are_true() {
    run_scripts(false, &["promises", "offers"]);
}

#[test]
fn transfers_resume_and_tabs_share_a_session() {
    run_scripts(false, &["uploads", "tabs"]);
}

#[test]
fn names_stay_text_and_large_files_stream() {
    run_scripts(false, &["inert", "transfers"]);
}

#[test]
fn buckets_and_access_keys_are_administered() {
    run_scripts(true, &["administration", "navigation"]);
}
