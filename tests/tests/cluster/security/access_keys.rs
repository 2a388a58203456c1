//! Goal: in a secured cluster, a client can do exactly what its access key allows.

mod audit;
mod authorities;
mod file_identity;
mod leases;
mod malformed;
mod prefetch;
mod revocation;

use std::fs;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::Arc;

use cairn_fs::client::{Client, ClientError, ClientOptions, FoundBlob};
use cairn_proto::security::{Credentials, Protection};
use cairn_tests::workload::SourceFile;
use cairn_tests::{COMMAND_DEADLINE, ClusterOptions, CommandOutput, DevCluster, Mount, fuse, tools, wait, workload};
use tokio::runtime::Runtime;

fn start() -> (DevCluster, SourceFile) {
    let cluster = DevCluster::start(ClusterOptions::small().secure());
    let file = workload::random_file(&cluster.scratch_dir("source"), "file", 300_000, 1);
    (cluster, file)
}

/// Creates an access key with the given rights, and returns the path of its file.
fn create_key(cluster: &DevCluster, name: &str, rights: &[&str]) -> PathBuf {
    let (authority, key) = (cluster.credentials("authority"), cluster.scratch_dir("keys").join(name));
    let [authority, output] = [&authority, &key].map(|path| path.to_str().unwrap());
    cluster.run(&[&["key", "create", name, "--authority", authority, "-o", output], rights].concat()).expect_success();
    key
}

fn run_with(cluster: &DevCluster, key: &Path, arguments: &[&str]) -> CommandOutput {
    CommandOutput::run(cluster.cairn(arguments).env("CAIRN_ACCESS_KEY_FILE", key), COMMAND_DEADLINE)
}

#[track_caller]
fn assert_refused(response: CommandOutput, message: &str) {
    let response = response.expect_failure();
    assert!(response.stderr.contains(message), "{response:?}");
}

#[test]
fn access_key_grants_only_its_rights() {
    let (cluster, file) = start();
    let source = file.path.to_str().unwrap();
    for key in ["photos/a", "letters/b"] {
        cluster.run(&["put", source, key]).expect_success();
    }
    let mut keyless = cluster.cairn(&["ls"]);
    let response = CommandOutput::run(keyless.env_remove("CAIRN_ACCESS_KEY_FILE"), COMMAND_DEADLINE);
    assert_refused(response, "this cluster requires an access key");

    let reader = create_key(&cluster, "reader", &["--read", "photos/", "--list", "photos/"]);
    let copy = cluster.scratch_dir("copies").join("a");
    run_with(&cluster, &reader, &["get", "photos/a", copy.to_str().unwrap()]).expect_success();
    assert!(fs::read(&copy).unwrap() == fs::read(&file.path).unwrap(), "the copy differs");
    assert_eq!(run_with(&cluster, &reader, &["ls", "photos/*"]).expect_success().stdout, b"photos/a\n");
    for (arguments, message) in [
        (&["ls"][..], "may not list \"\""),
        (&["cat", "letters/b"], "may not read \"letters/b\""),
        (&["put", source, "photos/c"], "may not write \"photos/c\""),
        (&["rm", "photos/a"], "may not delete \"photos/a\""),
        (&["mv", "photos/a", "photos/b"], "may not delete \"photos/a\""),
        (&["node", "list"], "does not have administrator rights"),
        (&["key", "list"], "does not have administrator rights"),
        (&["settings", "set", "--repair-grace", "1h"], "does not have administrator rights"),
    ] {
        assert_refused(run_with(&cluster, &reader, arguments), message);
    }

    let adder = create_key(&cluster, "adder", &["--write", "in/"]);
    run_with(&cluster, &adder, &["put", source, "in/1"]).expect_success();
    assert_refused(run_with(&cluster, &adder, &["put", source, "in/1"]), "exists");
    assert_refused(run_with(&cluster, &adder, &["cat", "in/1"]), "may not read");

    cluster.run(&["key", "disable", "reader"]).expect_success();
    assert_refused(run_with(&cluster, &reader, &["cat", "photos/a"]), "is disabled");
    cluster.run(&["access-key", "enable", "reader"]).expect_success();
    run_with(&cluster, &reader, &["cat", "photos/a"]).expect_success();
    // An access key of another cluster grants nothing.
    let other = DevCluster::start(ClusterOptions::small().secure());
    assert!(!run_with(&cluster, &other.credentials("administrator"), &["ls"]).succeeded());
}

