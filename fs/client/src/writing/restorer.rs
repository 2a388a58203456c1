//! Restores the redundancy of an open segment in the background, whether or not its writer is active.

use std::sync::Arc;

use cairn_proto::wire;
use tokio::sync::{Mutex, watch};

use super::unsealed_segment::{ROWS_READ_BACK, UnsealedSegment};
use crate::error::ClientError;
use crate::retry_log::RetryLog;

/// Copies of a row in memory while one cell is rebuilt: as received, assembled, and encoded.
const ROW_COPIES: usize = 3;

/// Checks the segment after every heartbeat and restores what it can, until the task is aborted.
pub(super) async fn run(segment: Arc<Mutex<UnsealedSegment>>, mut heartbeats: watch::Receiver<wire::DegradedSegment>) {
    let mut log = RetryLog::default();
    while heartbeats.changed().await.is_ok() {
        if let Err(error) = restore(&segment, &mut heartbeats).await {
            let id = segment.lock().await.transaction.segment;
            log.record_failure(format_args!("cannot restore an unsealed chunk of segment {id}"), &error);
        } else {
            log.record_success();
        }
    }
}

/// Rebuilds or moves one chunk if needed. Releases the segment between steps, so that its writer can continue.
async fn restore(
    segment: &Mutex<UnsealedSegment>,
    heartbeats: &mut watch::Receiver<wire::DegradedSegment>,
) -> Result<(), ClientError> {
    let (connection, step_bytes) = {
        let mut segment = segment.lock().await;
        let degraded = heartbeats.borrow_and_update().clone();
        segment.apply_heartbeat(&degraded).await?;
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
