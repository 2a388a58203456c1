use std::sync::Arc;

use cairn_proto::wire::StateMark;
use cairn_proto::{Refusal, wire};
use prost::Message;
use tokio::sync::Mutex;

use crate::device_set::DeviceSet;
use crate::store::{Durability, StoreError};

const RECORD: &str = "told-state";
const ELECTION_ID_BYTES: usize = 16;

/// The latest state mark received from an elected master. Masters compare it with their own state to detect that they
/// were restored from an older copy of their data.
///
/// A master sends a mark only after it has checked that its state continues from the node's previous mark. A mark is
/// therefore never replaced by a mark from an older copy.
pub(crate) struct LastSeenState {
    latest: Mutex<Option<StateMark>>,
    devices: Arc<DeviceSet>,
}

impl LastSeenState {
    /// Loads the newest mark found on any device. A new device has no mark.
    pub(crate) async fn open(devices: Arc<DeviceSet>) -> Result<Self, StoreError> {
        let kept = devices.system_records(RECORD).await?;
        let damaged = |error: prost::DecodeError| StoreError::DamagedRecord { why: format!("{RECORD}: {error}") };
        let kept = kept.iter().map(|bytes| StateMark::decode(bytes.as_slice()).map_err(damaged));
        let marks: Vec<StateMark> = kept.collect::<Result<_, _>>()?;
        let latest = marks.into_iter().max_by_key(|mark| (mark.cluster_epoch, mark.lease_epoch, mark.index));
        if let Some(mark) = &latest {
            devices.remember_system_record(RECORD, mark.encode_to_vec().into());
        }
        Ok(Self { latest: Mutex::new(latest), devices })
    }

    /// Returns the latest mark.
    pub(crate) async fn latest(&self) -> Option<StateMark> {
        self.latest.lock().await.clone()
    }

    /// Stores a mark from the elected master. A mark from a new election is durable on return. A higher index from the
    /// same election becomes durable with the next synced write, and thus before any chunk started later is sealed.
    /// Where a disk may sleep, only the latter holds for either mark, so that a heartbeat neither wakes nor awaits it.
    pub(crate) async fn update(&self, mark: wire::StateMark) -> Result<(), Refusal> {
        if mark.election.len() != ELECTION_ID_BYTES {
            return Err(Refusal::invalid("the election id must be 16 bytes long"));
        }
        let mut latest = self.latest.lock().await;
        let is_same_election = latest.as_ref().is_some_and(|latest| latest.election == mark.election);
        if is_same_election && latest.as_ref().is_some_and(|latest| mark.index <= latest.index) {
            return Ok(());
        }
        let record = mark.encode_to_vec().into();
        let durability = if is_same_election { Durability::Buffered } else { Durability::Synced };
        if self.devices.may_sleep() {
            self.devices.defer_system_record(RECORD, record);
        } else {
            self.devices.put_system_record(RECORD, record, durability).await?;
        }
        *latest = Some(mark);
        Ok(())
    }
}
