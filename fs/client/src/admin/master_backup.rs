use std::time::Duration;

use cairn_proto::transport::MessageStream;
use cairn_proto::wire::admin_client::AdminClient;
use cairn_proto::wire::snapshot_piece::Piece;
use cairn_proto::{WireRefusal, wire};
use tokio::time::timeout;

use crate::error::ClientError;
use crate::master::{Call, CallKind};
use crate::shared::Client;
use crate::transport;

/// Name of the operation in error messages.
const OPERATION: &str = "back up the metadata";
/// Timeout between two pieces of the backup.
const IDLE_TIMEOUT: Duration = Duration::from_secs(30);
/// Timeout for the first piece, before which the master verifies its state. Connection probes detect a dead master
/// sooner.
const VERIFICATION_TIMEOUT: Duration = Duration::from_hours(1);

/// Stream of the pieces of a metadata backup.
#[derive(Debug)]
pub struct MasterBackup {
    pieces: MessageStream<wire::SnapshotPiece>,
    has_started: bool,
    is_complete: bool,
}

impl Client {
    /// Starts a backup of all metadata, streamed from the elected master.
    pub async fn back_up_masters(&self) -> Result<MasterBackup, ClientError> {
        // Masters of formats 1 and 2 read their whole state before they respond.
        let call = Call { what: OPERATION, deadline: self.connection.deadline(), kind: CallKind::Scan };
        let begun = self
            .connection
            .masters
            .call_by(call, |channel| async move { AdminClient::new(channel).backup(wire::BackupRequest {}).await });
        Ok(MasterBackup {
            pieces: begun.await.map_err(|error| error.into_client_error(OPERATION))?,
            has_started: false,
            is_complete: false,
        })
    }
}

impl MasterBackup {
    /// Returns the next piece, or `None` after the last.
    ///
    /// # Errors
    /// Fails with [`ClientError::Unavailable`] if the stream ends early. The caller must then discard the pieces.
    pub async fn next(&mut self) -> Result<Option<wire::SnapshotPiece>, ClientError> {
        let broken = |why: String| ClientError::Unavailable { what: OPERATION, why };
        let limit = if self.has_started { IDLE_TIMEOUT } else { VERIFICATION_TIMEOUT };
        let received = timeout(limit, self.pieces.message()).await;
        self.has_started = true;
        let received = received.map_err(|_| broken(format!("the master sent nothing for {} s", limit.as_secs())))?;
        let piece = received.map_err(|status| match WireRefusal::from(status) {
            WireRefusal::Refused(refusal) => ClientError::from_refusal(OPERATION, refusal),
            WireRefusal::Transport(status) => broken(transport::describe(&status)),
        })?;
        match &piece {
            Some(wire::SnapshotPiece { piece: Some(Piece::End(_)) }) => self.is_complete = true,
            None if !self.is_complete => {
                return Err(broken("the master ended the stream before the last piece".to_owned()));
            }
            _ => {}
        }
        Ok(piece)
    }
}
