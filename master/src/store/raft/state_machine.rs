use std::path::PathBuf;
use std::sync::Arc;
use std::{fs, io};

use cairn_proto::{spawn_blocking, wire};
use fail::fail_point;
use futures_util::{Stream, StreamExt};
use openraft::storage::{ApplyResponder, EntryResponder, RaftSnapshotBuilder, RaftStateMachine};
use openraft::{EntryPayload, OptionalSend, Snapshot};
use parking_lot::Mutex;
use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::task::block_in_place;
use uuid::Uuid;

use super::super::apply::{Applied, Overlay, Write, apply};
use super::super::{Change, KnownMasters, Operation, Outcome, Proposal, ReadError, RecentCommands};
use super::rpc_convert::{snapshot_meta_from_wire, snapshot_meta_to_wire};
use super::snapshot::{RaftSnapshot, SnapshotFiles};
use super::{DiskFullRetry, Entry, LogId, SnapshotMeta, StoredMembership, Types};
use crate::store::disk::damage::is_bad_block;
use crate::store::disk::durable_files::free_bytes;
use crate::store::state::state_database::position_of_checkpoint;
use crate::store::state::state_store::{StateError, StateStore};

/// Maximum number of entries applied in one write.
const APPLY_BATCH_ENTRIES: usize = 64;
/// Estimated size of a log entry.
const ENTRY_BYTES: u64 = 1 << 10;
/// Number of entries for which the next snapshot may be deferred, however small the state is.
const BASE_DEFERRAL_ENTRIES: u64 = 1_000_000;

type CurrentSnapshot = Arc<Mutex<Option<RaftSnapshot>>>;
type ApplyItem = (Entry, Option<ApplyResponder<Types>>);

/// The Raft state machine. It applies entries in batches, and builds and installs snapshots.
pub(crate) struct StateMachine {
    store: Arc<StateStore>,
    progress: AppliedMetadata,
    snapshots: PathBuf,
    current: CurrentSnapshot,
    full_disk: DiskFullRetry,
}

/// The Raft metadata stored with the state: log position, membership and deduplication table.
#[derive(Debug, Clone)]
struct AppliedMetadata {
    position: SnapshotMeta,
    masters: KnownMasters,
    recent: RecentCommands,
}

/// The accumulated effects of a batch of entries.
struct ApplyBatch<'a> {
    overlay: Overlay<'a>,
    changes: Vec<Change>,
    /// Whether the batch changed [`RecentCommands`].
    numbered: bool,
}

/// Holder of a finished checkpoint until openraft requests it as a snapshot.
pub(crate) struct SnapshotBuilder {
    taken: Option<Result<PathBuf, ReadError>>,
    position: SnapshotMeta,
    current: CurrentSnapshot,
}

impl StateMachine {
    /// Creates a state machine over `store`. Snapshots are kept in the `snapshots` directory.
    pub(crate) fn new(store: Arc<StateStore>, snapshots: PathBuf) -> Result<Self, ReadError> {
        let progress = AppliedMetadata::read(&store)?;
        Ok(Self {
            store,
            progress,
            snapshots,
            current: CurrentSnapshot::default(),
            full_disk: DiskFullRetry::default(),
        })
    }

    /// Makes writes retry on a full disk, and defers periodic snapshots while the disk is full.
    pub(crate) fn with_disk_full_retry(self, full_disk: DiskFullRetry) -> Self {
        Self { full_disk, ..self }
    }

    /// Returns true if no entry was ever applied.
    pub(crate) fn is_empty(&self) -> bool {
        self.progress.position.last_log_id.is_none()
    }

