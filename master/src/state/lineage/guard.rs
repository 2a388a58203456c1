use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use cairn_proto::Refusal;
use cairn_proto::ids::{BootId, NodeId};
use cairn_proto::wire::{MasterState, MasterStatus, NewerMaster, OlderState, StateMark};
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;
use tonic::async_trait;

use super::{add_reviewed, reviewed_nodes, set_reviewed};
use crate::clock::Clock;
use crate::state::failure::{Failure, StateError};
use crate::state::job::{Job, JobSpec};
use crate::state::keys;
use crate::state::ledger::Ledger;
use crate::state::records::{ElectionRecord, LineageRecord, NumberRecord};
use crate::state::{State, encode};
use crate::store::lineage::Lineage;
use crate::store::{Rival, StoreSession};

/// Retry delay after a failure to write the lineage records.
const RETRY_AFTER: Duration = Duration::from_millis(500);
/// Time for which the refusal of a client shows in the status. A running mount or gateway calls more often.
pub(super) const REFUSAL_LIFETIME: Duration = Duration::from_mins(2);

/// Detects a rolled-back state by comparing it with the state marks that nodes report, and with the other masters.
///
/// ```text
/// current --a node reports a mark outside the lineage--> older --an administrator accepts it--> current
/// ```
///
/// The detection is stored, because nodes may no longer have the evidence after another election. Acceptance raises the
/// cluster epoch, and marks from earlier cluster epochs are ignored.
pub(crate) struct RollbackGuard {
    ledger: Ledger,
    clock: Arc<dyn Clock>,
    own: ElectionRecord,
    is_own_recorded: AtomicBool,
    cluster_epoch: AtomicU64,
    /// The highest cluster epoch that any node has reported.
    highest_node_epoch: AtomicU64,
    lineage: Lineage,
    older: Mutex<Option<DetectedRollback>>,
    /// The cluster epoch and the time at the latest refusal of a client.
    client_refusal: Mutex<Option<(u64, Instant)>>,
    to_record: Notify,
}

/// The relation of this state to a history that it does not include.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Branch {
    /// Most voters have joined after all masters of that history, which therefore ran on an older copy.
    OfFormerGroup,
    /// Either may be the copy, and the other history is the shorter one.
    Shorter,
    /// The other history continues this state, or may do so.
    Newer,
}

impl Branch {
    /// Judges a `mark` of this cluster epoch, for a state that has these `voters` and this log `index`.
    pub(super) fn of(mark: &StateMark, voters: &[u64], index: u64) -> Self {
        // A history that continues this state has used the ids of all its voters.
        let later = voters.iter().filter(|id| **id > mark.highest_master).count();
        if mark.highest_master > 0 && 2 * later > voters.len() {
            Self::OfFormerGroup
        } else if (mark.highest_master == 0 || later > 0) && mark.index <= index {
            Self::Shorter
        } else {
            Self::Newer
        }
    }
}

#[derive(Debug, Clone, PartialEq)]
struct DetectedRollback {
    evidence: OlderState,
    is_recorded: bool,
}

impl RollbackGuard {
    /// Loads the lineage from the replicated state, and generates an id for this election.
    pub(crate) fn load(ledger: Ledger, clock: Arc<dyn Clock>) -> Result<Self, StateError> {
        let view = ledger.view()?;
        let state = State(view.as_ref());
        let cluster_epoch = recorded_cluster_epoch(&state)?;
        let older = state.message::<OlderState>(keys::OLDER_STATE)?;
        let older = older.map(|found| DetectedRollback { evidence: found.record, is_recorded: true });
        let own = ElectionRecord {
            epoch: ledger.epoch().0,
            id: BootId::generate().to_wire(),
            found_index: view.applied_index(),
            records_gaps: true,
        };
        let mut lineage = recorded_lineage(&state)?;
        lineage.add(own.clone());
        drop(view);
        Ok(Self {
            ledger,
            clock,
            own,
            is_own_recorded: AtomicBool::new(false),
            cluster_epoch: AtomicU64::new(cluster_epoch),
            highest_node_epoch: AtomicU64::new(0),
            lineage,
            older: Mutex::new(older),
            client_refusal: Mutex::default(),
            to_record: Notify::new(),
        })
    }

