//! Starts a write: opens a transaction at the masters, which place its segment on nodes.

use std::collections::HashSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::time::Duration;

use cairn_codec::Layout;
use cairn_proto::ids::{NodeId, SegmentId, TransactionId};
use cairn_proto::records::{Key, Precondition, wire_layout};
use cairn_proto::wire::metadata_client::MetadataClient;
use cairn_proto::{Backoff, Refusal, RefusalCause, SPACE_WAIT_LIMIT, wire};
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::Instant;

use super::segment_writer::SegmentWriter;
use super::unsealed_segment::UnsealedSegment;
use crate::client::Client;
use crate::connection::Connection;
use crate::error::ClientError;
use crate::log_layout::is_log_layout;
use crate::master_calls::{Call, CallError, CallKind};
use crate::node_connections::{WriteTarget, with_transfer_plan};
use crate::responses::checked_layout;
use crate::session::{ClientSession, OpenTransaction, PreparedWrite, PreparedWrites};

/// Timeout of a request that opens transactions in advance.
const PREPARE_DEADLINE: Duration = Duration::from_secs(1);

/// One of a session's pools of prepared writes.
#[derive(Clone, Copy)]
struct Pool {
    of: fn(&ClientSession) -> &Mutex<PreparedWrites>,
    is_for_open_files: bool,
}

const NEW_FILES: Pool = Pool { of: |session| &session.prepared_writes, is_for_open_files: false };
const OPEN_FILES: Pool = Pool { of: |session| &session.prepared_updates, is_for_open_files: true };
const LOGS: Pool = Pool { of: |session| &session.prepared_appends, is_for_open_files: true };

impl Client {
    /// Opens a write transaction. The masters check `precondition`, place a new segment and reserve space for it. With
    /// `layout` set to `None`, the segment uses [`Client::default_layout`], or the layout of the key's pool.
    pub async fn begin(
        &self,
        key: &Key,
        precondition: Precondition,
        layout: Option<Layout>,
    ) -> Result<SegmentWriter, ClientError> {
        let connection = &self.connection;
        let (session, opened) = match connection.take_prepared(key, precondition, layout).await? {
            Some(found) => found,
            None => connection.open_transaction(key, precondition, layout, None).await?,
        };
        Ok(SegmentWriter::new(connection.start_segment(&session, opened, key, precondition)))
    }

    /// Like [`Self::begin`], for a key that only the masters can assign to a placement rule.
    pub(super) async fn begin_unprepared(&self, key: &Key, layout: Layout) -> Result<SegmentWriter, ClientError> {
        let (session, opened) = self.connection.open_transaction(key, Precondition::None, Some(layout), None).await?;
        Ok(SegmentWriter::new(self.connection.start_segment(&session, opened, key, Precondition::None)))
    }

    /// Like [`Self::begin`], for further rows of an open file that has `layout`. If `file` allows it, the segment gets
    /// another layout in place of an outdated one, unless that is the one in the client's options.
    #[doc(hidden)]
    pub async fn begin_continued(
        &self,
        key: &Key,
        precondition: Precondition,
        (layout, mut file): (Layout, wire::ContinuedFile),
    ) -> Result<SegmentWriter, ClientError> {
        let connection = &self.connection;
        file.may_change_layout &= connection.options.layout != Some(layout);
        let (session, opened) = connection.open_transaction(key, precondition, Some(layout), Some(file)).await?;
        Ok(SegmentWriter::new(connection.start_segment(&session, opened, key, precondition)))
    }

    /// Returns a transaction that was opened in advance for a further commit of an open file, if there is one. Only the
    /// commit checks the key.
    #[doc(hidden)]
    pub async fn begin_prepared(&self, key: &Key, layout: Layout) -> Result<Option<SegmentWriter>, ClientError> {
        let connection = &self.connection;
        let session = connection.session().await?;
        // A write-once cluster opens an existing key only with a precondition. A placement on nearly full nodes must
        // be current, because a refused open keeps the rows and a refused cell does not.
        if session.cluster().is_write_once || self.has_low_nodes() {
            return Ok(None);
        }
        let pool = if is_log_layout(&layout) { LOGS } else { OPEN_FILES };
        let opened = connection.take_from(pool, &session, key, Some(layout));
        Ok(opened.map(|opened| SegmentWriter::new(connection.start_segment(&session, opened, key, Precondition::None))))
    }

