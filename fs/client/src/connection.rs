//! The state that all clones of a client share, and the ways in which they send requests.

use std::fmt::Display;
use std::num::NonZeroUsize;
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use cairn_codec::{Coder, Layout};
use cairn_proto::records::{Key, StampedEntry};
use cairn_proto::security::{Delegation, Peer, Protection};
use cairn_proto::transport::{AnyMessage, Method, WireMessage};
use cairn_proto::wire::directories_client::DirectoriesClient;
use cairn_proto::wire::metadata_client::MetadataClient;
use cairn_proto::{Backoff, wire};
use lru::LruCache;
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;
use tokio_util::sync::DropGuard;

use crate::cache::{
    BlobResponses, CellCache, DiskCache, ExaminedDirectories, KeyCache, OwnChanges, OwnTrees, ReadLeases, SlotTable,
};
use crate::error::ClientError;
use crate::master_calls::{Call, CallError, CallKind, MasterClient, UnansweredLimits, decode};
use crate::node_connections::NodePool;
use crate::options::ClientOptions;
use crate::outage_wait::OutageWait;
use crate::responses::checked_entry;
use crate::session::{ClientSession, OpenSegments, SessionManager};
use crate::write_path::WritePathSetting;

/// Memory limit for key-value writes in flight. It is enough to keep a connection busy; further callers wait.
const VALUES_IN_FLIGHT_BYTES: usize = 4 << 20;
/// Memory limit for rows that are read back to restore chunks of open segments in the background.
const RESTORE_BYTES: usize = 8 << 20;
/// Memory limit for the copies of uncommitted rows.
const ROW_COPIES_BYTES: usize = 40 << 20;
/// Maximum number of layouts with cached coding tables.
const CACHED_CODERS_LIMIT: NonZeroUsize = NonZeroUsize::new(16).expect("not 0");

/// Builds the message of a mutation for a request id.
type MutationBuilder<'a> = dyn Fn(wire::RequestId) -> AnyMessage + Sync + 'a;

/// State that all clones of a client share.
#[derive(Debug)]
pub(crate) struct Connection {
    pub(crate) options: ClientOptions,
    pub(crate) masters: Arc<MasterClient>,
    pub(crate) open_segments: Arc<OpenSegments>,
    pub(crate) own_changes: OwnChanges,
    pub(crate) own_trees: Mutex<OwnTrees>,
    pub(crate) read_leases: Mutex<ReadLeases>,
    /// The number under which this client's watch receives the recalls of its leases.
    pub(crate) lease_holder: u64,
    pub(crate) examined: Mutex<ExaminedDirectories>,
    pub(crate) blob_responses: Mutex<BlobResponses>,
    pub(crate) key_cache: KeyCache,
    pub(crate) sessions: Arc<SessionManager>,
    /// Stops the heartbeats when the client is dropped.
    _heartbeats: DropGuard,
    /// The time before which reads are not joined, because the masters have refused a batch of them.
    pub(crate) read_batches_from: Mutex<Option<Instant>>,
    /// The same for changes.
    pub(crate) change_batches_from: Mutex<Option<Instant>>,
    pub(crate) nodes: Arc<NodePool>,
    pub(crate) write_path: WritePathSetting,
    pub(crate) write_budget: MemoryBudget,
    /// Budget for rows that are read back in the background.
    pub(crate) restore_budget: MemoryBudget,
    /// Budget for the copies of uncommitted rows.
    pub(crate) copy_budget: MemoryBudget,
    /// Budget for reads that a caller waits for.
    pub(crate) read_budget: MemoryBudget,
    /// Budget for read-ahead.
    pub(crate) read_ahead_budget: MemoryBudget,
    /// Budget for key-value writes in flight.
    pub(crate) values_budget: MemoryBudget,
    pub(crate) cache: CellCache,
    pub(crate) disk_cache: OnceLock<DiskCache>,
    pub(crate) slots: Arc<SlotTable>,
    coders: Mutex<LruCache<Layout, Coder>>,
}

impl Connection {
    pub(crate) async fn open(options: ClientOptions) -> Result<Arc<Self>, ClientError> {
        let connector = Protection::over(options.protection.as_ref(), Arc::clone(&options.connector), Peer::Master);
        let limits = UnansweredLimits {
            overviews: options.unanswered_overview_limit.min(options.unanswered_limit),
            others: options.unanswered_limit,
        };
        let masters = MasterClient::new(options.masters.clone(), connector, limits).await?;
        Ok(Arc::new(Self::new(options, Arc::new(masters))))
    }

