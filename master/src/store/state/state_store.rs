use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use arc_swap::ArcSwap;
use cairn_proto::ids::ClusterId;
use cairn_proto::wire;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::Instant;

use super::state_database::{StateDatabase, index_of};
use super::state_directory::StateDirectory;
use super::state_view::StateView;
use crate::store::apply::{AppliedState, Write, decode_lease};
use crate::store::disk::damage::Damage;
use crate::store::disk::database::BASE_CACHE_BYTES;
use crate::store::disk::durable_files::create_dir;
use crate::store::lease::{AppliedLease, LeaseRecord};
use crate::store::{
    CLUSTER_KEY, Change, ChangeHistory, KnownMasters, LEASE_KEY, ReadError, RecentCommands, View, decode_cluster,
};

/// The current state database, with watch channels for its changes.
pub(crate) struct StateStore {
    current: ArcSwap<StateDatabase>,
    /// Cached view, valid until the next write.
    latest: Mutex<Option<StateView>>,
    directory: StateDirectory,
    applied: watch::Sender<u64>,
    lease: watch::Sender<Option<AppliedLease>>,
    cluster: watch::Sender<Option<ClusterId>>,
    masters: watch::Sender<KnownMasters>,
    changes: Arc<ChangeHistory>,
    /// Log index of the last write to a key other than the lease.
    last_change: AtomicU64,
    /// Locked while `current` is replaced, so that a concurrent change reaches the new database.
    settings: Mutex<DatabaseSettings>,
    stopping: Arc<AtomicBool>,
    damage: Arc<Damage>,
}

/// The settings of the current database, which also apply to a state that is installed later.
struct DatabaseSettings {
    auto_compaction: bool,
    cache_bytes: usize,
}

