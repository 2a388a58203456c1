//! The modes, owners and renames that keys have had.

use std::num::NonZeroUsize;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use cairn_client::{Client, ClientError, KeyVersion, Scope};
use cairn_proto::records::{Key, KeyEntry};
use cairn_proto::wire::VersionEnd;
use lru::LruCache;
use parking_lot::Mutex;
use tokio::time::Instant;

/// Maximum number of keys whose histories one connection keeps.
const KEYS_LIMIT: NonZeroUsize = NonZeroUsize::new(1024).expect("not 0");
/// The log index that stands for the present.
pub(super) const NOW: u64 = u64::MAX - 1;

/// One version of a key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Version {
    pub(super) entry: KeyEntry,
    since: u64,
    /// The last log index at which it was current.
    pub(super) last: u64,
    pub(super) fate: Fate,
}

/// The place of a version's file afterwards.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Fate {
    Stayed,
    /// The file has this key now, or had it last.
    Moved(Key),
    /// It has moved to a key that is unknown.
    Lost,
}

/// The versions of one key, newest first.
#[derive(Debug, Default)]
pub(super) struct KeyHistory {
    pub(super) versions: Vec<Version>,
    /// The latest log index at which the key was found to have been absent, and not purged.
    absent_at: AtomicU64,
}

/// The state that a history must include: that of a response.
#[derive(Debug, Clone, Copy)]
pub(super) struct Freshness {
    /// The time at which the response had arrived.
    pub(super) time: Instant,
    /// Its log index, if it has one.
    pub(super) index: Option<u64>,
}

/// `None` if the mount's access key may not list the key.
type Fetched = Option<Arc<KeyHistory>>;
/// A history, and the state that it includes.
type Slot = tokio::sync::Mutex<Option<(Fetched, Freshness)>>;

/// The histories that a connection has fetched. Concurrent requests share a fetch, and none uses an older state than
/// its own: after a rename, the same keys belong to another user.
#[derive(Debug)]
pub(super) struct KeyHistories(Mutex<LruCache<String, Arc<Slot>>>);

impl Default for KeyHistories {
    fn default() -> Self {
        Self(Mutex::new(LruCache::sparse(KEYS_LIMIT)))
    }
}

impl KeyHistories {
    pub(super) async fn get(&self, client: &Client, key: &str, needed: Freshness) -> Result<Fetched, ClientError> {
        let slot = Arc::clone(self.0.lock().get_or_insert_ref(key, Arc::default));
        let mut slot = slot.lock().await;
        if let Some((history, _)) = slot.as_ref().filter(|(_, known)| known.includes(needed)) {
            return Ok(history.clone());
        }
        let fetched = Freshness { time: Instant::now(), ..needed };
        let history = match client.versions(&Key::try_from(key)?).await {
            Err(ClientError::AccessDenied { .. }) => None,
            versions => Some(Arc::new(KeyHistory::new(versions?.into_iter().map(Version::from).collect()))),
        };
        Ok(slot.insert((history, fetched)).0.clone())
    }
}

impl Freshness {
    fn includes(self, other: Self) -> bool {
        self.time > other.time || self.index.zip(other.index).is_some_and(|(own, other)| own >= other)
    }
}

impl From<KeyVersion> for Version {
    fn from(version: KeyVersion) -> Self {
        let fate = match version.end {
            VersionEnd::Renamed => version.renamed_to.map_or(Fate::Lost, Fate::Moved),
            _ => Fate::Stayed,
        };
        let last = version.until_index.map_or(NOW, |until| until - 1);
        Self { entry: version.entry.entry, since: version.since_index, last, fate }
    }
}

impl KeyHistory {
    fn new(versions: Vec<Version>) -> Self {
        Self { versions, ..Self::default() }
    }

    /// Returns the version that was current at log `index`.
    pub(super) fn at(&self, index: u64) -> Option<&Version> {
        self.versions.get(self.position(index)).filter(|version| index <= version.last)
    }

    /// Returns the last version of `file` under this key.
    pub(super) fn last_of(&self, file: u64) -> Option<&Version> {
        self.versions.iter().find(|version| version.entry.file == file)
    }

    /// Returns the versions that must all allow a use of the key's state at log `index`: that state, the last one of its
    /// file, and the newest. If the key had none then, the history may have dropped it, so both neighbours stand in.
    pub(super) fn deciding(&self, index: u64) -> impl Iterator<Item = &Version> {
        let position = self.position(index);
        let [one, other] = match self.at(index) {
            Some(then) => [Some(then), self.last_of(then.entry.file)],
            None => [self.versions.get(position), self.versions[..position].last()],
        };
        let newest = self.versions.first().filter(|newest| ![one, other].contains(&Some(newest)));
        [one, other.filter(|_| other != one), newest].into_iter().flatten()
    }

    /// Returns whether `key`, which has no version at log `index`, had one that was purged or lost.
    pub(super) async fn has_gap(&self, client: &Client, key: &str, index: u64) -> Result<bool, ClientError> {
        if index == NOW || self.absent_at.load(Ordering::Relaxed) == index {
            return Ok(false);
        }
        let has_gap = match client.view_at_index(index).gaps(Scope::Key(&Key::try_from(key)?), "").await {
            Err(error) if error.is_history_lost() => false,
            page => !page?.gaps.is_empty(),
        };
        if !has_gap {
            self.absent_at.store(index, Ordering::Relaxed);
        }
        Ok(has_gap)
    }

    /// Returns the position of the newest version that began at or before `index`.
    fn position(&self, index: u64) -> usize {
        self.versions.partition_point(|version| version.since > index)
    }
}

#[cfg(test)]
mod tests {
    use cairn_proto::ids::BlobId;
    use cairn_proto::records::Attributes;

    use super::{Fate, KeyEntry, KeyHistory, NOW, Version};

    #[test]
    fn later_states_of_a_file_and_of_its_name_decide_too() {
        let version = |(file, since, last)| {
            let (blob, attributes) = (BlobId::generate(), Attributes::default());
            let entry = KeyEntry { blob, serial: since, size_bytes: 0, attributes, file, grown_since: since };
            Version { entry, since, last, fate: Fate::Stayed }
        };
        let history =
            KeyHistory::new([(2, 60, NOW), (2, 50, 59), (1, 30, 39), (1, 20, 29), (1, 10, 19)].map(version).into());
        let deciding = |index| history.deciding(index).map(|version| version.since).collect::<Vec<_>>();
        assert_eq!([15, 35, NOW].map(deciding), [vec![10, 30, 60], vec![30, 60], vec![60]]);
        assert_eq!([5, 45].map(deciding), [vec![10, 60], vec![30, 50, 60]], "without a version, its neighbours");
        assert_eq!([39, 40].map(|index| history.at(index).is_some()), [true, false]);
    }
}
