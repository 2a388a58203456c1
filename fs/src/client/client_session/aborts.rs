use std::collections::VecDeque;

use cairn_proto::wire;
use cairn_proto::wire::metadata_client::MetadataClient;
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::client::master::{Call, CallError, CallKind, MasterClient};

/// Unanswered aborts that are kept: as many as a session may have open writes. The chunks of further ones stay on their
/// nodes until the session ends.
const KEPT_LIMIT: usize = 16_384;

/// Tells the masters which transactions are given up. What got no answer is kept, the oldest first, and said again: a
/// session may live on for months, and its nodes keep what was written.
#[derive(Debug, Default)]
pub(crate) struct Aborts {
    unanswered: Mutex<VecDeque<wire::AbortTransactionRequest>>,
}

impl Aborts {
    /// Sends an abort. False: no master has answered, and it is kept.
    pub(crate) async fn send(
        &self,
        masters: &MasterClient,
        request: wire::AbortTransactionRequest,
        deadline: Instant,
    ) -> bool {
        let call = Call { what: "abort the write", deadline, kind: CallKind::Idempotent };
        let answer = masters.call(call, MetadataClient::ABORT_TRANSACTION, request.clone()).await;
        let Err(error) = answer else { return true };
        tracing::debug!(transaction = ?request.transaction, ?error, "a write was not aborted");
        let is_answered = matches!(error, CallError::Refused { .. });
        if !is_answered {
            self.keep(request);
        }
        is_answered
    }

    /// Sends what was kept, until one gets no answer again.
    pub(crate) async fn send_again(&self, masters: &MasterClient, deadline: Instant) {
        while let Some(request) = self.take_oldest() {
            if !self.send(masters, request, deadline).await {
                return;
            }
        }
    }

    /// Queues an abort, which is sent after the next successful heartbeat.
    pub(crate) fn keep(&self, request: wire::AbortTransactionRequest) {
        let mut unanswered = self.unanswered.lock();
        if unanswered.len() < KEPT_LIMIT {
            unanswered.push_back(request);
        }
    }

    fn take_oldest(&self) -> Option<wire::AbortTransactionRequest> {
        self.unanswered.lock().pop_front()
    }
}
