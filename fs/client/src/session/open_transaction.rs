use std::collections::VecDeque;
use std::sync::Weak;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use bytes::Bytes;
use cairn_proto::ids::{NodeId, SegmentId, TransactionId};
use cairn_proto::records::{Key, Segment};
use cairn_proto::wire::metadata_client::MetadataClient;
use cairn_proto::wire::{self, NodeRole};
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::Instant;

use crate::dormant_task::DormantTask;
use crate::master_calls::{Call, CallError, CallKind, MasterClient};

/// An open write: the state that heartbeats report, and the masters' response to it.
#[derive(Debug)]
pub(crate) struct OpenTransaction {
    pub(crate) id: TransactionId,
    pub(crate) segment: SegmentId,
    pub(crate) key: Key,
    /// File number to use if the key is new; 0 if the masters assigned none.
    pub(crate) file: u64,
    pub(crate) code_chunks: usize,
    pub(crate) exclusive: bool,
    /// Largest number of bytes sent to any one node.
    pub(crate) sent_bytes_per_node: AtomicU64,
    /// If set, a commit that fails because its key has changed leaves the transaction open, and the writer must abort
    /// it.
    pub(crate) survives_conflict: AtomicBool,
    /// Set before the first row is written.
    pub(crate) has_rows: AtomicBool,
    /// The other segments of the same write, which the commit of this one seals too.
    pub(crate) also_sealed: Mutex<Vec<Segment>>,
    /// The masters' reason why the write cannot continue on other nodes, if that is a placement rule.
    pub(crate) full_pool: Mutex<Option<String>>,
    pub(crate) report: Mutex<NodeReport>,
    /// The restarted, dead and crowded nodes of the segment, from the latest heartbeat response.
    pub(crate) degraded: watch::Sender<wire::DegradedSegment>,
    /// The receiver of `degraded`.
    pub(crate) restorer: Mutex<Weak<DormantTask>>,
}

/// The nodes of an open segment, as heartbeats report them.
#[derive(Debug, Default)]
pub(crate) struct NodeReport {
    /// Every node that has been sent cells, with its latest boot id and role.
    pub(crate) nodes: Vec<(NodeId, Bytes, NodeRole)>,
    /// Number of chunks in the layout; 0 once lost chunks are no longer restored.
    pub(crate) chunks: usize,
}

impl OpenTransaction {
    pub(crate) fn to_wire(&self) -> wire::OpenTransactionState {
        let report = self.report.lock();
        let restored = if report.chunks > 0 { report.nodes.as_slice() } else { &[] };
        let narrow = |chunks: usize| u32::try_from(chunks).expect("a layout has at most 255 chunks");
        wire::OpenTransactionState {
            transaction: Some(self.id.into()),
            segment: self.segment.to_wire(),
            nodes: report.nodes.iter().map(|(node, ..)| node.to_wire()).collect(),
            sent_bytes_per_node: self.sent_bytes_per_node.load(Ordering::Relaxed),
            key: self.key.as_str().to_owned(),
            exclusive: self.exclusive,
            chunks: narrow(report.chunks),
            boots: restored.iter().map(|(_, boot, ..)| boot.clone()).collect(),
            roles: restored.iter().map(|(.., role)| (*role).into()).collect(),
            moves_chunks: true,
            code_chunks: Some(narrow(self.code_chunks)),
        }
    }

    /// Builds the request that aborts the transaction and deletes its cells.
    pub(crate) fn abort_request(&self) -> wire::AbortTransactionRequest {
        wire::AbortTransactionRequest {
            transaction: Some(self.id.into()),
            segment: self.segment.to_wire(),
            nodes: self.report.lock().nodes.iter().map(|(node, ..)| node.to_wire()).collect(),
            unused: !self.has_rows.load(Ordering::Relaxed),
        }
    }
}

/// Maximum number of queued aborts, equal to a session's limit of open writes. The chunks of further aborted writes
/// stay on their nodes until the session ends.
const QUEUE_LIMIT: usize = 16_384;

/// Sends transaction aborts to the masters, and queues those without a response for a retry. A session may last for
/// months, and nodes store an aborted write's chunks until the abort arrives.
#[derive(Debug, Default)]
pub(crate) struct Aborts {
    unanswered: Mutex<VecDeque<wire::AbortTransactionRequest>>,
}

impl Aborts {
    /// Sends an abort. If no master responds, queues it for a retry and returns false.
    pub(crate) async fn send(
        &self,
        masters: &MasterClient,
        request: wire::AbortTransactionRequest,
        deadline: Instant,
    ) -> bool {
        let call = Call { what: "abort the write", deadline, kind: CallKind::Idempotent };
        let response = masters.call(call, MetadataClient::ABORT_TRANSACTION, request.clone()).await;
        let Err(error) = response else { return true };
        tracing::debug!(transaction = ?request.transaction, ?error, "cannot abort a write");
        let has_response = matches!(error, CallError::Refused { .. });
        if !has_response {
            self.enqueue(request);
        }
        has_response
    }

    /// Retries the queued aborts, oldest first, and stops at the first that gets no response.
    pub(crate) async fn retry_queued(&self, masters: &MasterClient, deadline: Instant) {
        while let Some(request) = self.take_oldest() {
            if !self.send(masters, request, deadline).await {
                return;
            }
        }
    }

    /// Queues an abort, which is sent after the next successful heartbeat.
    pub(crate) fn enqueue(&self, request: wire::AbortTransactionRequest) {
        let mut unanswered = self.unanswered.lock();
        if unanswered.len() < QUEUE_LIMIT {
            unanswered.push_back(request);
        }
    }

    fn take_oldest(&self) -> Option<wire::AbortTransactionRequest> {
        self.unanswered.lock().pop_front()
    }
}
