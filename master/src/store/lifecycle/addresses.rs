//! Finds members whose addresses have changed, and distinguishes a moved directory from a copied one.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use cairn_proto::Backoff;
use futures_util::future::join_all;

use crate::store::raft::{Peers, StoredGroup};
use crate::store::{Group, Introduction};

/// Bounds of the pause between two searches.
const FIRST_SEARCH_PAUSE: Duration = Duration::from_millis(500);
const MAX_SEARCH_PAUSE: Duration = Duration::from_secs(5);

/// Returns the address of a running master with this master's directory id, if this master is not at its recorded
/// address. It must be called before Raft starts, because two processes with one id could vote twice in a term.
pub(super) async fn find_original(
    own: &Introduction,
    stored: &StoredGroup,
    join: &[String],
    peers: &Peers,
) -> Option<String> {
    let recorded = stored.members.get(&own.member.id).filter(|peer| peer.address != own.member.address)?;
    let found = introduce_to_all(own, join.iter().chain([&recorded.address]).collect(), peers).await;
    found.into_iter().find(|other| other.disk == own.disk).map(|original| original.member.address)
}

/// Searches the `join` addresses for the members whenever calls fail. Recording a new address in the log needs a quorum,
/// which may not exist at the old addresses.
pub(super) async fn follow_moved_members(own: Introduction, join: Vec<String>, group: Group, peers: Arc<Peers>) {
    if join.is_empty() {
        return;
    }
    let mut backoff = Backoff::new(FIRST_SEARCH_PAUSE, MAX_SEARCH_PAUSE);
    loop {
        peers.wait_for_failure().await;
        let members = group.members(Duration::ZERO);
        let recorded = members.iter().map(|status| &status.member.address);
        let found = introduce_to_all(&own, join.iter().chain(recorded).collect(), &peers).await;
        for status in members.iter().filter(|status| status.member.id != own.member.id) {
            let instances = found.iter().filter(|other| other.disk == status.disk);
            let addresses: BTreeSet<&str> = instances.map(|other| other.member.address.as_str()).collect();
            if let Some(address) = new_address(&status.member.address, &addresses) {
                peers.record_new_address(status.member.id, address);
            } else if addresses.contains(status.member.address.as_str()) {
                peers.confirm_address(status.member.id, &status.member.address);
            }
            if addresses.len() > 1 {
                tracing::error!(
                    master = status.member.id,
                    ?addresses,
                    "a master's directory was copied; stop the copy"
                );
            }
        }
        tokio::time::sleep(backoff.next_delay()).await;
    }
}

/// Returns the address to which a member has moved, given those at which its directory is `running`.
fn new_address<'a>(recorded: &str, running: &BTreeSet<&'a str>) -> Option<&'a str> {
    running.first().copied().filter(|address| running.len() == 1 && *address != recorded)
}

/// Returns the introductions of the other masters that respond. Most of the `addresses` may be unused.
async fn introduce_to_all(own: &Introduction, mut addresses: BTreeSet<&String>, peers: &Peers) -> Vec<Introduction> {
    addresses.remove(&own.member.address);
    let responses = join_all(addresses.iter().map(|address| peers.introduce(address, own))).await;
    responses.into_iter().flatten().map(|response| response.introduction).collect()
}

#[test]
fn member_is_followed_only_if_it_runs_at_one_other_address() {
    assert_eq!(new_address("old:1", &["new:1"].into()), Some("new:1"));
    for running in [&[][..], &["old:1"], &["new:1", "old:1"], &["new:1", "other:1"]] {
        assert_eq!(new_address("old:1", &running.iter().copied().collect()), None, "{running:?}");
    }
}
