//! The devices of a node, each online or offline. No method blocks its thread on a disk.
//!
//! There is no index from segments to devices: a lookup checks each online store's open segments and records.
//! Deletions and session revocations go to every online device, so a delayed write cannot bypass them.

mod activity;
mod device_choice;
mod duplicates;
mod inventory;
mod online_device;
mod routing;
mod system_records;

use std::collections::BTreeMap;
use std::num::NonZeroUsize;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use cairn_proto::ids::{SegmentId, SessionId};
use cairn_proto::wire;
use futures_util::future::{join_all, try_join_all};
use lru::LruCache;
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};

use crate::store::{InventoryPage, KeptCells, Store, StoreError, Target};
pub(crate) use online_device::{DeviceThreads, OnlineDevice};
use routing::Openings;
pub(crate) use routing::Route;

/// Maximum number of writes to remember whose unsealed cells were on a device that failed.
const MAX_LOST_WRITES: NonZeroUsize = NonZeroUsize::new(65_536).unwrap();
/// Maximum length of the cause that heartbeats report for a device that is offline or cannot write.
const MAX_CAUSE_BYTES: usize = 256;

/// The devices of a node.
pub(crate) struct DeviceSet {
    /// The devices in the order of the configuration.
    slots: watch::Sender<Vec<Slot>>,
    lost_writes: Mutex<LruCache<SegmentId, Target>>,
    openings: Openings,
    /// The current value of each system record, for devices that are late or return.
    system_records: Mutex<BTreeMap<String, Bytes>>,
    found_duplicates: Notify,
}

enum Slot {
    Online(Arc<OnlineDevice>),
    Offline { name: String, cause: String },
}

impl DeviceSet {
    /// Creates a set in which all devices are offline.
    pub(crate) fn new(names: impl IntoIterator<Item = String>) -> Self {
        let opening = |name| Slot::Offline { name, cause: "its store is still being opened".to_owned() };
        let mut lost_writes = LruCache::unbounded();
        // `LruCache::new` would allocate the whole table.
        lost_writes.resize(MAX_LOST_WRITES);
        Self {
            slots: watch::Sender::new(names.into_iter().map(opening).collect()),
            lost_writes: Mutex::new(lost_writes),
            openings: Openings::default(),
            system_records: Mutex::default(),
            found_duplicates: Notify::new(),
        }
    }

    /// Starts to use the device at `index`.
    pub(crate) fn set_online(&self, index: usize, device: Arc<OnlineDevice>) {
        self.slots.send_modify(|slots| slots[index] = Slot::Online(device));
    }

    /// Stops using the device at `index`, fails its operations and refuses the rest of its open writes. Only updates
    /// the cause if the device is already offline.
    pub(crate) fn set_offline(&self, index: usize, cause: String) {
        self.slots.send_modify(|slots| match &mut slots[index] {
            Slot::Offline { cause: current, .. } => *current = cause,
            Slot::Online(device) => {
                let mut lost_writes = self.lost_writes.lock();
                for target in device.in_memory(Store::open_targets) {
                    lost_writes.put(target.segment, target);
                }
                device.offline.cancel();
                slots[index] = Slot::Offline { name: device.name.clone(), cause };
            }
        });
    }

    /// Waits until no device is online, and returns the causes.
    pub(crate) async fn all_offline(&self) -> String {
        let mut slots = self.slots.subscribe();
        let slots = slots.wait_for(|slots| online_in(slots).is_empty()).await.expect("`self` owns the sender");
        describe_offline(&slots)
    }

    /// Returns the online devices. Fails if there are none.
    pub(crate) fn require_online(&self) -> Result<Vec<Arc<OnlineDevice>>, StoreError> {
        require_online_in(&self.slots.borrow())
    }

    pub(crate) fn is_online(&self, index: usize) -> bool {
        matches!(self.slots.borrow()[index], Slot::Online(_))
    }

