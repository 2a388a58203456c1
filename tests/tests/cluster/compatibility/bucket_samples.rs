//! The checks that the samples of format 4 and later add: bucket settings, totals and conflicts. `formats/4/README.md`
//! describes their files.

use std::net::SocketAddr;

use cairn_tests::s3_client::{PayloadSigning, S3Client, S3Endpoint};
use cairn_tests::{COMMAND_DEADLINE, ClusterOptions, CommandOutput, DevCluster, http, wait};
use serde_json::Value;

use super::samples::{Samples, as_root_with_mounts, s3_client, start_gateway, table};

const FIRST_WITH_ORIGINS: u32 = 6;

impl Samples {
    /// Starts the dev cluster `name` and checks all of it.
    pub(super) fn check_cluster_and_buckets(self, name: &str, is_public: bool) {
        self.with_cluster(name, |cluster| {
            self.assert_totals(name, |arguments| cluster.run(arguments));
            self.assert_changes(cluster);
            let gateway = start_gateway(cluster);
            self.assert_site(imported_access_key(gateway.address()), is_public);
            assert_eq!(is_served_publicly(gateway.address(), "listed"), is_public);
            let mut s3 = s3_client(cluster, &gateway);
            assert!(
                s3.subresource("GET", "owned", "ownershipControls", &[], "").unwrap().contains("BucketOwnerEnforced")
            );
            self.check_cluster(cluster, &gateway, name);
            self.undo_last_changes(cluster);
        });
    }

    pub(super) fn check_master_backup_and_totals(self) {
        self.with_cluster("stopped", |cluster| {
            self.check_master_backup(cluster);
            self.assert_totals("masters", |arguments| cluster.run(arguments));
            self.assert_changes(cluster);
            self.undo_last_changes(cluster);
        });
    }

    pub(super) fn check_file_backup_and_buckets(self) {
        as_root_with_mounts(|| {
            let cluster = self.check_file_backup(ClusterOptions::one_master().s3());
            self.assert_site(S3Endpoint::from_env_file(&cluster.dir().join("s3.env")), true);
        });
    }

    pub(super) fn assert_totals(self, name: &str, cairn: impl Fn(&[&str]) -> CommandOutput) {
        let recorded = self.recorded(&format!("{name}.totals"));
        wait::until_true(&format!("the totals are {recorded}"), COMMAND_DEADLINE, || {
            table(&[cairn(&["status", "--json"]).json()], &["keys", "stored_bytes"]) == recorded
        });
    }

    fn assert_changes(self, cluster: &DevCluster) {
        let versions: Vec<Value> = cluster.run(&["versions", "tree/conflict", "--json"]).expect_success().json_lines();
        assert_eq!(table(&versions, &["at", "size", "end"]), self.recorded("conflict.versions"));
        let refused = cluster.run(&["cat", "tree/conflict", "--at", versions[1]["at"].as_str().unwrap()]);
        assert!(refused.expect_success().text() == "loser\n".repeat(5000), "the refused version has other contents");

        let changes = past_changes(cluster);
        let fields = ["before", "started_at", "program", "created", "overwritten", "renamed", "deleted"];
        assert_eq!(table(&changes, &fields), self.recorded("past.changes"));
    }

    /// Changes the sample, so it must follow all comparisons with the recorded files.
    fn undo_last_changes(self, cluster: &DevCluster) {
        // A pause separates the last seven changes from the creation of the files.
        let (changes, listing) = (past_changes(cluster), ["ls", "-l", "tree/past/?*"]);
        let expected = cluster.run(&[&listing[..], &["--at", changes[6]["before"].as_str().unwrap()]].concat());
        cluster.run(&["settings", "set", "--overwrite", "replace"]).expect_success();
        // With origins, they are several commands, which only `--pause` joins.
        let pause: &[&str] = if self.0 >= FIRST_WITH_ORIGINS { &["--pause", "2s"] } else { &[] };
        // The disks of the sample are nearly full.
        let undo = [&["undo", "tree/past", "--all", "--no-undo"], pause].concat();
        let preview: Vec<Value> = cluster.run(&[&undo[..], &["--json"]].concat()).json_lines();
        cluster.run(&[&undo[..], &["--change", &preview[0]["change"].to_string(), "--yes"]].concat()).expect_success();
        assert_eq!(cluster.run(&listing).expect_success().text(), expected.expect_success().text());
    }

    /// Checks the settings and the public objects of the bucket `site`.
    pub(super) fn assert_site(self, endpoint: S3Endpoint, is_public: bool) {
        let address = endpoint.address;
        let mut s3 = S3Client::new(endpoint, PayloadSigning::Unsigned);
        for line in self.recorded("site.settings").leak().lines() {
            let (request, document) = line.split_once("= ").unwrap();
            let (path, name) = request.split_once('?').unwrap();
            assert_eq!(s3.subresource("GET", path, name, &[], "").unwrap(), document, "{request}");
        }
        let served =
            ["site/images/by-policy", "site/by-acl", "site/private"].map(|path| is_served_publicly(address, path));
        assert_eq!(served, [is_public, is_public, false]);
    }
}

fn past_changes(cluster: &DevCluster) -> Vec<Value> {
    cluster.run(&["changes", "tree/past/", "--pause", "0s", "--json"]).expect_success().json_lines()
}

pub(super) fn imported_access_key(address: SocketAddr) -> S3Endpoint {
    let [region, access_key_id, secret] = ["us-east-1", "sample-id", "sample/secret+4"].map(String::from);
    S3Endpoint { address, region, access_key_id, secret }
}

fn is_served_publicly(gateway: SocketAddr, path: &str) -> bool {
    let response = http::get(&gateway.to_string(), &format!("/{path}")).unwrap();
    assert!([200, 403].contains(&response.status), "{response:?}");
    response.status == 200
}
