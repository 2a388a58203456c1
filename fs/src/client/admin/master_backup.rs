use std::time::Duration;

use cairn_proto::transport::MessageStream;
use cairn_proto::wire::admin_client::AdminClient;
use cairn_proto::wire::snapshot_piece::Piece;
use cairn_proto::{WireRefusal, wire};
use tokio::time::timeout;

use crate::client::error::ClientError;
use crate::client::master::{Call, CallKind};
use crate::client::shared::Client;
use crate::client::transport;

/// What is done, for messages.
const WHAT: &str = "copy the masters' state";
/// How long a master may take over one piece.
const SILENCE_LIMIT: Duration = Duration::from_secs(30);
/// How long a master may verify its state before the first piece. The connection's probes detect a dead master sooner.
const VERIFICATION_LIMIT: Duration = Duration::from_hours(1);

/// All that the masters keep, as it is sent.
#[derive(Debug)]
pub struct MasterBackup {
    pieces: MessageStream<wire::SnapshotPiece>,
    has_begun: bool,
    is_whole: bool,
}

impl Client {
    /// Has the elected master send all that the masters keep.
    pub async fn back_up_masters(&self) -> Result<MasterBackup, ClientError> {
        // Masters of earlier versions read their whole state before they respond.
        let call = Call { what: WHAT, deadline: self.connection.deadline(), kind: CallKind::Scan };
        let begun = self
            .connection
            .masters
            .call_by(call, |channel| async move { AdminClient::new(channel).backup(wire::BackupRequest {}).await });
        Ok(MasterBackup {
            pieces: begun.await.map_err(|error| error.into_client_error(WHAT))?,
            has_begun: false,
            is_whole: false,
        })
    }
}

impl MasterBackup {
    /// The next piece; `None` after the last.
    ///
    /// # Errors
    /// [`ClientError::Unavailable`] when the master ends before that: what came so far is no backup.
    pub async fn next(&mut self) -> Result<Option<wire::SnapshotPiece>, ClientError> {
        let broken = |why: String| ClientError::Unavailable { what: WHAT, why };
        let limit = if self.has_begun { SILENCE_LIMIT } else { VERIFICATION_LIMIT };
        let heard = timeout(limit, self.pieces.message()).await;
        self.has_begun = true;
        let heard = heard.map_err(|_| broken(format!("the master is silent for {} s", limit.as_secs())))?;
        let piece = heard.map_err(|status| match WireRefusal::from(status) {
            WireRefusal::Refused(refusal) => ClientError::from_refusal(WHAT, refusal),
            WireRefusal::Transport(status) => broken(transport::describe(&status)),
        })?;
        match &piece {
            Some(wire::SnapshotPiece { piece: Some(Piece::End(_)) }) => self.is_whole = true,
            None if !self.is_whole => return Err(broken("the master broke off".to_owned())),
            _ => {}
        }
        Ok(piece)
    }
}
