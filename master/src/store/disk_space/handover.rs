use std::sync::Weak;
use std::time::Duration;

use cairn_proto::wire::DiskRoom;
use tokio::time::{MissedTickBehavior, interval};

use super::super::{MemberRole, MemberState, MemberStatus, ReplicatedStore};

/// Interval between checks for a master with more free space.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Transfers leadership to a master with more free space when this master's disk is nearly full, before requests must
/// be refused. Runs until the store is dropped.
pub(crate) async fn hand_over_on_low_space(store: Weak<ReplicatedStore>) {
    let mut ticks = interval(CHECK_INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        ticks.tick().await;
        let Some(store) = store.upgrade() else { return };
        let Some(successor) = successor(&store.members_status()) else { continue };
        match store.transfer_to(successor).await {
            Ok(()) => tracing::info!(successor, "transferred leadership because this master's disk is nearly full"),
            Err(error) => {
                tracing::debug!(%error, successor, "cannot transfer leadership to a master with more free space");
            }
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
    let free = |member: &MemberStatus| member.room.as_ref().filter(|room| has_space(room)).map(|room| room.free_bytes);
    let candidates: Vec<(u64, u64)> =
        voters.clone().filter(answers).filter_map(|member| Some((free(member)?, member.member.id))).collect();
    let most = candidates.len() * 2 > voters.count();
    candidates.into_iter().max().filter(|_| most).map(|(_, id)| id)
}

/// Returns true if free space is well above the warning threshold. The margin prevents handovers between disks that
/// fill at the same rate.
fn has_space(room: &DiskRoom) -> bool {
    room.free_bytes >= room.warning_bytes.saturating_add(room.floor_bytes)
}

#[cfg(test)]
mod tests {
    use super::super::shortage::tests::master;
    use super::{MemberState, MemberStatus, successor};

    #[test]
    fn handover_requires_low_space_and_majority_with_space() {
        assert_eq!(successor(&[master(1, 128), master(2, 500), master(3, 500)]), None);
        assert_eq!(successor(&[master(1, 127), master(2, 500), master(3, 501)]), Some(3));
        assert_eq!(successor(&[master(1, 127), master(2, 500), master(3, 191)]), None);
        let unreachable = MemberStatus { state: MemberState::Unreachable, ..master(3, 500) };
        assert_eq!(successor(&[master(1, 127), master(2, 500), unreachable]), None);
        assert_eq!(successor(&[master(1, 0)]), None);
    }
}
