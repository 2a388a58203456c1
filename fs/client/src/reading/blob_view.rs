use std::sync::Arc;

use arc_swap::ArcSwap;

use super::found_blob::FoundBlob;
use crate::error::ClientError;
use crate::shared::Connection;

/// A reader's metadata for one blob. The contents are immutable, but chunk locations and tokens can be refreshed.
#[derive(Debug)]
pub(crate) struct BlobView {
    current: ArcSwap<FoundBlob>,
    refreshing: tokio::sync::Mutex<()>,
}

impl BlobView {
    pub(crate) fn new(found: Arc<FoundBlob>) -> Self {
        Self { current: ArcSwap::new(found), refreshing: tokio::sync::Mutex::default() }
    }

    pub(crate) fn current(&self) -> Arc<FoundBlob> {
        self.current.load_full()
    }

    /// Fetches current chunk locations and tokens from the master, unless another task has done so since `seen`. If the
    /// lookup fails or is inconsistent, the old metadata is kept, so that an open blob stays readable after its
    /// deletion.
    ///
    /// # Errors
    /// Fails if the client is no longer allowed to read the blob.
    pub(crate) async fn refresh(
        &self,
        connection: &Arc<Connection>,
        seen: &Arc<FoundBlob>,
    ) -> Result<Arc<FoundBlob>, ClientError> {
        let _one_at_a_time = self.refreshing.lock().await;
        let current = self.current();
        if !Arc::ptr_eq(&current, seen) {
            return Ok(current);
        }
        match connection.refresh_blob(&current).await {
            Ok(found) if found.blob().extents == current.blob().extents && found.layout() == current.layout() => {
                let found = Arc::new(found);
                self.current.store(Arc::clone(&found));
                Ok(found)
            }
            Err(denied @ (ClientError::AccessDenied { .. } | ClientError::NotAuthenticated { .. })) => Err(denied),
            Ok(_) => {
                tracing::warn!(blob = %current.blob().id, "the masters returned different extents for an immutable blob; keeping the old ones");
                Ok(current)
            }
            Err(error) => {
                tracing::debug!(blob = %current.blob().id, %error, "cannot refresh chunk locations; keeping the old ones");
                Ok(current)
            }
        }
    }
}
