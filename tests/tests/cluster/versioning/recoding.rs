//! Goal: all stored data can get another layout. Ids, times and locks stay, and locked data never survives less.

use std::fs;
use std::time::Duration;

use cairn_tests::workload::random_bytes;
use cairn_tests::{ClusterOptions, DevCluster, TwoMounts, wait};
use serde_json::Value;

use super::fixture::Fixture;

const DEADLINE: Duration = Duration::from_mins(1);
const FILE_BYTES: usize = 300_000;

/// Returns what a recoding must keep of each version of `vault/a`.
fn versions(cluster: &DevCluster) -> Vec<(Vec<Value>, Vec<u8>)> {
    let describe = |version: Value| {
        let id = version["version_id"].as_str().unwrap();
        let contents = cluster.run(&["get", "vault/a", "-", "--version-id", id]).expect_success().stdout;
        (
            ["version_id", "created_at", "mtime", "retention", "locked", "size"]
                .map(|name| version[name].clone())
                .into(),
            contents,
        )
    };
    cluster
        .run(&["versions", "vault/a", "--ids", "--json"])
        .expect_success()
        .json_lines()
        .into_iter()
        .map(describe)
        .collect()
}

/// Starts a cluster with `layout`, and stores two locked versions.
fn start(layout: &str) -> DevCluster {
    let Fixture { cluster, mut s3 } = Fixture::locked(ClusterOptions::small().layout(layout), Some("COMPLIANCE"));
    for seed in [1, 2] {
        s3.put_version("vault/a", &random_bytes(seed, FILE_BYTES)).unwrap();
    }
    cluster
}

#[test]
fn locked_versions_without_redundancy_degrade_the_cluster_until_they_are_recoded() {
    let cluster = start("1+0");
    let before = versions(&cluster);
    cluster.run(&["settings", "set", "--layout", "2+1"]).expect_success();
    let is_redundant = || cluster.run(&["ready", "--redundant"]);
    cluster.run(&["rm", "vault/a"]).expect_success();
    wait::until_true("the versions count", DEADLINE, || is_redundant().stderr.contains("former versions unreadable"));
    let report: Value = cluster.run(&["recode", "--exposed", "--json"]).expect_success().json();
    assert_eq!(report["recoded_versions"], 2, "{report}");
    wait::until_true("nothing is exposed", DEADLINE, || is_redundant().succeeded());
    let marker = cluster.run(&["versions", "vault/a", "--ids", "--json"]).json_lines::<Value>().remove(0);
    cluster.run(&["rm", "vault/a", "--version-id", marker["version_id"].as_str().unwrap(), "--yes"]).expect_success();

    let refused = cluster.run(&["recode", "vault/a", "--layout", "3+0"]).expect_code(5);
    assert!(refused.text().contains("2 cannot get this layout while locked"), "{refused}");
    cluster.wait_clean(DEADLINE);
    cluster.kill("node-1");
    assert_eq!(versions(&cluster), before);
}

#[test]
fn drain_recodes_the_versions_that_do_not_fit_the_remaining_nodes() {
    let cluster = start("2+1");
    let before = versions(&cluster);
    cluster.run(&["settings", "set", "--layout", "1+1"]).expect_success();
    let plan: Value = cluster.run(&["node", "drain", "node-1", "--yes", "--json"]).expect_success().json();
    assert_eq!(plan["recoded_chunks"], 2, "{plan}");
    wait::until_true("the node is empty", DEADLINE, || cluster.run(&["node", "remove", "node-1", "--yes"]).succeeded());
    cluster.wait_clean(DEADLINE);
    cluster.kill("node-2");
    assert_eq!(versions(&cluster), before);
}

