//! Removal of the second copy of a chunk that was rebuilt on this node while its device was offline. The masters know
//! only nodes, so they cannot delete one of the two copies.

use std::sync::Arc;

use cairn_proto::RateLimit;
use tokio::runtime::Handle;

use super::inventory::{self, Duplicate};
use super::{DeviceSet, OnlineDevice, list_each};
use crate::store::{StoreError, VerifyResult};

/// Number of chunks listed per page and device.
const PAGE_CHUNKS: usize = 1_024;

impl DeviceSet {
    /// Removes all duplicates whenever a listing has found one. Never returns.
    pub(crate) async fn remove_duplicates_when_found(self: Arc<Self>, background: Arc<RateLimit>) {
        loop {
            self.found_duplicates.notified().await;
            if let Err(error) = self.remove_duplicates(&background).await {
                tracing::warn!(%error, "cannot remove duplicate chunks; retrying after the masters' next sweep");
            }
        }
    }

    async fn remove_duplicates(&self, background: &Arc<RateLimit>) -> Result<(), StoreError> {
        let (devices, mut cursor) = (self.require_online()?, None);
        loop {
            let pages = list_each(&devices, move |store| store.list(None, cursor, PAGE_CHUNKS)).await?;
            for duplicate in inventory::duplicates(&pages) {
                remove_if_redundant(&devices, duplicate, Arc::clone(background)).await?;
            }
            cursor = inventory::common_end(&pages);
            if cursor.is_none() {
                return Ok(());
            }
        }
    }
}

/// Deletes the older copy if every cell of the latest copy is intact.
async fn remove_if_redundant(
    devices: &[Arc<OnlineDevice>],
    Duplicate { segment, latest, older, older_writer }: Duplicate,
    background: Arc<RateLimit>,
) -> Result<(), StoreError> {
    let (runtime, offline) = (Handle::current(), devices[latest].offline.clone());
    let pause = move |bytes| runtime.block_on(offline.run_until_cancelled(background.spend(bytes))).is_some();
    if let VerifyResult::Intact(_) = devices[latest].run_blocking(move |store| store.verify(segment, &pause)).await? {
        devices[older].run(|store| async move { store.delete_duplicate(segment, older_writer).await }).await?;
    }
    Ok(())
}