    /// Returns the state of a client that acts as another access key. It shares only the memory budgets.
    pub(crate) fn acting_as(&self, delegation: Delegation, purpose: String) -> Self {
        let options = ClientOptions { purpose, cache_bytes: 0, ..self.options.clone() };
        Self {
            write_budget: self.write_budget.clone(),
            restore_budget: self.restore_budget.clone(),
            copy_budget: self.copy_budget.clone(),
            read_budget: self.read_budget.clone(),
            read_ahead_budget: self.read_ahead_budget.clone(),
            ..Self::new(options, Arc::new(self.masters.acting_as(delegation)))
        }
    }

    fn new(options: ClientOptions, masters: Arc<MasterClient>) -> Self {
        let connector = Protection::over(options.protection.as_ref(), Arc::clone(&options.connector), Peer::Node);
        let open_segments = Arc::new(OpenSegments::default());
        let nodes = Arc::new(NodePool::new(connector));
        let purpose = options.purpose.clone();
        let (sessions, heartbeats) =
            SessionManager::new(Arc::clone(&masters), Arc::clone(&open_segments), &nodes, purpose);
        Self {
            masters,
            open_segments,
            own_changes: OwnChanges::default(),
            own_trees: Mutex::default(),
            read_leases: Mutex::default(),
            lease_holder: rand::random::<u64>().max(1),
            examined: Mutex::default(),
            blob_responses: Mutex::default(),
            key_cache: KeyCache::new(),
            sessions,
            _heartbeats: heartbeats,
            read_batches_from: Mutex::default(),
            change_batches_from: Mutex::default(),
            nodes,
            write_path: WritePathSetting::default(),
            write_budget: MemoryBudget::new(options.write_memory_bytes),
            restore_budget: MemoryBudget::new(RESTORE_BYTES),
            copy_budget: MemoryBudget::new(ROW_COPIES_BYTES),
            read_budget: MemoryBudget::new(options.read_memory_bytes / 2),
            read_ahead_budget: MemoryBudget::new(options.read_memory_bytes / 2),
            values_budget: MemoryBudget::new(VALUES_IN_FLIGHT_BYTES),
            cache: CellCache::new(options.cache_bytes),
            disk_cache: OnceLock::new(),
            slots: Arc::default(),
            coders: Mutex::new(LruCache::new(CACHED_CODERS_LIMIT)),
            options,
        }
    }

    pub(crate) fn deadline(&self) -> Instant {
        Instant::now() + self.masters.waits.request_timeout().unwrap_or(self.options.deadline)
    }

    /// Returns true if the masters keep this client's uncommitted data while it is disconnected.
    pub(crate) fn keeps_open_files(&self) -> bool {
        self.nodes.master_contact.open_file_timeout().is_some()
    }

    /// Records that a write needs particular nodes that have failed. Returns false if it must stop waiting for them.
    pub(crate) fn may_wait_for_nodes(&self, wait: &mut OutageWait, cause: &dyn Display) -> bool {
        wait.record_missing_nodes(cause);
        self.keeps_open_files() && !wait.is_over_for_nodes(self.nodes.master_contact.connected_for(Instant::now()))
    }

    /// Charges `bytes` to the bandwidth limit, and waits if the limit is exceeded.
    pub(crate) async fn spend(&self, bytes: usize) {
        if let Some(limit) = &self.options.bandwidth {
            limit.spend(bytes as u64).await;
        }
    }

    pub(crate) fn coder(&self, layout: Layout) -> Coder {
        self.coders.lock().get_or_insert(layout, || Coder::new(layout)).clone()
    }

    /// Returns the current session, opening one if there is none or it has expired.
    pub(crate) async fn session(&self) -> Result<Arc<ClientSession>, ClientError> {
        self.sessions.current(self.deadline()).await
    }

    /// Describes a call that starts now and has the client's deadline.
    pub(crate) fn call(&self, kind: CallKind, what: &'static str) -> Call {
        Call { what, deadline: self.deadline(), kind }
    }

    /// Sends an idempotent request.
    pub(crate) async fn send_idempotent<Q: WireMessage, A: WireMessage>(
        &self,
        what: &'static str,
        method: Method<Q, A>,
        request: Q,
    ) -> Result<A, ClientError> {
        self.send_as(CallKind::Idempotent, what, method, request).await
    }