#[test]
fn retirement_lowers_the_tolerance_only_on_request_and_never_for_locked_data() {
    let Fixture { cluster, mut s3 } = Fixture::locked(ClusterOptions::small().layout("1+2"), None);
    let [held, _] = [1, 2].map(|seed| s3.put_version("vault/a", &random_bytes(seed, FILE_BYTES)).unwrap());
    let before = versions(&cluster);
    s3.set_legal_hold("vault/a", &held, true).unwrap();
    let assert_refused = |arguments: &[&str], cause: &str| {
        for start in [&[][..], &["--yes"]] {
            let refused = cluster.run(&[&["server", "retire"][..], arguments, start].concat()).expect_code(5);
            assert!(refused.stderr.contains(cause), "{refused}");
            assert!(cluster.status().nodes.iter().all(|node| node.state == "active"));
        }
    };
    assert_refused(&["node-1"], "run cairn settings set --layout 1+1");
    cluster.run(&["settings", "set", "--layout", "1+1"]).expect_success();
    assert_refused(&["node-1", "--accept-lower-tolerance"], &format!("\"vault/a\" version {held}"));
    s3.set_legal_hold("vault/a", &held, false).unwrap();
    assert_refused(&["node-1"], "again with --accept-lower-tolerance");
    cluster.run(&["server", "retire", "node-1", "--yes", "--accept-lower-tolerance"]).expect_success();
    assert_eq!(versions(&cluster), before);

    cluster.run(&["snapshot", "create", "kept", "--lock", "1d", "--yes"]).expect_success();
    cluster.run(&["settings", "set", "--layout", "1+0"]).expect_success();
    assert_refused(&["node-2", "--accept-lower-tolerance"], "snapshot \"kept\"");
}

#[test]
fn unlocked_file_is_recoded_only_to_a_complete_layout() {
    let cluster = DevCluster::start(ClusterOptions::small().layout("1+0"));
    let (source, bytes) = (cluster.scratch_dir("source").join("file"), random_bytes(1, FILE_BYTES));
    let put = |key: &str, bytes: &[u8]| {
        fs::write(&source, bytes).unwrap();
        cluster.run(&["put", source.to_str().unwrap(), key]).expect_success();
    };
    let layout = |key: &str| cluster.run(&["stat", key, "--json"]).expect_success().json::<Value>()["layout"].clone();
    put("inline", b"hello world\n");
    cluster.run(&["settings", "set", "--layout", "1+2"]).expect_success();
    let status = cluster.run(&["status", "--json"]).expect_success();
    assert!(!status.text().contains("no_spare_chunk"), "inline data is as safe as the metadata: {status}");
    cluster.run(&["settings", "set", "--layout", "1+0"]).expect_success();
    put("large", &bytes);
    cluster.run(&["settings", "set", "--layout", "1+2"]).expect_success();

    let nodes: Vec<Value> = cluster.run(&["node", "list", "--json"]).expect_success().json();
    let empty = nodes.iter().find(|node| node["chunks"] == 0).unwrap()["name"].as_str().unwrap();
    cluster.dev_kill(empty).expect_success();
    cluster.wait_nodes(DEADLINE, "dead", &[empty]);
    let refused = cluster.run(&["recode", "--exposed"]).expect_code(5);
    assert!(refused.stderr.contains(empty) && layout("large") == "1+0", "{refused}");
    // The node may be restarting, so the wait continues although a file is exposed.
    let waited = cluster.run(&["ready", "--wait", "--redundant", "--timeout", "12s"]).expect_code(5);
    assert!(waited.stderr.contains("waiting: ") && !waited.stderr.contains("only an operator"), "{waited}");

    cluster.restart_daemons(&[empty]);
    cluster.run(&["recode", "--exposed"]).expect_success();
    cluster.run(&["ready", "--wait", "--redundant", "--timeout", "50s"]).expect_success();
    assert!(layout("inline") == "1+2" && layout("large") == "1+2");
    assert!(cluster.run(&["cat", "large"]).expect_success().stdout == bytes);
}

