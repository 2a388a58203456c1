use std::time::Duration;

use cairn_proto::transport::MessageStream;
use cairn_proto::wire::metadata_client::MetadataClient;
use cairn_proto::{Refusal, WireRefusal, wire};
use tokio::time::timeout;

use crate::error::ClientError;
use crate::master::{Call, CallKind};
use crate::shared::Client;
use crate::transport;

/// Name of the operation in error messages.
const OPERATION: &str = "check the metadata against the nodes";
/// Timeout between two messages. The master reports progress every second, or every ten while it waits for a node.
const IDLE_TIMEOUT: Duration = Duration::from_secs(30);

/// Stream of results from a consistency check (fsck) that runs on the elected master.
#[derive(Debug)]
pub struct Inspection {
    messages: MessageStream<wire::FsckResponse>,
}

impl Client {
    /// Starts a consistency check of the metadata, against itself and against the chunks on the nodes.
    pub async fn inspect(&self) -> Result<Inspection, ClientError> {
        let call = Call { what: OPERATION, deadline: self.connection.deadline(), kind: CallKind::Overview };
        let begun = self
            .connection
            .masters
            .call_by(call, |channel| async move { MetadataClient::new(channel).fsck(wire::FsckRequest {}).await });
        Ok(Inspection { messages: begun.await.map_err(|error| error.into_client_error(OPERATION))? })
    }
}

impl Inspection {
    /// Returns the next findings and progress, or `None` after the final message.
    ///
    /// # Errors
    /// Fails with [`ClientError::Unavailable`] if the master stops or loses its lease. The results are then incomplete.
    pub async fn next(&mut self) -> Result<Option<wire::FsckResponse>, ClientError> {
        let broken = |why: String| ClientError::Unavailable { what: OPERATION, why };
        let received = timeout(IDLE_TIMEOUT, self.messages.message()).await;
        let received =
            received.map_err(|_| broken(format!("the master sent nothing for {} s", IDLE_TIMEOUT.as_secs())))?;
        received.map_err(|status| match WireRefusal::from(status) {
            WireRefusal::Refused(Refusal::NotElected { .. }) => {
                broken("another master was elected during the check".to_owned())
            }
            WireRefusal::Refused(refusal) => ClientError::from_refusal(OPERATION, refusal),
            WireRefusal::Transport(status) => broken(transport::describe(&status)),
        })
    }
}