    /// Counts the new directory `marker` like a file towards opening transactions in advance.
    #[doc(hidden)]
    pub async fn expect_writes(&self, marker: &Key, layout: Option<Layout>) -> Result<(), ClientError> {
        let (session, layout) = (self.connection.session().await?, layout.or(self.connection.options.layout));
        let wanted = session.prepared_writes.lock().count_to_request(Instant::now());
        if wanted > 0 {
            cairn_proto::spawn(Arc::clone(&self.connection).prepare_writes(
                NEW_FILES,
                session,
                marker.clone(),
                layout,
                wanted,
            ));
        }
        Ok(())
    }
}

impl SegmentWriter {
    /// Opens a further segment of this write, on nodes outside `full` that have `room_bytes` free. Returns `None` if
    /// the masters are about to free space for it.
    pub(super) async fn begin_continuation(
        &self,
        room_bytes: u64,
        full: &[NodeId],
    ) -> Result<Option<Self>, ClientError> {
        const OPERATION: &str = "continue the write on other nodes";
        let (connection, key, layout) = (&self.connection, &self.transaction.key, *self.layout());
        let id = self.session.next_transactions(1).start;
        let mut request = connection.open_request(id, key, Precondition::None, Some(layout), 0);
        let full_nodes = full.iter().map(|node| node.to_wire()).collect();
        request.continuation = Some(wire::Continuation { room_bytes, full_nodes });
        let call = connection.call(CallKind::Idempotent, OPERATION);
        let response = match connection.request_transaction(call, request).await {
            Err(CallError::Refused { refusal, .. }) if refusal.specific_cause() == Some(RefusalCause::FreeingSpace) => {
                connection.nodes.master_contact.record_delay();
                return Ok(None);
            }
            response => response.map_err(|error| error.into_client_error(OPERATION))?,
        };
        // Adoption needs all segments of a file on the nodes.
        let forbids_inline_data = true;
        let opened = connection.check_opened(layout, forbids_inline_data, &first_opened(response).0, id)?;
        Ok(Some(Self::new(connection.start_segment(&self.session, opened, key, Precondition::None))))
    }
}

impl Connection {
    /// Adds an opened transaction to its session.
    fn start_segment(
        self: &Arc<Self>,
        session: &Arc<ClientSession>,
        opened: PreparedWrite,
        key: &Key,
        precondition: Precondition,
    ) -> UnsealedSegment {
        let PreparedWrite { id, segment, layout, file, forbids_inline_data, targets, .. } = opened;
        let transaction = Arc::new(OpenTransaction {
            id,
            segment,
            key: key.clone(),
            file,
            code_chunks: layout.code(),
            exclusive: precondition == Precondition::Absent,
            sent_bytes_per_node: AtomicU64::new(0),
            survives_conflict: AtomicBool::new(false),
            has_rows: AtomicBool::new(false),
            also_sealed: Mutex::default(),
            full_pool: Mutex::default(),
            report: Mutex::default(),
            degraded: watch::Sender::default(),
            restorer: Mutex::default(),
        });
        let (connection, coder) = (Arc::clone(self), self.coder(layout));
        let mut unsealed =
            UnsealedSegment::new(connection, Arc::clone(session), Arc::clone(&transaction), coder, targets);
        if forbids_inline_data {
            unsealed.inline_limit_bytes = 0;
        }
        // After the segment has filled in the report, so that no heartbeat omits the nodes.
        session.add(transaction);
        unsealed
    }

    /// Sends `request`, and repeats it while the operation waits for nodes.
    async fn request_transaction(
        &self,
        call: Call,
        request: wire::OpenTransactionRequest,
    ) -> Result<wire::OpenTransactionResponse, CallError> {
        let (mut backoff, mut wait) = (Backoff::for_request(), self.masters.waits.begin());
        loop {
            let response = self.masters.call(call, MetadataClient::OPEN_TRANSACTION, request.clone()).await;
            let waits = matches!(&response, Err(CallError::Refused { refusal, .. }) if wait.continues_after(refusal));
            if !waits || !backoff.wait(call.deadline).await {
                return response;
            }
        }
    }

