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
use crate::client::client_session::{OpenSegments, SessionKeeper};
use crate::client::error::ClientError;
use crate::client::master::{Call, CallError, CallKind, MasterClient, UnansweredLimits};
use crate::client::node::NodePool;
use crate::client::options::ClientOptions;

/// Values in flight to the masters: enough to keep a connection busy. Further ones wait in the memory of their callers.
const VALUES_UNDER_WAY_BYTES: usize = 4 << 20;
/// Rows being read back to restore chunks of open segments in the background.
const RESTORE_BYTES: usize = 8 << 20;
/// Layouts whose coding tables are kept.
const KEPT_CODERS: NonZeroUsize = NonZeroUsize::new(16).expect("not 0");

/// State that all clones of a client share.
#[derive(Debug)]
pub(crate) struct Connection {
    pub(crate) options: ClientOptions,
    pub(crate) masters: Arc<MasterClient>,
    pub(crate) open_segments: Arc<OpenSegments>,
    pub(crate) own_changes: OwnChanges,
    pub(crate) key_cache: KeyCache,
    pub(crate) sessions: SessionKeeper,
    pub(crate) nodes: Arc<NodePool>,
    pub(crate) write_budget: MemoryBudget,
    /// Of rows that are read back in the background.
    pub(crate) restore_budget: MemoryBudget,
    /// Of reads that somebody waits for.
    pub(crate) read_budget: MemoryBudget,
    /// Of cells read ahead.
    pub(crate) read_ahead_budget: MemoryBudget,
    /// Of values on their way to the key-value service.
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
        let (contact, purpose) = (Arc::clone(&nodes.master_contact), options.purpose.clone());
        let sessions = SessionKeeper::new(Arc::clone(&masters), Arc::clone(&open_segments), contact, purpose);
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
            values_budget: MemoryBudget::new(VALUES_UNDER_WAY_BYTES),
            cache: CellCache::new(options.cache_bytes),
            slots: Arc::default(),
            coders: Mutex::new(LruCache::new(KEPT_CODERS)),
            options,
        }))
    }

    pub(crate) fn deadline(&self) -> Instant {
        Instant::now() + self.options.deadline
    }

    /// So much of a file was just read or written: returns when it may go on.
    pub(crate) async fn spend(&self, bytes: usize) {
        if let Some(limit) = &self.options.bandwidth {
            limit.spend(bytes as u64).await;
        }
    }

    pub(crate) fn coder(&self, layout: Layout) -> Coder {
        self.coders.lock().get_or_insert(layout, || Coder::new(layout)).clone()
    }

    /// Sends an idempotent request.
    pub(crate) async fn ask<Q, A>(&self, what: &'static str, method: Method<Q, A>, request: Q) -> Result<A, ClientError>
    where
        Q: WireMessage,
        A: WireMessage,
    {
        self.ask_as(CallKind::Idempotent, what, method, request).await
    }

    /// Sends a read-only request that may give up early.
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
        self.ask_as(CallKind::Overview, what, method, request).await
    }

    pub(crate) async fn ask_as<Q, A>(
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

    /// Sends a mutation in the client session; in a new one if that expired before the first attempt arrived.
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
            let session = self.sessions.current(call.deadline).await?;
            let slot = session.requests().take_before(call.deadline, what).await?;
            match self.masters.call(call, method, request(slot.id())).await {
                Err(CallError::Refused { refusal: cairn_proto::Refusal::SessionExpired { .. }, maybe_ran: false })
                    if Instant::now() < call.deadline =>
                {
                    session.mark_expired();
                }
                answer => return answer.map_err(|error| error.into_client_error(what)),
            }
        }
    }
}