/// Error opening or replacing the state.
#[derive(Debug, thiserror::Error)]
pub enum StateError {
    /// The directory cannot be read or written.
    #[error("cannot use the state's directory: {0}")]
    Directory(#[from] io::Error),
    /// The database cannot be opened or read.
    #[error(transparent)]
    Database(#[from] ReadError),
    /// The state is missing from an initialized data directory.
    #[error("the state is missing: restore the directory, or join again with a new id")]
    Missing,
}

impl StateStore {
    /// Opens the newest state under `root`. Creates the first one only if `create` is set.
    pub(crate) fn open(root: &Path, create: bool) -> Result<Self, StateError> {
        let directory = StateDirectory::new(root.to_owned());
        let (dir, missing) = directory.newest()?;
        if missing && !create {
            return Err(StateError::Missing);
        }
        if missing {
            create_dir(&dir)?;
        }
        let database = StateDatabase::open(&dir, create)?;
        directory.remove_others()?;
        Self::of(database, root)
    }

    /// Wraps an open database. Later snapshots are installed under `root`.
    pub(crate) fn of(database: StateDatabase, root: &Path) -> Result<Self, StateError> {
        let store = Self {
            current: ArcSwap::from_pointee(database),
            latest: Mutex::default(),
            directory: StateDirectory::new(root.to_owned()),
            applied: watch::Sender::new(0),
            lease: watch::Sender::new(None),
            cluster: watch::Sender::new(None),
            masters: watch::Sender::default(),
            changes: Arc::default(),
            last_change: AtomicU64::new(0),
            settings: Mutex::new(DatabaseSettings { auto_compaction: false, cache_bytes: BASE_CACHE_BYTES }),
            stopping: Arc::default(),
            damage: Arc::default(),
        };
        store.publish_all()?;
        Ok(store)
    }

    pub(crate) fn current(&self) -> Arc<StateDatabase> {
        self.current.load_full()
    }

    /// Returns a view of the current state. Requests between two writes share one view, because creating it costs a
    /// lookup and a RocksDB lock.
    pub(crate) fn view(&self) -> Result<Box<dyn View>, ReadError> {
        let mut latest = self.latest.lock();
        let view = match &*latest {
            Some(view) => view.clone(),
            None => latest
                .insert(StateView::new(self.current(), Arc::clone(&self.stopping), Arc::clone(&self.damage))?)
                .clone(),
        };
        Ok(Box::new(view))
    }

    /// Returns the finding of damage, which also covers the log.
    pub(crate) fn damage(&self) -> &Arc<Damage> {
        &self.damage
    }

    /// Makes all further scans fail, including those on existing views, so that long reads do not delay shutdown.
    pub(crate) fn stop_scans(&self) {
        self.stopping.store(true, Ordering::Relaxed);
    }

    /// Stores the writes and their log position, then notifies subscribers. On success, moves `changes` into the change
    /// history.
    pub(crate) fn write(
        &self,
        writes: &[Write],
        changes: &mut Vec<Change>,
        position: &wire::SnapshotMeta,
        masters: &KnownMasters,
        new_recent: Option<&RecentCommands>,
    ) -> Result<(), ReadError> {
        let (are_new, highest) = {
            let known = self.masters.borrow();
            (*known != *masters, known.highest())
        };
        let new_highest = (masters.highest() != highest).then_some(masters.highest());
        self.current.load().write(writes, position, new_highest, new_recent)?;
        // Drop the cached view first, so that notified subscribers see the new state.
        self.invalidate_view();
        if are_new {
            self.masters.send_replace(masters.clone());
        }
        if writes.iter().any(|(key, _)| key == LEASE_KEY) {
            self.publish_lease()?;
        }
        if writes.iter().any(|(key, _)| key == CLUSTER_KEY) {
            self.publish_cluster()?;
        }
        if writes.iter().any(|(key, _)| key != LEASE_KEY) {
            self.last_change.store(index_of(position), Ordering::Relaxed);
        }
        self.changes.watches.record(writes);
        self.changes.record(std::mem::take(changes), index_of(position));
        self.publish_position(position);
        Ok(())
    }

    /// Returns the directory of state generations.
    pub(crate) fn directory(&self) -> &StateDirectory {
        &self.directory
    }

    /// Opens the newest `generation` of the directory in place of the current state. May be repeated on a full disk.
    pub(crate) fn switch_to(&self, generation: &Path) -> Result<(), StateError> {
        let installed = StateDatabase::open(generation, false)?;
        let settings = self.settings.lock();
        installed.set_auto_compaction(settings.auto_compaction)?;
        installed.tables().set_cache_bytes(settings.cache_bytes);
        let replaced = self.current.swap(Arc::new(installed));
        drop(settings);
        // A view may keep the replaced state open for a while.
        replaced.tables().set_cache_bytes(BASE_CACHE_BYTES);
        self.invalidate_view();
        replaced.retire();
        drop(replaced);
        Ok(self.publish_all()?)
    }

    /// Resizes the block cache.
    pub(crate) fn set_cache_bytes(&self, bytes: usize) {
        let mut settings = self.settings.lock();
        settings.cache_bytes = bytes;
        self.current().tables().set_cache_bytes(bytes);
    }

    /// Enables or disables automatic compaction. It stays disabled in a damaged state, because RocksDB refuses all
    /// writes once a compaction has read a bad block.
    pub(crate) fn set_auto_compaction(&self, allowed: bool) -> Result<(), ReadError> {
        let mut settings = self.settings.lock();
        settings.auto_compaction = allowed && !self.damage.is_known();
        self.current().set_auto_compaction(settings.auto_compaction)
    }

    /// Returns the change history of watched records.
    pub(crate) fn changes(&self) -> Arc<ChangeHistory> {
        Arc::clone(&self.changes)
    }

    /// Returns the log index of the last write, ignoring the periodic lease writes.
    pub(crate) fn last_change(&self) -> u64 {
        self.last_change.load(Ordering::Relaxed)
    }

    pub(crate) fn applied(&self) -> watch::Receiver<u64> {
        self.applied.subscribe()
    }

    pub(crate) fn lease(&self) -> watch::Receiver<Option<AppliedLease>> {
        self.lease.subscribe()
    }

    /// Sets the cluster id if the state does not have one yet.
    pub(crate) fn set_cluster_if_unknown(&self, cluster: Option<ClusterId>) {
        self.cluster.send_if_modified(|known| {
            let learns = known.is_none() && cluster.is_some();
            *known = known.or(cluster);
            learns
        });
    }

    pub(crate) fn cluster(&self) -> watch::Receiver<Option<ClusterId>> {
        self.cluster.subscribe()
    }

    /// Subscribes to the applied membership.
    pub(crate) fn masters(&self) -> watch::Receiver<KnownMasters> {
        self.masters.subscribe()
    }

    /// Drops the cached view. The lock ensures that a concurrently created view is either dropped too or already
    /// current.
    fn invalidate_view(&self) {
        let forgotten = self.latest.lock().take();
        drop(forgotten);
    }

    fn publish_all(&self) -> Result<(), ReadError> {
        self.publish_lease()?;
        self.publish_cluster()?;
        self.masters.send_replace(self.current.load().masters()?);
        let position = self.current.load().position()?;
        // The changes that led to this state are unknown.
        self.changes.begin(index_of(&position));
        self.publish_position(&position);
        Ok(())
    }

    fn publish_position(&self, position: &wire::SnapshotMeta) {
        self.applied.send_replace(index_of(position));
    }

    fn publish_lease(&self) -> Result<(), ReadError> {
        let seen_at = Instant::now();
        let seen = match self.current.load().get(LEASE_KEY)? {
            None => None,
            Some(stored) => {
                let record = LeaseRecord::from_wire(decode_lease(&stored.value)?)
                    .map_err(|error| ReadError::Damaged { what: format!("invalid leader lease: {error}") })?;
                Some(AppliedLease { record, version: stored.version, seen_at })
            }
        };
        self.lease.send_replace(seen);
        Ok(())
    }

    fn publish_cluster(&self) -> Result<(), ReadError> {
        let stored = self.current.load().get(CLUSTER_KEY)?;
        let cluster = stored.map(|stored| decode_cluster(&stored.value)).transpose()?;
        if cluster.is_some() {
            self.cluster.send_replace(cluster);
        }
        Ok(())
    }
}
