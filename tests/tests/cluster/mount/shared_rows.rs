//! Goal: `cp` within a mount and synced appends cost the network only what is new.

use std::time::Duration;

use cairn_fs::client::codec::{Digest, HashedRow};
use cairn_fs::client::{Attributes, Client, ClientOptions, Key, Layout, Part, Precondition};
use cairn_tests::scale::sized;
use cairn_tests::workload::random_bytes;
use cairn_tests::{ClusterOptions, DevCluster, TwoMounts, tools};

const PART_BYTES: usize = 16 << 20;
const IMAGE_BYTES: usize = 5 << 30;

/// Calls a function of `workloads.py`.
fn run(mounts: &TwoMounts, call: &str) {
    tools::assert_installed("ss");
    let pids: Vec<_> = mounts.cluster().daemons().iter().filter_map(|daemon| daemon.pid).collect();
    mounts.run(&format!("daemon_pids = {pids:?}\n{}\n{call}", include_str!("shared_rows/workloads.py")));
}

/// Commits the file `image`, which repeats the rows of the file `part` without storing them again.
async fn compose_image(cluster: &DevCluster) {
    let masters = cluster.masters().split(',').map(String::from).collect();
    let client = Client::connect(ClientOptions::new(masters, "test")).await.unwrap();
    let (key, bytes) = (|name: &str| Key::try_from(name).unwrap(), random_bytes(1, PART_BYTES));
    let attributes = Attributes { mode: 0o644, ..Attributes::default() };
    let mut writer = client.part_writer(key("part"), Precondition::None, Some(Layout::DEFAULT), 0);
    writer.write(&bytes).await.unwrap();
    let part = writer.commit_part(attributes).await.unwrap();
    let rows: Vec<_> = bytes.chunks(Layout::DEFAULT.row_size_bytes()).map(HashedRow::new).collect();
    let part_at = |offset: u64| {
        let (mut part, mut digest) = (part.clone(), Digest::ZERO);
        for (index, row) in (Layout::DEFAULT.row_count(offset)..).zip(&rows) {
            digest.add(&row.digest_at(index));
        }
        part.digest_at = Some((offset, digest));
        part
    };
    let parts: Vec<Part> = (0..IMAGE_BYTES as u64).step_by(PART_BYTES).map(part_at).collect();
    client.compose(key("image"), Precondition::None, &parts, attributes).await.unwrap();
    client.close().await;
}

#[test]
fn s45_cp_of_5_gib_moves_no_data() {
    let Some(mounts) = TwoMounts::start_with(ClusterOptions::one_master()) else { return };
    if sized(true, false) {
        tokio::runtime::Runtime::new().unwrap().block_on(compose_image(mounts.cluster()));
    } else {
        run(&mounts, &format!("write_image({PART_BYTES}, {IMAGE_BYTES})"));
    }
    run(&mounts, "large_copy()");
}

#[test]
fn s45_copy_of_a_sparse_file_moves_no_data_and_outlives_its_source() {
    let Some(mounts) = TwoMounts::start() else { return };
    run(&mounts, "sparse_copies()");
}

#[test]
fn s112_synced_append_of_4_kib_costs_at_most_48_kib() {
    let Some(mounts) = TwoMounts::start_with(ClusterOptions::default()) else { return };
    run(&mounts, "synced_appends()");
}

#[test]
fn s112_log_is_copied_recoded_and_shared_by_two_writers() {
    let Some(mounts) = TwoMounts::start() else { return };
    run(&mounts, "life_of_a_log()");
}

#[test]
#[ignore = "full size"]
fn s112_log_of_100_000_synced_appends_stays_cheap() {
    let options = ClusterOptions::default().extend_lifetime(Duration::from_mins(30));
    let Some(mounts) = TwoMounts::start_with(options) else { return };
    for _ in 0..10 {
        run(&mounts, "long_log(10_000)");
    }
}