    /// Returns true if the next snapshot should wait for a transfer of the current one. A new snapshot would purge the
    /// entries that the receiver needs next, and the transfer would have to restart.
    fn should_defer_snapshot(&self) -> bool {
        let index = |meta: &SnapshotMeta| meta.last_log_id.as_ref().map_or(0, |log_id| log_id.index);
        let current = self.current.lock();
        let Some(sent) = current.as_ref().filter(|current| current.snapshot.is_being_sent()) else { return false };
        let deferred = index(&self.progress.position).saturating_sub(index(&sent.meta));
        deferred < BASE_DEFERRAL_ENTRIES || deferred < self.deferrable_bytes() / ENTRY_BYTES
    }

    /// Returns the size to which the log may grow during a transfer. Beyond the size of the state, a new snapshot is
    /// cheaper to send. A size that cannot be measured allows no growth.
    fn deferrable_bytes(&self) -> u64 {
        let state_bytes = self.store.current().tables().tables_bytes().unwrap_or(0);
        state_bytes.min(free_bytes(&self.snapshots).unwrap_or(0) / 2)
    }

    /// Applies a batch. Unless it is slow, that happens on the calling task, which then waits for no other
    /// thread and copies no metadata. After an error, nothing more is applied.
    async fn apply_batch(&mut self, batch: Vec<ApplyItem>) -> io::Result<()> {
        if batch.iter().any(|(entry, _)| is_slow(entry)) {
            let (store, mut progress, full_disk) =
                (Arc::clone(&self.store), self.progress.clone(), self.full_disk.clone());
            let apply = move || {
                let mut pending = PendingBatch::new(&store, &mut progress, batch)?;
                full_disk.retry(|| pending.write(&store, &progress))?;
                pending.respond();
                Ok::<_, ReadError>(progress)
            };
            self.progress = spawn_blocking(apply).await?.map_err(io::Error::other)?;
            return Ok(());
        }
        let mut pending =
            use_disk(|| PendingBatch::new(&self.store, &mut self.progress, batch)).map_err(io::Error::other)?;
        let write = || use_disk(|| pending.write(&self.store, &self.progress));
        self.full_disk.retry_async(write).await.map_err(io::Error::other)?;
        pending.respond();
        Ok(())
    }
}

impl AppliedMetadata {
    fn read(store: &StateStore) -> Result<Self, ReadError> {
        let database = store.current();
        Ok(Self {
            position: read_position(database.position()?)?,
            masters: database.masters()?,
            recent: database.recent_commands()?,
        })
    }

    /// Applies one entry on top of the batch's earlier writes.
    fn apply(&mut self, batch: &mut ApplyBatch<'_>, entry: &Entry) -> Result<Outcome, ReadError> {
        let index = entry.log_id.index;
        self.position.last_log_id = Some(entry.log_id);
        match &entry.payload {
            EntryPayload::Blank => Ok(Outcome::Applied { index }),
            EntryPayload::Membership(membership) => {
                self.masters.replace(membership.nodes().map(|(id, peer)| (*id, peer.disk)));
                self.position.last_membership = StoredMembership::new(Some(entry.log_id), membership.clone());
                Ok(Outcome::Applied { index })
            }
            EntryPayload::Normal(command) => self.apply_once(batch, command.proposal(), index),
        }
    }

    /// Applies a proposal, or returns the recorded outcome if it is a duplicate.
    fn apply_once(
        &mut self,
        batch: &mut ApplyBatch<'_>,
        proposal: &Proposal,
        index: u64,
    ) -> Result<Outcome, ReadError> {
        let before = proposal.number.and_then(|number| self.recent.outcome(proposal.epoch, number));
        if let Some(outcome) = before {
            return Ok(outcome);
        }
        let outcome = match apply(&batch.overlay, proposal.epoch, &proposal.operations, index)? {
            Applied::Writes(writes) => {
                batch.changes.extend(Change::of(&batch.overlay, &writes, index)?);
                batch.overlay.merge(writes);
                Outcome::Applied { index }
            }
            Applied::ConditionFailed { operation } => {
                Outcome::ConditionFailed { operation: u32::try_from(operation).unwrap_or(u32::MAX) }
            }
            Applied::Deposed => Outcome::Deposed,
        };
        if let Some(number) = proposal.number {
            self.recent.record(proposal.epoch, number, outcome);
            batch.numbered = true;
        }
        Ok(outcome)
    }
}

