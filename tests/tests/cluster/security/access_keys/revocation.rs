//! Goal: an expired access key and a revoked administrator lose access everywhere, and the cluster stays administrable.

use std::path::Path;
use std::sync::Arc;

use cairn_fs::client::{Client, ClientError, ClientOptions, FoundBlob};
use cairn_proto::security::{Credentials, Protection};
use cairn_tests::{COMMAND_DEADLINE, ClusterOptions, DevCluster, fuse, tools, wait};
use tokio::runtime::Runtime;

use super::{assert_refused, create_key, run_with, start};

/// A file that was looked up once, so that further reads go only to the nodes.
struct OpenFile {
    client: Client,
    found: Arc<FoundBlob>,
    runtime: Runtime,
}

impl OpenFile {
    fn open(cluster: &DevCluster, credentials: &Path, key: &str) -> Self {
        let protection = Some(Protection::new(&Credentials::read(credentials).unwrap(), false).unwrap());
        let options = ClientOptions::new(cluster.masters().split(',').map(str::to_owned).collect(), "test");
        let runtime = Runtime::new().unwrap();
        let client =
            runtime.block_on(Client::connect(ClientOptions { protection, cache_bytes: 0, ..options })).unwrap();
        let found = runtime.block_on(client.look_up(&key.to_owned().try_into().unwrap())).unwrap().unwrap();
        let file = Self { client, found: Arc::new(found), runtime };
        assert_eq!(file.read(), Ok(1000));
        file
    }

    fn read(&self) -> Result<usize, ClientError> {
        self.runtime.block_on(self.client.reader(Arc::clone(&self.found)).read(0, 1000)).map(|bytes| bytes.len())
    }

    #[track_caller]
    fn wait_refused(&self) {
        let is_refused = || matches!(self.read(), Err(ClientError::NotAuthenticated { .. }));
        wait::until_true("the nodes refuse the reader", COMMAND_DEADLINE, is_refused);
    }
}

#[test]
fn expired_key_is_refused_by_masters_nodes_and_its_mount_until_it_is_extended() {
    let (cluster, file) = start();
    cluster.run(&["put", file.path.to_str().unwrap(), "a"]).expect_success();
    let key = create_key(&cluster, "job", &["--all", "", "--expires", "1h"]);
    let listed =
        || cluster.run(&["key", "list", "--json"]).expect_success().json_lines::<serde_json::Value>().remove(0);
    assert!(listed()["expires_at_ms"].is_u64() && listed()["expired"] == false, "{}", listed());
    let mount = fuse::is_usable().then(|| cluster.mount_with("job", &["--access-key", key.to_str().unwrap()]));

    // This change invalidates all tokens. The file is opened afterwards, so only the expiry can invalidate its token.
    cluster.run(&["key", "enable", "job", "--expires", "10s"]).expect_success();
    OpenFile::open(&cluster, &key, "a").wait_refused();
    assert_refused(run_with(&cluster, &key, &["ls"]), "expired at");
    if let Some(mount) = &mount {
        for script in ["cat a", "echo x > b"] {
            assert_refused(tools::shell(script, mount.path(), COMMAND_DEADLINE), "Permission denied");
        }
    }
    assert_eq!(listed()["expired"], true);
    assert!(cluster.log("master-1").contains("an access key expired name=\"job\""));
    assert_refused(cluster.run(&["key", "enable", "job"]), "--expires");
    let authority = cluster.credentials("authority");
    let rotate = ["key", "rotate", "job", "--authority", authority.to_str().unwrap(), "-o", "rotated.pem"];
    assert_refused(cluster.run(&rotate), "--expires");
    let rotated = cluster.run(&[&rotate[..], &["--expires", "2100-01-01"]].concat()).expect_success();
    assert!(rotated.stderr.contains("the new one is enabled"), "{rotated}");
    assert!(cluster.run(&["key", "list"]).text().contains("2100-01-01T00:00:00Z"));

    cluster.run(&["key", "enable", listed()["id"].as_str().unwrap(), "--expires", "never"]).expect_success();
    run_with(&cluster, &key, &["cat", "a"]).expect_success();
    if let Some(mount) = &mount {
        let works = || tools::shell("cat a && echo x > b", mount.path(), COMMAND_DEADLINE).succeeded();
        wait::until_true("the mount works again", COMMAND_DEADLINE, works);
    }
}

#[test]
fn initial_administrator_can_be_revoked_but_not_the_last_one() {
    let cluster = DevCluster::start(ClusterOptions::small().masters(3).secure());
    let file = cairn_tests::workload::random_file(&cluster.scratch_dir("source"), "file", 300_000, 1);
    cluster.run(&["put", file.path.to_str().unwrap(), "a"]).expect_success();
    let revoke = ["key", "disable", "administrator.cairn"];
    create_key(&cluster, "temporary", &["--administrator", "--expires", "1h"]);
    assert_refused(cluster.run(&revoke), "last administrator");
    let (boss, elected) = (create_key(&cluster, "boss", &["--administrator"]), cluster.elected());
    let open = OpenFile::open(&cluster, &cluster.credentials("administrator"), "a");
    run_with(&cluster, &boss, &revoke).expect_success();
    open.wait_refused();
    assert_refused(run_with(&cluster, &boss, &["key", "disable", "boss"]), "last administrator");
    assert_refused(run_with(&cluster, &boss, &["key", "enable", "boss", "--expires", "1d"]), "last administrator");

    cluster.kill(&elected);
    for arguments in [&["ls"][..], &["master", "backup", "stolen"], &["key", "enable", "administrator.cairn"]] {
        assert_refused(cluster.run(arguments), "is disabled");
    }
    run_with(&cluster, &boss, &["ls"]).expect_success();
    // The master's credentials restore access if all administrators' files are lost.
    run_with(&cluster, &cluster.credentials("master"), &["key", "enable", "administrator.cairn"]).expect_success();
    cluster.run(&["ls"]).expect_success();
}
