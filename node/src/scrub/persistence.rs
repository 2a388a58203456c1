//! Stores the scrubber's findings, so that the first heartbeat after a restart reports them again.

use std::time::Duration;

use prost::Message;
use tokio::time::{Instant, sleep, timeout_at};

use super::Scrubber;
use super::findings::{Findings, WINDOW_CHUNKS};
use super::pass::{PassError, run_blocking};
use crate::store::{Store, StoreError};

/// Key of the system record that holds the [`StoreFaults`].
const FAULTS_KEY: &str = "scrub-faults";
/// Time after which a full window of findings yields to the next, because its chunks may be beyond repair.
const WINDOW_PERIOD: Duration = Duration::from_mins(10);
/// Delay before a failed write is retried.
const RETRY_DELAY: Duration = Duration::from_secs(5);

/// The findings that concern a whole store.
#[derive(Clone, PartialEq, Eq, Message)]
pub(super) struct StoreFaults {
    #[prost(string, optional, tag = "1")]
    pub(super) damaged_records: Option<String>,
    /// The error that ended the last pass. A scheduled pass takes weeks, so its first progress clears the error.
    #[prost(string, optional, tag = "2")]
    pub(super) failure: Option<String>,
    /// Whether a start found damage whose chunks only a full pass can identify.
    #[prost(bool, tag = "3")]
    pub(super) needs_full_pass: bool,
}

/// Reads the stored findings. If they are unreadable, a full pass must find them again. Blocks on disk I/O.
pub(super) fn load_findings(store: &Store) -> (Findings, StoreFaults) {
    let mut findings = Findings::default();
    let faults = store.damage_marks(None, WINDOW_CHUNKS).and_then(|(marks, others)| {
        findings.set_window(marks, others);
        let record = store.system_record(FAULTS_KEY)?.unwrap_or_default();
        StoreFaults::decode(record.as_slice()).map_err(|error| StoreError::DamagedRecord { why: error.to_string() })
    });
    let faults = faults.unwrap_or_else(|error| {
        tracing::error!(%error, "cannot read the scrub findings; verifying all data");
        StoreFaults { needs_full_pass: true, ..StoreFaults::default() }
    });
    (findings, faults)
}

impl Scrubber {
    /// Saves changed findings and moves their window, until the store closes.
    pub(super) async fn run_persistence(&self) {
        let mut moved_at = Instant::now();
        while !self.stop.is_cancelled() {
            if !self.save_findings().await {
                self.stop.run_until_cancelled(sleep(RETRY_DELAY)).await;
            }
            if self.state.lock().findings.needs_next_window(moved_at.elapsed() >= WINDOW_PERIOD) {
                moved_at = Instant::now();
                if let Err(PassError::Failed(error)) = self.move_window().await {
                    tracing::warn!(%error, "cannot read further scrub findings; retrying later");
                }
            }
            self.stop.run_until_cancelled(timeout_at(self.next_housekeeping(), self.findings_changed.notified())).await;
        }
    }

    /// Makes all findings durable. Logs the error and returns false if that fails.
    pub(super) async fn save_findings(&self) -> bool {
        let written = self.write_findings().await;
        written.inspect_err(|error| tracing::warn!(%error, "cannot save the scrub findings")).is_ok()
    }

    async fn write_findings(&self) -> Result<(), StoreError> {
        let mut saved = self.saved_faults.lock().await;
        // Read first and written last, so that the end of a full pass is never durable before its findings.
        let faults = self.state.lock().faults.clone();
        loop {
            let changes = self.state.lock().findings.unsaved();
            if changes.is_empty() {
                break;
            }
            self.store.write_damage_marks(&changes).await?;
            self.state.lock().findings.mark_saved(&changes);
        }
        if faults != *saved {
            self.store.put_system_record_synced(FAULTS_KEY, faults.encode_to_vec().into()).await?;
            *saved = faults;
        }
        Ok(())
    }

    async fn move_window(&self) -> Result<(), PassError> {
        // A change that was saved during the scan could be missing from both its result and the unsaved changes.
        let _no_writes = self.saved_faults.lock().await;
        let after = self.state.lock().findings.cursor();
        let (marks, others) =
            run_blocking(&self.store, move |store| store.damage_marks(after, WINDOW_CHUNKS)).await??;
        self.state.lock().findings.set_window(marks, others);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::path::Path;
    use std::sync::Arc;

    use cairn_proto::RateLimit;
    use cairn_proto::ids::SegmentId;
    use tokio_util::sync::CancellationToken;

    use super::{Scrubber, WINDOW_CHUNKS, WINDOW_PERIOD};
    use crate::fixtures::open;

    fn start(dir: &Path) -> Scrubber {
        Scrubber::new(Arc::new(open(dir)), WINDOW_PERIOD, Arc::new(RateLimit::new(1 << 40)), CancellationToken::new())
    }

    async fn restart(scrub: Scrubber, dir: &Path) -> Scrubber {
        assert!(scrub.save_findings().await);
        drop(scrub);
        start(dir)
    }

    #[tokio::test]
    async fn findings_beyond_the_window_survive_a_restart_and_get_their_turn() {
        let dir = tempfile::tempdir().unwrap();
        let scrub = start(dir.path());
        let mut damaged: BTreeSet<_> = (0..WINDOW_CHUNKS * 5 / 2).map(|_| (SegmentId::generate(), 3)).collect();
        for (segment, chunk_index) in &damaged {
            scrub.record_damage(*segment, *chunk_index, "test damage");
        }
        let scrub = restart(scrub, dir.path()).await;
        scrub.repaired(damaged.pop_first().unwrap().0);
        scrub.repaired(damaged.pop_last().unwrap().0);
        let (scrub, mut reported) = (restart(scrub, dir.path()).await, BTreeSet::new());
        for _ in 0..3 {
            let window = scrub.damaged(None, usize::MAX);
            assert_eq!((window.len(), scrub.status().unrepaired_chunks), (WINDOW_CHUNKS, damaged.len() as u64));
            reported.extend(window);
            scrub.move_window().await.unwrap();
        }
        assert_eq!(reported, damaged);
    }

    #[tokio::test]
    async fn faults_of_the_store_survive_restarts_until_a_pass_clears_them() {
        let dir = tempfile::tempdir().unwrap();
        let scrub = start(dir.path());
        scrub.set_records_damage(Some("test damage".to_owned()));
        scrub.state.lock().faults.needs_full_pass = true;
        let scrub = restart(scrub, dir.path()).await;
        let status = scrub.status();
        assert!(status.ordered && !status.failure.is_empty() && !status.damaged_records.is_empty(), "{status:?}");
        scrub.pass(Some(0), &CancellationToken::new()).await.unwrap();
        let status = restart(scrub, dir.path()).await.status();
        assert!(!status.ordered && status.failure.is_empty() && status.damaged_records.is_empty(), "{status:?}");
    }
}
