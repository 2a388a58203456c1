//! Routing of reads and writes to the device of their segment.

use std::collections::HashMap;
use std::sync::{Arc, Weak};

use bytes::Bytes;
use cairn_codec::Frame;
use cairn_proto::ids::{BootId, SegmentId};
use futures_util::StreamExt;
use futures_util::future::join_all;
use futures_util::stream::FuturesUnordered;
use parking_lot::Mutex;
use tokio::sync::OwnedMutexGuard;

use super::device_choice::{DeviceSpace, choose};
use super::{DeviceSet, OnlineDevice};
use crate::store::{Cells, MIN_RESERVED_BYTES, StoreError, Tally, Target, write_order};

/// The segments whose first write is in flight.
#[derive(Default)]
pub(super) struct Openings(Mutex<HashMap<SegmentId, Opening>>);

#[derive(Default)]
struct Opening {
    lock: Weak<tokio::sync::Mutex<()>>,
    /// The name of the chosen device.
    device: Option<String>,
}

/// The device for a write. The caller must keep this value until the write ends.
pub(crate) struct Route {
    pub(crate) device: Arc<OnlineDevice>,
    /// Keeps a concurrent write from opening a new segment on another device.
    opening: Option<OwnedMutexGuard<()>>,
}

impl Route {
    /// Returns true if the device was chosen for this write. The segment must then not be opened on a full device.
    pub(crate) fn is_new(&self) -> bool {
        self.opening.is_some()
    }
}

impl Openings {
    fn lock_of(&self, segment: SegmentId) -> Arc<tokio::sync::Mutex<()>> {
        let mut openings = self.0.lock();
        openings.retain(|_, opening| opening.lock.strong_count() > 0);
        let opening = openings.entry(segment).or_default();
        let lock = opening.lock.upgrade().unwrap_or_default();
        opening.lock = Arc::downgrade(&lock);
        lock
    }

    /// Chooses the device for a new segment. Counts the other openings, so that concurrent segments are spread.
    fn assign(&self, segment: SegmentId, devices: &[Arc<OnlineDevice>]) -> Arc<OnlineDevice> {
        let mut openings = self.0.lock();
        let spaces = devices.iter().map(|device| {
            let usage = device.usage();
            let assigned = openings.values().filter(|opening| opening.device.as_ref() == Some(&device.name)).count();
            DeviceSpace {
                device: &device.name,
                limit_bytes: usage.limit_bytes,
                taken_bytes: usage.used_bytes + usage.reserved_bytes + assigned as u64 * MIN_RESERVED_BYTES,
                accepts_writes: device.refuses_writes().is_none(),
                is_stalled: device.is_stalled(),
            }
        });
        let device = &devices[choose(&spaces.collect::<Vec<_>>())];
        openings.entry(segment).or_default().device = Some(device.name.clone());
        Arc::clone(device)
    }
}

impl DeviceSet {
    /// Stores cells on the segment's device, or on the best device if the segment is new.
    pub(crate) async fn put(
        &self,
        &target: &Target,
        frames: Vec<Frame>,
        may_open: impl FnOnce() -> Result<(), StoreError> + Send + 'static,
    ) -> Result<(), StoreError> {
        let route = self.route(&target).await?;
        let is_new = route.is_new();
        let put = route.device.run(|store| async move {
            if is_new {
                store.require_free_space()?;
            }
            store.put(&target, frames, may_open).await
        });
        put.await
    }

    /// Returns the free space on the segment's device.
    pub(crate) async fn free_bytes(&self, &target: &Target) -> Result<u64, StoreError> {
        self.route(&target).await?.device.run(|store| async move { store.free_bytes_for(&target) }).await
    }

    /// Grants the needed or the wanted `bytes` on the segment's device, or on the best device if the segment is new.
    pub(crate) async fn grant(
        &self,
        &target: &Target,
        bytes: (u64, u64),
        may_open: impl FnOnce() -> Result<(), StoreError> + Send + 'static,
    ) -> Result<u64, StoreError> {
        let route = self.route(&target).await?;
        route.device.run(|store| async move { store.grant(&target, bytes, may_open).await }).await
    }

    /// Seals a chunk on the segment's device, or on the best device if the segment is new. Also returns whether the
    /// chunk was sealed before the call.
    pub(crate) async fn seal(
        &self,
        &target: &Target,
        frames: Vec<Frame>,
        &expected: &Tally,
        commit: Bytes,
        may_open: impl FnOnce() -> Result<(), StoreError> + Send + 'static,
    ) -> Result<(Tally, bool), StoreError> {
        let route = self.route(&target).await?;
        self.write_deferred_records(&route.device).await?;
        let (is_new, thread) = (route.is_new(), route.device.write_thread());
        let seal = route.device.run_for(thread, |store| async move {
            if let Some(tally) = store.sealed(&target, &expected)? {
                return Ok((tally, true));
            }
            if is_new && !frames.is_empty() {
                store.require_free_space()?;
            }
            store.seal_on(thread, &target, frames, &expected, commit, may_open).await.map(|tally| (tally, false))
        });
        seal.await
    }

    /// Returns the result for a repeated seal, or `None` if the segment is not sealed on an online device.
    pub(crate) async fn sealed(&self, &target: &Target, &expected: &Tally) -> Result<Option<Tally>, StoreError> {
        let Some(device) = self.find(target.segment).await? else { return Ok(None) };
        device.run_blocking(move |store| store.sealed(&target, &expected)).await
    }

