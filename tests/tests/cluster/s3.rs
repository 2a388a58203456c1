//! The S3 gateway with real clients. The checks are Python `unittest` modules in `s3/scripts`.

pub(crate) mod extra_gateway;
mod off_site;
pub(crate) mod script_runner;

use cairn_tests::{ClusterOptions, fuse};

use extra_gateway::ExtraGateway;
use script_runner::ScriptRunner;

#[test]
fn real_clients_round_trip_over_http_and_https() {
    ScriptRunner::start(ClusterOptions::small()).run(&["round_trips", "backup_programs"]);
}

#[test]
fn requests_get_the_responses_of_s3() {
    let scripts = ["listings", "objects", "signatures", "bodies", "refusals", "tolerance", "tags", "browsers"];
    ScriptRunner::start(ClusterOptions::small()).run(&scripts);
}

#[test]
fn requests_open_no_file_or_directory() {
    ScriptRunner::start(ClusterOptions::one_master()).run(&["modes"]);
}

#[test]
fn uploads_become_ordinary_files_or_expire() {
    let runner = ScriptRunner::start(ClusterOptions::one_master());
    let options = ["--prefix", "mounted/", "-o", "directories"];
    let mount = fuse::is_usable().then(|| runner.cluster.mount_with(script_runner::MOUNT, &options));
    let mut scripts = vec!["multipart", "maintenance"];
    scripts.extend(mount.as_ref().map(|_| "mounted"));
    runner.run(&scripts);

    // Expiry comes last, because this gateway deletes the uploads of all gateways.
    runner.run(&["upload_expiry.UploadExpiry.abandon"]);
    let _expiring = ExtraGateway::start(&runner.cluster, "expiring", "upload_expiry = '1s'");
    runner.run(&["upload_expiry.UploadExpiry.wait_for_expiry"]);
}

#[test]
#[ignore = "extends uploads_become_ordinary_files_or_expire"]
fn uploads_are_safe_beside_general_commands() {
    if !fuse::is_usable() {
        return;
    }
    let runner = ScriptRunner::start(ClusterOptions::one_master());
    let _mount = runner.cluster.mount_with(script_runner::MOUNT, &["-o", "directories"]);
    runner.run(&["internal_keys", "public_mount"]);
}

#[test]
fn rights_quotas_and_worm_apply() {
    ScriptRunner::start(ClusterOptions::small().secure()).run(&["rights", "repetitions", "callers", "bucket_settings"]);
}

#[test]
fn versions_and_locks_behave_as_in_s3() {
    ScriptRunner::start(ClusterOptions::small().secure()).run(&["request_counts", "versions", "object_lock"]);
}

#[test]
fn webhooks_get_the_events_of_buckets() {
    let runner = ScriptRunner::start(ClusterOptions::small().secure());
    let key = runner.cluster.credentials("administrator");
    let options = ["-o", "directories", "--access-key", key.to_str().unwrap()];
    let _mount = fuse::is_usable().then(|| runner.cluster.mount_with(script_runner::MOUNT, &options));
    runner.run(&["webhooks.Rules", "webhooks.Events"]);
}

#[test]
fn webhooks_miss_no_event_when_they_fail() {
    ScriptRunner::start(ClusterOptions::small().secure()).run(&["webhooks.Delivery"]);
}

#[test]
fn killed_daemons_lose_no_acknowledged_upload() {
    ScriptRunner::start(ClusterOptions::small().masters(3).nodes(4)).run(&["crashes"]);
}

#[test]
#[ignore = "extends cluster_agrees_with_the_model"]
fn objects_return_after_a_restore_of_the_masters() {
    ScriptRunner::start(ClusterOptions::small()).run(&["master_restore"]);
}

#[test]
#[ignore = "full size"]
fn upload_of_10000_parts_reads_right() {
    ScriptRunner::start(ClusterOptions::one_master()).run(&["most_parts"]);
}

#[test]
#[ignore = "extends requests_get_the_responses_of_s3"]
fn page_of_another_origin_uploads_and_shows_images() {
    ScriptRunner::start(ClusterOptions::small()).run(&["browser"]);
}

#[test]
#[ignore = "extends real_clients_round_trip_over_http_and_https"]
fn bucket_moves_from_minio_and_back() {
    ScriptRunner::start(ClusterOptions::small()).run(&["migration"]);
}
