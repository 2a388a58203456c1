//! The node's own records, of which every device stores a copy.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::future::{join_all, try_join_all};
use futures_util::stream::FuturesUnordered;
use tokio::time::timeout;

use super::{DeviceSet, OnlineDevice};
use crate::store::{Durability, StoreError};

/// Maximum wait for the other devices once one has stored a record. Heartbeats write records and must not be late.
const LATE_DEVICE_WAIT: Duration = Duration::from_millis(200);

impl DeviceSet {
    /// Reads a system record from every online device that has it.
    pub(crate) async fn system_records(&self, name: &str) -> Result<Vec<Vec<u8>>, StoreError> {
        let devices = self.online();
        let reads = devices.iter().map(|device| {
            let name = name.to_owned();
            device.run_blocking(move |store| store.system_record(&name))
        });
        let records = join_all(reads).await;
        self.require_online()?;
        let online = devices.iter().zip(records).filter(|(device, _)| !device.is_offline());
        online.filter_map(|(_, record)| record.transpose()).collect()
    }

    /// Sets the value that devices receive when they return.
    pub(crate) fn remember_system_record(&self, name: &str, value: Bytes) {
        self.system_records.lock().insert(name.to_owned(), value);
    }

    /// Writes a system record to every online device. Succeeds if one device has stored it; writes to late devices
    /// continue in the background.
    pub(crate) async fn put_system_record(
        self: &Arc<Self>,
        name: &str,
        value: Bytes,
        durability: Durability,
    ) -> Result<(), StoreError> {
        self.remember_system_record(name, value);
        self.write_system_record(name, durability).await
    }

    /// Like [`Self::put_system_record`], with the record's current value.
    pub(crate) async fn write_system_record(
        self: &Arc<Self>,
        name: &str,
        durability: Durability,
    ) -> Result<(), StoreError> {
        let write = |device| {
            let (set, name) = (Arc::clone(self), name.to_owned());
            cairn_proto::spawn(async move { set.copy_system_record(&device, name, durability).await })
        };
        let mut writes: FuturesUnordered<_> = self.require_online()?.into_iter().map(write).collect();
        while let Some(written) = writes.next().await {
            match written.map_err(|error| StoreError::WriteFailed { why: error.to_string() })? {
                Ok(_) => break,
                Err(error) if writes.is_empty() => return Err(error),
                // Heartbeats report the device as offline or full.
                Err(_) => {}
            }
        }
        if timeout(LATE_DEVICE_WAIT, writes.count()).await.is_err() {
            tracing::debug!(name, "a device is late in storing a system record");
        }
        Ok(())
    }

    /// Sets a system record without waking a disk or waiting for one. Each device writes it before its next seal, or
    /// when [`Self::write_deferred_if_awake`] finds its disk awake.
    pub(crate) fn defer_system_record(&self, name: &'static str, value: Bytes) {
        self.remember_system_record(name, value);
        for device in self.online() {
            device.deferred_records.lock().insert(name);
        }
    }

    /// Starts to write the deferred records of the devices whose disks are awake anyway.
    pub(crate) fn write_deferred_if_awake(self: &Arc<Self>) {
        for device in self.online() {
            let has_deferred = !device.deferred_records.lock().is_empty();
            if has_deferred && device.is_awake() && device.system_record_lock.try_lock().is_ok() {
                let set = Arc::clone(self);
                cairn_proto::spawn(async move {
                    if let Err(error) = set.write_deferred_records(&device).await {
                        tracing::debug!(device = device.name, %error, "cannot write a deferred record yet");
                    }
                });
            }
        }
    }

    /// Writes the deferred records of all devices, without syncing.
    pub(crate) async fn write_all_deferred(&self) -> Result<(), StoreError> {
        try_join_all(self.online().iter().map(|device| self.write_deferred_records(device))).await.map(drop)
    }

    /// Writes the deferred records of a device, without syncing.
    pub(crate) async fn write_deferred_records(&self, device: &Arc<OnlineDevice>) -> Result<(), StoreError> {
        let names: Vec<&str> = device.deferred_records.lock().iter().copied().collect();
        for name in names {
            let written = Box::pin(self.copy_system_record(device, name.to_owned(), Durability::Buffered)).await?;
            // The record stays deferred until here, so that no concurrent seal overtakes it.
            let mut deferred = device.deferred_records.lock();
            if self.system_records.lock()[name] == written {
                deferred.remove(name);
            }
        }
        Ok(())
    }

    /// Durably writes all system records to a device that has been offline.
    pub(crate) async fn copy_system_records(&self, device: &Arc<OnlineDevice>) -> Result<(), StoreError> {
        let names: Vec<String> = self.system_records.lock().keys().cloned().collect();
        for name in names {
            self.copy_system_record(device, name, Durability::Synced).await?;
        }
        Ok(())
    }

    /// Writes the current value of a record, and returns it.
    async fn copy_system_record(
        &self,
        device: &Arc<OnlineDevice>,
        name: String,
        durability: Durability,
    ) -> Result<Bytes, StoreError> {
        let _writing = device.system_record_lock.lock().await;
        let value = self.system_records.lock()[&name].clone();
        let written = value.clone();
        let write = device.run(|store| async move {
            match durability {
                Durability::Synced => store.put_system_record_synced(&name, value).await,
                Durability::Buffered => store.put_system_record(&name, value).await,
            }
        });
        write.await.map(|()| written)
    }
}