/// Each change of an access key invalidates all segment tokens, including those that the seals have just returned.
#[test]
fn node_lost_at_the_seal_is_replaced_while_access_keys_change() {
    let cluster = DevCluster::start(ClusterOptions::small().nodes(4).layout("2+1").secure());
    create_key(&cluster, "other", &["--read", ""]);
    let (names, data) = (["a", "b", "c", "d"], workload::random_bytes(1, 2 << 20));
    let mut puts = names.map(|name| cluster.cairn(&["put", "-", name]).stdin(Stdio::piped()).spawn().unwrap());
    for put in &mut puts {
        put.stdin.as_mut().unwrap().write_all(&data).unwrap();
    }
    cluster.freeze("node-1");
    for put in &mut puts {
        put.stdin = None;
    }
    while puts.iter_mut().any(|put| put.try_wait().unwrap().is_none()) {
        for change in ["disable", "enable"] {
            cluster.run(&["access-key", change, "other"]).expect_success();
        }
    }
    assert_eq!(puts.map(|mut put| put.wait().unwrap().code()), [Some(0); 4]);
    cluster.thaw("node-1");
    for name in names {
        assert!(cluster.run(&["cat", name]).expect_success().stdout == data, "{name} differs");
    }
}

#[test]
fn disabled_access_key_cannot_read_an_open_file() {
    let (cluster, file) = start();
    cluster.run(&["put", file.path.to_str().unwrap(), "a"]).expect_success();
    let key = create_key(&cluster, "reader", &["--read", ""]);
    let runtime = Runtime::new().unwrap();
    let open = |credentials: &Path| {
        let protection = Protection::new(&Credentials::read(credentials).unwrap(), false).unwrap();
        let options = ClientOptions::new(cluster.masters().split(',').map(str::to_owned).collect(), "test");
        let options = ClientOptions { protection: Some(protection), cache_bytes: 0, ..options };
        runtime.block_on(async {
            let client = Client::connect(options).await.unwrap();
            let found = client.look_up(&"a".to_owned().try_into().unwrap()).await.unwrap().unwrap();
            (client, Arc::new(found))
        })
    };
    // A new reader has nothing cached.
    let read = |(client, found): &(Client, Arc<FoundBlob>)| {
        runtime.block_on(client.reader(Arc::clone(found)).read(0, 1000)).map(|bytes| bytes.len())
    };
    let (reader, other) = (open(&key), open(&cluster.credentials("administrator")));
    assert_eq!([read(&reader), read(&other)], [Ok(1000), Ok(1000)]);
    cluster.run(&["key", "disable", "reader"]).expect_success();
    // Nodes receive the change with the next heartbeat.
    let is_denied = || matches!(read(&reader), Err(ClientError::NotAuthenticated { .. }));
    wait::until_true("the reader is refused", COMMAND_DEADLINE, is_denied);
    assert_eq!(read(&other), Ok(1000), "other clients must recover by repeating the lookup");
}