    /// Returns the usage of the online devices and the faults of the others. Fails if no device is online.
    pub(crate) fn report(&self) -> Result<(Vec<wire::Device>, Vec<wire::OfflineDevice>), StoreError> {
        let slots = self.slots.borrow();
        let offline = offline_in(&slots).map(|(name, cause)| wire::OfflineDevice {
            name: name.to_owned(),
            cause: cause[..cause.floor_char_boundary(MAX_CAUSE_BYTES)].to_owned(),
        });
        Ok((require_online_in(&slots)?.iter().map(|device| device.usage()).collect(), offline.collect()))
    }

    /// Calls [`Store::delete`] on every online device, so that every device refuses delayed cells.
    pub(crate) async fn delete(&self, segments: &[SegmentId], deleted_at: u64) -> Result<(), StoreError> {
        self.run_on_all(|store| {
            let segments = segments.to_vec();
            async move { store.delete(&segments, deleted_at).await }
        })
        .await
    }

    /// Calls [`Store::drop_session`] on every online device.
    pub(crate) async fn drop_session(&self, session: SessionId) -> Result<(), StoreError> {
        self.run_on_all(|store| async move { store.drop_session(session).await }).await
    }

    /// Calls [`Store::drop_unsealed`] on every online device.
    pub(crate) async fn drop_unsealed(&self, &target: &Target) -> Result<(), StoreError> {
        self.run_on_all(|store| async move { store.drop_unsealed(&target).await }).await
    }

    /// Allows a rebuild to write a segment that was deleted or that lost its unsealed cells.
    pub(crate) fn readmit(&self, segment: SegmentId) {
        self.lost_writes.lock().pop(&segment);
        for device in self.online() {
            device.in_memory(|store| store.readmit(segment));
        }
    }

    /// Lists one chunk per segment from the online devices, in segment order. Also returns whether a device was
    /// offline. Fails if a device fails meanwhile.
    pub(crate) async fn list(
        &self,
        session: Option<SessionId>,
        start_after: Option<SegmentId>,
        limit: usize,
    ) -> Result<(InventoryPage, bool), StoreError> {
        self.list_with(move |store| store.list(session, start_after, limit), limit).await
    }

    /// Like [`Self::list`], with the page that `list` returns for each device.
    pub(crate) async fn list_with(
        &self,
        list: impl Fn(&Store) -> Result<InventoryPage, StoreError> + Clone + Send + Sync + 'static,
        limit: usize,
    ) -> Result<(InventoryPage, bool), StoreError> {
        let devices = self.require_online()?;
        let pages = list_each(&devices, list).await?;
        if !inventory::duplicates(&pages).is_empty() {
            self.found_duplicates.notify_one();
        }
        Ok((inventory::merge(pages, limit), devices.len() < self.slots.borrow().len()))
    }

