use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use cairn_proto::wire;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::Instant;
use tonic::async_trait;

use super::apply::{self, Applied, AppliedState, Write};
use super::{
    Change, ChangeHistory, Command, CommitError, Committed, Epoch, LEASE_KEY, LeaderStatus, ReadError, Store,
    Versioned, View,
};

/// Lease duration used by [`MemoryStore::elected`].
const LONG_LEASE: Duration = Duration::from_hours(24);

type Contents = BTreeMap<Bytes, Versioned>;

/// An in-memory [`Store`] for tests. Commands go through the same [`apply`](apply::apply) as in the replicated store,
/// but nothing is persisted or replicated.
pub struct MemoryStore {
    inner: Mutex<Inner>,
    applied: watch::Sender<u64>,
    leader_status: watch::Sender<LeaderStatus>,
    confirms_reads: AtomicBool,
    changes: Arc<ChangeHistory>,
    shortage: Mutex<Option<String>>,
    /// The state format that each master has reported.
    #[cfg(test)]
    pub(crate) member_formats: Mutex<Vec<Option<u32>>>,
}

#[derive(Default)]
struct Inner {
    index: u64,
    contents: Arc<Contents>,
    /// An injected failure: the number of commits that succeed first, and the error.
    failure: Option<(usize, CommitError)>,
    /// The start of each scan.
    #[cfg(test)]
    scans: Arc<Mutex<Vec<Bytes>>>,
    #[cfg(test)]
    records_read: Arc<Mutex<usize>>,
}

impl MemoryStore {
    /// Creates a store with the given leader status. If elected, also writes the lease record.
    pub fn new(leader_status: LeaderStatus) -> Self {
        let store = Self {
            inner: Mutex::default(),
            applied: watch::Sender::new(0),
            leader_status: watch::Sender::new(LeaderStatus::Following { elected: None }),
            confirms_reads: AtomicBool::new(true),
            changes: Arc::default(),
            shortage: Mutex::default(),
            #[cfg(test)]
            member_formats: Mutex::new(vec![Some(super::STATE_FORMAT.into())]),
        };
        store.set_leader_status(leader_status);
        store
    }

    /// Creates a store whose master is elected in epoch 1.
    pub fn elected() -> Self {
        Self::new(LeaderStatus::Elected { epoch: Epoch(1), serve_until: Instant::now() + LONG_LEASE })
    }

    /// Sets the leader status. If elected, also writes a lease record with that epoch.
    pub fn set_leader_status(&self, leader_status: LeaderStatus) {
        if let LeaderStatus::Elected { epoch, .. } = leader_status {
            self.record_lease(epoch);
        }
        self.leader_status.send_replace(leader_status);
    }

    /// Writes a lease with another epoch but leaves the leader status unchanged, as if this master were deposed
    /// unnoticed.
    pub fn depose(&self, successor: Epoch) {
        self.record_lease(successor);
    }

    /// Makes `read_index` return `None`, as on a master that has lost its quorum.
    pub fn lose_read_index(&self) {
        self.confirms_reads.store(false, Ordering::Relaxed);
    }

    /// Discards the change history, as a snapshot installation does.
    pub fn lose_history(&self) {
        self.changes.begin(self.inner.lock().index);
    }

    /// Simulates full disks with the given reason, or clears the condition with `None`.
    pub fn set_shortage(&self, why: Option<&str>) {
        *self.shortage.lock() = why.map(str::to_owned);
    }

    /// Makes the next commit fail with `failure` without applying.
    pub fn fail_next(&self, failure: CommitError) {
        self.fail_after(0, failure);
    }

    /// Lets `commits` commits succeed, then makes one fail with `failure` without applying.
    pub fn fail_after(&self, commits: usize, failure: CommitError) {
        self.inner.lock().failure = Some((commits, failure));
    }

    /// Returns the number of scans under `prefix` since the last call for that prefix.
    #[cfg(test)]
    pub(crate) fn take_scans(&self, prefix: &[u8]) -> usize {
        self.inner.lock().scans.lock().extract_if(.., |start| start.starts_with(prefix)).count()
    }

    /// Returns the number of lookups, scans and scanned records since the last call.
    #[cfg(test)]
    pub(crate) fn take_records_read(&self) -> usize {
        std::mem::take(&mut self.inner.lock().records_read.lock())
    }

    fn record_lease(&self, epoch: Epoch) {
        let lease = wire::LeaderLease { epoch: epoch.0, ..wire::LeaderLease::default() };
        let mut inner = self.inner.lock();
        inner.index += 1;
        let version = inner.index;
        let value = apply::encode_lease(&lease);
        inner.write(vec![(Bytes::from_static(LEASE_KEY), Some(Versioned { version, value }))]);
        self.changes.record(Vec::new(), version);
        self.applied.send_replace(version);
    }

