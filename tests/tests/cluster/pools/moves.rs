//! Goal: stored data moves to the pool of its rule once, and nothing else about it changes.

use std::fs::{self, File};
use std::io::Write;
use std::time::Duration;

use cairn_proto::wire::Misplaced;
use cairn_tests::host_readings::HostReadings;
use cairn_tests::pool_audit::PoolAudit;
use cairn_tests::s3_client::{Condition, PayloadSigning, S3Client, S3Endpoint};
use cairn_tests::workload::random_bytes;
use cairn_tests::{ClusterOptions, DevCluster, fuse, http, numbered_keys, wait};
use serde_json::Value;

const DEADLINE: Duration = Duration::from_mins(1);
const FILE_BYTES: usize = 200_000;
const FAST: [&str; 2] = ["node-4", "node-5"];

/// Starts three nodes in the default pool, and two in the pool `fast`.
fn start(options: ClusterOptions) -> DevCluster {
    let cluster = DevCluster::start(options.nodes(5));
    run(&cluster, "node set-pool fast node-4 node-5 --yes");
    wait::until_true("the nodes are in their pool", DEADLINE, || {
        let nodes: Vec<Value> = cluster.run(&["node", "list", "--json"]).expect_success().json();
        nodes.iter().filter(|node| node["pool"] == "fast" && node["state"] == "active").count() == FAST.len()
    });
    cluster
}

#[track_caller]
fn run(cluster: &DevCluster, line: &str) -> Vec<u8> {
    cluster.run(&line.split(' ').collect::<Vec<_>>()).expect_success().stdout
}

fn put(cluster: &DevCluster, key: &str, bytes: &[u8]) {
    let source = cluster.scratch_dir("source").join("file");
    fs::write(&source, bytes).unwrap();
    cluster.run(&["put", source.to_str().unwrap(), key]).expect_success();
}

fn gateway(cluster: &DevCluster) -> S3Client {
    S3Client::new(S3Endpoint::from_env_file(&cluster.dir().join("s3.env")), PayloadSigning::Unsigned)
}

#[track_caller]
fn audited(cluster: &DevCluster, check: impl Fn(&PoolAudit) -> Result<(), String>) -> PoolAudit {
    let audit = || PoolAudit::read(cluster.masters()).and_then(|audit| check(&audit).map(|()| audit));
    wait::within(DEADLINE, || audit().ok()).unwrap_or_else(|| audit().unwrap())
}

#[track_caller]
fn settled(cluster: &DevCluster) -> PoolAudit {
    audited(cluster, PoolAudit::check_settled)
}

/// Waits until the figures of the first rule meet `holds`.
#[track_caller]
fn reported(cluster: &DevCluster, holds: impl Fn(&Misplaced) -> bool) -> PoolAudit {
    audited(cluster, |audit| if holds(figures(audit)) { Ok(()) } else { Err(format!("{audit:?}")) })
}

fn figures(audit: &PoolAudit) -> &Misplaced {
    audit.listed.rules[0].misplaced.as_ref().unwrap()
}

/// Returns the key of each file and version in the pool `fast`, in order.
fn in_fast(audit: &PoolAudit) -> Vec<&str> {
    let mut keys: Vec<&str> = audit.blobs.iter().filter(|it| it.is_in("fast")).map(|it| it.key.as_str()).collect();
    keys.sort_unstable();
    keys
}

/// Returns the number of requests with which the nodes were told to read or write a part of a recoding.
fn recode_requests(cluster: &DevCluster) -> u64 {
    let of_node = |address: &str| {
        let metrics = wait::until("the node serves its metrics", DEADLINE, || http::get(address, "/metrics")).body;
        let counts = metrics.lines().filter(|line| line.starts_with("cairn_request_duration_seconds_count"));
        counts
            .filter(|line| line.contains("RecodePart"))
            .map(|line| line.rsplit(' ').next().unwrap().parse::<u64>().unwrap())
            .sum::<u64>()
    };
    cluster.daemons().iter().filter(|daemon| daemon.name.starts_with("node-")).map(|node| of_node(&node.http)).sum()
}

