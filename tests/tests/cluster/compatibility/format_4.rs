//! Goal: the dev clusters and backups in `formats/4` are fully readable, and their buckets keep their settings.

use std::net::SocketAddr;

use cairn_tests::s3_client::{PayloadSigning, S3Client, S3Endpoint};
use cairn_tests::{COMMAND_DEADLINE, ClusterOptions, CommandOutput, DevCluster, http, wait};
use serde_json::Value;

use super::samples::{Samples, as_root_with_mounts, s3_client, start_gateway, table};

pub(super) const SAMPLES: Samples = Samples(4);

#[test]
#[ignore = "full size"]
fn stopped_cluster_is_readable() {
    check_cluster("stopped", true);
}

#[test]
fn killed_cluster_is_readable() {
    check_cluster("killed", false);
}

#[test]
fn master_backup_verifies_and_restores() {
    SAMPLES.with_cluster("stopped", |cluster| {
        SAMPLES.check_master_backup(cluster);
        assert_totals("masters", |arguments| cluster.run(arguments));
        assert_changes(cluster);
    });
}

#[test]
fn file_backup_verifies_and_restores() {
    as_root_with_mounts(|| {
        let cluster = SAMPLES.check_file_backup(ClusterOptions::one_master().s3());
        assert_site(S3Endpoint::from_env_file(&cluster.dir().join("s3.env")), true);
    });
}

fn check_cluster(name: &str, is_public: bool) {
    SAMPLES.with_cluster(name, |cluster| {
        assert_totals(name, |arguments| cluster.run(arguments));
        assert_changes(cluster);
        let gateway = start_gateway(cluster);
        assert_site(imported_access_key(gateway.address()), is_public);
        assert_eq!(is_served_publicly(gateway.address(), "listed"), is_public);
        let mut s3 = s3_client(cluster, &gateway);
        assert!(s3.subresource("GET", "owned", "ownershipControls", &[], "").unwrap().contains("BucketOwnerEnforced"));
        SAMPLES.check_cluster(cluster, &gateway, name);
    });
}

pub(super) fn assert_totals(name: &str, cairn: impl Fn(&[&str]) -> CommandOutput) {
    let recorded = SAMPLES.recorded(&format!("{name}.totals"));
    wait::until_true(&format!("the totals are {recorded}"), COMMAND_DEADLINE, || {
        table(&[cairn(&["status", "--json"]).json()], &["keys", "stored_bytes"]) == recorded
    });
}

fn assert_changes(cluster: &DevCluster) {
    let versions: Vec<Value> = cluster.run(&["versions", "tree/conflict", "--json"]).expect_success().json_lines();
    assert_eq!(table(&versions, &["at", "size", "end"]), SAMPLES.recorded("conflict.versions"));
    let refused = cluster.run(&["cat", "tree/conflict", "--at", versions[1]["at"].as_str().unwrap()]);
    assert!(refused.expect_success().text() == "loser\n".repeat(5000), "the refused version has other contents");

    let changes = cluster.run(&["changes", "tree/past/", "--pause", "0s", "--json"]).expect_success().json_lines();
    let fields = ["before", "started_at", "program", "created", "overwritten", "renamed", "deleted"];
    assert_eq!(table(&changes, &fields), SAMPLES.recorded("past.changes"));
}

pub(super) fn imported_access_key(address: SocketAddr) -> S3Endpoint {
    let [region, access_key_id, secret] = ["us-east-1", "sample-id", "sample/secret+4"].map(String::from);
    S3Endpoint { address, region, access_key_id, secret }
}

/// Checks the settings and the public objects of the bucket `site`.
pub(super) fn assert_site(endpoint: S3Endpoint, is_public: bool) {
    let address = endpoint.address;
    let mut s3 = S3Client::new(endpoint, PayloadSigning::Unsigned);
    for line in SAMPLES.recorded("site.settings").leak().lines() {
        let (request, document) = line.split_once("= ").unwrap();
        let (path, name) = request.split_once('?').unwrap();
        assert_eq!(s3.subresource("GET", path, name, &[], "").unwrap(), document, "{request}");
    }
    let served = ["site/images/by-policy", "site/by-acl", "site/private"].map(|path| is_served_publicly(address, path));
    assert_eq!(served, [is_public, is_public, false]);
}

fn is_served_publicly(gateway: SocketAddr, path: &str) -> bool {
    let response = http::get(&gateway.to_string(), &format!("/{path}")).unwrap();
    assert!([200, 403].contains(&response.status), "{response:?}");
    response.status == 200
}