    /// Returns a prepared write if there is no precondition. Prepared writes neither reserve nor check a key.
    async fn take_prepared(
        self: &Arc<Self>,
        key: &Key,
        precondition: Precondition,
        layout: Option<Layout>,
    ) -> Result<Option<(Arc<ClientSession>, PreparedWrite)>, ClientError> {
        if precondition != Precondition::None {
            return Ok(None);
        }
        let layout = layout.or(self.options.layout);
        let session = self.session().await?;
        Ok(self.take_from(NEW_FILES, &session, key, layout).map(|opened| (session, opened)))
    }

    /// Takes a prepared write from `pool`, and refills that in the background.
    fn take_from(
        self: &Arc<Self>,
        pool: Pool,
        session: &Arc<ClientSession>,
        key: &Key,
        layout: Option<Layout>,
    ) -> Option<PreparedWrite> {
        let avoided: Vec<NodeId> = self.nodes.avoided_for_writing().into_iter().map(|(node, _)| node).collect();
        let (taken, wanted) = {
            let (mut ahead, now) = ((pool.of)(session).lock(), Instant::now());
            (ahead.take(key.as_str(), layout, &avoided, now), ahead.count_to_request(now))
        };
        if wanted > 0 {
            cairn_proto::spawn(Arc::clone(self).prepare_writes(pool, Arc::clone(session), key.clone(), layout, wanted));
        }
        taken
    }

    /// Opens `count` transactions for the next files. Unused ones never appear in a heartbeat, so the masters drop
    /// them.
    async fn prepare_writes(
        self: Arc<Self>,
        pool: Pool,
        session: Arc<ClientSession>,
        key: Key,
        layout: Option<Layout>,
        count: usize,
    ) {
        const OPERATION: &str = "open transactions in advance";
        let since = Instant::now();
        let ids = session.next_transactions(count as u64);
        let further = u32::try_from(count - 1).expect("a batch is small");
        let mut request = self.open_request(ids.start, &key, Precondition::None, layout, further);
        // The size is that of no short file, so only a layout that is too wide gets another response.
        let may_change_layout = layout != self.options.layout;
        request.continued_file =
            pool.is_for_open_files.then_some(wire::ContinuedFile { size_bytes: u64::MAX, may_change_layout });
        let call = Call { what: OPERATION, deadline: since + PREPARE_DEADLINE, kind: CallKind::Idempotent };
        let response = self.masters.call(call, MetadataClient::OPEN_TRANSACTION, request);
        let opened = response.await.map_err(|error| error.into_client_error(OPERATION));
        let opened = opened.and_then(|response| self.check_all_opened(response, ids.start));
        // The next file opens its own transaction and reports the error.
        let mut opened =
            opened.inspect_err(|error| tracing::debug!(%error, "cannot prepare writes")).unwrap_or_default();
        opened.retain(|write| layout.is_none_or(|layout| layout == write.layout));
        (pool.of)(&session).lock().add(opened, layout, since);
    }

    /// Opens a transaction, in a new session if the old one has expired. Waits for space that is about to be freed.
    async fn open_transaction(
        &self,
        key: &Key,
        precondition: Precondition,
        layout: Option<Layout>,
        continued_file: Option<wire::ContinuedFile>,
    ) -> Result<(Arc<ClientSession>, PreparedWrite), ClientError> {
        const OPERATION: &str = "open the key for writing";
        let mut call = self.call(CallKind::Idempotent, OPERATION);
        let (mut backoff, mut space_deadline) = (Backoff::for_request(), None);
        loop {
            let session = self.sessions.current(call.deadline).await?;
            let id = session.next_transactions(1).start;
            let request = self.open_request(id, key, precondition, layout.or(self.options.layout), 0);
            match self.request_transaction(call, wire::OpenTransactionRequest { continued_file, ..request }).await {
                Ok(response) => {
                    let (layout, forbids_inline_data) =
                        (checked_layout(response.layout.as_ref())?, response.forbids_inline_data);
                    return Ok((
                        session,
                        self.check_opened(layout, forbids_inline_data, &first_opened(response).0, id)?,
                    ));
                }
                Err(CallError::Refused { refusal: Refusal::SessionExpired { .. }, .. })
                    if Instant::now() < call.deadline =>
                {
                    session.mark_expired();
                }
                Err(CallError::Refused { refusal, .. })
                    if refusal.specific_cause() == Some(RefusalCause::FreeingSpace) =>
                {
                    self.nodes.master_contact.record_delay();
                    if !backoff.wait(*space_deadline.get_or_insert(Instant::now() + SPACE_WAIT_LIMIT)).await {
                        let why = "the nodes are still full after a wait for deleted data";
                        return Err(ClientError::NoSpace { why: why.to_owned() });
                    }
                    call.deadline = self.deadline();
                }
                Err(error) => return Err(error.into_client_error(OPERATION)),
            }
        }
    }

