use std::time::{Duration, Instant};

use cairn_client::{ClientError, DirectoryPage};
use cairn_proto::records::Key;
use tokio_util::task::AbortOnDropHandle;

use crate::filesystem::kernel::ChangeStamp;

/// The age after which a prefetched page is fetched again. It equals the cache timeout of names without a watch.
const PREFETCH_TTL: Duration = Duration::from_secs(1);

/// The next page of a directory listing, fetched in the background while the reader processes the current page.
pub(crate) struct PrefetchedPage {
    after: Key,
    stamp: ChangeStamp,
    asked_at: Instant,
    listed: AbortOnDropHandle<Result<DirectoryPage, ClientError>>,
}

impl PrefetchedPage {
    /// Starts `fetch`, which requests the page after `after`. `stamp` is the change counter from before this call.
    pub(crate) fn start(
        after: Key,
        stamp: ChangeStamp,
        fetch: impl Future<Output = Result<DirectoryPage, ClientError>> + Send + 'static,
    ) -> Self {
        let listed = tokio::spawn(fetch);
        Self { after, stamp, asked_at: Instant::now(), listed: AbortOnDropHandle::new(listed) }
    }

    /// Returns the page and its stamp if the page starts after `after`, has not expired, and the directory has not
    /// changed since the request. `now` returns the current stamp, and is called once the page has arrived.
    pub(crate) async fn take(
        self,
        after: &Key,
        now: impl FnOnce() -> ChangeStamp,
    ) -> Option<(DirectoryPage, ChangeStamp)> {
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
