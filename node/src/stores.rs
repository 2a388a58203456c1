//! The stores of a node, one per device. Each segment is stored entirely on one device.
//!
//! There is no index from segments to devices: a lookup checks each store's open segments and records. A device is
//! chosen only for a new segment. Deletions and session revocations go to every device, so a delayed write cannot
//! bypass them.

mod device_choice;
mod inventory;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use cairn_codec::Frame;
use cairn_proto::ids::{SegmentId, SessionId};
use cairn_proto::wire;
use futures_util::future::join_all;
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

use crate::store::{Cells, InventoryPage, Store, StoreError, Tally, Target};
use device_choice::{DeviceSpace, choose};

/// Time without cells after which an open segment may lose its staging table and its memory for held cells.
const IDLE_AFTER: Duration = Duration::from_secs(1);

/// A store and the name of its device.
#[derive(Clone)]
pub struct DeviceStore {
    /// The device name.
    pub device: String,
    /// The store on the device.
    pub store: Arc<Store>,
}

/// The stores of all devices of a node. There is always at least one store.
pub struct Stores {
    devices: Vec<DeviceStore>,
    /// Held while a device is chosen, so that a segment is never opened on two devices.
    placement_lock: Mutex<()>,
}

impl Stores {
    /// Combines the given stores. Panics if `devices` is empty.
    pub fn new(devices: Vec<DeviceStore>) -> Self {
        assert!(!devices.is_empty(), "a node needs at least one device");
        Self { devices, placement_lock: Mutex::default() }
    }

    /// Returns the store of each device.
    pub fn devices(&self) -> &[DeviceStore] {
        &self.devices
    }

    /// Calls [`Store::release_idle`] periodically on every device, until `stop` is cancelled.
    pub(crate) async fn release_idle_until(self: Arc<Self>, stop: CancellationToken) {
        while stop.run_until_cancelled(tokio::time::sleep(IDLE_AFTER)).await.is_some() {
            join_all(self.devices.iter().map(|device| device.store.release_idle(IDLE_AFTER))).await;
        }
    }

    /// Calls [`Store::put`] on the segment's device. A new segment goes to the device with the largest fraction of free
    /// space.
    pub async fn put(
        &self,
        target: &Target,
        frames: Vec<Frame>,
        may_open: impl Fn() -> Result<(), StoreError>,
    ) -> Result<(), StoreError> {
        self.open_store(target, &may_open)?.put(target, frames, may_open).await
    }

    /// Calls [`Store::seal`] on the segment's device. A new segment goes to the device with the largest fraction of
    /// free space.
    pub async fn seal(
        &self,
        target: &Target,
        frames: Vec<Frame>,
        expected: &Tally,
        commit: Bytes,
        may_open: impl Fn() -> Result<(), StoreError>,
    ) -> Result<Tally, StoreError> {
        let store = if frames.is_empty() {
            self.find_store(target.segment)?.unwrap_or_else(|| self.first())
        } else {
            self.open_store(target, &may_open)?
        };
        store.seal(target, frames, expected, commit, may_open).await
    }

    /// Calls [`Store::sealed`] on the segment's device.
    pub fn sealed(&self, target: &Target, expected: &Tally) -> Result<Option<Tally>, StoreError> {
        self.find_store(target.segment)?.map_or(Ok(None), |store| store.sealed(target, expected))
    }

    /// Calls [`Store::sealed_cells`] on the segment's device.
    pub fn sealed_cells(&self, segment: SegmentId, chunk_index: u8, digest: &[u8; 32]) -> Result<Cells, StoreError> {
        let store = self.find_store(segment)?.ok_or(StoreError::NotFound { segment })?;
        store.sealed_cells(segment, chunk_index, digest)
    }

    /// Calls [`Store::unsealed_cells_through`] on the segment's device.
    pub async fn unsealed_cells_through(&self, target: &Target, last_stripe: u32) -> Result<Cells, StoreError> {
        let segment = target.segment;
        let store = self.find_store(segment)?.ok_or(StoreError::NotFound { segment })?;
        store.unsealed_cells_through(target, last_stripe).await
    }

    /// Returns the store in which the segment is open or sealed, if any. On a node with a single device, always returns
    /// that device's store.
    pub fn find_store(&self, segment: SegmentId) -> Result<Option<&Arc<Store>>, StoreError> {
        if let [only] = self.devices.as_slice() {
            return Ok(Some(&only.store));
        }
        // Check open segments before records, so that a segment sealed in between is not missed.
        if let Some(open) = self.stores().find(|store| store.is_open(segment)) {
            return Ok(Some(open));
        }
        // An unreadable device must not hide a segment that is stored on another device.
        let mut failure = None;
        for store in self.stores() {
            match store.chunk_index(segment) {
                Ok(Some(_)) => return Ok(Some(store)),
                Ok(None) => {}
                Err(error) => failure = Some(error),
            }
        }
        failure.map_or(Ok(None), Err)
    }

    /// Calls [`Store::delete`] on every device, so that every device refuses delayed cells.
    pub async fn delete(&self, segments: &[SegmentId], deleted_at: u64) -> Result<(), StoreError> {
        all(join_all(self.stores().map(|store| store.delete(segments, deleted_at))).await)
    }