    /// Sends a read-only request with a short timeout.
    pub(crate) async fn overview<Q: WireMessage, A: WireMessage>(
        &self,
        what: &'static str,
        method: Method<Q, A>,
        request: Q,
    ) -> Result<A, ClientError> {
        self.send_as(CallKind::Overview, what, method, request).await
    }

    pub(crate) async fn send_as<Q: WireMessage, A: WireMessage>(
        &self,
        kind: CallKind,
        what: &'static str,
        method: Method<Q, A>,
        request: Q,
    ) -> Result<A, ClientError> {
        decode(self.send_erased(kind, what, method.path(), Arc::new(request)).await?)
    }

    async fn send_erased(
        &self,
        kind: CallKind,
        what: &'static str,
        path: &'static str,
        request: AnyMessage,
    ) -> Result<Bytes, ClientError> {
        if let Some(joined) = self.join_batch(kind, what, path, || Arc::clone(&request)).await {
            return joined;
        }
        self.masters
            .send(self.call(kind, what), true, path, request)
            .await
            .map_err(|error| error.into_client_error(what))
    }

    /// Sends a mutation in the current session. Retries in a new session if that one expired before any attempt was
    /// applied.
    pub(crate) async fn mutate<Q: WireMessage, A: WireMessage>(
        &self,
        what: &'static str,
        method: Method<Q, A>,
        request: impl Fn(wire::RequestId) -> Q + Sync,
    ) -> Result<A, ClientError> {
        decode(self.mutate_erased(what, method.path(), &|id| Arc::new(request(id))).await?)
    }

    async fn mutate_erased(
        &self,
        what: &'static str,
        path: &'static str,
        request: &MutationBuilder<'_>,
    ) -> Result<Bytes, ClientError> {
        let without_id = || request(wire::RequestId::default());
        if let Some(joined) = self.join_batch(CallKind::Mutation, what, path, without_id).await {
            return joined;
        }
        let call = self.call(CallKind::Mutation, what);
        loop {
            let session = self.sessions.current_for_change(what, call.deadline).await?;
            match self.send_in_slot(&session, call, path, request).await {
                Err(error) if error.awaits_reserved_key(call) => {}
                Err(CallError::Refused { refusal: cairn_proto::Refusal::SessionExpired { .. }, maybe_ran: false })
                    if Instant::now() < call.deadline =>
                {
                    session.mark_expired();
                }
                // The calls of a refused batch are sent again, so the refusal must also hold for the earlier attempt.
                Err(CallError::Refused { refusal, maybe_ran: true })
                    if path == wire::batches_client::BatchesClient::CHANGE_KEYS.path()
                        && !matches!(
                            refusal,
                            cairn_proto::Refusal::GroupRefused { .. } | cairn_proto::Refusal::InvalidRequest { .. }
                        ) =>
                {
                    return Err(ClientError::OutcomeUnknown { what, why: refusal.to_string() });
                }
                response => return response.map_err(|error| error.into_client_error(what)),
            }
        }
    }

    /// Sends a mutation under a request id of `session`. While it waits for the rename of a large directory, it holds
    /// no id, because an old id would block the session's mutations of other keys.
    pub(crate) async fn send_in_slot(
        &self,
        session: &ClientSession,
        mut call: Call,
        path: &'static str,
        request: &MutationBuilder<'_>,
    ) -> Result<Bytes, CallError> {
        let extended =
            |call: Call| Call { deadline: self.masters.rename.extend(call.deadline, self.options.deadline), ..call };
        let mut backoff = Backoff::for_request();
        loop {
            let error = match session.requests.take_before(call.deadline, call.what).await {
                Ok(slot) => match self.masters.send(extended(call), false, path, request(slot.id())).await {
                    Err(error) if error.awaits_rename() => error,
                    response => {
                        if response.is_err() || !is_tracked_by_key_cache(path) {
                            self.read_leases.lock().doubt();
                        }
                        return response;
                    }
                },
                // The rename itself keeps its id while the masters check its keys.
                Err(error) => CallError::GaveUp(error),
            };
            call = extended(call);
            if !backoff.wait(call.deadline).await {
                return Err(error);
            }
        }
    }

    /// Records that this client's command at `applied_index` changed a key.
    pub(crate) fn changed(&self, applied_index: u64) {
        self.own_changes.add(applied_index);
        self.open_segments.observe_index(applied_index);
    }

