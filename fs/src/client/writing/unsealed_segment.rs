use std::num::NonZeroUsize;
use std::sync::Arc;

use bytes::Bytes;
use cairn_codec::Coder;
use cairn_proto::wire;
use lru::LruCache;

use super::chunk_account::ChunkAccount;
use super::lost_targets::Replacement;
use super::sent_rows::SentRows;
use super::target_state::TargetState;
use super::target_stream::TargetStream;
use super::used_nodes::UsedNodes;
use crate::client::client_session::{ClientSession, OpenTransaction};
use crate::client::coding::CellMark;
use crate::client::error::ClientError;
use crate::client::node::{PlannedTarget, TargetFailure};
use crate::client::shared::Connection;

/// Rows whose checksums are kept, so that writing them again needs no reading back.
const REMEMBERED_ROWS: NonZeroUsize = NonZeroUsize::new(64).expect("not 0");

/// The state of a segment between its opening and its seal.
pub(crate) struct UnsealedSegment {
    pub(crate) connection: Arc<Connection>,
    pub(crate) session: Arc<ClientSession>,
    pub(crate) transaction: Arc<OpenTransaction>,
    pub(crate) coder: Coder,
    pub(crate) targets: Vec<TargetState>,
    pub(crate) accounts: Vec<ChunkAccount>,
    pub(crate) rows: SentRows,
    pub(crate) has_rewritten_rows: bool,
    pub(crate) used_nodes: UsedNodes,
    /// The lost chunk that is being rebuilt.
    pub(crate) replacement: Option<Replacement>,
    pub(crate) remembered: LruCache<u64, Vec<CellMark>>,
    /// Row 0 while it is the only one, and so short that the masters may keep it: it is sent nowhere yet.
    pub(crate) unsent: Option<Bytes>,
}

impl std::fmt::Debug for UnsealedSegment {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_struct("Parts").field("transaction", &self.transaction).finish_non_exhaustive()
    }
}

/// A chunk that has cells and no node any more.
#[derive(Debug)]
pub(crate) struct Loss {
    pub(crate) name: String,
    pub(crate) failure: TargetFailure,
}

impl UnsealedSegment {
    pub(crate) fn new(
        connection: Arc<Connection>,
        session: Arc<ClientSession>,
        transaction: Arc<OpenTransaction>,
        coder: Coder,
        targets: Vec<Option<PlannedTarget>>,
    ) -> Self {
        let layout = *coder.layout();
        let targets: Vec<_> =
            targets.into_iter().map(|planned| planned.map_or(TargetState::Hole, TargetState::from)).collect();
        let accounts = vec![ChunkAccount::default(); layout.chunks()];
        let (rows, remembered) = (SentRows::new(layout), LruCache::new(REMEMBERED_ROWS));
        let used_nodes = UsedNodes::of(&targets);
        let unsealed = Self {
            connection,
            session,
            transaction,
            coder,
            targets,
            accounts,
            rows,
            has_rewritten_rows: false,
            used_nodes,
            replacement: None,
            remembered,
            unsent: None,
        };
        unsealed.update_report();
        unsealed
    }

    /// Fails if more chunks are missing than the layout allows.
    pub(crate) fn check_losses(&self) -> Result<(), ClientError> {
        let losses = self.losses();
        if losses.len() <= self.coder.layout().most_holes() {
            return Ok(());
        }
        let describe = |loss: &Loss| format!("{} ({})", loss.name, loss.failure);
        let failures = losses.iter().map(describe).collect::<Vec<_>>().join(", ");
        let unplaced = losses.iter().filter(|loss| matches!(loss.failure, TargetFailure::NotPlaced)).count();
        let full = losses.iter().filter(|loss| loss.failure.is_full()).count();
        Err(if full > 0 && full + unplaced == losses.len() {
            ClientError::NoSpace { why: failures }
        } else {
            let layout = self.coder.layout().to_string();
            ClientError::TargetsLost { segment: self.transaction.segment, layout, failures }
        })
    }

    pub(crate) fn losses(&self) -> Vec<Loss> {
        let chunks = self.targets.iter().zip(&self.accounts).enumerate();
        let with_cells = chunks.filter(|(_, (_, account))| account.cells > 0);
        let loss = |(chunk, (state, _)): (usize, (&TargetState, _))| {
            let name = state.target().map_or_else(|| format!("chunk {chunk}"), |target| target.name.clone());
            Some(Loss { name, failure: state.failure()? })
        };
        with_cells.filter_map(loss).collect()
    }

    /// The copies that the node of a chunk relays its cells to.
    pub(crate) fn relays_of(&self, chunk: usize) -> Vec<wire::RelayTarget> {
        let relayed = |state: &TargetState| match state {
            TargetState::Relayed { target, via_chunk } if *via_chunk == chunk => Some(target.as_relay()),
            _ => None,
        };
        self.targets.iter().filter_map(relayed).collect()
    }

    /// Switches relayed chunks to direct streams, for their seal. Returns whether there were any.
    pub(crate) fn start_relayed(&mut self) -> bool {
        let mut some = false;
        for state in &mut self.targets {
            if let TargetState::Relayed { target, .. } = &*state {
                let stream = TargetStream::start(target.clone(), Vec::new(), Arc::clone(&self.connection.nodes));
                *state = TargetState::Started(target.clone(), stream);
                some = true;
            }
        }
        some
    }

    /// Marks chunks as lost whose relaying node is lost: some of their cells may be lost with it.
    pub(crate) fn cut_off(&mut self) {
        let lost_entry = |via_chunk: usize| {
            let entry = &self.targets[via_chunk];
            entry.failure().map(|_| entry.target().map(|target| target.name.clone()).unwrap_or_default())
        };
        let entry_of = |state: &TargetState| match state {
            TargetState::Relayed { via_chunk, .. } => lost_entry(*via_chunk),
            _ => None,
        };
        let entries: Vec<Option<String>> = self.targets.iter().map(entry_of).collect();
        for (state, entry) in self.targets.iter_mut().zip(entries) {
            if let (TargetState::Relayed { target, .. }, Some(entry)) = (&*state, entry) {
                *state = TargetState::CutOff { target: target.clone(), entry };
            }
        }
    }

    /// Stops sending, then tells the master.
    pub(crate) async fn abort(&mut self) {
        self.targets.clear();
        self.replacement = None;
        self.connection.abort_transaction(&self.session, self.transaction.id).await;
    }
}
