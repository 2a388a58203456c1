//! Repairs, drains and changes of the pool of a disk.

use cairn_fs::client::ClientError;
use cairn_proto::wire::{self, NodeState};
use cairn_tests::wait;

use super::fixture::{DEADLINE, PoolCluster};

const LENGTH: usize = 300_000;

fn keys(directory: &str) -> impl Iterator<Item = String> {
    (0..4).map(move |number| format!("{directory}/{number}"))
}

fn put_files(cluster: &PoolCluster, directory: &str) {
    keys(directory).for_each(|key| drop(cluster.put(&key, LENGTH).expect_success()));
}

#[track_caller]
fn assert_files(cluster: &PoolCluster, directory: &str, placement: &str) {
    for key in keys(directory) {
        assert_eq!(cluster.placement_of(&key), placement, "{key}");
        cluster.assert_intact(&key, LENGTH);
    }
}

fn set_pool(cluster: &PoolCluster, names: &[&str], pool: &str) -> Result<(), ClientError> {
    let nodes = names.iter().map(|name| cluster.node_id(name).to_wire()).collect();
    let request = wire::SetNodePoolRequest { nodes, pool: pool.to_owned(), start: true, accept_lower_tolerance: false };
    cluster.runtime.block_on(cluster.client.set_node_pool(request))?;
    wait::until_true("the nodes serve in their new pool", DEADLINE, || {
        let mut nodes = names.iter().map(|name| cluster.node(name).node.unwrap());
        nodes.all(|node| node.state() == NodeState::Active && node.pool == pool.replace("default", ""))
    });
    Ok(())
}

#[test]
fn disks_change_their_pool_through_a_drain() {
    let cluster = PoolCluster::start(&[("default", 7)]);
    put_files(&cluster, "old");
    set_pool(&cluster, &["default-5"], "fast").unwrap();
    let too_small = cluster.set_rule("new/", "fast", false).unwrap_err().to_string();
    assert!(too_small.contains("pool fast is too small for any redundancy"), "{too_small}");
    let fast = ["default-5", "default-6", "default-7"];
    set_pool(&cluster, &fast, "fast").unwrap();
    assert_files(&cluster, "old", "default 2+2");
    let needed = set_pool(&cluster, &["default-4"], "fast").unwrap_err().to_string();
    assert!(needed.contains("too few for the layout 2+2"), "{needed}");

    cluster.set_rule("new/", "fast", false).unwrap();
    put_files(&cluster, "new");
    assert_files(&cluster, "new", "fast 1+2");
    let last = set_pool(&cluster, &fast, "default").unwrap_err().to_string();
    assert!(
        last.contains("pool fast would lose its last disk, and the placement rule for \"new/\" names it"),
        "{last}"
    );
    let weaker = cluster.daemons.run(&["node", "drain", "default-5", "--yes"]).expect_failure();
    assert!(weaker.stderr.contains("pool fast would change its layout from 1+2 to 1+1"), "{weaker}");

    cluster.runtime.block_on(cluster.client.remove_placement_rule("new/")).unwrap();
    set_pool(&cluster, &fast, "default").unwrap();
    assert_files(&cluster, "new", "default 2+2");
}

#[test]
fn repairs_and_drains_stay_in_their_pool() {
    let mut cluster = PoolCluster::start(&[("default", 5), ("lab", 4)]);
    cluster.daemons.run(&["settings", "set", "--layout", "1+2", "--repair-grace", "1s", "--yes"]).expect_success();
    cluster.set_rule("patients/", "lab", true).unwrap();
    for directory in ["patients", "other"] {
        put_files(&cluster, directory);
    }
    let fullest = |cluster: &PoolCluster, pool: &str| {
        let nodes = cluster.nodes().into_iter().map(|found| (found.chunks, found.node.unwrap().name));
        nodes.filter(|(_, name)| name.starts_with(pool)).max().unwrap().1
    };
    let (failed, drained) = (fullest(&cluster, "lab"), fullest(&cluster, "default"));
    cluster.daemons.kill(&failed);
    cluster.daemons.run(&["node", "drain", &drained, "--yes"]).expect_success();
    wait::until_true("the chunks have left both nodes", DEADLINE, || {
        [&failed, &drained].iter().all(|name| cluster.node(name).chunks == 0)
    });
    assert_files(&cluster, "patients", "lab 1+2");
    assert_files(&cluster, "other", "default 1+2");
}

#[test]
#[ignore = "extends repairs_and_drains_stay_in_their_pool"]
fn drain_of_a_full_pool_spills() {
    const LARGE: usize = 12 << 20;
    let mut cluster = PoolCluster::start_with(&[("default", 4), ("fast", 4)], |daemons| {
        (1..=4).for_each(|number| daemons.set_node_limit(&format!("fast-{number}"), "20MiB"));
    });
    cluster.daemons.run(&["settings", "set", "--layout", "1+2", "--yes"]).expect_success();
    cluster.set_rule("projects/", "fast", false).unwrap();
    cluster.put("projects/large", LARGE).expect_success();
    let (holders, free): (Vec<_>, Vec<_>) =
        (1..=4).map(|number| format!("fast-{number}")).partition(|name| cluster.node(name).chunks > 0);
    cluster.daemons.kill(&free[0]);
    cluster.daemons.configure(&free[0], "limit", "8MiB");
    cluster.daemons.start(&free[0]);
    wait::until_true("the node reports its limit", DEADLINE, || {
        cluster.node(&free[0]).node.unwrap().devices.iter().any(|device| device.limit_bytes == 8 << 20)
    });
    cluster.daemons.run(&["node", "drain", &holders[0], "--yes"]).expect_success();
    // Repair looks at a segment without a target again only after a minute.
    wait::until_true("the node is drained", 2 * DEADLINE, || cluster.node(&holders[0]).drained);
    assert_eq!(cluster.placement_of("projects/large"), "default 1+2");
    cluster.assert_intact("projects/large", LARGE);
}
