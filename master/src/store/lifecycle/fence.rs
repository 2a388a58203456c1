//! The fence: compares this master with every other that it can find, before it takes part in Raft and then
//! periodically. It stops a master that was removed, excluded by a recovery, or reverted to an older copy.

mod connections;
#[cfg(test)]
mod tests;
mod verdict;

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use cairn_proto::transport::CALL_TIMEOUT;
use cairn_proto::wire::MemberStanding;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use crate::store::history::{History, is_outdated};
use crate::store::introduction::PeerResponse;
use crate::store::raft::Peers;
use crate::store::state::state_store::StateStore;
use crate::store::{Group, Introduction, Rival};
use connections::Connections;
use verdict::{Exclusion, OwnFacts};

/// Time for the other masters to respond on a fast network. A host that is down delays this master's first vote by this
/// much.
const ROUND_TIMEOUT: Duration = Duration::from_secs(2);
/// Interval between rounds that nothing has asked for.
const ROUND_INTERVAL: Duration = Duration::from_secs(5);
/// The same for a master that does not vote, and so sends no request that could be refused after its removal. It also
/// applies beside a rival, which must not block an acceptance once it has stopped.
const SHORT_INTERVAL: Duration = Duration::from_secs(1);
/// Minimum pause between rounds.
const MIN_PAUSE: Duration = Duration::from_millis(100);

/// The task that compares this master with the others.
pub(super) struct Fence {
    pub(super) own: Introduction,
    pub(super) join: Vec<String>,
    pub(super) group: Group,
    pub(super) peers: Arc<Peers>,
    pub(super) state: Arc<StateStore>,
    /// Whether Raft was started without elections, because this master is a quorum by itself.
    pub(super) holds_elections: bool,
}

/// The finding that stops a master permanently.
pub(super) struct Expulsion {
    pub(super) why: String,
    /// The addresses of the masters whose responses have shown it.
    pub(super) witnesses: Vec<String>,
}

impl Fence {
    /// Returns once this master must stop permanently.
    pub(super) async fn run(mut self) -> Expulsion {
        let (peers, mut previous_start) = (Arc::clone(&self.peers), Instant::now());
        let connections = Connections::default();
        loop {
            let (start, mut waiting) = (Instant::now(), peers.gate.waiting());
            // A master that has just become reachable must not wait for those that are still down.
            let new_sender = async {
                sleep(MIN_PAUSE).await;
                while peers.gate.waiting().is_subset(&waiting) {
                    sleep(MIN_PAUSE).await;
                }
            };
            let compared = tokio::select! {
                compared = self.compare(&connections, start) => compared,
                () = new_sender => continue,
            };
            if let Err((exclusion, witnesses)) = compared {
                if matches!(exclusion, Exclusion::RevertedQuorum { .. }) {
                    // The other masters of that quorum need this one's response to reach the same verdict.
                    sleep(peers.extend_timeout(ROUND_TIMEOUT)).await;
                }
                return Expulsion { why: exclusion.to_string(), witnesses };
            }
            // A sender outside the group may lead the group that this master has forgotten. It must call first,
            // unless this master has lost its whole log, and so knows no member.
            let members = self.group.members(Duration::ZERO);
            waiting.retain(|sender| members.is_empty() || members.iter().any(|member| member.disk == *sender));
            peers.gate.finish_round(&waiting, previous_start, self.state.cluster().borrow().is_some());
            previous_start = start;
            if self.holds_elections && self.group.log_size().last_index >= peers.gate.committed_index() {
                self.holds_elections = false;
                self.group.set_election_enabled(true);
            }
            sleep(MIN_PAUSE).await;
            let votes = self.group.voter_ids().contains(&self.own.member.id);
            let interval = if votes && peers.gate.rivals.borrow().is_empty() { ROUND_INTERVAL } else { SHORT_INTERVAL };
            connections.expire(timeout(interval, peers.gate.round_wanted()).await.is_err());
        }
    }

