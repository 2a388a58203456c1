use std::sync::Arc;

use bytes::Bytes;
use cairn_proto::ids::{ClusterId, IncarnationId};
use cairn_proto::{Refusal, wire};
use tokio::sync::Mutex;

use crate::device_set::DeviceSet;
use crate::store::{Durability, StoreError};

const RECORD: &str = "order-epochs";

/// The cluster epoch and lease epoch of the master that sent a command, compared in that order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub(crate) struct Epochs {
    cluster: u64,
    lease: u64,
}

/// The parsed `wire::Order` of a master's command, not yet validated against this node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct CommandHeader {
    cluster: ClusterId,
    epochs: Epochs,
    incarnation: Option<IncarnationId>,
    /// Whether the sender may run on an older copy of the metadata, whose epochs can exceed the current ones.
    is_unverified: bool,
}

/// The highest epochs that this node has accepted. An epoch is persisted before the first command under it changes or
/// confirms a sealed chunk, so commands from a deposed master are refused even after a restart.
pub(crate) struct EpochFence {
    highest: parking_lot::Mutex<Epochs>,
    /// The highest epochs on a device. They lag only while a disk may sleep, or a write is in flight or has failed.
    durable: Mutex<Epochs>,
    devices: Arc<DeviceSet>,
}

impl Epochs {
    /// Returns true if `self` is higher than `seen`, and false if they are equal. Fails with `StaleOrder` if it is
    /// lower.
    fn exceeds(self, seen: Self) -> Result<bool, Refusal> {
        if self < seen {
            return Err(Refusal::StaleOrder { seen: format!("epoch {}.{}", seen.cluster, seen.lease) });
        }
        Ok(self > seen)
    }

    fn encode(self) -> Bytes {
        [self.cluster.to_be_bytes(), self.lease.to_be_bytes()].concat().into()
    }

    fn decode(bytes: &[u8]) -> Result<Self, StoreError> {
        let number = |bytes: &[u8]| bytes.try_into().map(u64::from_be_bytes).ok();
        let halves = bytes.split_at_checked(8).and_then(|(cluster, lease)| number(cluster).zip(number(lease)));
        let (cluster, lease) = halves.ok_or_else(|| StoreError::DamagedRecord {
            why: format!("the order-epochs record has length {}, expected 16", bytes.len()),
        })?;
        Ok(Self { cluster, lease })
    }
}

impl TryFrom<wire::Order> for CommandHeader {
    type Error = Refusal;

    fn try_from(order: wire::Order) -> Result<Self, Refusal> {
        Ok(Self {
            cluster: ClusterId::from_wire(&order.cluster)?,
            epochs: Epochs { cluster: order.cluster_epoch, lease: order.lease_epoch },
            incarnation: IncarnationId::from_wire_opt(&order.incarnation)?,
            is_unverified: order.is_unverified,
        })
    }
}

impl CommandHeader {
    /// Fails unless the command is addressed to this node's cluster.
    pub(crate) fn require_cluster(&self, ours: Option<ClusterId>) -> Result<(), Refusal> {
        match ours {
            Some(ours) if ours == self.cluster => Ok(()),
            Some(ours) => Err(Refusal::ForeignCluster { ours: ours.to_string(), theirs: self.cluster.to_string() }),
            None => Err(Refusal::NotReady { why: "the node has not joined a cluster yet".to_owned() }),
        }
    }

    /// Fails unless the command is addressed to this node's current incarnation.
    pub(crate) fn require_incarnation(&self, ours: IncarnationId) -> Result<(), Refusal> {
        if self.incarnation == Some(ours) {
            Ok(())
        } else {
            Err(Refusal::WrongIncarnation { current: ours.to_string() })
        }
    }
}

impl EpochFence {
    /// Loads the highest epochs found on any device. Devices can disagree: a new device has no record, and a crash can
    /// interrupt an update.
    pub(crate) async fn open(devices: Arc<DeviceSet>) -> Result<Self, StoreError> {
        let kept = devices.system_records(RECORD).await?;
        let kept: Vec<Epochs> = kept.iter().map(|bytes| Epochs::decode(bytes)).collect::<Result<_, _>>()?;
        let highest = kept.into_iter().max().unwrap_or_default();
        devices.remember_system_record(RECORD, highest.encode());
        Ok(Self { highest: highest.into(), durable: Mutex::new(highest), devices })
    }

