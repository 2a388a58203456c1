//! Goal: random shell commands give the same results on two mounts as in a local directory, except for the differences
//! that `fs/docs/reference/semantics.md` lists.

use std::fs;
use std::ops::Range;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use cairn_proto::transport::ReservedAddress;
use cairn_tests::sample::seeds;
use cairn_tests::scale::sized;
use cairn_tests::tools::BULK_DEADLINE;
use cairn_tests::{ClusterOptions, CommandOutput, DevCluster, fuse, http};

use super::cut_links::with_cuttable_links;

const QUICK_SEEDS: Range<u64> = 0..1;
const FULL_SEEDS: Range<u64> = 0..8;
/// The time that each seed adds to the cluster's watchdog.
const LIFETIME_PER_SEED: Duration = Duration::from_mins(2);

#[test]
fn two_mounts_behave_like_a_local_directory() {
    if fuse::is_usable() {
        with_cuttable_links(compare_seeds);
    }
}

fn compare_seeds() {
    let seeds = seeds("CAIRN_DIFFERENTIAL_SEEDS").unwrap_or_else(|| sized(QUICK_SEEDS, FULL_SEEDS));
    let lifetime = seeds.clone().map(|_| LIFETIME_PER_SEED).sum();
    let cluster = DevCluster::start(ClusterOptions::small().masters(3).extend_lifetime(lifetime));
    let reserved = [(); 2].map(|()| ReservedAddress::on_loopback().unwrap());
    let metrics = reserved.each_ref().map(|reserved| reserved.address().to_string());
    let [a, b] = [("a", "relay", &metrics[0]), ("b", "auto", &metrics[1])].map(|(name, path, address)| {
        cluster.mount_with(name, &["-o", &format!("directories,write_path={path},http={address}")])
    });
    fs::write(a.path().join("relayed"), vec![1; 1 << 20]).unwrap();
    let relayed = |daemon: &str| http::metric(daemon, "cairn_node_relayed_bytes_total") > Some(0);
    assert!(
        cluster.daemons().iter().map(|daemon| daemon.http.as_str()).any(relayed),
        "inconclusive: nothing is relayed"
    );
    for seed in seeds {
        for script in ["compare.py", "space.py"] {
            let mut python = Command::new("python3");
            python.args(["-B", &format!("tests/cluster/mount/differential/{script}")]).args([a.path(), b.path()]);
            python.env("CAIRN", cluster.cairn(&[]).get_program()).env("CLUSTER", cluster.dir());
            python.env("CAIRN_MASTERS", cluster.masters()).env("METRICS_A", &metrics[0]).env("METRICS_B", &metrics[1]);
            python.env("PID_A", a.process().id().to_string()).env("PID_B", b.process().id().to_string());
            let finished = CommandOutput::run(python.arg(seed.to_string()), BULK_DEADLINE);
            assert!(finished.succeeded(), "seed {seed} failed:\n{}{}", finished.text(), finished.stderr);
        }
    }
    let has_leased = |address: &String| http::metric(address, "cairn_mount_leased_lookups_total") > Some(0);
    assert!(metrics.iter().all(has_leased), "inconclusive: a mount has had no lease");
    assert_rows_were_shared(&cluster, a.path());
    CommandOutput::run(&mut cluster.cairn(&["fsck", "--deep"]), BULK_DEADLINE).expect_success();
}

/// Asserts that the last steps of each seed have changed the layout of logs in both directions, and shared a copy.
fn assert_rows_were_shared(cluster: &DevCluster, mount: &Path) {
    let entries = fs::read_dir(mount).unwrap().map(Result::unwrap);
    for seed in entries.filter(|entry| entry.path().is_dir()).map(|entry| entry.file_name()) {
        let [log, bulk, sparse, copy] = ["log", "log.1", "f", "g"].map(|name| {
            let status = cluster.run(&["stat", &format!("{}/shared/{name}", seed.display()), "--json"]);
            status.expect_success().json::<serde_json::Value>()
        });
        assert_eq!([&log["cell_size"], &bulk["cell_size"]], [8 << 10, 64 << 10], "inconclusive: no layout changed");
        assert!(log["extents"].as_array().unwrap().len() < 16, "inconclusive: no rows were merged");
        assert_eq!(sparse["extents"], copy["extents"], "inconclusive: the copy shares no rows");
    }
}
