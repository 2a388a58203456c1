//! Online membership changes. They run one at a time; new members start as learners, and voters change by joint
//! consensus.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use openraft::async_runtime::watch::WatchReceiver;
use openraft::errors::{ClientWriteError, RaftError};
use openraft::raft::Precondition;
use openraft::{ChangeMembers, Instant, RaftMetrics, ServerState};
use tokio::task::JoinHandle;
use tokio::time::{timeout, timeout_at};

use super::super::MemberState;
use super::super::introduction::Introduction;
use super::catch_up::CAUGHT_UP_LAG_ENTRIES;
use super::group::Group;
use super::stored_group::StoredGroup;
use super::{Peer, StoredMembership, Types};

/// A learner is promoted only if it responded within this time, which slow links extend.
const PROMOTION_ACTIVE_WINDOW: Duration = Duration::from_secs(1);
/// Pause between checks while the group has a learner or a joint membership.
const RECONCILE_PAUSE: Duration = Duration::from_millis(100);
/// Timeout after which a membership change is reported as unfinished, on a fast network.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(5);

/// Error from a membership change.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ChangeError {
    /// This master is not the Raft leader.
    #[error("this master is not the Raft leader")]
    NotLeading {
        /// Address of the Raft leader, if known.
        leader: Option<String>,
    },
    /// The change is not allowed.
    #[error("{why}")]
    Refused {
        /// The reason and the next step.
        why: String,
    },
    /// The change may still complete. Retry to learn the outcome.
    #[error("the membership change has not finished: {why}")]
    Unfinished {
        /// The cause.
        why: String,
    },
}

type MembershipChange = ChangeMembers<u64, Peer>;

impl Group {
    /// Returns the Raft leader's address, if the leader is known and is another master.
    pub(crate) fn leader_address(&self) -> Option<String> {
        let leader = (*self.leader().borrow()).filter(|leader| *leader != self.me)?;
        self.membership().get_node(&leader).map(|peer| peer.address.clone())
    }

    /// Returns another voter's address while a write to this master's log hangs.
    pub(crate) fn referral(&self) -> Option<String> {
        let membership = self.log_write.is_overdue(std::time::Instant::now()).then(|| self.membership())?;
        let other = membership.voter_ids().find(|id| *id != self.me)?;
        membership.get_node(&other).map(|peer| peer.address.clone())
    }

    /// Adds a master as a learner, to be promoted once it has caught up. For an existing member, updates its name and
    /// address instead. `highest` is the highest Raft id ever used.
    pub(crate) async fn add(&self, newcomer: &Introduction, highest: u64) -> Result<(), ChangeError> {
        let _one_at_a_time = self.change_lock.lock().await;
        self.require_raft_leader()?;
        let (id, membership) = (newcomer.member.id, self.membership());
        let (name, address) = (newcomer.member.name.clone(), newcomer.member.address.clone());
        let peer = Peer { name, address, disk: newcomer.disk };
        if let Some(known) = membership.get_node(&id).filter(|known| known.disk == newcomer.disk) {
            if *known != peer {
                self.peers.record_new_address(id, &peer.address);
                self.change(ChangeMembers::SetNodes(BTreeMap::from([(id, peer)])), true, &membership).await?;
            }
            return Ok(());
        }
        let members = membership.nodes().map(|(id, peer)| (*id, peer)).collect();
        check_new_member(&members, highest, newcomer)?;
        self.change(ChangeMembers::AddNodes(BTreeMap::from([(id, peer)])), true, &membership).await
    }

    /// Removes a master permanently. Refuses if the remaining voters that responded within `active_window` are not a
    /// quorum.
    pub(crate) async fn remove(&self, id: u64, highest: u64, active_window: Duration) -> Result<(), ChangeError> {
        let _one_at_a_time = self.change_lock.lock().await;
        self.require_raft_leader()?;
        let membership = self.membership();
        if membership.get_node(&id).is_none() {
            let unknown =
                || ChangeError::Refused { why: format!("there is no master {id}; `cairn master list` shows the ids") };
            return if id <= highest { Ok(()) } else { Err(unknown()) };
        }
        let voters: BTreeSet<u64> = membership.voter_ids().collect();
        self.check_remaining_quorum(&voters, id, active_window).await?;
        let gone = BTreeSet::from([id]);
        let change =
            if voters.contains(&id) { ChangeMembers::RemoveVoters(gone) } else { ChangeMembers::RemoveNodes(gone) };
        self.change(change, false, &membership).await
    }

