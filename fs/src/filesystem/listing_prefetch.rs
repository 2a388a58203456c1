use std::sync::Arc;
use std::time::{Duration, Instant};

use cairn_proto::records::Key;
use tokio_util::task::AbortOnDropHandle;

use super::blob_store::BlobStore;
use super::kernel_cache::ChangeStamp;
use crate::client::{ClientError, StampedPage};

/// The age after which a prefetched page is fetched again. It equals the cache timeout of names without a watch.
const PREFETCH_TTL: Duration = Duration::from_secs(1);

/// The next page of a directory listing, fetched in the background while the reader processes the current page.
pub(super) struct PrefetchedPage {
    after: Key,
    stamp: ChangeStamp,
    asked_at: Instant,
    listed: AbortOnDropHandle<Result<StampedPage, ClientError>>,
}

impl PrefetchedPage {
    /// Starts fetching up to `limit` keys after `after`. `stamp` is the directory's change counter from before this
    /// call.
    pub(super) fn start<S: BlobStore>(store: &Arc<S>, after: Key, limit: u32, stamp: ChangeStamp) -> Self {
        let (store, behind) = (Arc::clone(store), after.clone());
        let listed = tokio::spawn(async move { store.list_stamped(Some(&behind), limit).await });
        Self { after, stamp, asked_at: Instant::now(), listed: AbortOnDropHandle::new(listed) }
    }

    /// Returns the page and its stamp if the page starts after `after`, has not expired, and the directory has not
    /// changed since the request. `now` returns the current stamp, and is called once the page has arrived.
    pub(super) async fn take(
        self,
        after: &Key,
        now: impl FnOnce() -> ChangeStamp,
    ) -> Option<(StampedPage, ChangeStamp)> {
        if *after != self.after || self.asked_at.elapsed() > PREFETCH_TTL {
            return None;
        }
        match self.listed.await {
            Ok(Ok(page)) if now() == self.stamp => Some((page, self.stamp)),
            Ok(Ok(_)) => None,
            Ok(Err(error)) => {
                tracing::debug!(%error, "cannot prefetch the next page of the directory listing");
                None
            }
            Err(panic) => std::panic::resume_unwind(panic.into_panic()),
        }
    }
}
