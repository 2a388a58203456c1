//! Restores the lost chunks of an open segment in the background, whether or not its writer is active.

use std::sync::Arc;
use std::time::Duration;

use cairn_proto::wire;
use tokio::sync::{Mutex, watch};
use tokio::time::Instant;

use super::lost_targets::ROWS_READ_BACK;
use super::unsealed_segment::UnsealedSegment;
use crate::client::error::ClientError;
use crate::client::node::{TargetFailure, WriteTarget};

/// How long the masters may take to choose a node. Short, because the writer waits for the segment's lock meanwhile.
const REQUEST_DEADLINE: Duration = Duration::from_secs(2);
/// Copies of a row in memory while one cell is rebuilt: as received, assembled, and encoded.
const ROW_COPIES: usize = 3;

/// Checks the segment after every heartbeat and restores what it can, until the task is aborted.
pub(super) async fn run(segment: Arc<Mutex<UnsealedSegment>>, mut heartbeats: watch::Receiver<wire::DegradedSegment>) {
    while heartbeats.changed().await.is_ok() {
        if let Err(error) = restore(&segment, &mut heartbeats).await {
            let id = segment.lock().await.transaction.segment;
            tracing::warn!(segment = %id, %error, "cannot restore an unsealed chunk; retrying after the next heartbeat");
        }
    }
}

/// Restores one chunk if one is lost. Releases the segment between steps, so that its writer can continue.
async fn restore(
    segment: &Mutex<UnsealedSegment>,
    heartbeats: &mut watch::Receiver<wire::DegradedSegment>,
) -> Result<(), ClientError> {
    let (connection, step_bytes) = {
        let mut segment = segment.lock().await;
        let degraded = heartbeats.borrow_and_update().clone();
        segment.apply(&degraded).await?;
        if segment.replacement.is_none() || !segment.is_restorable() {
            return Ok(());
        }
        (Arc::clone(&segment.connection), ROW_COPIES * ROWS_READ_BACK * segment.coder.layout().row_size_bytes())
    };
    loop {
        let _memory = connection.restore_budget.take(step_bytes).await;
        let mut segment = segment.lock().await;
        segment.fill_replacement().await?;
        if segment.replacement.is_none() {
            return Ok(());
        }
    }
}

impl UnsealedSegment {
    /// Marks the chunks of restarted nodes as lost, and starts a replacement if a node is free.
    async fn apply(&mut self, degraded: &wire::DegradedSegment) -> Result<(), ClientError> {
        let has_restarted = |target: &WriteTarget| degraded.ended_boots.contains(&target.chunk.boot);
        for chunk in 0..self.targets.len() {
            if self.targets[chunk].target().is_some_and(has_restarted) {
                self.mark_lost(chunk, TargetFailure::Restarted);
            }
        }
        if self.replacement.as_ref().is_some_and(|replacement| has_restarted(&replacement.target)) {
            self.end_replacement(false);
        }
        self.cut_off();
        self.update_report();
        if !degraded.has_free_node || self.replacement.is_some() || !self.is_restorable() {
            return Ok(());
        }
        let deadline = Instant::now() + REQUEST_DEADLINE;
        if self.targets.iter().any(|state| state.failure().is_some()) {
            return self.start_early_replacement(None, deadline).await;
        }
        // Only a complete segment gives up a dead node, and only one at a time: several may return together.
        let is_dead = |target: &WriteTarget| degraded.dead_boots.contains(&target.chunk.boot);
        match self.targets.iter().position(|state| state.target().is_some_and(is_dead)) {
            Some(dead) if self.coder.layout().chunks() > self.coder.layout().data() => {
                self.start_early_replacement(Some(dead), deadline).await
            }
            Some(_) | None => Ok(()),
        }
    }
}