    /// Queries all known addresses, and updates the gate after each response. An error has the responders' addresses.
    async fn compare(&self, connections: &Connections, start: Instant) -> Result<(), (Exclusion, Vec<String>)> {
        let members = self.group.members(Duration::ZERO);
        if members.is_empty() && self.state.cluster().borrow().is_none() {
            // The bootstrap task checks the id of a new master.
            return Ok(());
        }
        let recorded = members.into_iter().map(|status| status.member.address);
        let mut addresses: BTreeSet<String> = recorded.chain(self.peers.other_addresses()).collect();
        addresses.extend(self.join.iter().cloned().chain(self.peers.gate.callers()));
        addresses.remove(&self.own.member.address);
        let own = &Introduction { cluster: *self.state.cluster().borrow(), grouped: true, ..self.own.clone() };
        let mut queries = FuturesUnordered::new();
        for address in &addresses {
            queries.push(async move { (address, connections.introduce(&self.peers, address, own).await) });
        }
        let usual_time = self.peers.extend_timeout(ROUND_TIMEOUT);
        // A master that has just started has not measured its links. It needs another one for a quorum anyway, so it
        // waits for the first response, and gives the others as long again.
        let mut deadline = start + if self.group.voter_ids().len() > 1 { CALL_TIMEOUT } else { usual_time };
        let mut pending: BTreeSet<&String> = addresses.iter().collect();
        let (mut responses, mut rivals) = (Vec::<PeerResponse>::new(), Vec::<Rival>::new());
        while let Ok(Some((address, response))) = timeout_at(deadline, queries.next()).await {
            // Most of the addresses are unused, and a forwarded port leads to a master that also responds elsewhere.
            let Ok(response) = response else { continue };
            pending.remove(address);
            let disk = response.introduction.disk;
            if disk != own.disk && responses.iter().all(|known| known.introduction.disk != disk) {
                deadline = deadline.min(start + usual_time.max(2 * start.elapsed()));
                responses.push(response);
                let witnesses = || responses.iter().map(|peer| peer.introduction.member.address.clone()).collect();
                rivals.extend(self.judge(&responses).await.map_err(|exclusion| (exclusion, witnesses()))?);
            }
        }
        for address in pending {
            self.peers.gate.forget_caller(address);
        }
        rivals.sort_by_key(|rival| (Reverse(rival.applied_index), rival.member.id));
        self.peers.gate.rivals.send_if_modified(|known| std::mem::replace(known, rivals) != *known);
        Ok(())
    }

    /// Acts on the last of `responses`, and returns its sender if that is a rival. Reads this master's facts
    /// afterwards, so that they are not the older ones.
    async fn judge(&self, responses: &[PeerResponse]) -> Result<Option<Rival>, Exclusion> {
        let Some(latest) = responses.last() else { return Ok(None) };
        let (gate, Introduction { member, disk, .. }) = (&self.peers.gate, &latest.introduction);
        let Some(own) = self.own_facts().await else {
            gate.clear(*disk, 0);
            return Ok(None);
        };
        verdict::check(&own, responses)?;
        if !own.has_diverged_from(latest) {
            gate.clear(*disk, own.committed_index_of(latest));
        } else if gate.refuse(*disk) {
            tracing::error!(
                master = member.id,
                address = member.address,
                "this master and that one have different histories, because some masters ran on older copies of \
                 their data; see cairn status, stop those masters, and recover from the one with the latest data"
            );
        }
        Ok(own.rival(latest))
    }

    /// Returns `None` if Raft has stopped or the state is unreadable, which other tasks handle.
    async fn own_facts(&self) -> Option<OwnFacts> {
        let (id, disk) = (self.own.member.id, self.own.disk);
        let applied = self.state.masters().borrow().clone();
        let is_member = applied.standing(id, disk) == MemberStanding::Member;
        let read = self
            .state
            .view()
            .and_then(|view| Ok((History::read(view.as_ref(), is_member)?, is_outdated(view.as_ref())?)));
        let (history, is_outdated) =
            read.inspect_err(|error| tracing::debug!(%error, "cannot read the state's history")).ok()?;
        let is_tentative = history.is_provisional && !is_outdated;
        let (group, group_index) = self.group.latest_membership().await?;
        Some(OwnFacts { id, group, group_index, applied, history, is_tentative })
    }
}
