use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use s3s::{S3Result, s3_error};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// Maximum time that a request waits for memory.
const WAIT_LIMIT: Duration = Duration::from_secs(10);

/// A limit on memory that all requests share.
#[derive(Debug, Clone)]
pub(crate) struct Budget(Arc<Semaphore>);

impl Budget {
    pub(super) fn new(limit_bytes: usize) -> Self {
        Self(Arc::new(Semaphore::new(limit_bytes)))
    }

    pub(super) fn free_bytes(&self) -> usize {
        self.0.available_permits()
    }

    /// Reserves memory if it is free now.
    pub(crate) fn try_take(&self, bytes: usize) -> Option<OwnedSemaphorePermit> {
        Arc::clone(&self.0).try_acquire_many_owned(bytes.try_into().ok()?).ok()
    }

    /// Reserves memory. Fails with `SlowDown` if it does not become free soon.
    pub(crate) async fn take(&self, bytes: usize) -> S3Result<OwnedSemaphorePermit> {
        let taking = Arc::clone(&self.0).acquire_many_owned(bytes.try_into().unwrap_or(u32::MAX));
        let taken = tokio::time::timeout(WAIT_LIMIT, taking).await.ok().and_then(Result::ok);
        taken.ok_or_else(|| s3_error!(SlowDown, "the gateway's memory for such requests is in use; try again"))
    }
}

/// Returns `bytes`, which hold `permit` until they have been sent.
pub(crate) fn with_permit(bytes: Bytes, permit: OwnedSemaphorePermit) -> Bytes {
    Bytes::from_owner(Reserved { bytes, _permit: permit })
}

struct Reserved {
    bytes: Bytes,
    _permit: OwnedSemaphorePermit,
}

impl AsRef<[u8]> for Reserved {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}