/// Sets a rule on `count` files, and replaces the elected master while they move.
fn move_each_file_once(count: u32, deadline: Duration) {
    let cluster = start(ClusterOptions::small().masters(3).extend_lifetime(deadline));
    let create = |numbers| {
        let create = |client, number| numbered_keys::create_file(client, number, &[7; 5000]);
        numbered_keys::for_each(&cluster.addresses(), numbers, create).unwrap();
    };
    create(0..count);
    run(&cluster, "placement set key-* --pool fast");
    let listed = || cluster.run(&["placement", "list", "--json"]).expect_success().json::<Value>();
    wait::until_true("a file has moved", DEADLINE, || listed()["rules"][0]["misplaced"]["moved_files"] != 0);
    let elected = cluster.elected();
    cluster.dev_kill(&elected).expect_success();
    assert_ne!(cluster.elected(), elected);
    wait::until_true_polling_slowly("all files have moved", deadline, || listed()["settled"] == true);
    let moved = settled(&cluster);
    let expected = Misplaced { moved_files: count.into(), moved_bytes: 5000 * u64::from(count), ..Default::default() };
    assert_eq!((figures(&moved), in_fast(&moved).len()), (&expected, count as usize));

    // Neither new files nor a second search may cause a move.
    let requests = recode_requests(&cluster);
    create(count..count + 8);
    run(&cluster, "placement set key-* --pool fast --for 1d");
    let later = reported(&cluster, |it| !it.is_searching);
    assert_eq!((figures(&later), in_fast(&later).len()), (&Misplaced::default(), count as usize + 8));
    assert!(later.blobs.starts_with(&moved.blobs));
    assert!(requests >= count.into() && recode_requests(&cluster) == requests);
}

#[test]
fn rule_moves_each_file_once_across_an_election() {
    move_each_file_once(300, DEADLINE);
}

#[test]
#[ignore = "full size"]
fn rule_moves_each_of_100000_files_once() {
    move_each_file_once(100_000, Duration::from_hours(1));
}

#[test]
fn files_follow_their_names_and_rules_without_a_version_or_an_event() {
    let cluster = start(ClusterOptions::small().s3());
    let (mut s3, bytes) = (gateway(&cluster), random_bytes(1, FILE_BYTES));
    s3.create_bucket("hot").unwrap();
    s3.set_versioning("hot", true).unwrap();
    for contents in [&random_bytes(2, FILE_BYTES), &bytes] {
        s3.put_version("hot/object", contents).unwrap();
    }
    for key in ["cold/renamed", "cold/copied"] {
        put(&cluster, key, &bytes);
    }
    run(&cluster, "queue create events *");
    let mut described = || {
        let changes = cluster.run(&["versions", "hot/object", "--json"]).json_lines::<Value>().len();
        (s3.list_versions("hot", 10).unwrap(), s3.header("hot/object", "etag").unwrap(), changes)
    };
    let before = described();
    run(&cluster, "placement set hot/ --pool fast");
    assert_eq!(in_fast(&settled(&cluster)), ["hot/object"], "the noncurrent version must stay");
    assert_eq!(described(), before);
    assert_eq!(cluster.run(&["queue", "show", "events", "--json"]).json::<Value>()["waiting"], 0);

    s3.create_bucket("work").unwrap();
    put(&cluster, "work/plain", &bytes);
    let etag = s3.header("work/plain", "etag").unwrap();
    run(&cluster, "placement set work/ --pool fast");
    assert_eq!(in_fast(&settled(&cluster)), ["hot/object", "work/plain"]);
    assert_eq!(s3.header("work/plain", "etag").unwrap(), etag);
    run(&cluster, "rm --purge --yes work/plain");
    run(&cluster, "mv cold/renamed work/renamed");
    run(&cluster, "cp cold/copied work/copy");
    assert_eq!(in_fast(&settled(&cluster)), ["hot/object", "work/copy", "work/renamed"]);
    run(&cluster, "mv work/renamed cold/back");
    run(&cluster, "placement remove hot/");
    assert_eq!(in_fast(&settled(&cluster)), ["work/copy"]);

    run(&cluster, "placement set work/ --pool fast --for 2s");
    put(&cluster, "work/new", &bytes);
    let aged = settled(&cluster);
    assert_eq!((figures(&aged).moved_files, in_fast(&aged).len()), (2, 0));
    for key in ["hot/object", "cold/back", "cold/copied", "work/copy", "work/new"] {
        assert!(run(&cluster, &format!("cat {key}")) == bytes, "{key}");
    }
    run(&cluster, "fsck --deep");
}

