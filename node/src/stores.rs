//! A fixed group of stores that the caller has opened. It routes requests like a running node, but does the disk I/O on
//! the caller's thread and never takes a device offline.

use std::sync::Arc;

use bytes::Bytes;
use cairn_codec::Frame;
use cairn_proto::ids::{SegmentId, SessionId};
use cairn_proto::wire;
use futures_util::FutureExt;
use futures_util::future::try_join_all;

use crate::device_set::{DeviceSet, OnlineDevice, Route};
use crate::store::{Cells, InventoryPage, Store, StoreError, Tally, Target};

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
    set: DeviceSet,
}

impl Stores {
    /// Combines the given stores. Panics if `devices` is empty.
    pub fn new(devices: Vec<DeviceStore>) -> Self {
        assert!(!devices.is_empty(), "a node needs at least one device");
        let set = DeviceSet::new(devices.iter().map(|device| device.device.clone()));
        for (index, DeviceStore { device, store }) in devices.iter().enumerate() {
            set.set_online(index, Arc::new(OnlineDevice::new(device, store, None, 0)));
        }
        Self { devices, set }
    }

    /// Returns the store of each device.
    pub fn devices(&self) -> &[DeviceStore] {
        &self.devices
    }

    /// Calls [`Store::put`] on the segment's device. A new segment goes to the device with the largest fraction of free
    /// space.
    pub async fn put(
        &self,
        target: &Target,
        frames: Vec<Frame>,
        may_open: impl Fn() -> Result<(), StoreError>,
    ) -> Result<(), StoreError> {
        let route = self.measured()?.route(target).await?;
        self.begin(&route, target, &may_open)?.put(target, frames, may_open).await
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
            self.find_store(target.segment)?.unwrap_or(&self.devices[0].store)
        } else {
            let route = self.measured()?.route(target).await?;
            self.begin(&route, target, &may_open)?
        };
        store.seal(target, frames, expected, commit, may_open).await
    }

    /// Calls [`Store::sealed`] on the segment's device.
    pub fn sealed(&self, target: &Target, expected: &Tally) -> Result<Option<Tally>, StoreError> {
        ready(self.set.sealed(target, expected))
    }

    /// Calls [`Store::sealed_cells`] on the segment's device.
    pub fn sealed_cells(&self, segment: SegmentId, chunk_index: u8, digest: &[u8; 32]) -> Result<Cells, StoreError> {
        Ok(ready(self.set.sealed_cells(segment, chunk_index, digest))?.1)
    }

    /// Calls [`Store::unsealed_cells_through`] on the segment's device.
    pub async fn unsealed_cells_through(&self, target: &Target, last_stripe: u32) -> Result<Cells, StoreError> {
        Ok(self.set.unsealed_cells_through(target, last_stripe).await?.1)
    }

    /// Returns the store in which the segment is open or sealed, if any. On a node with a single device, always returns
    /// that device's store.
    pub fn find_store(&self, segment: SegmentId) -> Result<Option<&Arc<Store>>, StoreError> {
        Ok(ready(self.set.find(segment))?.map(|device| self.store_of(&device)))
    }

    /// Calls [`Store::delete`] on every device, so that every device refuses delayed cells.
    pub async fn delete(&self, segments: &[SegmentId], deleted_at: u64) -> Result<(), StoreError> {
        self.set.delete(segments, deleted_at).await
    }

    /// Calls [`Store::drop_session`] on every device.
    pub async fn drop_session(&self, session: SessionId) -> Result<(), StoreError> {
        self.set.drop_session(session).await
    }

    /// Calls [`Store::drop_unsealed`] on every device.
    pub async fn drop_unsealed(&self, target: &Target) -> Result<(), StoreError> {
        self.set.drop_unsealed(target).await
    }

    /// Calls [`Store::readmit`] on every device.
    pub fn readmit(&self, segment: SegmentId) {
        self.set.readmit(segment);
    }

    /// Calls [`Store::list`] on every device and merges the results in segment order. Blocks on disk I/O.
    pub fn list(
        &self,
        session: Option<SessionId>,
        start_after: Option<SegmentId>,
        limit: usize,
    ) -> Result<InventoryPage, StoreError> {
        Ok(ready(self.set.list(session, start_after, limit))?.0)
    }

    /// Returns the number of sealed chunks on all devices.
    pub fn sealed_chunks(&self) -> u64 {
        self.set.sealed_chunks()
    }

    /// Returns the number of open segments on all devices.
    pub fn open_segments(&self) -> usize {
        self.set.open_segments()
    }

    /// Returns the reasons for refusing writes if every device refuses them, and `None` otherwise.
    pub fn refuses_writes(&self) -> Option<String> {
        self.measured().map_or_else(|error| Some(error.to_string()), DeviceSet::refuses_writes)
    }

    /// Returns the storage limit, used space and reserved space of each device.
    pub fn usage(&self) -> Result<Vec<wire::Device>, StoreError> {
        Ok(self.measured()?.report()?.0)
    }

    /// Reads a system record from every device that has it.
    pub fn system_records(&self, name: &str) -> Result<Vec<Vec<u8>>, StoreError> {
        ready(self.set.system_records(name))
    }

    /// Writes a system record to every device and syncs it to disk.
    pub async fn put_system_record_synced(&self, name: &str, value: Bytes) -> Result<(), StoreError> {
        try_join_all(self.stores().map(|store| store.put_system_record_synced(name, value.clone()))).await.map(drop)
    }

    /// Writes a system record to every device without syncing, so a crash may lose the update.
    pub async fn put_system_record(&self, name: &str, value: Bytes) -> Result<(), StoreError> {
        try_join_all(self.stores().map(|store| store.put_system_record(name, value.clone()))).await.map(drop)
    }

    fn stores(&self) -> impl Iterator<Item = &Arc<Store>> {
        self.devices.iter().map(|device| &device.store)
    }

    fn store_of(&self, device: &Arc<OnlineDevice>) -> &Arc<Store> {
        let index = self.set.online().iter().position(|online| Arc::ptr_eq(online, device));
        &self.devices[index.expect("all devices stay online")].store
    }

    /// Returns the set after measuring the space of every device.
    fn measured(&self) -> Result<&DeviceSet, StoreError> {
        self.set.online().iter().zip(self.stores()).try_for_each(|(device, store)| device.measure_space(store))?;
        Ok(&self.set)
    }

    /// Returns the store of a route, after opening the segment in it if the segment is new.
    fn begin(
        &self,
        route: &Route,
        target: &Target,
        may_open: impl Fn() -> Result<(), StoreError>,
    ) -> Result<&Arc<Store>, StoreError> {
        let store = self.store_of(&route.device);
        if route.is_new() {
            store.require_free_space()?;
            store.begin(target, may_open)?;
        }
        Ok(store)
    }
}

fn ready<T>(lookup: impl Future<Output = T>) -> T {
    lookup.now_or_never().expect("lookups on the caller's thread never suspend")
}
