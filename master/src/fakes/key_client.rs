//! A client of a [`TestCluster`] for tests of the history and quotas. The wall clock follows the paused time.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use cairn_proto::ids::SessionId;
use cairn_proto::records::Precondition;
use cairn_proto::security::Requester;
use cairn_proto::wire::{self, name_change::Change};
use tokio::sync::mpsc;
use tokio::time::Instant;

use super::{TestCluster, settings};
use crate::clock::{Clock, WallClock};
use crate::maintenance::fsck::FSCK_CHANNEL_CAPACITY;
use crate::maintenance::jobs::{GarbageCollection, HistoryUpkeep};
use crate::metadata::blobs::CommitPermissions;
use crate::state::failure::Failure;
use crate::state::settings_record::whole_ms;
use crate::store::Store;

/// The size of every file that [`KeyClient::put`] writes.
pub(crate) const FILE_BYTES: u64 = 20_000;
/// The wall clock's first reading, a whole day.
const START_MS: u64 = 20_000 * 86_400_000;

#[derive(Debug)]
struct PausedClock {
    start: Instant,
    shift_ms: AtomicI64,
    slept_ms: AtomicI64,
}

impl WallClock for PausedClock {
    fn unix_ms(&self) -> u64 {
        (START_MS + whole_ms(self.start.elapsed())).saturating_add_signed(self.shift_ms.load(Ordering::Relaxed))
    }
}

impl Clock for PausedClock {
    fn now(&self) -> Instant {
        Instant::now()
    }

    fn uptime(&self) -> Option<Duration> {
        Some(self.start.elapsed() + Duration::from_millis(self.slept_ms.load(Ordering::Relaxed).unsigned_abs()))
    }
}

pub(crate) struct KeyClient {
    pub(crate) world: Box<TestCluster>,
    pub(crate) session: SessionId,
    clock: Arc<PausedClock>,
    sequence: Cell<u64>,
    jobs: RefCell<Option<Box<(HistoryUpkeep, GarbageCollection)>>>,
}

impl KeyClient {
    /// Starts a cluster of six nodes whose setting `history` is `period`.
    pub(crate) async fn new(period: Duration) -> Self {
        let clock = Arc::new(PausedClock { start: Instant::now(), shift_ms: 0.into(), slept_ms: 0.into() });
        let mut settings = settings();
        settings.cluster.history_ms = Some(whole_ms(period));
        let world = Box::new(TestCluster::with_clock(6, settings, Arc::clone(&clock) as Arc<dyn Clock>).await);
        let jobs = RefCell::new(Some(Box::new((world.leader.history_upkeep(), world.leader.collection()))));
        let client = Self { session: world.session().await, world, clock, sequence: Cell::new(0), jobs };
        client.pass(Duration::from_millis(1)).await;
        client
    }

    /// Elects a new master, whose jobs have not run yet.
    pub(crate) async fn elect_again(self) -> Self {
        let world = Box::new(self.world.elect_again().await);
        Self {
            jobs: RefCell::new(Some(Box::new((world.leader.history_upkeep(), world.leader.collection())))),
            world,
            ..self
        }
    }

    pub(crate) fn now_ms(&self) -> u64 {
        self.clock.unix_ms()
    }

    /// Sets the master's wall clock ahead by a further `ms`.
    pub(crate) fn shift_clock(&self, ms: i64) {
        self.clock.shift_ms.fetch_add(ms, Ordering::Relaxed);
    }

    /// Shifts the wall clock while the master runs, and waits until the date has followed.
    pub(crate) async fn step_clock(&self, ms: i64) {
        self.shift_clock(ms);
        for seconds in [1, 30, 1] {
            self.pass(Duration::from_secs(seconds)).await;
        }
    }

    /// Restarts the master, with a wall clock that is then ahead by a further `ms`.
    pub(crate) async fn restart_after(self, ms: i64) -> Self {
        self.shift_clock(ms);
        let restarted = Box::pin(self.elect_again()).await;
        restarted.pass(Duration::from_secs(1)).await;
        restarted
    }

    /// Suspends the master's host for `ms`.
    pub(crate) fn suspend(&self, ms: i64) {
        self.clock.slept_ms.fetch_add(ms, Ordering::Relaxed);
        self.shift_clock(ms);
    }

    pub(crate) fn index(&self) -> u64 {
        self.world.store.view().unwrap().applied_index()
    }

    fn next_sequence(&self) -> u64 {
        self.sequence.replace(self.sequence.get() + 1) + 1
    }

    #[allow(clippy::unnecessary_wraps, reason = "this is the type of the requests' field")]
    pub(crate) fn id(&self) -> Option<wire::RequestId> {
        let sequence = self.next_sequence();
        Some(wire::RequestId {
            client: self.session.0,
            sequence,
            lowest_unanswered: sequence.saturating_sub(32).max(1),
        })
    }

    /// Lets time pass, and runs one round of the background jobs.
    pub(crate) async fn pass(&self, time: Duration) {
        tokio::time::advance(time).await;
        self.world.leader.context.clock.round(Vec::new()).await.unwrap();
        self.world.poll_nodes().await;
        let mut jobs = self.jobs.take().unwrap();
        let (upkeep, collection) = &mut *jobs;
        upkeep.round().await.unwrap();
        self.world.leader.quotas.count().await.unwrap();
        self.world.heartbeat(self.session).unwrap();
        collection.round().await.unwrap();
        self.jobs.replace(Some(jobs));
    }

    /// Lets the grace period pass, so that everything released is collected.
    pub(crate) async fn settle(&self) {
        for _ in 0..3 {
            self.pass(Duration::from_secs(11)).await;
        }
    }