/// The effects of a batch that are not stored yet, and the responses that wait for that.
struct PendingBatch {
    writes: Vec<Write>,
    changes: Vec<Change>,
    numbered: bool,
    responses: Vec<(Outcome, Option<ApplyResponder<Types>>)>,
}

impl PendingBatch {
    fn new(store: &StateStore, progress: &mut AppliedMetadata, items: Vec<ApplyItem>) -> Result<Self, ReadError> {
        let (database, mut responses) = (store.current(), Vec::with_capacity(items.len()));
        let mut batch = ApplyBatch { overlay: Overlay::new(&*database), changes: Vec::new(), numbered: false };
        for (entry, responder) in items {
            responses.push((progress.apply(&mut batch, &entry)?, responder));
        }
        Ok(Self { writes: batch.overlay.into_writes(), changes: batch.changes, numbered: batch.numbered, responses })
    }

    /// Writes the data, the log position and the membership atomically. May be repeated after an error.
    fn write(&mut self, store: &StateStore, progress: &AppliedMetadata) -> Result<(), ReadError> {
        let position = snapshot_meta_to_wire(&progress.position, String::new());
        let recent = self.numbered.then_some(&progress.recent);
        store.write(&self.writes, &mut self.changes, &position, &progress.masters, recent)
    }

    /// Responds to the proposers.
    fn respond(self) {
        fail_point!("command-applied");
        for (outcome, responder) in self.responses {
            if let Some(responder) = responder {
                responder.send(outcome);
            }
        }
    }
}

/// Runs `work` while another thread takes over this one's tasks and sockets, so that a master whose disk hangs still
/// redirects its clients. The runtime of a simulation has no other thread.
fn use_disk<T>(work: impl FnOnce() -> T) -> T {
    if Handle::current().runtime_flavor() == RuntimeFlavor::MultiThread { block_in_place(work) } else { work() }
}

/// Returns whether applying an entry may take long enough to delay heartbeats. A condition on a prefix scans it.
fn is_slow(entry: &Entry) -> bool {
    let EntryPayload::Normal(command) = &entry.payload else { return false };
    command.proposal().operations.iter().any(Operation::is_on_prefix)
}

impl RaftStateMachine<Types> for StateMachine {
    type SnapshotData = Arc<SnapshotFiles>;
    type SnapshotBuilder = SnapshotBuilder;

    async fn applied_state(&mut self) -> Result<(Option<LogId>, StoredMembership), io::Error> {
        let position = &self.progress.position;
        Ok((position.last_log_id, position.last_membership.clone()))
    }

    async fn apply<Strm>(&mut self, mut entries: Strm) -> Result<(), io::Error>
    where
        Strm: Stream<Item = Result<EntryResponder<Types>, io::Error>> + Unpin + OptionalSend,
    {
        let applied = async {
            let mut batch = Vec::new();
            while let Some(item) = entries.next().await {
                batch.push(item?);
                if batch.len() == APPLY_BATCH_ENTRIES {
                    self.apply_batch(std::mem::take(&mut batch)).await?;
                }
            }
            if batch.is_empty() { Ok(()) } else { self.apply_batch(batch).await }
        }
        .await;
        // If Raft sends more entries before it receives this error, it fails with "channel closed" instead.
        if let Some(what) = applied.as_ref().err().map(io::Error::to_string).filter(|what| is_bad_block(what)) {
            self.store.damage().record(&what);
        }
        applied
    }

    /// Defers a periodic snapshot during a transfer or on a full disk. The log grows until the next snapshot.
    async fn try_create_snapshot_builder(&mut self, force: bool) -> Option<SnapshotBuilder> {
        if !force && (self.should_defer_snapshot() || self.full_disk.get()) {
            None
        } else {
            Some(self.get_snapshot_builder().await)
        }
    }

