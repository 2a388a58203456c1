//! Caches the markers of the directories that the kernel does not see: those at and above the prefix, and all of a
//! flat mount. Their modes apply nevertheless.

use std::num::NonZeroUsize;
use std::time::Duration;

use cairn_client::ClientError;
use cairn_proto::records::{Attributes, Key, parent_markers};
use lru::LruCache;
use parking_lot::Mutex;
use tokio::time::{Instant, timeout};

use super::Namespace;
use crate::filesystem::posix::{FsError, while_caller_waits};
use crate::filesystem::store::Enclosure;

/// The time for which a marker counts as current, as the attributes of a directory do in the kernel.
const LIFETIME: Duration = Duration::from_secs(1);
/// The time after which the last known markers apply, so that an outage does not block cached files.
const REFRESH_TIMEOUT: Duration = Duration::from_secs(1);
/// Maximum number of cached directories of a flat mount.
const FLAT_LIMIT: NonZeroUsize = NonZeroUsize::new(4096).expect("the limit is not 0");

/// A value, with the time at which it must be fetched again.
type Cached<T> = (T, Instant);

pub(super) struct UnseenMarkers {
    enclosure: Mutex<Cached<Enclosure>>,
    flat: Mutex<LruCache<Key, Cached<Option<Attributes>>>>,
}

impl Default for UnseenMarkers {
    fn default() -> Self {
        Self {
            enclosure: Mutex::new((Enclosure::default(), Instant::now())),
            flat: Mutex::new(LruCache::new(FLAT_LIMIT)),
        }
    }
}

impl UnseenMarkers {
    /// Returns the last known marker of the root.
    pub(super) fn root(&self) -> Option<Attributes> {
        self.enclosure.lock().0.root
    }

    pub(super) fn set_enclosure(&self, enclosure: Enclosure) {
        *self.enclosure.lock() = (enclosure, Instant::now() + LIFETIME);
    }
}

impl Namespace {
    /// Returns the markers above the prefix, and updates that of the root.
    pub(crate) async fn markers_above_root(&self) -> Vec<Attributes> {
        let (known, expiry) = self.unseen.enclosure.lock().clone();
        if Instant::now() < expiry {
            return known.above;
        }
        let fetched = self.refetch(self.store.enclosure()).await;
        // A `chmod` of the root may have stored a newer value meanwhile.
        let mut cached = self.unseen.enclosure.lock();
        if cached.1 == expiry {
            *cached = (fetched.unwrap_or(known), Instant::now() + LIFETIME);
        }
        cached.0.above.clone()
    }

    /// Returns the markers above `key` in a flat mount, outermost first.
    pub(crate) async fn markers_above(&self, key: &Key) -> Result<Vec<Attributes>, FsError> {
        let (mut found, markers) = (Vec::new(), parent_markers(key.as_str()).map(Key::try_from).collect::<Vec<_>>());
        for marker in markers {
            found.extend(self.flat_marker(marker.map_err(ClientError::from)?).await?);
        }
        Ok(found)
    }

    async fn flat_marker(&self, marker: Key) -> Result<Option<Attributes>, FsError> {
        if let Some(current) = self.store.known_stamped_entry(&marker) {
            let attributes = Some(current.entry.attributes);
            self.unseen.flat.lock().put(marker, (attributes, Instant::now()));
            return Ok(attributes);
        }
        let fetch = async {
            match self.store.stamped_entry(&marker).await {
                Err(ClientError::AccessDenied { .. }) => Ok(None),
                found => Ok(found?.map(|found| found.entry.attributes)),
            }
        };
        let cached = self.unseen.flat.lock().get(&marker).copied();
        let attributes = match cached {
            Some((known, expiry)) if Instant::now() < expiry => return Ok(known),
            Some((known, _)) => self.refetch(fetch).await.unwrap_or(known),
            None => while_caller_waits(fetch).await?,
        };
        self.unseen.flat.lock().put(marker, (attributes, Instant::now() + LIFETIME));
        Ok(attributes)
    }

    /// Makes the next check in a flat mount fetch `marker`, which has changed.
    pub(crate) fn expire_marker(&self, marker: &Key) {
        if let Some((_, expiry)) = self.unseen.flat.lock().peek_mut(marker) {
            *expiry = Instant::now();
        }
    }

    /// Fetches a value that has expired. Returns `None` during an outage.
    async fn refetch<T>(&self, request: impl Future<Output = Result<T, ClientError>>) -> Option<T> {
        if !self.kernel.is_watched() {
            return None;
        }
        let fetched = timeout(REFRESH_TIMEOUT, request).await.ok()?;
        fetched.inspect_err(|error| tracing::warn!(%error, "cannot fetch the mode of a directory; using the last")).ok()
    }
}
