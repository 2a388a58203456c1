//! Goal: rights and purges follow a renamed file, and a tenant gains nothing by naming the ids of another's file.

use std::fs::File;
use std::io::{ErrorKind, Write};
use std::path::Path;
use std::sync::Arc;

use cairn_proto::Refusal;
use cairn_proto::ids::{BlobId, SegmentId};
use cairn_proto::records::{KeyEntry, Precondition};
use cairn_proto::security::{Credentials, Peer, Protection};
use cairn_proto::transport::{Liveness, TcpConnector, channel};
use cairn_proto::wire::{self, look_up_request::Target};
use cairn_tests::{COMMAND_DEADLINE, DevCluster, Mount, fuse, tools, wait};
use tokio::runtime::Runtime;
use tonic::Request;
use tonic::client::Grpc;
use tonic::transport::Channel;
use tonic_prost::ProstCodec;

use super::{create_key, run_with, start};

/// A client of the master that sends requests as they are given.
struct RawClient {
    channel: Channel,
    runtime: Runtime,
}

impl RawClient {
    fn connect(cluster: &DevCluster, key: &Path) -> Self {
        let protection = Protection::new(&Credentials::read(key).unwrap(), false).unwrap();
        let connector = Protection::over(Some(&protection), Arc::new(TcpConnector), Peer::Master);
        let (address, runtime) = (cluster.address("master-1"), Runtime::new().unwrap());
        Self {
            channel: runtime.block_on(async { channel(&*connector, &address, Liveness::STANDARD).unwrap() }),
            runtime,
        }
    }

    /// Repeats a request until the master gives a final answer.
    fn call<R: prost::Message + Default + 'static>(
        &self,
        method: &str,
        request: &(impl prost::Message + Clone + 'static),
    ) -> Result<R, Refusal> {
        let mut answer = None;
        wait::until_true("the master answers", COMMAND_DEADLINE, || {
            let (mut grpc, path) = (Grpc::new(self.channel.clone()), format!("/cairn.v1.{method}"));
            let outcome = self.runtime.block_on(async {
                grpc.ready().await.unwrap();
                grpc.unary(Request::new(request.clone()), path.parse().unwrap(), ProstCodec::default()).await
            });
            answer = match outcome.map_err(|status| Refusal::from_status(&status)) {
                Ok(response) => Some(Ok(response.into_inner())),
                Err(None | Some(Refusal::NotReady { .. } | Refusal::NotElected { .. })) => None,
                Err(Some(refusal)) => Some(Err(refusal)),
            };
            answer.is_some()
        });
        answer.unwrap()
    }

    fn look_up(&self, target: Target) -> Result<wire::LookUpResponse, Refusal> {
        self.call("Metadata/LookUp", &wire::LookUpRequest { target: Some(target), ..Default::default() })
    }

    fn entry(&self, key: &str) -> KeyEntry {
        self.look_up(Target::Key(key.to_owned())).unwrap().entry.unwrap().try_into().unwrap()
    }

    /// Opens a session that needs no heartbeats for the length of a test.
    fn session(&self) -> u64 {
        let request = wire::OpenSessionRequest {
            keeps_open_files: true,
            version: cairn_proto::VERSION.to_owned(),
            ..Default::default()
        };
        self.call::<wire::OpenSessionResponse>("Metadata/OpenSession", &request).unwrap().session
    }
}

fn mount_team(cluster: &DevCluster, key: &Path) -> Mount {
    let options = format!("prefix=team/,access_key={}", key.display());
    let log = cluster.scratch_dir("log").join("log");
    Mount::start(&cluster.scratch_dir("team"), cluster.masters(), &["-o", &options], &log)
}

#[test]
fn tenant_can_neither_take_a_foreign_file_number_nor_lock_a_foreign_key() {
    let (cluster, file) = start();
    cluster.run(&["put", file.path.to_str().unwrap(), "private/log"]).expect_success();
    let owner = RawClient::connect(&cluster, &cluster.credentials("administrator"));
    let team = RawClient::connect(&cluster, &create_key(&cluster, "team", &["--all", "team/"]));
    let (session, foreign) = (team.session(), owner.entry("private/log").file);
    let commit = wire::CommitBlobRequest {
        request: Some(wire::RequestId { client: session, sequence: 1, lowest_unanswered: 1 }),
        key: "team/twin".to_owned(),
        blob: BlobId::generate().to_wire(),
        digest: vec![0; 32].into(),
        attributes: Some(wire::Attributes::default()),
        file: foreign,
        ..Default::default()
    };
    team.call::<()>("Metadata/CommitBlob", &commit).unwrap();
    assert_ne!(team.entry("team/twin").file, foreign);

    let report = wire::OpenTransactionState {
        transaction: Some(wire::TransactionId { session, sequence: 1 }),
        segment: SegmentId::generate().to_wire(),
        key: "private/new".to_owned(),
        exclusive: true,
        ..Default::default()
    };
    let heartbeat = wire::HeartbeatRequest { session, transactions: vec![report], ..Default::default() };
    team.call::<()>("Metadata/Heartbeat", &heartbeat).unwrap();
    let create = wire::OpenTransactionRequest {
        transaction: Some(wire::TransactionId { session: owner.session(), sequence: 1 }),
        key: "private/new".to_owned(),
        precondition: Precondition::Absent.to_wire(),
        ..Default::default()
    };
    let opened = owner.call::<()>("Metadata/OpenTransaction", &create);
    // The key lock is checked before the nodes, which may be late on a busy machine.
    assert!(matches!(opened, Ok(()) | Err(Refusal::TooFewNodes { .. })), "{opened:?}");
}