    /// Calls [`Store::drop_session`] on every device.
    pub async fn drop_session(&self, session: SessionId) -> Result<(), StoreError> {
        all(join_all(self.stores().map(|store| store.drop_session(session))).await)
    }

    /// Calls [`Store::drop_unsealed`] on every device.
    pub async fn drop_unsealed(&self, target: &Target) -> Result<(), StoreError> {
        all(join_all(self.stores().map(|store| store.drop_unsealed(target))).await)
    }

    /// Calls [`Store::readmit`] on every device.
    pub fn readmit(&self, segment: SegmentId) {
        self.stores().for_each(|store| store.readmit(segment));
    }

    /// Calls [`Store::list`] on every device and merges the results in segment order. Blocks on disk I/O.
    pub fn list(
        &self,
        session: Option<SessionId>,
        start_after: Option<SegmentId>,
        limit: usize,
    ) -> Result<InventoryPage, StoreError> {
        let pages =
            self.stores().map(|store| inventory::first_nonempty_page(|| store.list(session, start_after, limit)));
        Ok(inventory::merge(pages.collect::<Result<_, _>>()?, limit))
    }

    /// Returns the number of sealed chunks on all devices.
    pub fn sealed_chunks(&self) -> u64 {
        self.stores().map(|store| store.sealed_chunks()).sum()
    }

    /// Returns the number of open segments on all devices.
    pub fn open_segments(&self) -> usize {
        self.stores().map(|store| store.open_segments()).sum()
    }

    /// Returns the reasons for refusing writes if every device refuses them, and `None` otherwise.
    pub fn refuses_writes(&self) -> Option<String> {
        let reasons = self.devices.iter().map(|device| Some((device, device.store.refuses_writes()?)));
        let reasons: Vec<_> = reasons.collect::<Option<_>>()?;
        if let [(_, only)] = reasons.as_slice() {
            return Some(only.clone());
        }
        let named = reasons.iter().map(|(device, why)| format!("{}: {why}", device.device));
        Some(named.collect::<Vec<_>>().join("; "))
    }

    /// Returns the storage limit, used space and reserved space of each device.
    pub fn usage(&self) -> Result<Vec<wire::Device>, StoreError> {
        let usage = |DeviceStore { device, store }: &DeviceStore| {
            let usage = store.usage()?;
            Ok(wire::Device {
                name: device.clone(),
                limit_bytes: usage.limit_bytes,
                used_bytes: usage.used_bytes,
                reserved_bytes: store.reserved_bytes(),
            })
        };
        self.devices.iter().map(usage).collect()
    }

    /// Reads a system record from every device that has it.
    pub fn system_records(&self, name: &str) -> Result<Vec<Vec<u8>>, StoreError> {
        self.stores().filter_map(|store| store.system_record(name).transpose()).collect()
    }

    /// Writes a system record to every device and syncs it to disk.
    pub async fn put_system_record_synced(&self, name: &str, value: Bytes) -> Result<(), StoreError> {
        all(join_all(self.stores().map(|store| store.put_system_record_synced(name, value.clone()))).await)
    }

    /// Writes a system record to every device without syncing, so a crash may lose the update.
    pub async fn put_system_record(&self, name: &str, value: Bytes) -> Result<(), StoreError> {
        all(join_all(self.stores().map(|store| store.put_system_record(name, value.clone()))).await)
    }

    fn stores(&self) -> impl Iterator<Item = &Arc<Store>> {
        self.devices.iter().map(|device| &device.store)
    }

    fn first(&self) -> &Arc<Store> {
        &self.devices[0].store
    }

    /// Returns the store that holds the target's segment. Opens a new segment on the best device if necessary.
    fn open_store(
        &self,
        target: &Target,
        may_open: impl Fn() -> Result<(), StoreError>,
    ) -> Result<&Arc<Store>, StoreError> {
        if let Some(store) = self.find_store(target.segment)? {
            return Ok(store);
        }
        let _opening = self.placement_lock.lock();
        if let Some(store) = self.find_store(target.segment)? {
            return Ok(store);
        }
        let store = &self.devices[choose(&self.spaces()?)].store;
        // Fail before opening the segment if the device is full.
        store.require_free_space()?;
        store.begin(target, may_open)?;
        Ok(store)
    }

    fn spaces(&self) -> Result<Vec<DeviceSpace<'_>>, StoreError> {
        self.devices.iter().map(DeviceSpace::of).collect()
    }
}

impl<'a> DeviceSpace<'a> {
    fn of(DeviceStore { device, store }: &'a DeviceStore) -> Result<Self, StoreError> {
        let usage = store.usage()?;
        Ok(Self {
            device,
            limit_bytes: usage.limit_bytes,
            taken_bytes: usage.used_bytes.saturating_add(store.reserved_bytes()),
            accepts_writes: store.refuses_writes().is_none(),
        })
    }
}

/// Returns the first error in `outcomes`, if any.
fn all(outcomes: Vec<Result<(), StoreError>>) -> Result<(), StoreError> {
    outcomes.into_iter().collect()
}
