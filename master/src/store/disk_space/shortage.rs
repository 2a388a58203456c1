use bytesize::ByteSize;
use cairn_proto::wire::DiskRoom;

use super::super::{MemberRole, MemberState, MemberStatus};

/// Divisor of the floor for the extra free space needed to accept growth again. The margin prevents flapping.
const HYSTERESIS_DIVISOR: u64 = 8;

/// The local inputs to the shortage decision.
#[derive(Debug, Clone, Copy)]
pub(super) struct ShortageContext {
    /// This master's Raft id.
    pub(super) me: u64,
    /// Whether this master has been leader long enough for every live member to have responded.
    pub(super) settled: bool,
    /// Whether growth is currently refused.
    pub(super) refusing: bool,
}

/// Returns the reason to refuse commands that grow the state: this master's disk is full, or no quorum remains without
/// the full masters. A master that has not reported its disk counts as having space.
pub(super) fn shortage(from: ShortageContext, members: &[MemberStatus]) -> Option<String> {
    let full = |member: &&MemberStatus| member.room.as_ref().is_some_and(|room| is_full(room, from.refusing));
    let voters: Vec<&MemberStatus> = members.iter().filter(|member| member.role == MemberRole::Voter).collect();
    let all_full: Vec<&MemberStatus> = voters.iter().copied().filter(full).collect();
    let takes = |member: &&&MemberStatus| !full(member) && (member.state != MemberState::Unreachable || !from.settled);
    let has_majority = voters.iter().filter(takes).count() * 2 > voters.len();
    let concerned = all_full.iter().any(|member| member.member.id == from.me) || !has_majority;
    (concerned && !all_full.is_empty()).then(|| all_full.into_iter().map(describe).collect::<Vec<_>>().join("; "))
}

/// Returns the space that the master `me` lacks up to its warning threshold. While growth is refused, returns what it
/// lacks up to its floor, or else what the full voter with the most space lacks.
pub(crate) fn missing_bytes(me: u64, refusing: bool, members: &[MemberStatus]) -> u64 {
    let missing = |member: &MemberStatus| {
        // Giving up the history frees no inodes.
        let room = member.room.as_ref().filter(|room| !room.lacks_inodes)?;
        let wanted = if refusing { required_bytes(room, true) } else { room.warning_bytes };
        wanted.checked_sub(room.free_bytes).filter(|bytes| *bytes > 0)
    };
    let own = members.iter().find(|status| status.member.id == me).and_then(missing);
    let others = members.iter().filter(|status| refusing && status.role == MemberRole::Voter);
    own.or_else(|| others.filter_map(missing).min()).unwrap_or(0)
}

fn required_bytes(room: &DiskRoom, refusing: bool) -> u64 {
    room.floor_bytes.saturating_add(if refusing { room.floor_bytes / HYSTERESIS_DIVISOR } else { 0 })
}

fn is_full(room: &DiskRoom, refusing: bool) -> bool {
    room.free_bytes < required_bytes(room, refusing)
}

fn describe(full: &MemberStatus) -> String {
    let room = full.room.clone().unwrap_or_default();
    if room.lacks_inodes {
        return format!("{} has too few free inodes on {}", full.member.name, room.dir);
    }
    let size = |bytes: u64| ByteSize::b(bytes).display().iec();
    let relation = if room.free_bytes < room.floor_bytes { "below" } else { "just above" };
    let (free, floor) = (size(room.free_bytes), size(room.floor_bytes));
    format!("{} has {free} free on {}, {relation} the minimum of {floor}", full.member.name, room.dir)
}

#[cfg(test)]
mod tests {
    use cairn_proto::ids::MasterId;
    use cairn_proto::wire::DiskRoom;

    use super::super::super::{Member, MemberRole, MemberState, MemberStatus};
    use super::{ShortageContext, missing_bytes, shortage};

    const CONTEXT: ShortageContext = ShortageContext { me: 1, settled: true, refusing: false };

    /// Returns an active voter with the given free space and a floor of 64 MiB.
    fn master(id: u64, free_mib: u64) -> MemberStatus {
        let floor_bytes = 64 << 20;
        let room = DiskRoom {
            dir: format!("/data/{id}"),
            free_bytes: free_mib << 20,
            floor_bytes,
            warning_bytes: 2 * floor_bytes,
            ..DiskRoom::default()
        };
        MemberStatus {
            member: Member { id, name: format!("master-{id}"), address: format!("a:{id}") },
            state: MemberState::Active,
            role: MemberRole::Voter,
            disk: MasterId::from_bytes([0; 16]),
            raft_leader: id == 1,
            elected: id == 1,
            applied_index: None,
            room: Some(room),
            program: String::new(),
            lapsed: false,
        }
    }

    fn unreachable(member: MemberStatus) -> MemberStatus {
        MemberStatus { state: MemberState::Unreachable, ..member }
    }

    #[test]
    fn full_local_disk_causes_shortage() {
        assert_eq!(shortage(CONTEXT, &[master(1, 64), master(2, 64), master(3, 64)]), None);
        let why = shortage(CONTEXT, &[master(1, 12), master(2, 99), master(3, 99)]).unwrap();
        assert_eq!(why, "master-1 has 12.0 MiB free on /data/1, below the minimum of 64.0 MiB");
        assert!(shortage(CONTEXT, &[master(1, 12)]).is_some());
    }

    #[test]
    fn full_followers_cause_shortage_only_as_majority() {
        assert_eq!(shortage(CONTEXT, &[master(1, 99), master(2, 0), master(3, 99)]), None);
        let why = shortage(CONTEXT, &[master(1, 99), master(2, 0), master(3, 1)]).unwrap();
        assert!(why.contains("master-2") && why.contains("master-3") && !why.contains("master-1"), "{why}");
    }

    #[test]
    fn full_follower_causes_shortage_if_needed_for_quorum() {
        let needed = [master(1, 99), master(2, 0), unreachable(master(3, 99))];
        assert!(shortage(CONTEXT, &needed).unwrap().contains("master-2"));
        // A new leader has no responses yet.
        assert_eq!(shortage(ShortageContext { settled: false, ..CONTEXT }, &needed), None);
        assert_eq!(shortage(CONTEXT, &[master(1, 99), unreachable(master(2, 99)), unreachable(master(3, 99))]), None);
    }

    #[test]
    fn learners_and_members_without_disk_report_cause_no_shortage() {
        let learner = |id| MemberStatus { role: MemberRole::Learner, ..master(id, 0) };
        assert_eq!(shortage(CONTEXT, &[master(1, 99), learner(2), learner(3)]), None);
        let older = |id| MemberStatus { room: None, ..master(id, 0) };
        assert_eq!(shortage(CONTEXT, &[master(1, 99), older(2), older(3)]), None);
    }

    #[test]
    fn missing_space_is_what_ends_the_refusal_or_the_warning() {
        for (refusing, own_mib, expected_mib) in [(false, 128, 0), (false, 85, 43), (true, 50, 22), (true, 85, 12)] {
            let members = [master(1, own_mib), master(2, 60), master(3, 10)];
            assert_eq!(missing_bytes(1, refusing, &members), expected_mib << 20);
        }
    }

    #[test]
    fn shortage_ends_with_hysteresis() {
        let refusing = ShortageContext { refusing: true, ..CONTEXT };
        assert!(shortage(refusing, &[master(1, 70)]).unwrap().contains("just above"));
        assert_eq!(shortage(refusing, &[master(1, 72)]), None);
        assert_eq!(shortage(CONTEXT, &[master(1, 70)]), None);
    }
}
