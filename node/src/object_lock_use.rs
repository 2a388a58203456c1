use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use tokio::time::timeout;

use crate::device_set::DeviceSet;
use crate::store::{Durability, StoreError};

const RECORD: &str = "object-lock";
/// Time for which a heartbeat waits for a disk that may have to wake. A later heartbeat then repeats the write.
const WAKING_DISK_WAIT: Duration = Duration::from_millis(500);

/// Records that the cluster has used object lock, for masters that are restored from an earlier backup.
pub(crate) struct ObjectLockUse {
    is_recorded: AtomicBool,
    devices: Arc<DeviceSet>,
}

impl ObjectLockUse {
    /// Loads the record from any device that has it.
    pub(crate) async fn open(devices: Arc<DeviceSet>) -> Result<Self, StoreError> {
        let is_recorded = !devices.system_records(RECORD).await?.is_empty();
        if is_recorded {
            devices.remember_system_record(RECORD, Bytes::new());
        }
        Ok(Self { is_recorded: AtomicBool::new(is_recorded), devices })
    }

    /// Stores the record durably if a master `reports_use`. Returns whether any master has done so.
    pub(crate) async fn update(&self, reports_use: bool) -> Result<bool, StoreError> {
        if reports_use && !self.is_recorded.load(Ordering::Relaxed) {
            let limit = if self.devices.may_sleep() { WAKING_DISK_WAIT } else { Duration::MAX };
            let write = self.devices.put_system_record(RECORD, Bytes::new(), Durability::Synced);
            if let Ok(written) = timeout(limit, write).await {
                written?;
                self.is_recorded.store(true, Ordering::Relaxed);
            }
        }
        Ok(self.is_recorded.load(Ordering::Relaxed))
    }
}