    /// Fails if the command's epochs are lower than the highest seen. Persists the higher epochs of a verified master
    /// before returning.
    pub(crate) async fn admit(&self, order: &CommandHeader) -> Result<(), Refusal> {
        self.raise(order)?;
        let mut durable = self.durable.lock().await;
        if order.epochs > *durable && !order.is_unverified {
            self.devices.write_system_record(RECORD, Durability::Synced).await?;
            *durable = order.epochs;
        }
        // A later master may have called during the wait.
        self.raise(order)
    }

    /// Like [`Self::admit`], for a request that changes no sealed chunk. A disk that may sleep gets the epochs before
    /// its next seal, so that no deposed master can delete that chunk after a power cut.
    pub(crate) async fn admit_without_waking(&self, order: &CommandHeader) -> Result<(), Refusal> {
        if self.devices.may_sleep() { self.raise(order) } else { self.admit(order).await }
    }

    fn raise(&self, order: &CommandHeader) -> Result<(), Refusal> {
        let mut highest = self.highest.lock();
        if order.epochs.exceeds(*highest)? && !order.is_unverified {
            *highest = order.epochs;
            if self.devices.may_sleep() {
                self.devices.defer_system_record(RECORD, highest.encode());
            } else {
                self.devices.remember_system_record(RECORD, highest.encode());
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::{Arc, Bytes, ClusterId, CommandHeader, DeviceSet, EpochFence, Epochs, RECORD};
    use crate::device_set::OnlineDevice;
    use crate::fixtures::{Chunk, at, open, payload};

    fn epochs(cluster: u64, lease: u64) -> Epochs {
        Epochs { cluster, lease }
    }

    #[test]
    fn lower_epoch_is_refused_and_higher_epoch_is_accepted() {
        let seen = epochs(2, 5);
        assert!(epochs(2, 4).exceeds(seen).is_err());
        assert!(epochs(1, 9).exceeds(seen).is_err());
        assert_eq!(epochs(2, 5).exceeds(seen), Ok(false));
        assert_eq!(epochs(2, 6).exceeds(seen), Ok(true));
        assert_eq!(epochs(3, 0).exceeds(seen), Ok(true));
    }

    #[tokio::test]
    async fn sleeping_disk_stores_the_epochs_only_for_a_seal_or_a_command() {
        let dir = tempfile::tempdir().unwrap();
        let store = Arc::new(open(dir.path()));
        let device = Arc::new(OnlineDevice::new("disk", &store, None, 0));
        device.measure_space(&store).unwrap();
        device.set_may_sleep(true);
        let devices = Arc::new(DeviceSet::new(["disk".to_owned()]));
        devices.set_online(0, device);
        let fence = EpochFence::open(Arc::clone(&devices)).await.unwrap();
        let cluster = ClusterId::from_bytes([1; 16]);
        let order =
            |lease| CommandHeader { cluster, epochs: epochs(1, lease), incarnation: None, is_unverified: false };
        let stored = || store.system_record(RECORD).unwrap().map(|bytes| Epochs::decode(&bytes).unwrap().lease);

        fence.admit_without_waking(&order(2)).await.unwrap();
        assert!(fence.admit(&order(1)).await.is_err());
        assert_eq!((stored(), store.last_sync()), (None, None));

        let mut chunk = Chunk::new(1);
        let frames = vec![chunk.cell(at(0, 0), &payload(1, 100))];
        devices.seal(&chunk.target, frames, &chunk.tally(), Bytes::new(), || Ok(())).await.unwrap();
        let sealed = store.last_sync();
        fence.admit_without_waking(&order(3)).await.unwrap();
        assert_eq!((stored(), store.last_sync()), (Some(2), sealed));

        fence.admit(&order(3)).await.unwrap();
        assert_eq!(stored(), Some(3));
        assert!(store.last_sync() > sealed);
    }

    #[test]
    fn epochs_round_trip() {
        assert_eq!(Epochs::decode(&epochs(7, u64::MAX).encode()).unwrap(), epochs(7, u64::MAX));
        assert!(Epochs::decode(&[0; 15]).is_err());
    }
}
