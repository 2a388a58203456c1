//! Drops the versions whose data is permanently lost.
//!
//! Restoring or deleting a lost file turns it into such a version. It would keep the cluster degraded until it expires,
//! although nothing can be done about it.

use std::sync::Arc;
use std::time::Duration;

use cairn_proto::records::BlobState;
use cairn_proto::wire::GapCause;
use tokio::time::Instant;

use crate::clock::Clock;
use crate::cluster::nodes::Nodes;
use crate::maintenance::jobs::Repair;
use crate::metadata::blobs::drop_versions;
use crate::state::backlog::FirstRecord;
use crate::state::failure::{Failure, StateError};
use crate::state::history::{Snapshots, Version};
use crate::state::ledger::Ledger;
use crate::state::{State, keys};

/// Maximum number of versions that one scan drops.
const VERSIONS_PER_SCAN: usize = 65_536;
/// Minimum pause between scans, absolute and as a multiple of the last scan's duration.
const MIN_PAUSE: Duration = Duration::from_secs(2);
const PAUSE_FACTOR: u32 = 10;

/// Scans the history for lost versions while the repair job reports unreadable segments, or blobs may lack rows.
pub(super) struct LostVersions {
    ledger: Ledger,
    clock: Arc<dyn Clock>,
    nodes: Arc<Nodes>,
    repair: Arc<Repair>,
    next_scan: Instant,
    found_trims: FirstRecord,
    /// The latest command and the number of unreadable segments at the last scan.
    scanned: Option<(u64, u64)>,
}

impl LostVersions {
    pub(super) fn new(ledger: Ledger, clock: Arc<dyn Clock>, nodes: Arc<Nodes>, repair: Arc<Repair>) -> Self {
        let found_trims = FirstRecord::new(&ledger, keys::FOUND_TRIMS);
        Self { ledger, next_scan: clock.now(), clock, nodes, repair, found_trims, scanned: None }
    }

    /// Scans if a scan is due, and reports the result.
    pub(super) async fn round(&mut self) {
        let start = self.clock.now();
        if start >= self.next_scan {
            self.next_scan = start + MIN_PAUSE;
            let result = self.scan(start).await;
            self.ledger.jobs().record("removal of lost versions", &result);
        }
    }

    /// Drops the lost versions. Does nothing while an unreviewed node may have the missing chunks.
    async fn scan(&mut self, start: Instant) -> Result<(), Failure> {
        let unreadable = self.repair.report().unreadable;
        let inputs = Some((self.ledger.latest_index(), unreadable));
        let lacks_chunks = unreadable > 0 && self.nodes.may_have_lost_chunks(&State(self.ledger.view()?.as_ref()))?;
        let is_intact = !lacks_chunks && !self.found_trims.exists()?;
        if is_intact || self.scanned == inputs || self.nodes.retains_orphans(&State(self.ledger.view()?.as_ref()))? {
            return Ok(());
        }
        let nodes = Arc::clone(&self.nodes);
        let lost = self.ledger.scan(0, move |state| Ok(lost_versions(state, &nodes)?)).await?;
        self.next_scan += self.clock.now().duration_since(start) * PAUSE_FACTOR;
        drop_versions(&self.ledger, &lost, Some(GapCause::Lost)).await?;
        self.scanned = inputs;
        for version in lost {
            tracing::warn!(
                key = version.key.as_str(),
                version = version.since,
                "dropped a former version whose data is lost"
            );
        }
        Ok(())
    }
}

/// Returns versions that no snapshot holds, and whose deleted blob has a lost segment.
fn lost_versions(state: &State<'_>, nodes: &Nodes) -> Result<Vec<Version>, StateError> {
    let (snapshots, mut lost) = (Snapshots::read(state)?, Vec::new());
    state.each_version(|at, found| {
        let version = Version::decode(at, found)?;
        if lost.len() == VERSIONS_PER_SCAN || snapshots.hold(&version) {
            return Ok(());
        }
        let blob = state.blob(version.entry.entry.blob)?.filter(|found| found.record.blob.state != BlobState::Live);
        if blob.map(|found| nodes.has_lost_data(state, &found.record)).transpose()? == Some(true) {
            lost.push(version);
        }
        Ok(())
    })?;
    Ok(lost)
}