    /// Fails unless a quorum of the voters other than `id` responds. Waits up to `active_window`, because a new leader
    /// has no responses yet.
    async fn check_remaining_quorum(
        &self,
        voters: &BTreeSet<u64>,
        id: u64,
        active_window: Duration,
    ) -> Result<(), ChangeError> {
        check_removal(voters, id, voters)?;
        let enough = |active_members: &BTreeSet<u64>| check_removal(voters, id, active_members).is_ok();
        check_removal(voters, id, &self.wait_for_active_members(active_window, enough).await)
    }

    /// Returns true if master `id` responds to this leader and has caught up, waiting up to `active_window`.
    pub(crate) async fn is_reachable(&self, id: u64, active_window: Duration) -> bool {
        self.wait_for_active_members(active_window, |active_members| active_members.contains(&id)).await.contains(&id)
    }

    /// Returns the responding masters once they satisfy `enough`, or after `active_window`.
    async fn wait_for_active_members(
        &self,
        active_window: Duration,
        enough: impl Fn(&BTreeSet<u64>) -> bool,
    ) -> BTreeSet<u64> {
        let deadline = tokio::time::Instant::now() + self.peers.extend_timeout(active_window);
        let mut metrics = self.raft.metrics();
        loop {
            let active_members = self.active_members(active_window);
            if enough(&active_members) || !matches!(timeout_at(deadline, metrics.changed()).await, Ok(Ok(()))) {
                return active_members;
            }
        }
    }

    /// Returns the masters that responded within `active_window`, and can acknowledge changes.
    fn active_members(&self, active_window: Duration) -> BTreeSet<u64> {
        let members = self.members(active_window);
        let active = members.iter().filter(|status| status.state == MemberState::Active);
        active.map(|status| status.member.id).filter(|id| self.lag_of(*id).is_none()).collect()
    }

    /// Spawns a task that promotes caught-up learners and completes interrupted joint consensus changes, until Raft
    /// stops.
    pub(crate) fn spawn_membership_reconciler(&self) -> JoinHandle<()> {
        let group = self.clone();
        cairn_proto::spawn(async move {
            let (mut metrics, leads) = (group.raft.server_metrics(), group.leads());
            loop {
                let is_settled = {
                    let metrics = metrics.borrow_and_update();
                    let membership = metrics.membership_config.membership();
                    membership.get_joint_config().len() <= 1 && membership.non_write_voter_ids().next().is_none()
                };
                if let Err(error) = group.reconcile_once().await {
                    tracing::warn!(%error, "cannot complete the membership change; retrying");
                }
                tokio::time::sleep(RECONCILE_PAUSE).await;
                if leads.has_changed().is_err() || (is_settled && metrics.changed().await.is_err()) {
                    return;
                }
            }
        })
    }

    async fn reconcile_once(&self) -> Result<(), ChangeError> {
        let Some(change) = self.pending_change() else { return Ok(()) };
        let _one_at_a_time = self.change_lock.lock().await;
        // Check again, because the previous lock holder may have completed the change.
        let Some(promoted) = self.pending_change().filter(|promoted| *promoted == change) else { return Ok(()) };
        tracing::info!(?promoted, "completing a membership change");
        let membership = self.membership();
        // Pass `retain = false`: a voter that a joint membership drops was removed, and must not become a learner.
        self.change(ChangeMembers::AddVoterIds(promoted), false, &membership).await
    }