#[test]
fn recoding_is_adopted_after_a_restore_of_older_metadata() {
    let cluster = start("2+1");
    let before = versions(&cluster);
    let paths = [cluster.scratch_dir("backup").join("masters"), cluster.dir().join("config/master-1.toml")];
    let [backup, config] = paths.each_ref().map(|path| path.to_str().unwrap());
    cluster.run(&["master", "backup", backup]).expect_success();
    for layout in ["1+1", "1+2"] {
        cluster.run(&["recode", "vault/*", "--layout", layout]).expect_success();
    }
    cluster.wait_clean(DEADLINE);

    cluster.dev_kill("master-1").expect_success();
    fs::remove_dir_all(cluster.data("master-1")).unwrap();
    cluster.run(&["master", "restore", "--config", config, backup]).expect_success();
    cluster.dev_start("master-1").expect_success();
    cluster.wait_nodes(DEADLINE, "active", &cluster.node_names());
    let refused = cluster.run(&["orphans", "delete", "--yes", "--force"]).expect_code(5);
    assert!(refused.stderr.contains("vault/a"), "{refused}");
    cluster.run(&["orphans", "adopt", "--all"]).expect_success();
    cluster.run(&["orphans", "delete", "--yes"]).expect_success();
    cluster.wait_clean(DEADLINE);
    assert_eq!(versions(&cluster), before);
}

#[test]
fn object_versions_keep_the_etags_that_derive_from_their_blobs() {
    let Fixture { cluster, mut s3 } = Fixture::locked(ClusterOptions::small(), Some("COMPLIANCE"));
    let source = cluster.scratch_dir("source").join("file");
    for seed in [1, 2] {
        fs::write(&source, random_bytes(seed, FILE_BYTES)).unwrap();
        cluster.run(&["put", source.to_str().unwrap(), "vault/a"]).expect_success();
    }
    let ids: Vec<String> = s3.list_versions("vault", 10).unwrap().into_iter().map(|version| version.id).collect();
    let mut etags = || {
        let mut etag = |id: &String| s3.get_version("vault/a", id).unwrap().header("etag").unwrap().to_owned();
        [etag(&ids[0]), etag(&ids[1]), s3.header("vault/a", "etag").unwrap()]
    };
    let before = etags();
    let report: Value = cluster.run(&["recode", "vault/a", "--layout", "1+2", "--json"]).expect_success().json();
    assert!(report["recoded_files"] == 1 && report["recoded_versions"] == 1, "{report}");
    assert_eq!(etags(), before);
}

#[test]
fn recoding_with_a_missing_chunk_does_not_replace_intact_data_after_a_restore() {
    let Fixture { cluster, mut s3 } = Fixture::locked(ClusterOptions::small().layout("1+1"), Some("COMPLIANCE"));
    cluster.run(&["settings", "set", "--collection-grace", "1h"]).expect_success();
    s3.put_version("vault/a", &random_bytes(1, FILE_BYTES)).unwrap();
    let nodes: Vec<Value> = cluster.run(&["node", "list", "--json"]).expect_success().json();
    let other = nodes.iter().find(|node| node["chunks"] == 0).unwrap()["name"].as_str().unwrap();
    let paths = [cluster.scratch_dir("backup").join("masters"), cluster.dir().join("config/master-1.toml")];
    let [backup, config] = paths.each_ref().map(|path| path.to_str().unwrap());
    cluster.run(&["master", "backup", backup]).expect_success();
    cluster.run(&["recode", "vault/a", "--layout", "2+1"]).expect_success();

    for name in ["master-1", other] {
        cluster.dev_kill(name).expect_success();
    }
    fs::remove_dir_all(cluster.data("master-1")).unwrap();
    fs::remove_dir_all(cluster.data(other).join("db")).unwrap();
    cluster.run(&["master", "restore", "--config", config, backup]).expect_success();
    for name in ["master-1", other] {
        cluster.dev_start(name).expect_success();
    }
    wait::until_true("the orphan is refused", DEADLINE, || {
        cluster.run(&["orphans", "adopt", "--all"]).stderr.contains("the old data is intact")
    });
    cluster.run(&["orphans", "delete", "--yes", "--force"]).expect_success();
    assert_eq!(cluster.run(&["stat", "vault/a", "--json"]).expect_success().json::<Value>()["layout"], "1+1");
}

