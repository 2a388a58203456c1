use std::sync::Arc;
use std::time::Duration;

use cairn_proto::wire::MemberStanding;

use crate::store::raft::Peers;
use crate::store::{Group, Introduction};

/// Interval at which a non-voter checks whether it was removed.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Waits until a member reports that this master was removed, and returns the error message.
///
/// A non-voter must poll, because it sends no vote requests and receives nothing after its removal. Its own log cannot
/// show whether the removal was committed, and a learner's log may not contain the removal at all.
pub(super) async fn wait_for_removal(own: Introduction, group: Group, peers: Arc<Peers>) -> String {
    loop {
        for address in group.peers_if_non_voter() {
            let response = peers.introduce(&address, &own).await;
            if let Ok(response) = response
                && response.standing == MemberStanding::Removed
            {
                let (id, who) = (own.member.id, response.introduction.member.name);
                return format!(
                    "master {id} was removed from the group, according to {who}; empty its directory to reuse it"
                );
            }
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
