use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use cairn_proto::ids::{BootId, NodeId};
use cairn_proto::wire::{OlderState, StateMark};
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

use super::Lineage;
use super::reviewed::{add_reviewed, set_reviewed};
use crate::clock::Clock;
use crate::failure::{Failure, StateError};
use crate::keys;
use crate::ledger::Ledger;
use crate::records::{ElectionRecord, LineageRecord, NumberRecord};
use crate::state::{State, encode};
use crate::store::StoreSession;

/// How soon a record that was not written is tried again.
const RETRY_AFTER: Duration = Duration::from_millis(500);

/// Compares what nodes were told with the state of one election.
///
/// ```text
///  sound --a node was told of what this state does not go on from--> older --an administrator accepts it--> sound
/// ```
///
/// That it is older is on record, since an election later nodes may know no more of it; so is the decision, as one life more of the
/// cluster: what nodes were told in an earlier one does not count.
pub struct StateGuard {
    ledger: Ledger,
    clock: Arc<dyn Clock>,
    own: ElectionRecord,
    is_own_recorded: AtomicBool,
    cluster_epoch: AtomicU64,
    /// The highest that a node was told.
    told_cluster_epoch: AtomicU64,
    lineage: Lineage,
    older: Mutex<Option<Noticed>>,
    to_record: Notify,
}

#[derive(Debug, Clone, PartialEq)]
struct Noticed {
    what: OlderState,
    is_recorded: bool,
}

impl StateGuard {
    /// Of the state that an election found.
    pub fn load(ledger: Ledger, clock: Arc<dyn Clock>) -> Result<Self, StateError> {
        let view = ledger.view()?;
        let state = State(view.as_ref());
        let cluster_epoch = recorded_cluster_epoch(&state)?;
        let older = state.message::<OlderState>(keys::OLDER_STATE)?;
        let older = older.map(|found| Noticed { what: found.record, is_recorded: true });
        let own = ElectionRecord {
            epoch: ledger.epoch().0,
            id: BootId::generate().to_wire(),
            found_index: view.applied_index(),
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
            told_cluster_epoch: AtomicU64::new(0),
            lineage,
            older: Mutex::new(older),
            to_record: Notify::new(),
        })
    }

    /// Which life of the cluster this is.
    pub fn cluster_epoch(&self) -> u64 {
        self.cluster_epoch.load(Ordering::SeqCst)
    }

    /// What a node is to remember of the state now. Nothing before this election is on record, since the next one could not tell
    /// it from one of another copy, and nothing while it is to be decided whether the state counts.
    pub fn mark(&self) -> Option<StateMark> {
        let may_tell = self.is_own_recorded.load(Ordering::SeqCst) && !self.is_older();
        may_tell.then(|| StateMark {
            cluster_epoch: self.cluster_epoch(),
            lease_epoch: self.own.epoch,
            election: self.own.id.clone(),
            index: self.own.found_index.max(self.ledger.latest_index()),
        })
    }

    /// Takes note of what a node was told, if it says so.
    pub fn compare(&self, node: &str, told: Option<&StateMark>) {
        let Some(told) = told else { return };
        self.told_cluster_epoch.fetch_max(told.cluster_epoch, Ordering::SeqCst);
        let is_included = match told.cluster_epoch.cmp(&self.cluster_epoch()) {
            std::cmp::Ordering::Less => true,
            std::cmp::Ordering::Equal => self.lineage.includes(told),
            std::cmp::Ordering::Greater => false,
        };
        if !is_included {
            self.notice(node, told.index);
        }
    }

    /// A node told of a state that this one does not go on from. Of an older program only that is known.
    pub fn notice(&self, node: &str, told_index: u64) {
        let mut older = self.older.lock();
        if older.is_none() {
            let index = self.own.found_index.max(self.ledger.latest_index());
            let noticed_at_ms = self.clock.unix_ms();
            let what = OlderState { node: node.to_owned(), told_index, index, noticed_at_ms, ..OlderState::default() };
            *older = Some(Noticed { what, is_recorded: false });
            self.to_record.notify_one();
        }
    }

    /// Whether it is to be decided if this state counts.
    pub fn is_older(&self) -> bool {
        self.older.lock().is_some()
    }

    /// What was noticed, until it is decided.
    pub fn older(&self) -> Option<OlderState> {
        self.older.lock().as_ref().map(|noticed| noticed.what.clone())
    }

    /// Writes down this election, and what is noticed, until told to stop.
    pub async fn keep_records(self: Arc<Self>, stop: CancellationToken) {
        loop {
            let written = self.write_records().await;
            if let Err(error) = &written {
                tracing::warn!(%error, "the lineage of the state is recorded in the next round");
            }
            tokio::select! {
                () = stop.cancelled() => return,
                () = self.to_record.notified() => {}
                () = tokio::time::sleep(RETRY_AFTER), if written.is_err() => {}
            }
        }
    }

    pub(crate) async fn write_records(&self) -> Result<(), Failure> {
        if !self.is_own_recorded.load(Ordering::SeqCst) {
            self.ledger.transact(|session| plan_election(session, &self.own)).await?;
            self.is_own_recorded.store(true, Ordering::SeqCst);
        }
        let cluster_epoch = self.cluster_epoch();
        let unrecorded = self.older.lock().clone().filter(|noticed| !noticed.is_recorded);
        if let Some(Noticed { what, .. }) = unrecorded {
            let plan = |session: &mut StoreSession| {
                // It may have been accepted just now.
                if recorded_cluster_epoch(&State(session))? == cluster_epoch {
                    session.put(keys::OLDER_STATE, encode(&what));
                }
                Ok(())
            };
            self.ledger.transact(plan).await?;
            tracing::error!(
                node = what.node,
                told_index = what.told_index,
                index = what.index,
                "the masters' state is older than what a node was told; nothing is deleted before `cairn master accept-older-state`"
            );
            if let Some(noticed) = self.older.lock().as_mut() {
                noticed.is_recorded = true;
            }
        }
        Ok(())
    }

    /// Accepts this state although nodes know a newer one, and gives up the orphans of the `reviewed` nodes. If the
    /// state is accepted already, only adds those nodes. The decision is on record when this returns.
    pub async fn accept(&self, reviewed: &BTreeSet<NodeId>) -> Result<(), Failure> {
        if !self.is_older() {
            self.ledger.transact(|session| Ok(add_reviewed(session, reviewed)?)).await?;
            return Ok(());
        }
        let plan = |session: &mut StoreSession| {
            let recorded = recorded_cluster_epoch(&State(session))?;
            let next = recorded.max(self.told_cluster_epoch.load(Ordering::SeqCst)) + 1;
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

fn recorded_cluster_epoch(state: &State<'_>) -> Result<u64, StateError> {
    Ok(state.number(keys::CLUSTER_EPOCH)?.map_or(1, |found| found.record))
}

fn recorded_lineage(state: &State<'_>) -> Result<Lineage, StateError> {
    let found = state.message::<LineageRecord>(keys::LINEAGE)?;
    Ok(found.map(|found| Lineage::from_record(found.record)).unwrap_or_default())
}

fn plan_election(session: &mut StoreSession, own: &ElectionRecord) -> Result<(), Failure> {
    let mut lineage = recorded_lineage(&State(session))?;
    lineage.add(own.clone());
    session.put(keys::LINEAGE, encode(&lineage.to_record()));
    Ok(())
}