    fn open_request(
        &self,
        id: TransactionId,
        key: &Key,
        precondition: Precondition,
        layout: Option<Layout>,
        further: u32,
    ) -> wire::OpenTransactionRequest {
        let (avoid_nodes, avoid_boots) = self.nodes.avoided_on_wire();
        wire::OpenTransactionRequest {
            transaction: Some(id.into()),
            key: key.as_str().to_owned(),
            precondition: precondition.to_wire(),
            layout: layout.map(|layout| wire_layout(&layout)),
            avoid_nodes,
            avoid_boots,
            further,
            locality: self.options.locality.clone(),
            continuation: None,
            follows_placement: true,
            continued_file: None,
        }
    }

    /// Validates all transactions in a response, numbering them from `first`.
    fn check_all_opened(
        &self,
        response: wire::OpenTransactionResponse,
        first: TransactionId,
    ) -> Result<Vec<PreparedWrite>, ClientError> {
        let (layout, forbids_inline_data) = (checked_layout(response.layout.as_ref())?, response.forbids_inline_data);
        let valid_prefix = response.valid_prefix.clone();
        let (opened, further) = first_opened(response);
        let sequences = first.sequence..;
        let checked = std::iter::once(opened).chain(further).zip(sequences).map(|(opened, sequence)| {
            let checked = self.check_opened(layout, forbids_inline_data, &opened, TransactionId { sequence, ..first });
            Ok(PreparedWrite { valid_prefix: valid_prefix.clone(), ..checked? })
        });
        checked.collect()
    }

    fn check_opened(
        &self,
        layout: Layout,
        forbids_inline_data: bool,
        opened: &wire::OpenedSegment,
        id: TransactionId,
    ) -> Result<PreparedWrite, ClientError> {
        let wire::OpenedSegment { segment, targets, relayed, file } = opened;
        let segment = SegmentId::from_wire(segment).map_err(ClientError::invalid_response)?;
        if targets.len() != layout.chunks() {
            let why = format!("the placement does not match layout {layout} (targets: {})", targets.len());
            return Err(ClientError::invalid_response(why));
        }
        let targets = targets
            .iter()
            .enumerate()
            .map(|(chunk, node)| WriteTarget::from_wire(&self.nodes, node, chunk, segment, id));
        let targets = targets.collect::<Result<Vec<_>, _>>()?;
        let mut distinct = HashSet::new();
        if !targets.iter().flatten().all(|target| distinct.insert(target.node)) {
            return Err(ClientError::invalid_response("two chunks of a segment are placed on the same node"));
        }
        if layout.chunks() - distinct.len() > layout.most_holes() {
            let why = format!("the placement has too few nodes ({}) for layout {layout}", distinct.len());
            return Err(ClientError::invalid_response(why));
        }
        let targets = with_transfer_plan(&layout, targets, relayed).map_err(ClientError::invalid_response)?;
        Ok(PreparedWrite {
            id,
            segment,
            layout,
            file: *file,
            forbids_inline_data,
            valid_prefix: String::new(),
            targets,
        })
    }
}

/// Splits a response into the requested transaction and the additional prepared ones.
fn first_opened(response: wire::OpenTransactionResponse) -> (wire::OpenedSegment, Vec<wire::OpenedSegment>) {
    let wire::OpenTransactionResponse { segment, targets, relayed, file, further, .. } = response;
    (wire::OpenedSegment { segment, targets, relayed, file }, further)
}
