use std::num::NonZeroUsize;
use std::sync::Arc;

use cairn_codec::{Coder, Layout};
use cairn_proto::security::{Peer, Protection};
use cairn_proto::transport::{Method, WireMessage};
use cairn_proto::wire;
use lru::LruCache;
use parking_lot::Mutex;
use tokio::time::Instant;

use super::cell_slot::SlotTable;
use super::key_cache::KeyCache;
use super::memory_budget::MemoryBudget;
use super::own_changes::OwnChanges;
use crate::cache::CellCache;
use crate::client_session::{OpenSegments, SessionManager};
use crate::error::ClientError;
use crate::master::{Call, CallError, CallKind, MasterClient, UnansweredLimits};
use crate::node::NodePool;
use crate::options::ClientOptions;

/// Memory limit for key-value writes in flight. It is enough to keep a connection busy; further callers wait.
const VALUES_IN_FLIGHT_BYTES: usize = 4 << 20;
/// Memory limit for rows that are read back to restore chunks of open segments in the background.
const RESTORE_BYTES: usize = 8 << 20;
/// Maximum number of layouts with cached coding tables.
const CACHED_CODERS_LIMIT: NonZeroUsize = NonZeroUsize::new(16).expect("not 0");

/// State that all clones of a client share.
#[derive(Debug)]
pub(crate) struct Connection {
    pub(crate) options: ClientOptions,
    pub(crate) masters: Arc<MasterClient>,
    pub(crate) open_segments: Arc<OpenSegments>,
    pub(crate) own_changes: OwnChanges,
    pub(crate) key_cache: KeyCache,
    pub(crate) sessions: SessionManager,
    pub(crate) nodes: Arc<NodePool>,
    pub(crate) write_budget: MemoryBudget,
    /// Budget for rows that are read back in the background.
    pub(crate) restore_budget: MemoryBudget,
    /// Budget for reads that a caller waits for.
    pub(crate) read_budget: MemoryBudget,
    /// Budget for read-ahead.
    pub(crate) read_ahead_budget: MemoryBudget,
    /// Budget for key-value writes in flight.
    pub(crate) values_budget: MemoryBudget,
    pub(crate) cache: CellCache,
    pub(crate) slots: Arc<SlotTable>,
    coders: Mutex<LruCache<Layout, Coder>>,
}

impl Connection {
    pub(crate) async fn open(options: ClientOptions) -> Result<Arc<Self>, ClientError> {
        let connector = |to| Protection::over(options.protection.as_ref(), Arc::clone(&options.connector), to);
        let limits = UnansweredLimits {
            overviews: options.unanswered_overview_limit.min(options.unanswered_limit),
            others: options.unanswered_limit,
        };
        let masters = Arc::new(MasterClient::new(options.masters.clone(), connector(Peer::Master), limits).await?);
        let open_segments = Arc::new(OpenSegments::default());
        let nodes = Arc::new(NodePool::new(connector(Peer::Node)));
        let purpose = options.purpose.clone();
        let sessions = SessionManager::new(Arc::clone(&masters), Arc::clone(&open_segments), &nodes, purpose);
        Ok(Arc::new(Self {
            masters,
            open_segments,
            own_changes: OwnChanges::default(),
            key_cache: KeyCache::new(),
            sessions,
            nodes,
            write_budget: MemoryBudget::new(options.write_memory_bytes),
            restore_budget: MemoryBudget::new(RESTORE_BYTES),
            read_budget: MemoryBudget::new(options.read_memory_bytes / 2),
            read_ahead_budget: MemoryBudget::new(options.read_memory_bytes / 2),
            values_budget: MemoryBudget::new(VALUES_IN_FLIGHT_BYTES),
            cache: CellCache::new(options.cache_bytes),
            slots: Arc::default(),
            coders: Mutex::new(LruCache::new(CACHED_CODERS_LIMIT)),
            options,
        }))
    }

    pub(crate) fn deadline(&self) -> Instant {
        Instant::now() + self.options.deadline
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

    /// Fails if the elected master is too old for history, quotas and recoding. It would ignore or not answer them.
    pub(crate) async fn require_history(&self, what: &'static str) -> Result<(), ClientError> {
        if self.sessions.current(self.deadline()).await?.serves_history() {
            return Ok(());
        }
        Err(ClientError::Refused {
            what,
            why: "the elected master does not support it; upgrade all masters".to_owned(),
        })
    }

    /// Returns whether all masters support state format 6, in which they find a file by its number.
    pub(crate) async fn allows_file_identity(&self) -> Result<bool, ClientError> {
        Ok(self.sessions.current(self.deadline()).await?.allows_file_identity())
    }

    /// Returns whether all masters support directory commands, symbolic links, extended attributes and locks.
    pub(crate) async fn allows_file_tree(&self) -> Result<bool, ClientError> {
        Ok(self.sessions.current(self.deadline()).await?.allows_file_tree())
    }

    /// Sends an idempotent request.
    pub(crate) async fn send_idempotent<Q, A>(
        &self,
        what: &'static str,
        method: Method<Q, A>,
        request: Q,
    ) -> Result<A, ClientError>
    where
        Q: WireMessage,
        A: WireMessage,
    {
        self.send_as(CallKind::Idempotent, what, method, request).await
    }

    /// Sends a read-only request with a short timeout.
    pub(crate) async fn overview<Q, A>(
        &self,
        what: &'static str,
        method: Method<Q, A>,
        request: Q,
    ) -> Result<A, ClientError>
    where
        Q: WireMessage,
        A: WireMessage,
    {
        self.send_as(CallKind::Overview, what, method, request).await
    }

    pub(crate) async fn send_as<Q, A>(
        &self,
        kind: CallKind,
        what: &'static str,
        method: Method<Q, A>,
        request: Q,
    ) -> Result<A, ClientError>
    where
        Q: WireMessage,
        A: WireMessage,
    {
        let call = Call { what, deadline: self.deadline(), kind };
        self.masters.call(call, method, request).await.map_err(|error| error.into_client_error(what))
    }

    /// Sends a mutation in the current session. Retries in a new session if that one expired before any attempt was
    /// applied.
    pub(crate) async fn mutate<Q, A>(
        &self,
        what: &'static str,
        method: Method<Q, A>,
        request: impl Fn(wire::RequestId) -> Q,
    ) -> Result<A, ClientError>
    where
        Q: WireMessage,
        A: WireMessage,
    {
        let call = Call { what, deadline: self.deadline(), kind: CallKind::Mutation };
        loop {
            let session = self.sessions.current_for_change(what, call.deadline).await?;
            let slot = session.requests().take_before(call.deadline, what).await?;
            match self.masters.call(call, method, request(slot.id())).await {
                Err(CallError::Refused { refusal: cairn_proto::Refusal::SessionExpired { .. }, maybe_ran: false })
                    if Instant::now() < call.deadline =>
                {
                    session.mark_expired();
                }
                response => return response.map_err(|error| error.into_client_error(what)),
            }
        }
    }
}