#[test]
fn spilled_file_is_not_read_until_its_pool_has_space() {
    let readings = HostReadings::compile();
    let cluster = start(ClusterOptions::small().preloading(readings.library()));
    let set_free_bytes = |bytes| FAST.map(|node| readings.set_free_bytes(cluster.process(node), bytes));
    run(&cluster, "placement set hot/ --pool fast");
    set_free_bytes(Some(16 << 20));
    wait::until_true("the pool is full", DEADLINE, || {
        cluster.run(&["status", "--json"]).json::<Value>()["pools"][1]["free_bytes"] == 0
    });
    for key in ["hot/kept", "hot/deleted"] {
        put(&cluster, key, &random_bytes(1, FILE_BYTES));
    }
    let spilled = reported(&cluster, |it| it.waits_for_pool && (it.files, it.bytes) == (2, 2 * FILE_BYTES as u64));
    assert!(figures(&spilled).problem.contains("pool fast"), "{spilled:?}");
    run(&cluster, "rm hot/deleted");
    reported(&cluster, |it| it.files == 1);
    assert_eq!(wait::within(Duration::from_secs(3), || (recode_requests(&cluster) > 0).then_some(())), None);
    set_free_bytes(None);
    assert_eq!(in_fast(&settled(&cluster)), ["hot/kept"]);
}

#[test]
fn rule_with_only_moves_versions_parts_and_inline_contents() {
    if !fuse::is_usable() {
        return;
    }
    let cluster = start(ClusterOptions::small().layout("1+1").masters(3).s3());
    let (mut s3, bytes) = (gateway(&cluster), random_bytes(1, FILE_BYTES));
    s3.create_bucket("lab").unwrap();
    put(&cluster, "lab/saved", b"only a snapshot and the history have this");
    run(&cluster, "snapshot create early");
    for key in ["lab/saved", "lab/deleted", "lab/renamed", "other"] {
        put(&cluster, key, &bytes);
    }
    put(&cluster, "lab/inline", b"tiny");
    run(&cluster, "rm lab/deleted");
    run(&cluster, "mv lab/renamed outside");
    let upload = s3.create_upload("lab/upload").unwrap();
    let part = s3.upload_part(&upload, 1, &bytes).unwrap();
    let mount = cluster.mount_with("open", &["-o", "commit=200ms", "--prefix", "lab/"]);
    let mut open = File::create(mount.path().join("open")).unwrap();
    open.write_all(&bytes).unwrap();
    let is_saved = |blob: &cairn_tests::pool_audit::PlacedBlob| blob.key == "lab/open" && !blob.is_current;
    let before = audited(&cluster, |it| if it.blobs.iter().any(is_saved) { Ok(()) } else { Err("no save".into()) });
    assert!(before.blobs.iter().any(|blob| blob.segments.iter().any(std::collections::BTreeSet::is_empty)));

    run(&cluster, "placement set lab/ --pool fast --only");
    // The file `outside` moves too, because it has a former version under the rule.
    let moved = reported(&cluster, |it| it.files == 0 && !it.is_searching);
    let mut outside: Vec<_> = moved.blobs.iter().filter(|it| !it.is_in("fast")).map(|it| &it.key).collect();
    outside.retain(|key| !key.starts_with(".s3/uploads/"));
    assert_eq!(outside, ["other"], "{moved:?}");
    assert_eq!(run(&cluster, "cat lab/saved --at early"), b"only a snapshot and the history have this");
    assert_eq!(run(&cluster, "cat lab/inline"), b"tiny");
    s3.complete_upload(&upload, &[part], Condition::Always).unwrap();
    open.write_all(b"end").and_then(|()| open.sync_all()).unwrap();
    drop(open);
    assert!(
        run(&cluster, "cat lab/upload") == bytes && run(&cluster, "cat lab/open") == [&bytes, &b"end"[..]].concat()
    );
    let refused = cluster.run(&["recode", "lab/inline", "--pool", "default"]);
    assert!(!refused.succeeded() && refused.stderr.contains("keeps it in the pool fast"), "{refused}");
    audited(&cluster, PoolAudit::check_borders);

    run(&cluster, "placement remove lab/ --yes");
    settled(&cluster);
    // The restored file shares the data of a version, which has stayed in the pool.
    run(&cluster, "undelete lab/deleted --yes");
    assert!(settled(&cluster).blobs.iter().any(|it| it.key == "lab/deleted" && it.is_current && it.is_in("default")));
    run(&cluster, "fsck --deep");
}