#[test]
fn prefix_mount_sees_only_keys_below_its_prefix() {
    if !fuse::is_usable() {
        return;
    }
    let (cluster, file) = start();
    let source = file.path.to_str().unwrap();
    for key in ["photos/a", "letters/a"] {
        cluster.run(&["put", source, key]).expect_success();
    }
    let key = create_key(&cluster, "photographer", &["--all", "photos/"]);
    // Pass the options as fstab does.
    let options = format!("prefix=photos/,access_key={}", key.display());
    let mount = Mount::start(
        &cluster.scratch_dir("photos"),
        cluster.masters(),
        &["-o", &options],
        &cluster.scratch_dir("log").join("log"),
    );
    let names = || tools::shell("ls", mount.path(), COMMAND_DEADLINE).expect_success().text();
    assert_eq!(names(), "a\n");
    let script = "cp a b && echo more >> b && mv b c && rm a && mkdir -p d 2>/dev/null || true; tail -c 5 c";
    assert_eq!(tools::shell(script, mount.path(), COMMAND_DEADLINE).expect_success().text(), "more\n");
    assert_eq!(names(), "c\n");
    assert_eq!(cluster.run(&["ls"]).expect_success().stdout, b"letters/a\ns3://photos/c\n");
    // The mount sees other clients' changes below the prefix.
    cluster.run(&["mv", "letters/a", "photos/z"]).expect_success();
    wait::until_true("the moved file is listed", COMMAND_DEADLINE, || names() == "c\nz\n");
    cluster.run(&["rm", "photos/z"]).expect_success();
    wait::until_true("the deleted file is gone", COMMAND_DEADLINE, || names() == "c\n");
}

#[test]
fn s113_access_key_that_may_only_add_files_saves_its_log_and_reads_its_own_rows_back() {
    if !fuse::is_usable() {
        return;
    }
    let (cluster, _) = start();
    let key = create_key(&cluster, "adder", &["--list", "", "--write", "", "--read", "cairn/"]);
    let mount = cluster.mount_with("adder", &["--access-key", key.to_str().unwrap(), "-o", "commit=200ms"]);
    let data = workload::random_bytes(1, 1_000_000);
    let mut log = fs::File::options().create(true).read(true).append(true).open(mount.path().join("log")).unwrap();
    log.write_all(&data).unwrap();
    let saved = wait::until("the log is saved", COMMAND_DEADLINE, || {
        let versions: Vec<serde_json::Value> = cluster.run(&["versions", "log", "--json"]).json_lines();
        versions.into_iter().find(|version| version["size"] == data.len())
    });
    assert_eq!(saved["end"], "unfinished");
    let discard = ["versions", "log", "--discard", saved["at"].as_str().unwrap(), "--yes"];
    assert_refused(run_with(&cluster, &key, &discard), "may not delete");
    assert!(fs::read(mount.path().join("log")).unwrap() == data);
    log.write_all(&data).and_then(|()| log.sync_all()).unwrap();
    assert!(cluster.run(&["cat", "log"]).expect_success().stdout == data.repeat(2));
}

#[test]
fn s05_missing_right_fails_open_or_write_before_close() {
    if !fuse::is_usable() {
        return;
    }
    let (cluster, file) = start();
    for key in ["add-old", "own-old", "see-old"] {
        cluster.run(&["put", file.path.to_str().unwrap(), key]).expect_success();
    }
    let rights = ["--read", "", "--list", "", "--write", "add-*", "--write", "own-*", "--delete", "own*"];
    let key = create_key(&cluster, "adder", &rights);
    let mount = cluster.mount_with("adder", &["--access-key", key.to_str().unwrap()]);
    let run = |script: &str| tools::shell(script, mount.path(), COMMAND_DEADLINE);
    let stored = |key: &str| cluster.run(&["cat", key]).expect_success().stdout;

    run("set -e; echo one > add-new; echo two > own-old; echo three >> own-old").expect_success();
    for script in [
        "echo x >> add-old",
        "echo x > add-old",
        "echo x >> add-new",
        "echo x 1<> add-old",
        "truncate -s 1 add-old",
        "mv -f own-old add-old",
        "mv add-old own-moved",
        "rm -f add-old",
        "chmod 600 see-old",
        // The first `/bin/echo` commits the file when it exits.
        "exec 3> add-log; /bin/echo one >&3; echo two >&3",
        // Files in quick succession use transactions that were opened for another key.
        "for n in 1 2 3 4 5 6; do echo x > own-$n; done; echo x > see-new",
    ] {
        let refused = run(script);
        assert!(!refused.succeeded() && refused.stderr.contains("Permission denied"), "{script}: {refused}");
    }
    assert!(stored("add-old") == fs::read(&file.path).unwrap(), "the file was changed");
    assert_eq!([stored("add-new"), stored("add-log")], [b"one\n"; 2]);
    assert_eq!(stored("own-old"), b"two\nthree\n");
}
