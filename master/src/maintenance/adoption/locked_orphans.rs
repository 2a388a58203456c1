//! Keeps restored metadata from being accepted while that would delete a locked version.

use std::collections::BTreeSet;
use std::time::Duration;

use cairn_proto::Refusal;
use cairn_proto::ids::{NodeId, SegmentId};
use tokio::time::Instant;

use super::plan::check_adoptable;
use super::{Adoption, AdoptionMode, CHUNKS_PER_PAGE, InventoryPage, refused};
use crate::state::State;
use crate::state::failure::Failure;
use crate::store::StoreSession;

/// Time after which a request starts no further page. The client then repeats it.
const REQUEST_TIME: Duration = Duration::from_secs(5);

/// The range of segments in which some nodes have no locked orphan. Listings extend it too, so the acceptance after a
/// listing reads only one page.
#[derive(Debug, Default)]
pub(super) struct LockSearch {
    nodes: BTreeSet<NodeId>,
    after: Option<SegmentId>,
    is_complete: bool,
    chunks: u64,
    restarts: u64,
}

impl LockSearch {
    pub(super) fn restart(&mut self) {
        (self.after, self.is_complete, self.chunks, self.restarts) = (None, false, 0, self.restarts + 1);
    }

    /// Starts again if other nodes have responded for `page`. A node that misses one request can hide an orphan.
    pub(super) fn observe(&mut self, page: &InventoryPage) {
        let nodes: BTreeSet<NodeId> = page.listed.iter().map(|node| node.id).collect();
        if nodes != self.nodes {
            self.nodes = nodes;
            self.restart();
        }
    }

    /// Records that the `page` after `start_after` has no locked orphan.
    pub(super) fn advance(&mut self, start_after: Option<SegmentId>, page: &InventoryPage) {
        self.observe(page);
        if !self.is_complete && self.after == start_after {
            (self.after, self.is_complete) = (page.continue_after, page.continue_after.is_none());
            self.chunks += page.segments.values().map(|found| found.chunks().len() as u64).sum::<u64>();
        }
    }
}

impl Adoption {
    /// Returns the responding nodes, whose orphans may be deleted. Fails if one can be adopted as a locked version.
    pub(crate) async fn nodes_without_locked_orphans(&self) -> Result<BTreeSet<NodeId>, Failure> {
        self.context.nodes.wait_for_first_round().await;
        let _turn = self.turn.lock().await;
        let start = Instant::now();
        loop {
            let after = self.lock_search.lock().after;
            let page = self.inventory(after, CHUNKS_PER_PAGE).await?;
            let restarts = self.lock_search.lock().restarts;
            for orphan in self.orphans_in(&page)? {
                if orphan.is_locked
                    && self.is_adoptable(SegmentId::from_wire(&orphan.segment).map_err(Refusal::from)?).await?
                {
                    let key = orphan.key;
                    return Err(refused(format!(
                        "the orphan {key:?} is a locked version; first run cairn orphans adopt --all"
                    ))
                    .into());
                }
            }
            let mut search = self.lock_search.lock();
            if search.restarts == restarts {
                search.advance(after, &page);
            }
            if search.is_complete {
                search.restart();
                return Ok(search.nodes.clone());
            }
            if start.elapsed() >= REQUEST_TIME {
                return Err(Refusal::planning(search.chunks).into());
            }
        }
    }

    /// Returns whether all data of an orphan exists. An incomplete one must not block the recovery.
    async fn is_adoptable(&self, segment: SegmentId) -> Result<bool, Failure> {
        self.context.ledger.check_no_rename(&State(self.context.ledger.view()?.as_ref()))?;
        let checked = self.prepare(segment, AdoptionMode::KeepBoth).await.and_then(|(file, context)| {
            check_adoptable(&mut StoreSession::new(self.context.ledger.view()?), &file, &context, &self.context.clock)
        });
        match checked {
            Err(Failure::Refused(Refusal::NodeRefused { .. } | Refusal::InvalidRequest { .. })) => Ok(false),
            checked => checked.map(|()| true),
        }
    }
}