    /// Writes a file to the nodes, and returns the request that commits it.
    pub(crate) async fn written(&self, key: &str) -> Result<wire::CommitBlobRequest, Failure> {
        let sequence = self.next_sequence();
        let opened = self.world.open(self.session, sequence, key, false).await?;
        let request = self.world.written(self.session, sequence, key, &opened, FILE_BYTES);
        Ok(wire::CommitBlobRequest { request: self.id(), ..request })
    }

    pub(crate) async fn put(&self, key: &str) -> Result<wire::KeyEntry, Failure> {
        Ok(self.world.leader.blobs.commit(self.written(key).await?).await?.entry.unwrap())
    }

    /// Applies a batch, and returns the positions of the refused changes.
    pub(crate) async fn change(&self, changes: impl IntoIterator<Item = Change>) -> Vec<u32> {
        let changes = changes.into_iter().map(|change| wire::NameChange { change: Some(change), ..Default::default() });
        let request = wire::ChangeNamesRequest { request: self.id(), changes: changes.collect() };
        let response = self.world.leader.blobs.change_names(request).await.unwrap();
        response.refused.iter().map(|refused| refused.position).collect()
    }

    pub(crate) fn delete(key: &str) -> Change {
        Change::Delete(wire::DeleteRequest { key: key.to_owned(), ..Default::default() })
    }

    pub(crate) fn rename(from: &str, to: &str) -> Change {
        Change::Rename(wire::RenameRequest { from: from.to_owned(), to: to.to_owned(), ..Default::default() })
    }

    pub(crate) async fn rename_directory(&self, from: &str, to: &str) {
        let request =
            wire::RenameDirectoryRequest { request: self.id(), from: from.into(), to: to.into(), ..Default::default() };
        self.world.leader.directories.rename(&Requester::default(), request).await.unwrap();
    }

    pub(crate) fn chmod(key: &str, mode: u32) -> Change {
        let attributes = Some(wire::Attributes { mode, ..Default::default() });
        Change::Attributes(wire::SetAttributesRequest { key: key.to_owned(), attributes, ..Default::default() })
    }

    /// Lists all keys at log index `at_index`, or now if that is 0, in pages of two.
    pub(crate) async fn list(&self, at_index: u64) -> Result<BTreeMap<String, wire::KeyEntry>, Failure> {
        let (mut keys, mut start_after) = (BTreeMap::new(), String::new());
        loop {
            let request = wire::ListRequest { start_after, limit: 2, at_index, ..Default::default() };
            let page = self.world.leader.blobs.list(request).await?;
            keys.extend(page.keys.into_iter().map(|listed| (listed.key, listed.entry.unwrap())));
            if page.continue_after.is_empty() {
                return Ok(keys);
            }
            start_after = page.continue_after;
        }
    }

    pub(crate) async fn versions(&self, key: &str) -> Vec<wire::KeyVersion> {
        let request = wire::ListVersionsRequest { key: key.to_owned(), ..Default::default() };
        self.world.leader.history.list_versions(request).await.unwrap().versions
    }

    pub(crate) async fn restore(
        &self,
        key: &str,
        at_index: u64,
        precondition: Precondition,
    ) -> Result<wire::KeyEntry, Failure> {
        let (key, precondition) = (key.to_owned(), precondition.to_wire());
        let request =
            wire::RestoreVersionRequest { request: self.id(), key, at_index, precondition, unfinished: false };
        Ok(self.world.leader.blobs.restore(CommitPermissions::default(), None, request).await?.entry.unwrap())
    }

    pub(crate) async fn purge(&self, key: &str) -> wire::PurgeResponse {
        self.world.leader.blobs.purge(wire::PurgeRequest { request: self.id(), key: key.to_owned() }).await.unwrap()
    }

    /// Creates a snapshot and returns its log index.
    pub(crate) async fn snapshot(&self, name: &str) -> u64 {
        let request = wire::CreateSnapshotRequest { request: self.id(), name: name.to_owned(), ..Default::default() };
        let response = self.world.leader.history.create_snapshot(request).await.unwrap();
        assert!(response.created);
        response.applied_index
    }

    pub(crate) async fn delete_snapshot(&self, name: &str) {
        let request = wire::DeleteSnapshotRequest { request: self.id(), name: name.to_owned() };
        assert!(self.world.leader.history.delete_snapshot(request).await.unwrap().existed);
    }

    /// Sets or removes a quota, without waiting for its count.
    pub(crate) async fn set_quota(&self, prefix: &str, limits: Option<wire::QuotaLimits>) {
        let request = wire::SetQuotaRequest { request: self.id(), prefix: prefix.to_owned(), limits };
        self.world.leader.quotas.set(request).await.unwrap();
    }

    pub(crate) async fn set_bucket_setting(&self, marker: &str, setting: wire::BucketSetting) -> Result<(), Failure> {
        let (marker, setting) = (marker.to_owned(), Some(setting));
        let request = wire::SetBucketSettingRequest { request: self.id(), marker, setting, ..Default::default() };
        self.world.leader.buckets.set(None, &request).await.map(drop)
    }

    /// Runs fsck and returns its problems.
    pub(crate) async fn fsck(&self) -> Vec<wire::FsckProblem> {
        let (sender, mut messages) = mpsc::channel(FSCK_CHANNEL_CAPACITY);
        tokio::spawn(self.world.leader.fsck_runner.begin().unwrap().run(sender));
        let mut problems = Vec::new();
        while let Some(message) = messages.recv().await {
            problems.extend(message.unwrap().problems);
        }
        problems
    }
}