#[test]
fn interrupted_recoding_leaves_no_chunks_and_decodes_missing_cells() {
    let cluster = start("2+1");
    let (before, chunks) = (versions(&cluster), cluster.stored_chunks());
    let mut recode = cluster.cairn(&["recode", "vault/a", "--layout", "1+1", "--bandwidth", "200KiB"]).spawn().unwrap();
    wait::until_true("a new chunk is stored", DEADLINE, || {
        cluster.run(&["stat", "vault/a"]).expect_success().text().contains("1+1") || cluster.stored_chunks() > chunks
    });
    recode.kill().unwrap();
    recode.wait().unwrap();
    cluster.dev_kill("master-1").expect_success();
    cluster.restart_daemons(&["master-1"]);
    cluster.wait_clean(DEADLINE);

    cluster.dev_kill("node-1").expect_success();
    cluster.run(&["recode", "vault/a", "--layout", "1+1"]).expect_success();
    cluster.dev_start("node-1").expect_success();
    cluster.wait_clean(DEADLINE);
    assert_eq!(versions(&cluster), before);
    wait::until_true("only the new chunks remain", DEADLINE, || cluster.stored_chunks() == 4);
}

#[test]
fn snapshots_and_the_history_keep_their_states_and_their_shared_data() {
    let Some(mounts) = TwoMounts::start() else { return };
    let script = r#"
def lines(*arguments: str) -> list[dict]:
    return [json.loads(row) for row in run(*arguments, "--json").splitlines() if row.startswith("{")]

def history() -> list[list]:
    listed = lines("versions", "renamed") + lines("versions", "log") + lines("versions", "sparse")
    return [[value for name, value in version.items() if name != "uuid"] for version in listed]

def used_bytes() -> int:
    return sum(node["chunk_bytes"] for node in json.loads(run("node", "list", "--json")))

run("quota", "set", "s*", "--keys", "99")
states, log = [], os.urandom(3 << 20)
write("log", log)
with open("sparse", "wb") as file:
    for number in range(70):
        file.seek(number * 400000 + 70000), file.write(b"x" * 10)
for number in range(4):
    states.append({name: read(name) for name in ["log", "sparse"]})
    run("snapshot", "create", f"state{number}", "--lock", "1d", "--yes")
    write("log", os.urandom(5000), "ab")
    write("sparse", os.urandom(10), "r+b")
shell("chmod 600 log; mv log renamed; sync .")
before = history()
with mounted("--at", "state0") as past, open(f"{past}/log", "rb", 0) as reader:
    head = reader.read(1000)
    os.stat(f"{past}/sparse")
    report, = lines("recode", "*", "--layout", "1+2")
    assert (report["recoded_files"], report["recoded_versions"]) == (2, 8), report
    assert head + reader.read() == log and read(f"{past}/sparse") == states[0]["sparse"]
assert history() == before
# The old chunks may still have 19 MiB. Unshared, the new ones would have 3 * 5 * (3 + 9) MiB.
assert used_bytes() < 64 << 20, used_bytes()
run("recode", "*", "--layout", "2+1", code=5)
run("recode", "[rs]*", "--layout", "1+2")
for number, state in enumerate(states):
    for name, data in state.items():
        result = subprocess.run([cairn, "get", name, "-", "--at", f"state{number}"], capture_output=True)
        assert result.returncode == 0 and result.stdout == data, (number, name, result.stderr)
run("fsck", "--deep")
"#;
    mounts.run(script);
}
