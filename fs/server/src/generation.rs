//! Generations of masters. A recovery starts a new one, and no master of an earlier one may run beside it.
//!
//! The generation is part of the Raft id. A joining master gets an id just above the members', and so inherits it.

use std::time::Duration;

use cairn_client::Client;
use cairn_proto::ids::ClusterId;
use cairn_proto::wire::Introduction;
use futures_util::future::{join, join_all};
use tokio::time::{sleep, timeout};

use crate::disk::Disk;
use crate::failure::ServerFailure;
use crate::master_directory::Identity;
use crate::state::ServerState;

const IDS_PER_GENERATION: u64 = 1_000_000;
/// Timeout for one master or disk. A host that is down delays the start of a master by this much.
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);
/// Interval at which a running master is compared with the others.
const PROBE_INTERVAL: Duration = Duration::from_secs(5);

pub(crate) fn generation_of(master: u64) -> u64 {
    master / IDS_PER_GENERATION
}

/// Returns the Raft id for a recovered master. As in the cluster epoch, the time orders two recoveries that do not know
/// of each other.
pub(crate) fn first_id_after(generation: u64, unix_seconds: u64) -> u64 {
    unix_seconds.max(generation + 1) * IDS_PER_GENERATION + 1
}

/// Returns the masters at `addresses` that respond within `limit` and have the metadata of `cluster`.
pub(crate) async fn running_masters(
    client: &Client,
    addresses: &[String],
    cluster: &str,
    limit: Duration,
) -> Vec<Introduction> {
    let probes = addresses.iter().map(|address| timeout(limit, client.identify_master(address)));
    // Most of the addresses are unused.
    let found = join_all(probes).await.into_iter().flatten().flatten();
    found.filter(|master| ClusterId::from_wire(&master.cluster).is_ok_and(|id| id.to_string() == cluster)).collect()
}

/// Returns whether a master of a later generation than `master` is on a disk of this host, or responds on any host.
pub(crate) async fn is_superseded(state: &ServerState, master: u64) -> bool {
    let Some(cluster) = state.record.borrow().cluster.clone() else { return false };
    let reads = state.disks.values().map(|disk| timeout(PROBE_TIMEOUT, Identity::read(disk)));
    let addresses = state.host.master_addresses();
    let (stored, running) =
        join(join_all(reads), running_masters(&state.client, &addresses, &cluster, PROBE_TIMEOUT)).await;
    // The node's supervisor reports an unusable disk.
    let stored = stored.into_iter().flatten().flatten().flatten();
    let stored = stored.filter(|stored| stored.cluster.as_ref() == Some(&cluster)).map(|stored| stored.master);
    stored.chain(running.iter().map(|other| other.master)).any(|other| generation_of(other) > generation_of(master))
}

/// Returns once the running master of `disk` is superseded, which happens when a partition ends after a recovery.
pub(crate) async fn wait_until_superseded(state: &ServerState, disk: &Disk) -> ServerFailure {
    loop {
        sleep(PROBE_INTERVAL).await;
        // The master judges the errors of its disk.
        if let Ok(Some(identity)) = Identity::read(disk).await
            && is_superseded(state, identity.master).await
        {
            return ServerFailure::Daemon("the masters were recovered without it".to_owned());
        }
    }
}

#[test]
fn recovery_starts_a_later_generation_with_any_clock() {
    let first = first_id_after(generation_of(3), 1_800_000_000);
    assert_eq!(generation_of(first + 2), 1_800_000_000);
    assert_eq!(generation_of(first_id_after(generation_of(first), 0)), 1_800_000_001);
}