    /// Takes the checkpoint before the next entry is applied, so that it matches the snapshot metadata.
    async fn get_snapshot_builder(&mut self) -> SnapshotBuilder {
        let dir = self.snapshots.join(Uuid::now_v7().to_string());
        let (database, full_disk) = (self.store.current(), self.full_disk.clone());
        let taken = spawn_blocking(move || full_disk.retry(|| database.checkpoint(&dir)).map(|()| dir)).await;
        let taken = taken.unwrap_or_else(|error| Err(ReadError::Database { why: error.to_string() }));
        SnapshotBuilder {
            taken: Some(taken),
            position: self.progress.position.clone(),
            current: Arc::clone(&self.current),
        }
    }

    /// Replaces the state with one atomic rename. The log may then be purged up to the snapshot.
    async fn install_snapshot(&mut self, meta: &SnapshotMeta, snapshot: Arc<SnapshotFiles>) -> Result<(), io::Error> {
        let (store, full_disk) = (Arc::clone(&self.store), self.full_disk.clone());
        let (label, files) = (meta.clone(), Arc::clone(&snapshot));
        let install = move || install(&store, &label, &files, &full_disk);
        let installed = spawn_blocking(install).await.map_err(io::Error::other)?;
        installed.map_err(io::Error::other)?;
        self.progress = AppliedMetadata::read(&self.store).map_err(io::Error::other)?;
        *self.current.lock() = Some(Snapshot { meta: meta.clone(), snapshot });
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> Result<Option<RaftSnapshot>, io::Error> {
        Ok(self.current.lock().clone())
    }
}

impl RaftSnapshotBuilder<Types> for SnapshotBuilder {
    type SnapshotData = Arc<SnapshotFiles>;

    async fn build_snapshot(&mut self) -> Result<RaftSnapshot, io::Error> {
        let taken = self.taken.take().ok_or_else(|| io::Error::other("the snapshot was already built"))?;
        let dir = taken.map_err(io::Error::other)?;
        let snapshot =
            Snapshot { meta: self.position.clone(), snapshot: Arc::new(SnapshotFiles::from_checkpoint(dir)) };
        let replaced = {
            let mut current = self.current.lock();
            let is_newer = current.as_ref().is_none_or(|current| current.meta.last_log_id <= snapshot.meta.last_log_id);
            is_newer.then(|| current.replace(snapshot.clone()))
        };
        // Deleting the tables that only the replaced snapshot has can take seconds.
        spawn_blocking(move || drop(replaced)).await?;
        Ok(snapshot)
    }
}

/// Installs a snapshot as the state. Each step waits for space separately, so that no attempt leaves files behind.
fn install(
    store: &StateStore,
    label: &SnapshotMeta,
    files: &SnapshotFiles,
    full_disk: &DiskFullRetry,
) -> Result<(), StateError> {
    let staging = full_disk.retry(|| stage(store, files))?;
    let contents = read_position(full_disk.retry(|| position_of_checkpoint(&staging))?)?;
    if contents != *label {
        let what = format!("the snapshot's metadata is {label}, but its contents are at {contents}");
        return Err(ReadError::Damaged { what }.into());
    }
    let generation = full_disk.retry(|| store.directory().install(&staging))?;
    full_disk.retry(|| store.switch_to(&generation))
}

/// Copies a snapshot to a new staging directory.
fn stage(store: &StateStore, files: &SnapshotFiles) -> io::Result<PathBuf> {
    let staging = store.directory().staging()?;
    if let Err(error) = files.copy_to(&staging) {
        fs::remove_dir_all(&staging)?;
        return Err(error);
    }
    Ok(staging)
}

fn read_position(position: wire::SnapshotMeta) -> Result<SnapshotMeta, ReadError> {
    snapshot_meta_from_wire(position).map_err(|error| ReadError::Damaged { what: error.to_string() })
}

#[cfg(test)]
mod tests;
