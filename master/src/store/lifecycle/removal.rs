use std::sync::Arc;
use std::time::Duration;

use cairn_proto::wire::MemberStanding;

use crate::store::raft::Peers;
use crate::store::{Group, Introduction};

/// Interval at which a non-voter checks whether it was removed.
const ASK_INTERVAL: Duration = Duration::from_secs(1);

/// Waits until a member reports that this master was removed, and returns the error message.
///
/// A non-voter must poll, because it sends no vote requests and receives nothing after its removal. Its own log cannot
/// show whether the removal was committed, and a learner's log may not contain the removal at all.
pub(super) async fn removed(own: Introduction, group: Group, peers: Arc<Peers>) -> String {
    loop {
        for address in group.members_if_voteless() {
            let answer = peers.introduce(&address, &own).await;
            if let Ok(answer) = answer
                && answer.standing == MemberStanding::Removed
            {
                let (id, who) = (own.member.id, answer.introduction.member.name);
                return format!("master {id} was removed from the group, according to {who}; empty its directory to reuse it");
            }
        }
        tokio::time::sleep(ASK_INTERVAL).await;
    }
}