    /// Returns the learners to promote, or an empty set if a joint membership must be completed. Returns `None` if
    /// there is nothing to do or the last change is uncommitted.
    fn pending_change(&self) -> Option<BTreeSet<u64>> {
        let metrics = self.raft.metrics().borrow_watched().clone();
        let server = self.raft.server_metrics().borrow_watched().clone();
        let membership = server.membership_config;
        if metrics.state != ServerState::Leader || membership.log_id() != server.committed_membership_config.log_id() {
            return None;
        }
        if membership.membership().get_joint_config().len() > 1 {
            return Some(BTreeSet::new());
        }
        let last = metrics.last_log_index.unwrap_or(0);
        let matched = metrics.replication.unwrap_or_default();
        let learners = membership.membership().non_write_voter_ids();
        let received = metrics.heartbeat.unwrap_or_default();
        let active_window = self.peers.extend_timeout(PROMOTION_ACTIVE_WINDOW);
        let caught_up = |id: &u64| {
            let matched = matched.get(id).and_then(|log_id| log_id.as_ref()).map(|log_id| log_id.index);
            let near = matched.is_some_and(|matched| last.saturating_sub(matched) <= CAUGHT_UP_LAG_ENTRIES);
            let lives = received.get(id).and_then(Option::as_ref).is_some_and(|at| at.elapsed() < active_window);
            near && lives
        };
        let ready: BTreeSet<u64> = learners.filter(caught_up).collect();
        (!ready.is_empty()).then_some(ready)
    }

    fn require_raft_leader(&self) -> Result<(), ChangeError> {
        let leads = *self.leads().borrow();
        if leads { Ok(()) } else { Err(ChangeError::NotLeading { leader: self.leader_address() }) }
    }

    /// Returns the ids of the voters.
    pub(crate) fn voter_ids(&self) -> Vec<u64> {
        self.raft.server_metrics().borrow_watched().membership_config.voter_ids().collect()
    }

    /// Returns the last membership in the log and its index, or `None` if Raft has stopped. The metrics may lag.
    pub(crate) async fn latest_membership(&self) -> Option<(StoredGroup, u64)> {
        let latest = self.raft.with_raft_state(|state| state.membership_state.effective().clone()).await.ok()?;
        Some((StoredGroup::of(latest.membership()), latest.log_id().map_or(0, |log_id| log_id.index)))
    }

    /// Returns the addresses of all other masters, from both the configuration and the membership.
    pub(crate) fn others(&self) -> Vec<String> {
        let membership = self.membership();
        let logged = membership.nodes().map(|(id, peer)| (*id, peer.address.clone()));
        let mut others: BTreeMap<u64, String> = logged.chain(self.peers.configured()).collect();
        others.remove(&self.me);
        others.into_values().collect()
    }

    /// Returns the effective membership, which may be uncommitted.
    pub(super) fn membership(&self) -> StoredMembership {
        (*self.raft.server_metrics().borrow_watched().membership_config).clone()
    }

    /// Commits one membership change, provided that the membership is still `seen`.
    pub(super) async fn change(
        &self,
        change: MembershipChange,
        retain: bool,
        seen: &StoredMembership,
    ) -> Result<(), ChangeError> {
        let unchanged: Precondition<Types> =
            Precondition::LastMembershipLogId { last_membership_log_id: *seen.log_id() };
        let request = async {
            self.wait_for_first_commit().await;
            self.raft.change_membership_if(change, retain, [unchanged]).await
        };
        match timeout(self.peers.extend_timeout(CHANGE_TIMEOUT), request).await {
            Ok(Ok(_)) => Ok(()),
            Ok(Err(RaftError::APIError(ClientWriteError::ForwardToLeader(_)))) => {
                Err(ChangeError::NotLeading { leader: self.leader_address() })
            }
            Ok(Err(error)) => Err(ChangeError::Unfinished { why: error.to_string() }),
            Err(_) => {
                Err(ChangeError::Unfinished { why: "a majority of the masters did not respond in time".to_owned() })
            }
        }
    }

    /// Waits until this leader has committed an entry of its own term, before which Raft refuses a membership change.
    /// Also returns if this master is not the leader, or Raft has stopped.
    async fn wait_for_first_commit(&self) {
        let leading = self.raft.with_raft_state(|state| {
            (state.server_state == ServerState::Leader).then(|| state.vote_ref().leader_id.term)
        });
        let Ok(Some(term)) = leading.await else { return };
        let is_settled = |metrics: &RaftMetrics<Types>| {
            metrics.current_term > term || metrics.cluster_committed.is_some_and(|last| last.leader_id.term == term)
        };
        if let Err(error) = self.raft.wait(None).metrics(is_settled, "the leader's first commit").await {
            tracing::debug!(%error, "Raft stopped before a membership change");
        }
    }
}