    /// Returns `extract` of the kept part of each trimmed chunk on `page`.
    pub(crate) async fn trims_of<T: Send + 'static>(
        &self,
        page: &InventoryPage,
        extract: impl Fn(KeptCells) -> T + Copy + Send + 'static,
    ) -> Result<BTreeMap<SegmentId, T>, StoreError> {
        let mut trims = BTreeMap::new();
        for device in self.require_online()? {
            let listed: Vec<_> = page.chunks.iter().map(|chunk| (chunk.segment, chunk.transaction)).collect();
            let read = move |store: &Store| {
                for (segment, writer) in listed {
                    if let Some(kept) = store.kept_cells(segment)?
                        && store.sealed_by(segment)? == Some(writer)
                    {
                        trims.insert(segment, extract(kept));
                    }
                }
                Ok(trims)
            };
            trims = device.run_blocking(read).await?;
        }
        Ok(trims)
    }

    /// Returns the number of sealed chunks on the online devices.
    pub(crate) fn sealed_chunks(&self) -> u64 {
        self.online().iter().map(|device| device.in_memory(Store::sealed_chunks)).sum()
    }

    /// Returns the number of open segments on the online devices.
    pub(crate) fn open_segments(&self) -> usize {
        self.online().iter().map(|device| device.in_memory(Store::open_segments)).sum()
    }

    /// Returns the reasons for refusing writes if every online device refuses them, and `None` otherwise.
    pub(crate) fn refuses_writes(&self) -> Option<String> {
        let devices = self.online();
        let reason = |device: &Arc<OnlineDevice>| {
            let why = device.refuses_writes()?;
            Some(if self.has_one_device() { why } else { format!("{}: {why}", device.name) })
        };
        Some(devices.iter().map(reason).collect::<Option<Vec<_>>>()?.join("; "))
    }

    /// Returns true if any I/O may have to wait for a disk to wake.
    pub(crate) fn may_sleep(&self) -> bool {
        self.online().iter().any(|device| device.may_sleep())
    }

    /// Returns the highest probe age of the devices that may sleep, or `None` if there are none.
    pub(crate) fn probe_age(&self) -> Option<Duration> {
        self.online().iter().filter(|device| device.may_sleep()).map(|device| device.probe_age()).max()
    }

    pub(crate) fn online(&self) -> Vec<Arc<OnlineDevice>> {
        online_in(&self.slots.borrow())
    }

    fn has_one_device(&self) -> bool {
        self.slots.borrow().len() == 1
    }

    /// Runs `work` on every online device. Ignores devices that go offline meanwhile, unless all do.
    async fn run_on_all<Work: Future<Output = Result<(), StoreError>> + Send + 'static>(
        &self,
        work: impl Fn(Arc<Store>) -> Work,
    ) -> Result<(), StoreError> {
        let devices = self.online();
        let outcomes = join_all(devices.iter().map(|device| device.run(&work))).await;
        self.require_online()?;
        devices.iter().zip(outcomes).filter(|(device, _)| !device.is_offline()).try_for_each(|(_, outcome)| outcome)
    }
}

/// Lists one page from each device.
async fn list_each(
    devices: &[Arc<OnlineDevice>],
    list: impl Fn(&Store) -> Result<InventoryPage, StoreError> + Clone + Send + Sync + 'static,
) -> Result<Vec<InventoryPage>, StoreError> {
    let list = move |store: &Store| inventory::first_nonempty_page(|| list(store));
    let pages = try_join_all(devices.iter().map(|device| device.run_blocking(list.clone()))).await;
    match devices.iter().find(|device| device.is_offline()) {
        Some(device) => {
            Err(StoreError::ReadFailed { why: format!("device {} failed during the listing", device.name) })
        }
        None => pages,
    }
}

fn online_in(slots: &[Slot]) -> Vec<Arc<OnlineDevice>> {
    let online = slots.iter().filter_map(|slot| match slot {
        Slot::Online(device) => Some(Arc::clone(device)),
        Slot::Offline { .. } => None,
    });
    online.collect()
}

fn require_online_in(slots: &[Slot]) -> Result<Vec<Arc<OnlineDevice>>, StoreError> {
    let online = online_in(slots);
    if online.is_empty() { Err(StoreError::ReadFailed { why: describe_offline(slots) }) } else { Ok(online) }
}

/// Iterates over the names and causes of the offline devices.
fn offline_in(slots: &[Slot]) -> impl Iterator<Item = (&str, &str)> {
    slots.iter().filter_map(|slot| match slot {
        Slot::Online(_) => None,
        Slot::Offline { name, cause } => Some((name.as_str(), cause.as_str())),
    })
}

fn describe_offline(slots: &[Slot]) -> String {
    let describe = |(name, cause): (&str, &str)| match slots {
        [_] => cause.to_owned(),
        _ => format!("device {name}: {cause}"),
    };
    offline_in(slots).map(describe).collect::<Vec<_>>().join("; ")
}