    /// Returns the cluster epoch, which increases whenever an older state is accepted.
    pub(crate) fn cluster_epoch(&self) -> u64 {
        self.cluster_epoch.load(Ordering::SeqCst)
    }

    /// Returns the mark of the current state, for nodes to remember.
    ///
    /// Returns `None` until this election is stored, because the next master would not find the mark in its lineage.
    /// Also returns `None` while an older state awaits acceptance.
    pub(crate) fn mark(&self) -> Option<StateMark> {
        let may_tell = self.is_own_recorded.load(Ordering::SeqCst) && !self.is_older();
        may_tell.then(|| StateMark {
            cluster_epoch: self.cluster_epoch(),
            lease_epoch: self.own.epoch,
            election: self.own.id.clone(),
            index: self.index(),
            highest_master: self.ledger.highest_master(),
        })
    }

    fn index(&self) -> u64 {
        self.own.found_index.max(self.ledger.latest_index())
    }

    fn includes(&self, mark: &StateMark) -> bool {
        match mark.cluster_epoch.cmp(&self.cluster_epoch()) {
            std::cmp::Ordering::Less => true,
            std::cmp::Ordering::Equal => self.lineage.includes(mark),
            std::cmp::Ordering::Greater => false,
        }
    }

    /// Judges a `mark` that this state does not include.
    fn judge(&self, mark: &StateMark) -> Branch {
        if mark.cluster_epoch == self.cluster_epoch() {
            Branch::of(mark, &self.ledger.voter_ids(), self.index())
        } else {
            Branch::Newer
        }
    }

    /// Returns true if a client that has seen `mark` may use this state. A client's claim suspends nothing, and only
    /// shows in [`Self::refuses_clients`].
    pub(crate) fn admit_client(&self, mark: &StateMark) -> bool {
        let cluster_epoch = self.cluster_epoch();
        if self.includes(mark) || self.judge(mark) == Branch::OfFormerGroup {
            return true;
        }
        if !self.refuses_clients() {
            tracing::warn!(
                seen_index = mark.index,
                index = self.index(),
                "refusing a client that has seen changes that this master lacks; see cairn status"
            );
        }
        *self.client_refusal.lock() = Some((cluster_epoch, self.clock.now()));
        false
    }

    /// Returns true if a client was refused recently, and the state was not accepted since.
    pub(crate) fn refuses_clients(&self) -> bool {
        let is_current = |(epoch, at)| epoch == self.cluster_epoch() && self.clock.now() < at + REFUSAL_LIFETIME;
        self.client_refusal.lock().is_some_and(is_current)
    }

    /// Checks the state mark that `node` reported, if any, and flags this state as older if the mark is not in its
    /// lineage. Returns true instead if the node has followed an older copy, and so may hold files of that copy.
    pub(crate) fn compare(&self, node: &str, reported: Option<&StateMark>) -> bool {
        let Some(reported) = reported else { return false };
        self.highest_node_epoch.fetch_max(reported.cluster_epoch, Ordering::SeqCst);
        if self.includes(reported) {
            return false;
        }
        let branch = self.judge(reported);
        // A node that has seen a higher lease epoch refuses all commands until acceptance raises the cluster epoch.
        if branch == Branch::OfFormerGroup && reported.lease_epoch <= self.own.epoch {
            return true;
        }
        self.flag(node, reported.index, branch != Branch::Newer);
        false
    }

    /// Flags this state as older than the state that `node` has seen.
    pub(crate) fn notice(&self, node: &str, told_index: u64) {
        self.flag(node, told_index, false);
    }

    fn flag(&self, node: &str, told_index: u64, may_be_current: bool) {
        let mut older = self.older.lock();
        if older.as_ref().is_none_or(|known| known.evidence.may_be_current && !may_be_current) {
            let (node, index, noticed_at_ms) = (node.to_owned(), self.index(), self.clock.unix_ms());
            let evidence = OlderState { node, told_index, index, noticed_at_ms, cause: String::new(), may_be_current };
            *older = Some(DetectedRollback { evidence, is_recorded: false });
            self.to_record.notify_one();
        }
    }