#[test]
fn locked_file_waits_for_the_end_of_its_lock_instead_of_surviving_less() {
    let cluster = start(ClusterOptions::small().layout("1+2").s3());
    let mut s3 = gateway(&cluster);
    s3.create_bucket("vault").unwrap();
    s3.set_versioning("vault", true).unwrap();
    s3.set_object_lock("vault", None).unwrap();
    let [held, _] = ["vault/held", "vault/free"].map(|key| s3.put_version(key, &random_bytes(1, FILE_BYTES)).unwrap());
    s3.set_legal_hold("vault/held", &held, true).unwrap();
    run(&cluster, "placement set vault/ --pool fast --accept-lower-tolerance");
    let stuck =
        reported(&cluster, |it| (it.files, it.locked_files, it.moved_files) == (1, 1, 1) && !it.problem.is_empty());
    assert!(figures(&stuck).problem.starts_with("\"vault/held\" or a version of it is locked"), "{stuck:?}");
    assert_eq!(in_fast(&stuck), ["vault/free"]);

    // A copy that shared the misplaced data would need a move, which a lock could prevent.
    run(&cluster, "placement set vault/ --pool fast --only --accept-lower-tolerance");
    s3.copy("vault/held", "vault/copy").unwrap();
    let copied = reported(&cluster, |it| (it.files, it.locked_files, it.is_searching) == (1, 1, false));
    assert_eq!((in_fast(&copied), figures(&copied).moved_files), (vec!["vault/copy", "vault/free"], 0));
    s3.set_legal_hold("vault/held", &held, false).unwrap();
    assert_eq!(in_fast(&settled(&cluster)), ["vault/copy", "vault/free", "vault/held"]);
}

#[test]
fn recode_moves_files_and_versions_that_no_rule_keeps() {
    let cluster = start(ClusterOptions::small());
    run(&cluster, "placement set hot/ --pool fast");
    for (seed, key) in (1..).zip(["old/a", "old/a", "hot/a", "hot/a"]) {
        put(&cluster, key, &random_bytes(seed, FILE_BYTES));
    }
    let placed = || PoolAudit::read(cluster.masters()).unwrap();
    let refused = cluster.run(&["recode", "old/*", "--pool", "fsat"]).expect_code(1);
    assert!(refused.stderr.contains("choose one of: default, fast"), "{refused}");
    run(&cluster, "recode old/* --pool fast");
    let moved = placed();
    assert_eq!(in_fast(&moved), ["hot/a", "hot/a", "old/a", "old/a"]);
    assert_eq!(moved.listed.misplaced_without_rule.as_ref().map_or(0, |it| it.files), 0);
    // The default layout has too many chunks for this pool.
    run(&cluster, "recode *");
    assert_eq!(placed().blobs, moved.blobs);
    let report: Value = cluster.run(&["recode", "*", "--pool", "default", "--json"]).json();
    assert_eq!(["recoded_files", "failed_files", "recoded_versions"].map(|name| &report[name]), [1, 1, 2], "{report}");
    assert_eq!(in_fast(&placed()), ["hot/a"]);
}
