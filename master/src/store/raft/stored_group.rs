use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::pin::pin;

use futures_util::TryStreamExt;
use openraft::EntryPayload;
use openraft::storage::{RaftLogReader, RaftLogStorage, RaftStateMachine};

use super::{LogStore, Peer, StateMachine};

/// The membership that a stopped master would start with.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct StoredGroup {
    /// Voters and learners.
    pub(crate) members: BTreeMap<u64, Peer>,
    /// The voter sets: one normally, two during joint consensus.
    pub(crate) voters: Vec<BTreeSet<u64>>,
}

impl StoredGroup {
    /// Returns the last membership in the log, committed or not, or else the one in the state. Writes nothing.
    pub(crate) async fn read(log: &mut LogStore, state: &mut StateMachine) -> io::Result<Self> {
        let (applied, stored) = state.applied_state().await?;
        let mut membership = stored.membership().clone();
        let mut reader = log.get_log_reader().await;
        let mut entries = pin!(reader.entries_stream(applied.map_or(0, |applied| applied.index + 1)..).await);
        while let Some(entry) = entries.try_next().await? {
            if let EntryPayload::Membership(later) = entry.payload {
                membership = later;
            }
        }
        let members = membership.nodes().map(|(id, peer)| (*id, peer.clone())).collect();
        Ok(Self { members, voters: membership.get_joint_config().clone() })
    }

    pub(crate) fn is_voter(&self, id: u64) -> bool {
        self.voters.iter().any(|voters| voters.contains(&id))
    }

    /// Returns true if these masters suffice to elect a leader.
    pub(crate) fn is_quorum(&self, ids: &BTreeSet<u64>) -> bool {
        self.voters.iter().all(|voters| voters.intersection(ids).count() * 2 > voters.len())
    }
}

/// Returns the index of the last entry that a stopped master has stored, or 0.
pub(crate) async fn last_log_index(log: &mut LogStore) -> io::Result<u64> {
    Ok(log.get_log_state().await?.last_log_id.map_or(0, |last| last.index))
}