    /// Durably keeps all orphans until `node`, which is one of the `registered` nodes, has none or is reviewed.
    pub(crate) async fn require_review(&self, node: NodeId, registered: &[NodeId]) -> Result<(), Failure> {
        let plan = |session: &mut StoreSession| {
            let mut reviewed = reviewed_nodes(&State(session))?.unwrap_or_else(|| registered.iter().copied().collect());
            if reviewed.remove(&node) {
                set_reviewed(session, &reviewed);
            }
            Ok(())
        };
        self.ledger.transact(plan).await?;
        Ok(())
    }

    /// Returns whether a node, and not an administrator's recovery, has flagged this state as older.
    pub(crate) fn is_outdated(&self) -> bool {
        self.older.lock().as_ref().is_some_and(|noticed| noticed.evidence.cause.is_empty())
    }

    /// Returns the name of a node that has seen newer metadata, unless that seems to be the older copy.
    pub(crate) fn witness(&self) -> Option<String> {
        let older = self.older.lock();
        let evidence = &older.as_ref()?.evidence;
        (evidence.cause.is_empty() && !evidence.may_be_current).then(|| evidence.node.clone())
    }

    /// Returns whether this state is flagged as older and awaits an administrator's decision.
    pub(crate) fn is_older(&self) -> bool {
        self.older.lock().is_some()
    }

    /// Returns the evidence that this state is older, until an administrator accepts the state.
    pub(crate) fn older(&self) -> Option<OlderState> {
        self.older.lock().as_ref().map(|noticed| noticed.evidence.clone())
    }