    /// Like [`Self::changed`], if the new entries of `keys` are unknown.
    pub(crate) fn changed_keys(&self, keys: &[&Key], applied_index: u64) {
        self.changed(applied_index);
        for key in keys {
            self.key_cache.mark_changed(key, applied_index);
        }
    }

    /// Checks and caches the entry of `key` in a response.
    pub(crate) fn cache_entry(
        &self,
        key: &Key,
        applied_index: u64,
        entry: Option<wire::KeyEntry>,
    ) -> Result<StampedEntry, ClientError> {
        self.own_trees.lock().note([key]);
        let (_, entry) = checked_entry(key.as_str(), entry)?;
        self.key_cache.insert(key, applied_index, entry);
        Ok(entry)
    }

    /// Returns the result of a mutation unchanged. On an error, drops the cached entries of `keys`, because the
    /// mutation may have been applied. In either case the keys may exist from now on.
    pub(crate) fn invalidate_on_error<T>(
        &self,
        keys: &[&Key],
        response: Result<T, ClientError>,
    ) -> Result<T, ClientError> {
        self.own_trees.lock().note(keys.iter().copied());
        if response.is_err() {
            for key in keys {
                self.key_cache.invalidate(key);
            }
        }
        response
    }

    /// Records that this client's command at `applied_index` set `key` to `entry`, and returns the validated entry.
    pub(crate) fn changed_to(
        &self,
        key: &Key,
        applied_index: u64,
        entry: Option<wire::KeyEntry>,
    ) -> Result<StampedEntry, ClientError> {
        self.changed(applied_index);
        self.cache_entry(key, applied_index, entry)
    }
}

/// Returns true if the callers of the mutation at `path` report every key that it changes to the key cache. The masters
/// recall no lease for its holder's own changes, so after any other mutation the leases wait for the watch.
fn is_tracked_by_key_cache(path: &str) -> bool {
    [
        MetadataClient::COMMIT_BLOB.path(),
        MetadataClient::DELETE.path(),
        MetadataClient::RENAME.path(),
        MetadataClient::SET_ATTRIBUTES.path(),
        MetadataClient::CHANGE_NAMES.path(),
        MetadataClient::CHANGE_USER_ATTRIBUTES.path(),
        DirectoriesClient::REMOVE_DIRECTORY.path(),
        DirectoriesClient::RENAME_DIRECTORY.path(),
        DirectoriesClient::TOUCH_DIRECTORIES.path(),
    ]
    .contains(&path)
}

/// A memory limit shared by all users of a client. Callers wait while it is exhausted.
#[derive(Debug, Clone)]
pub(crate) struct MemoryBudget {
    free: Arc<Semaphore>,
    limit: u32,
}

impl MemoryBudget {
    pub(crate) fn new(limit_bytes: usize) -> Self {
        let limit = u32::try_from(limit_bytes).unwrap_or(u32::MAX).max(1);
        Self { free: Arc::new(Semaphore::new(limit as usize)), limit }
    }

    /// Waits for `bytes` of the budget. A request above the limit acquires the whole budget.
    pub(crate) async fn take(&self, bytes: usize) -> OwnedSemaphorePermit {
        let taken = Arc::clone(&self.free).acquire_many_owned(self.clamp(bytes)).await;
        taken.expect("the budget is never closed")
    }

    /// Acquires `bytes` if they are available immediately.
    pub(crate) fn try_take(&self, bytes: usize) -> Option<OwnedSemaphorePermit> {
        Arc::clone(&self.free).try_acquire_many_owned(self.clamp(bytes)).ok()
    }

    pub(crate) fn free_bytes(&self) -> usize {
        self.free.available_permits()
    }

    pub(crate) fn is_half_used(&self) -> bool {
        self.free_bytes() < self.limit as usize / 2
    }

    fn clamp(&self, bytes: usize) -> u32 {
        u32::try_from(bytes).unwrap_or(u32::MAX).min(self.limit)
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::MemoryBudget;

    #[tokio::test]
    async fn exhausted_budget_makes_callers_wait() {
        let budget = MemoryBudget::new(10);
        let most = budget.take(8).await;
        assert!(budget.try_take(4).is_none());
        let mut waiting = Box::pin(budget.take(4));
        assert!(waiting.as_mut().now_or_never().is_none());
        drop(most);
        assert_eq!(waiting.await.num_permits(), 4);
    }

    #[tokio::test]
    async fn request_above_the_limit_takes_the_whole_budget() {
        assert_eq!(MemoryBudget::new(10).take(usize::MAX).await.num_permits(), 10);
    }
}
