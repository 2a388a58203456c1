use std::sync::Arc;
use std::time::Duration;

use cairn_proto::wire::MemberStanding;

use crate::store::raft::Peers;
use crate::store::{Group, Introduction};

/// How often a master without a vote asks the others whether it was removed.
const ASK_INTERVAL: Duration = Duration::from_secs(1);

/// Returns why this master belongs to the group no more, once a member says so.
///
/// One that was removed does not ask for votes and hears from nobody. It may have the entry that removes it, but only others
/// know whether that was committed; or, if it was still catching up, an earlier one that names it.
pub(super) async fn removed(own: Introduction, group: Group, peers: Arc<Peers>) -> String {
    loop {
        for address in group.members_if_voteless() {
            let answer = peers.introduce(&address, &own).await;
            if let Ok(answer) = answer
                && answer.standing == MemberStanding::Removed
            {
                let (id, who) = (own.member.id, answer.introduction.member.name);
                return format!("master {id} was removed from the group, says {who}; empty its folder to use it again");
            }
        }
        tokio::time::sleep(ASK_INTERVAL).await;
    }
}