fn check_new_member(members: &BTreeMap<u64, &Peer>, highest: u64, newcomer: &Introduction) -> Result<(), ChangeError> {
    let refuse = |why: String| Err(ChangeError::Refused { why });
    let (id, address) = (newcomer.member.id, &newcomer.member.address);
    let next = highest + 1;
    if members.contains_key(&id) {
        return refuse(format!("master {id} already exists: give the new master id {next}"));
    }
    if id <= highest {
        return refuse(format!("id {id} was used before and cannot be reused: give the new master id {next}"));
    }
    if newcomer.grouped || newcomer.cluster.is_some() {
        return refuse(format!(
            "the master at {address} has already belonged to a group: start it with an empty directory"
        ));
    }
    if !newcomer.founders.is_empty() {
        return refuse(format!(
            "the master at {address} is configured to bootstrap a group: set `join` instead of `members`"
        ));
    }
    let taken = |peer: &&Peer| peer.address == *address || peer.disk == newcomer.disk;
    match members.iter().find(|(_, peer)| taken(peer)) {
        Some((other, _)) => refuse(format!(
            "master {other} already has the address or disk of the master at {address}: remove master {other} first"
        )),
        None => Ok(()),
    }
}

fn check_removal(voters: &BTreeSet<u64>, id: u64, reachable: &BTreeSet<u64>) -> Result<(), ChangeError> {
    let refuse = |why: String| Err(ChangeError::Refused { why });
    let left: BTreeSet<u64> = voters.iter().copied().filter(|voter| *voter != id).collect();
    if left.is_empty() {
        return refuse(format!("master {id} is the only voter: add another master first"));
    }
    let responding = left.intersection(reachable).count();
    if responding <= left.len() / 2 {
        let (needed, left) = (left.len() / 2 + 1, left.len());
        return refuse(format!(
            "cannot remove master {id}: a quorum needs {needed} of the remaining voters, but only {responding} of \
             {left} responded and have caught up; start or replace the others first"
        ));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, BTreeSet};

    use cairn_proto::ids::{ClusterId, MasterId};

    use super::super::super::Member;
    use super::{Introduction, Peer, check_new_member, check_removal};

    fn newcomer(id: u64, address: &str) -> Introduction {
        Introduction {
            encryption: cairn_proto::wire::Encryption::None,
            member: Member { id, name: "new".to_owned(), address: address.to_owned() },
            disk: MasterId::generate(),
            cluster: None,
            founders: Vec::new(),
            grouped: false,
        }
    }

    #[test]
    fn new_member_needs_empty_disk_and_unused_id_and_address() {
        let peer = Peer { address: "a:1".to_owned(), ..Peer::default() };
        let members = BTreeMap::from([(1, &peer)]);
        let check = |newcomer: &Introduction| check_new_member(&members, 3, newcomer);
        assert_eq!(check(&newcomer(4, "a:4")), Ok(()));
        let used = check(&newcomer(2, "a:2")).unwrap_err();
        assert!(used.to_string().contains("id 4"), "{used}");
        check(&newcomer(1, "a:2")).unwrap_err();
        check(&newcomer(4, "a:1")).unwrap_err();
        check(&Introduction { grouped: true, ..newcomer(4, "a:4") }).unwrap_err();
        check(&Introduction { cluster: Some(ClusterId::generate()), ..newcomer(4, "a:4") }).unwrap_err();
        check(&Introduction { founders: vec![4], ..newcomer(4, "a:4") }).unwrap_err();
        check(&Introduction { disk: peer.disk, ..newcomer(4, "a:4") }).unwrap_err();
    }

    #[test]
    fn removal_that_would_lose_quorum_is_refused() {
        let voters = BTreeSet::from([1, 2, 3]);
        assert_eq!(check_removal(&voters, 3, &BTreeSet::from([1, 2])), Ok(()));
        check_removal(&voters, 2, &BTreeSet::from([1, 2])).unwrap_err();
        check_removal(&BTreeSet::from([1]), 1, &BTreeSet::from([1])).unwrap_err();
        assert_eq!(check_removal(&BTreeSet::from([1, 2]), 2, &BTreeSet::from([1])), Ok(()));
    }
}
