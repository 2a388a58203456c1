use std::collections::HashMap;

use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::timeout;

use super::snapshot::TransferGuard;
use super::snapshot_sender::STALL_TIMEOUT;

/// Lag at which a master has caught up.
pub(super) const CAUGHT_UP_LAG_ENTRIES: u64 = 2000;

/// The masters that have installed a snapshot, and still need the entries that were written during its transfer.
#[derive(Default)]
pub(super) struct CatchUps(Mutex<HashMap<u64, watch::Sender<()>>>);

impl CatchUps {
    /// Keeps `transfer`, and thereby the log, until `master` has caught up or stalls.
    pub(super) fn begin(&self, master: u64, transfer: TransferGuard) {
        let (sender, mut progress) = watch::channel(());
        self.0.lock().insert(master, sender);
        cairn_proto::spawn(async move {
            while let Ok(Ok(())) = timeout(STALL_TIMEOUT, progress.changed()).await {}
            drop(transfer);
        });
    }

    /// Records that `master` has accepted entries, and lacks `lag_entries` more.
    pub(super) fn record_progress(&self, master: u64, lag_entries: u64) {
        let mut masters = self.0.lock();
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