    fn run(&self, epoch: Epoch, command: &Command) -> Result<Committed, CommitError> {
        let mut inner = self.inner.lock();
        match inner.failure.take() {
            Some((0, failure)) => return Err(failure),
            later => inner.failure = later.map(|(commits, failure)| (commits - 1, failure)),
        }
        let index = inner.index + 1;
        let contents = Arc::clone(&inner.contents);
        let applied = apply::apply(&*contents, epoch, command.operations(), index)
            .map_err(|error| CommitError::Unavailable { why: error.to_string() })?;
        inner.index = index;
        let mut changes = Vec::new();
        let outcome = match applied {
            Applied::Writes(writes) => {
                changes = Change::of(&*contents, &writes, index)
                    .map_err(|error| CommitError::Unavailable { why: error.to_string() })?;
                drop(contents);
                // No view can be opened before the lock is released.
                self.changes.watches.record(&writes);
                inner.write(writes);
                Ok(Committed { index })
            }
            Applied::ConditionFailed { operation } => Err(CommitError::ConditionFailed { operation }),
            Applied::Deposed => Err(CommitError::Deposed),
        };
        self.changes.record(changes, index);
        self.applied.send_replace(index);
        outcome
    }
}

impl Inner {
    fn write(&mut self, writes: Vec<Write>) {
        let contents = Arc::make_mut(&mut self.contents);
        for (key, written) in writes {
            match written {
                Some(versioned) => contents.insert(key, versioned),
                None => contents.remove(&key),
            };
        }
    }
}

#[async_trait]
impl Store for MemoryStore {
    async fn commit(&self, epoch: Epoch, command: Command) -> Result<Committed, CommitError> {
        self.run(epoch, &command)
    }

    #[cfg(test)]
    fn member_formats(&self) -> Vec<Option<u32>> {
        self.member_formats.lock().clone()
    }

    fn view(&self) -> Result<Box<dyn View>, ReadError> {
        let inner = self.inner.lock();
        Ok(Box::new(MemoryView {
            index: inner.index,
            contents: Arc::clone(&inner.contents),
            #[cfg(test)]
            scans: Arc::clone(&inner.scans),
            #[cfg(test)]
            records_read: Arc::clone(&inner.records_read),
        }))
    }

    async fn read_index(&self) -> Option<u64> {
        self.confirms_reads.load(Ordering::Relaxed).then(|| self.inner.lock().index)
    }

    async fn wait_applied(&self, index: u64) {
        let reached = self.applied.subscribe().wait_for(|applied| *applied >= index).await.is_ok();
        debug_assert!(reached, "the sender lives as long as the store");
    }

    fn leader_status(&self) -> watch::Receiver<LeaderStatus> {
        self.leader_status.subscribe()
    }

    fn changes(&self) -> Arc<ChangeHistory> {
        Arc::clone(&self.changes)
    }

    fn shortage(&self) -> Option<String> {
        self.shortage.lock().clone()
    }
}

impl AppliedState for Contents {
    fn get(&self, key: &[u8]) -> Result<Option<Versioned>, ReadError> {
        Ok(BTreeMap::get(self, key).cloned())
    }

    fn versions_under(&self, prefix: &[u8], limit: usize) -> Result<Vec<(Bytes, u64)>, ReadError> {
        let under = self.range(Bytes::copy_from_slice(prefix)..).take_while(|(key, _)| key.starts_with(prefix));
        Ok(under.take(limit).map(|(key, stored)| (key.clone(), stored.version)).collect())
    }
}

struct MemoryView {
    #[cfg(test)]
    records_read: Arc<Mutex<usize>>,
    #[cfg(test)]
    scans: Arc<Mutex<Vec<Bytes>>>,
    index: u64,
    contents: Arc<Contents>,
}

#[cfg(test)]
impl MemoryView {
    fn count_read(&self, records: usize) {
        *self.records_read.lock() += records;
    }
}

impl View for MemoryView {
    fn applied_index(&self) -> u64 {
        self.index
    }

    fn get(&self, key: &[u8]) -> Result<Option<Versioned>, ReadError> {
        #[cfg(test)]
        self.count_read(1);
        AppliedState::get(&*self.contents, key)
    }

    fn scan(&self, start: &[u8], end: &[u8], limit: usize) -> Result<Vec<(Bytes, Versioned)>, ReadError> {
        if start >= end {
            return Ok(Vec::new());
        }
        let range = Bytes::copy_from_slice(start)..Bytes::copy_from_slice(end);
        #[cfg(test)]
        self.scans.lock().push(range.start.clone());
        #[cfg(test)]
        self.count_read(1 + self.contents.range(range.clone()).take(limit).count());
        Ok(self.contents.range(range).take(limit).map(|(key, stored)| (key.clone(), stored.clone())).collect())
    }
}
