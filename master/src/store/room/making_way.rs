use std::sync::Weak;
use std::time::Duration;

use cairn_proto::wire::DiskRoom;
use tokio::time::{MissedTickBehavior, interval};

use super::super::{MemberRole, MemberState, MemberStatus, ReplicatedStore};

/// Interval between checks for a master with more free space.
const LOOK_EVERY: Duration = Duration::from_secs(1);

/// Transfers leadership to a master with more free space when this master's disk is nearly full, before requests must
/// be refused. Runs until the store is dropped.
pub(crate) async fn make_way(store: Weak<ReplicatedStore>) {
    let mut looks = interval(LOOK_EVERY);
    looks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        looks.tick().await;
        let Some(store) = store.upgrade() else { return };
        let Some(successor) = successor(&store.members_status()) else { continue };
        match store.transfer_to(successor).await {
            Ok(()) => tracing::info!(successor, "transferred leadership because this master's disk is nearly full"),
            Err(error) => tracing::debug!(%error, successor, "cannot transfer leadership to a master with more free space"),
        }
    }
}

/// Returns the voter with the most free space, if the elected master's disk is nearly full and a majority has enough
/// space.
fn successor(members: &[MemberStatus]) -> Option<u64> {
    let elected = members.iter().find(|member| member.elected && member.raft_leader)?;
    let room = elected.room.as_ref()?;
    if room.free_bytes >= room.warning_bytes {
        return None;
    }
    let voters = members.iter().filter(|member| member.role == MemberRole::Voter);
    let answers = |member: &&MemberStatus| member.state == MemberState::Active;
    let free = |member: &MemberStatus| member.room.as_ref().filter(|room| has_room(room)).map(|room| room.free_bytes);
    let roomy: Vec<(u64, u64)> =
        voters.clone().filter(answers).filter_map(|member| Some((free(member)?, member.member.id))).collect();
    let most = roomy.len() * 2 > voters.count();
    roomy.into_iter().max().filter(|_| most).map(|(_, id)| id)
}

/// Returns true if free space is well above the warning threshold. The margin prevents handovers between disks that
/// fill at the same rate.
fn has_room(room: &DiskRoom) -> bool {
    room.free_bytes >= room.warning_bytes.saturating_add(room.floor_bytes)
}

#[cfg(test)]
mod tests {
    use super::super::shortage::tests::master;
    use super::{MemberState, MemberStatus, successor};

    #[test]
    fn only_a_nearly_full_master_makes_way_and_only_for_one_with_room_among_most() {
        assert_eq!(successor(&[master(1, 128), master(2, 500), master(3, 500)]), None);
        assert_eq!(successor(&[master(1, 127), master(2, 500), master(3, 501)]), Some(3));
        assert_eq!(successor(&[master(1, 127), master(2, 500), master(3, 191)]), None);
        let silent = MemberStatus { state: MemberState::Unreachable, ..master(3, 500) };
        assert_eq!(successor(&[master(1, 127), master(2, 500), silent]), None);
        assert_eq!(successor(&[master(1, 0)]), None);
    }
}
