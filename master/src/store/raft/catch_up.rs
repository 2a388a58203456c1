use std::collections::HashMap;

use cairn_proto::wire::MasterLag;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::timeout;

use super::snapshot::TransferGuard;
use super::snapshot_sender::STALL_TIMEOUT;

/// Lag at which a master has caught up.
pub(super) const CAUGHT_UP_LAG_ENTRIES: u64 = 2000;

/// The masters that catch up by snapshot.
#[derive(Default)]
pub(super) struct CatchUps {
    /// The masters that still need the rest of a snapshot, or the entries that were written during its transfer.
    waiting: Mutex<HashMap<u64, watch::Sender<()>>>,
    transfers: Mutex<HashMap<u64, Transfer>>,
}

/// The latest attempt to send a snapshot to a master.
struct Transfer {
    position: watch::Receiver<u64>,
    total_bytes: u64,
    /// The error of the latest failed attempt, and the position that it had reached.
    failure: Option<(String, u64)>,
}

impl CatchUps {
    /// Records the start of an attempt, whose `position` advances to `total_bytes`.
    pub(super) fn record_transfer(&self, master: u64, position: watch::Receiver<u64>, total_bytes: u64) {
        let mut transfers = self.transfers.lock();
        let failure = transfers.remove(&master).and_then(|previous| previous.failure);
        transfers.insert(master, Transfer { position, total_bytes, failure });
    }

    /// Records the end of an attempt.
    pub(super) fn end_transfer(&self, master: u64, failure: Option<String>) {
        let mut transfers = self.transfers.lock();
        if let (Some(transfer), Some(why)) = (transfers.remove(&master), failure) {
            let reached = *transfer.position.borrow();
            transfers.insert(master, Transfer { failure: Some((why, reached)), ..transfer });
        }
    }

    /// Returns the progress of the snapshot for `master`, without the number of entries.
    pub(super) fn transfer_to(&self, master: u64) -> MasterLag {
        self.transfers.lock().get(&master).map_or_else(MasterLag::default, |transfer| {
            let sent_bytes = *transfer.position.borrow();
            let failure = transfer.failure.as_ref().filter(|(_, reached)| sent_bytes <= *reached);
            let failure = failure.map_or_default(|(why, _)| why.clone());
            MasterLag { entries: 0, sent_bytes, snapshot_bytes: transfer.total_bytes, failure }
        })
    }

    /// Keeps `transfer`, and thereby the log, until `master` has caught up or stalls.
    pub(super) fn begin(&self, master: u64, transfer: TransferGuard) {
        let (sender, mut progress) = watch::channel(());
        self.waiting.lock().insert(master, sender);
        cairn_proto::spawn(async move {
            while let Ok(Ok(())) = timeout(STALL_TIMEOUT, progress.changed()).await {}
            drop(transfer);
        });
    }

    /// Records that `master` has accepted entries, and lacks `lag_entries` more.
    pub(super) fn record_progress(&self, master: u64, lag_entries: u64) {
        let mut masters = self.waiting.lock();
        if lag_entries <= CAUGHT_UP_LAG_ENTRIES {
            masters.remove(&master);
        } else if let Some(progress) = masters.get(&master) {
            progress.send_replace(());
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::sleep;

    use super::{CatchUps, STALL_TIMEOUT};
    use crate::store::SnapshotFiles;

    #[tokio::test(start_paused = true)]
    async fn log_is_kept_until_the_receiver_catches_up_or_stalls() {
        let snapshot = SnapshotFiles::from_checkpoint(tempfile::tempdir().unwrap().keep());
        let catch_ups = CatchUps::default();
        catch_ups.begin(2, snapshot.send());
        for lag in [90_000, 60_000, 30_000, 0] {
            catch_ups.record_progress(2, lag);
            sleep(STALL_TIMEOUT / 2).await;
            assert_eq!(snapshot.is_being_sent(), lag > 0);
        }
        catch_ups.begin(2, snapshot.send());
        sleep(STALL_TIMEOUT * 2).await;
        assert!(!snapshot.is_being_sent());
    }
}