    /// Returns the device of a node that has only one.
    pub(crate) fn only_device(&self) -> Option<Arc<OnlineDevice>> {
        self.online().pop().filter(|_| self.has_one_device())
    }

    /// Returns a reader from the first device that finds the sealed chunk, without waiting for the others.
    pub(crate) async fn sealed_cells(
        &self,
        segment: SegmentId,
        chunk_index: u8,
        &digest: &[u8; 32],
    ) -> Result<(Arc<OnlineDevice>, Cells), StoreError> {
        let lookup = |device: Arc<OnlineDevice>| async move {
            let cells = device.run_blocking(move |store| store.sealed_cells(segment, chunk_index, &digest)).await;
            (device, cells)
        };
        let mut lookups: FuturesUnordered<_> = self.require_online()?.into_iter().map(lookup).collect();
        let mut failure = StoreError::NotFound { segment };
        while let Some((device, cells)) = lookups.next().await {
            match cells {
                Ok(cells) => return Ok((device, cells)),
                Err(error) if device.is_offline() || matches!(error, StoreError::NotFound { .. }) => {}
                Err(error) => failure = error,
            }
        }
        Err(failure)
    }

    /// Returns a reader for the target's unsealed cells in the stripes up to `last_stripe`.
    pub(crate) async fn unsealed_cells_through(
        &self,
        &target: &Target,
        last_stripe: u32,
    ) -> Result<(Arc<OnlineDevice>, Cells), StoreError> {
        let device = self.find_open(target.segment).ok_or(StoreError::NotFound { segment: target.segment })?;
        let cells = device.run(|store| async move { store.unsealed_cells_through(&target, last_stripe).await }).await?;
        Ok((device, cells))
    }

    /// Returns the device on which the segment is open, or else the one with its latest sealed chunk. On a node with a
    /// single device, always returns that device.
    pub(crate) async fn find(&self, segment: SegmentId) -> Result<Option<Arc<OnlineDevice>>, StoreError> {
        let mut devices = self.require_online()?;
        if self.has_one_device() {
            return Ok(devices.pop());
        }
        // Check open segments before records, so that a segment sealed in between is not missed.
        if let Some(open) = self.find_open(segment) {
            return Ok(Some(open));
        }
        let lookups = devices.iter().map(|device| device.run_blocking(move |store| store.sealed_by(segment)));
        let writers = join_all(lookups).await;
        let (mut holders, mut failure) = (Vec::new(), None);
        for (device, writer) in devices.into_iter().zip(writers).filter(|(device, _)| !device.is_offline()) {
            match writer {
                Ok(writer) => holders.extend(writer.map(|writer| (write_order(writer), device))),
                Err(error) => failure = Some(error),
            }
        }
        // An unreadable device must not hide a segment that is stored on another device.
        match holders.into_iter().max_by_key(|(order, _)| *order) {
            Some((_, device)) => Ok(Some(device)),
            None => failure.map_or(Ok(None), Err),
        }
    }

    /// Returns the device for a write. Fails if earlier cells of the same attempt were lost with their device.
    pub(crate) async fn route(&self, target: &Target) -> Result<Route, StoreError> {
        let segment = target.segment;
        let route = if let Some(device) = self.find_open(segment) {
            Route { device, opening: None }
        } else {
            let opening = self.openings.lock_of(segment).lock_owned().await;
            match self.find(segment).await? {
                Some(device) => Route { device, opening: None },
                None => Route { device: self.choose_device(segment)?, opening: Some(opening) },
            }
        };
        // Check last, so that a device that failed during the lookup is not missed.
        let is_lost = |lost: &Target| lost.transaction == target.transaction && target.attempt <= lost.attempt;
        if self.lost_writes.lock().peek(&segment).is_some_and(is_lost) {
            return Err(StoreError::Broken {
                segment,
                why: "its earlier cells were on a device that failed".to_owned(),
            });
        }
        Ok(route)
    }

    /// Returns true if the chunk that `target` began in `boot` has survived the restarts since.
    pub(crate) fn claim_resumed(&self, target: &Target, boot: BootId) -> bool {
        let device = self.find_open(target.segment);
        device.is_some_and(|device| device.in_memory(|store| store.claim_resumed(target, boot)))
    }

    /// Discards the unsealed cells that the segment has from an earlier boot, for a writer that expects none.
    pub(crate) async fn drop_resumed(&self, segment: SegmentId) -> Result<(), StoreError> {
        for device in self.online() {
            if let Some(target) = device.in_memory(|store| store.resumed_target(segment)) {
                Box::pin(device.run(|store| async move { store.drop_unsealed(&target).await })).await?;
            }
        }
        Ok(())
    }

    fn choose_device(&self, segment: SegmentId) -> Result<Arc<OnlineDevice>, StoreError> {
        let devices = self.require_online()?;
        // A device that has returned does not know the recent deletions.
        if devices.iter().any(|device| device.in_memory(|store| store.was_deleted(segment))) {
            return Err(StoreError::Dropped { segment });
        }
        Ok(self.openings.assign(segment, &devices))
    }

    fn find_open(&self, segment: SegmentId) -> Option<Arc<OnlineDevice>> {
        self.online().into_iter().find(|device| device.in_memory(|store| store.is_open(segment)))
    }
}