    /// Returns the first of the `rivals` that shows this state to be older, unless it is flagged already.
    fn new_witness<'a>(&self, rivals: &'a [Rival]) -> Option<&'a Rival> {
        let is_witness = |rival: &&Rival| rival.is_of_this_group && rival.cluster_epoch == self.cluster_epoch();
        rivals.iter().find(is_witness).filter(|_| !self.is_older())
    }

    /// Returns the masters whose changes an acceptance would destroy. Once a node or a client has seen such changes,
    /// each of the `members` that does not respond may have them.
    pub(crate) fn newer_masters(&self, members: &[MasterStatus]) -> Vec<NewerMaster> {
        let mut rivals = self.ledger.rivals().borrow().clone();
        let awaits_decision = self.is_older() || self.refuses_clients();
        rivals.retain(|it| it.cluster_epoch == self.cluster_epoch() && (it.is_of_this_group || awaits_decision));
        // The members of a recovered or restored group have all joined it afterwards.
        let is_rolled_back = self.is_outdated() || (self.refuses_clients() && !self.is_older());
        let silent = members.iter().filter(|member| {
            is_rolled_back
                && !member.elected
                && member.state() != MasterState::Active
                && rivals.iter().all(|rival| rival.member.id != member.id)
        });
        let running = rivals.iter().map(|rival| (&rival.member.name, &rival.member.address, true));
        running
            .chain(silent.map(|member| (&member.name, &member.address, false)))
            .map(|(name, address, responds)| NewerMaster { name: name.clone(), address: address.clone(), responds })
            .collect()
    }

    /// Fails unless all [newer masters](Self::newer_masters) are among the `discarded` names.
    pub(crate) fn require_discarded(&self, members: &[MasterStatus], discarded: &[String]) -> Result<(), Refusal> {
        let Some(NewerMaster { name, responds, .. }) =
            self.newer_masters(members).into_iter().find(|master| !discarded.contains(&master.name))
        else {
            return Ok(());
        };
        let state = if responds { "has newer metadata" } else { "does not respond, and may have newer metadata" };
        let why = format!("master {name} {state}; cairn status says how to use it with cairn server recover");
        Err(Refusal::NodeRefused { why })
    }

    /// Stores this election and any detected rollback.
    pub(crate) async fn write_records(&self) -> Result<(), Failure> {
        let witness = self.new_witness(&self.ledger.rivals().borrow()).cloned();
        if let Some(Rival { member, applied_index, .. }) = witness {
            self.notice(&format!("master {}", member.name), applied_index);
        }
        if !self.is_own_recorded.load(Ordering::SeqCst) {
            self.ledger.transact(|session| plan_election(session, &self.own)).await?;
            self.is_own_recorded.store(true, Ordering::SeqCst);
        }
        let cluster_epoch = self.cluster_epoch();
        let unrecorded = self.older.lock().clone().filter(|noticed| !noticed.is_recorded);
        if let Some(DetectedRollback { evidence, .. }) = unrecorded {
            let plan = |session: &mut StoreSession| {
                // An administrator may have accepted the state concurrently.
                if recorded_cluster_epoch(&State(session))? == cluster_epoch {
                    session.put(keys::OLDER_STATE, encode(&evidence));
                }
                Ok(())
            };
            self.ledger.transact(plan).await?;
            tracing::error!(
                node = evidence.node,
                told_index = evidence.told_index,
                index = evidence.index,
                "the masters' state is older than a state that this node has seen; no chunks are deleted \
                 until you replace or accept it; see cairn status"
            );
            if let Some(noticed) = self.older.lock().as_mut().filter(|noticed| noticed.evidence == evidence) {
                noticed.is_recorded = true;
            }
        }
        Ok(())
    }

    /// Accepts this state although nodes or clients have seen a newer one, and allows deleting the orphans on the
    /// `reviewed` nodes. If the state is already accepted, only adds those nodes. On success, the decision is durable.
    pub(crate) async fn accept(&self, reviewed: &BTreeSet<NodeId>) -> Result<(), Failure> {
        if !self.is_older() && !self.refuses_clients() {
            self.ledger.transact(|session| Ok(add_reviewed(session, reviewed)?)).await?;
            return Ok(());
        }
        let plan = |session: &mut StoreSession| {
            let recorded = recorded_cluster_epoch(&State(session))?;
            let next = recorded.max(self.highest_node_epoch.load(Ordering::SeqCst)) + 1;
            session.put(keys::CLUSTER_EPOCH, encode(&NumberRecord { value: next }));
            session.delete(keys::OLDER_STATE);
            set_reviewed(session, reviewed);
            Ok(next)
        };
        let cluster_epoch = self.ledger.transact(plan).await?.result;
        self.cluster_epoch.store(cluster_epoch, Ordering::SeqCst);
        *self.older.lock() = None;
        tracing::warn!(cluster_epoch, "an administrator has accepted the masters' older state");
        Ok(())
    }
}

#[async_trait]
impl Job for Arc<RollbackGuard> {
    fn spec(&self) -> JobSpec {
        JobSpec::new("election history", RETRY_AFTER)
    }

    async fn work(&mut self) -> Result<Duration, Failure> {
        self.write_records().await.map(|()| Duration::MAX)
    }

    async fn wake(&mut self) {
        let mut rivals = self.ledger.rivals();
        let has_witness = async { rivals.wait_for(|rivals| self.new_witness(rivals).is_some()).await.is_ok() };
        tokio::select! {
            () = self.to_record.notified() => {}
            true = has_witness => {}
        }
    }
}

fn recorded_cluster_epoch(state: &State<'_>) -> Result<u64, StateError> {
    Ok(state.number(keys::CLUSTER_EPOCH)?.map_or(1, |found| found.record))
}

fn recorded_lineage(state: &State<'_>) -> Result<Lineage, StateError> {
    let found = state.message::<LineageRecord>(keys::LINEAGE)?;
    Ok(found.map_or_default(|found| Lineage::from_record(found.record)))
}

fn plan_election(session: &mut StoreSession, own: &ElectionRecord) -> Result<(), Failure> {
    let mut lineage = recorded_lineage(&State(session))?;
    lineage.add(own.clone());
    session.put(keys::LINEAGE, encode(&lineage.to_record()));
    Ok(())
}