#[test]
fn s97_rights_follow_the_current_key() {
    if !fuse::is_usable() {
        return;
    }
    let (cluster, file) = start();
    let key = create_key(&cluster, "team", &["--all", "team/"]);
    cluster.run(&["put", file.path.to_str().unwrap(), "staging/a"]).expect_success();
    cluster.run(&["mv", "staging/a", "team/a"]).expect_success();
    let (mount, team) = (mount_team(&cluster, &key), RawClient::connect(&cluster, &key));
    tools::shell("cp a b && cmp a b && sync b", mount.path(), COMMAND_DEADLINE).expect_success();
    team.look_up(Target::Blob(team.entry("team/a").blob.to_wire())).unwrap();

    let blob = Target::Blob(team.entry("team/b").blob.to_wire());
    cluster.run(&["mv", "team/b", "private/b"]).expect_success();
    let shown = cluster.run(&["versions", "team/b"]).expect_success().text();
    assert!(shown.contains("renamed to ") && shown.contains("private/b"), "{shown}");
    let shown = run_with(&cluster, &key, &["versions", "team/b", "--json"]).expect_success().text();
    assert!(shown.contains("renamed") && !shown.contains("private"), "{shown}");
    team.look_up(blob.clone()).expect("the version under the old key is readable");
    cluster.run(&["rm", "--purge", "--yes", "team/b"]).expect_success();
    let refusal = team.look_up(blob).unwrap_err();
    assert!(matches!(&refusal, Refusal::AccessDenied { why } if !why.contains("private")), "{refusal}");
}

#[test]
fn s92_writer_keeps_only_its_own_bytes_of_a_file_that_leaves_its_rights() {
    if !fuse::is_usable() {
        return;
    }
    let (cluster, file) = start();
    let key = create_key(&cluster, "team", &["--all", "team/"]);
    // The refusal comes from the commit, from the transaction for it, or from the transaction for a full row.
    let cases = [("short", 1, false), ("long", 200_000, false), ("synced", 1, true), ("continued", 1, true)];
    for (name, ..) in cases {
        cluster.run(&["put", file.path.to_str().unwrap(), &format!("team/{name}")]).expect_success();
    }
    let mount = mount_team(&cluster, &key);
    for (name, lines, is_synced) in cases {
        let (old_key, own) = (format!("team/{name}"), "own\n".repeat(lines));
        let mut log = File::options().append(true).open(mount.path().join(name)).unwrap();
        if is_synced {
            log.write_all(b"committed").and_then(|()| log.sync_all()).unwrap();
        }
        log.write_all(own.as_bytes()).unwrap();
        cluster.run(&["mv", &old_key, &format!("private/{name}")]).expect_success();
        cluster.run(&["rm", "--purge", "--yes", &old_key]).expect_success();
        let more = vec![b'+'; if name == "continued" { 600_000 } else { 0 }];
        let error = log.write_all(&more).and_then(|()| log.sync_all()).unwrap_err();
        assert_eq!(error.kind(), ErrorKind::PermissionDenied, "{name}");

        let listed = run_with(&cluster, &key, &["versions", &old_key, "--json"]).expect_success().text();
        assert!(!listed.contains("private") && !mount.read_log().contains("private/"), "{listed}");
        let version: serde_json::Value = serde_json::from_str(&listed).unwrap();
        let kept = run_with(&cluster, &key, &["cat", &old_key, "--at", version["at"].as_str().unwrap()]);
        assert_eq!(kept.expect_success().text().trim_end_matches('+'), own, "{name}");
    }
    cluster.run(&["fsck"]).expect_success();
}

#[test]
#[ignore = "extends versions_can_be_read_reverted_and_purged"]
fn purge_drops_the_temporary_names_of_all_saves() {
    const SAVES: usize = 40;
    const RECENT_VERSIONS: usize = 1000;
    if !fuse::is_usable() {
        return;
    }
    let (cluster, _) = start();
    let key = cluster.credentials("administrator");
    let mount = mount_team(&cluster, &key);
    for save in 0..SAVES {
        let temporary = mount.path().join(format!("tmp{save}"));
        std::fs::write(&temporary, "secret").unwrap();
        std::fs::rename(&temporary, mount.path().join("doc")).unwrap();
        std::fs::File::open(mount.path()).unwrap().sync_all().unwrap();
    }
    for _ in 0..RECENT_VERSIONS {
        std::fs::write(mount.path().join("doc"), "later").unwrap();
    }
    let client = RawClient::connect(&cluster, &key);
    let versions = |key: &str| {
        let request = wire::ListVersionsRequest { key: key.to_owned(), ..Default::default() };
        client.call::<wire::ListVersionsResponse>("History/ListVersions", &request).unwrap().versions
    };
    wait::until_true("the versions are thinned", COMMAND_DEADLINE, || {
        cluster.run(&["versions", "team/doc", "--json"]).expect_success().text().lines().count()
            < SAVES + RECENT_VERSIONS
    });
    cluster.run(&["rm", "--purge", "--yes", "team/doc"]).expect_success();
    for save in 0..SAVES {
        assert_eq!(versions(&format!("team/tmp{save}")), []);
    }
}
