//! Scans of all metadata that the elected master streams: the consistency check and the backup.

use std::time::Duration;

use cairn_proto::transport::MessageStream;
use cairn_proto::wire::admin_client::AdminClient;
use cairn_proto::wire::metadata_client::MetadataClient;
use cairn_proto::wire::snapshot_piece::Piece;
use cairn_proto::{Refusal, WireRefusal, wire};
use prost::Message;
use tokio::time::timeout;

use crate::client::Client;
use crate::error::ClientError;
use crate::master_calls::{CallError, CallKind};
use crate::responses::describe_status;

const BACK_UP: &str = "back up the metadata";
const CHECK: &str = "check the metadata against the nodes";
/// Timeout between two messages. A check reports progress every second, or every ten while it waits for a node.
const IDLE_TIMEOUT: Duration = Duration::from_secs(30);
/// Timeout for the first piece of a backup, before which the master verifies its state. Connection probes detect a
/// dead master sooner.
const VERIFICATION_TIMEOUT: Duration = Duration::from_hours(24);

/// Stream of the pieces of a metadata backup.
#[derive(Debug)]
pub struct MasterBackup {
    pieces: MessageStream<wire::SnapshotPiece>,
    has_started: bool,
    is_complete: bool,
}

/// Stream of results from a consistency check (fsck) that runs on the elected master.
#[derive(Debug)]
pub struct Inspection {
    messages: MessageStream<wire::FsckResponse>,
}

impl Client {
    /// Starts a consistency check of the metadata, against itself and against the chunks on the nodes.
    pub async fn inspect(&self) -> Result<Inspection, ClientError> {
        let call = self.connection.call(CallKind::Overview, CHECK);
        let open = |channel| async move { MetadataClient::new(channel).fsck(wire::FsckRequest {}).await };
        let begun = self.connection.masters.call_by(call, open);
        Ok(Inspection { messages: begun.await.map_err(|error| error.into_client_error(CHECK))? })
    }

    /// Starts a backup of all metadata, streamed from the elected master.
    pub async fn back_up_masters(&self) -> Result<MasterBackup, ClientError> {
        let call = self.connection.call(CallKind::Scan, BACK_UP);
        let open = |channel| async move { AdminClient::new(channel).backup(wire::BackupRequest::default()).await };
        let begun = self.connection.masters.call_by(call, open);
        Ok(MasterBackup {
            pieces: begun.await.map_err(|error| error.into_client_error(BACK_UP))?,
            has_started: false,
            is_complete: false,
        })
    }
}

impl Inspection {
    /// Returns the next findings and progress, or `None` after the final message.
    ///
    /// # Errors
    /// Fails with [`ClientError::Unavailable`] if the master stops or loses its lease. The results are then incomplete.
    pub async fn next(&mut self) -> Result<Option<wire::FsckResponse>, ClientError> {
        receive(&mut self.messages, CHECK, IDLE_TIMEOUT).await.map_err(|error| match error {
            CallError::Refused { refusal: Refusal::NotElected { .. }, .. } => {
                ClientError::Unavailable { what: CHECK, why: "another master was elected during the check".to_owned() }
            }
            other => other.into_client_error(CHECK),
        })
    }
}

impl MasterBackup {
    /// Returns the next piece, or `None` after the last.
    ///
    /// # Errors
    /// Fails with [`ClientError::Unavailable`] if the stream ends early. The caller must then discard the pieces.
    pub async fn next(&mut self) -> Result<Option<wire::SnapshotPiece>, ClientError> {
        let limit = if self.has_started { IDLE_TIMEOUT } else { VERIFICATION_TIMEOUT };
        let received = receive(&mut self.pieces, BACK_UP, limit).await;
        self.has_started = true;
        let piece = received.map_err(|error| error.into_client_error(BACK_UP))?;
        match &piece {
            Some(wire::SnapshotPiece { piece: Some(Piece::End(_)) }) => self.is_complete = true,
            None if !self.is_complete => {
                let why = "the master ended the stream before the last piece".to_owned();
                return Err(ClientError::Unavailable { what: BACK_UP, why });
            }
            _ => {}
        }
        Ok(piece)
    }
}

/// Waits up to `limit` for the next message of the operation `what`.
async fn receive<M: Message + Default>(
    messages: &mut MessageStream<M>,
    what: &'static str,
    limit: Duration,
) -> Result<Option<M>, CallError> {
    let broken = |why: String| CallError::GaveUp(ClientError::Unavailable { what, why });
    let received = timeout(limit, messages.message()).await;
    let received = received.map_err(|_| broken(format!("the master sent nothing for {} s", limit.as_secs())))?;
    received.map_err(|status| match WireRefusal::from(status) {
        WireRefusal::Refused(refusal) => CallError::Refused { refusal, maybe_ran: false },
        WireRefusal::Transport(status) => broken(describe_status(&status)),
    })
}
