use std::collections::VecDeque;

use cairn_proto::wire;
use cairn_proto::wire::metadata_client::MetadataClient;
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::master::{Call, CallError, CallKind, MasterClient};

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
