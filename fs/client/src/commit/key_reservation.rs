//! Reserves a key for an exclusive create.

use std::sync::Arc;

use cairn_proto::records::Key;
use cairn_proto::wire::reservations_client::ReservationsClient;
use cairn_proto::{Refusal, wire};
use tokio::time::Instant;

use super::arguments::Anchoring;
use crate::client::Client;
use crate::directories::Anchor;
use crate::error::ClientError;
use crate::master_calls::{Call, CallError, CallKind};
use crate::session::ClientSession;

const OPERATION: &str = "reserve the key";

/// The sole right of a client session to create a key. It survives elections. Dropping it releases the key in the
/// background.
#[derive(Debug)]
pub struct KeyReservation {
    session: Arc<ClientSession>,
    sequence: u64,
}

impl Client {
    /// Reserves `key`. Fails with [`ClientError::KeyExists`] if it exists or another client reserves it, and with
    /// `excludes_namesake` also if the marker `key/` exists. The reservation follows an [`Anchor::Directory`]. The
    /// result is never `None`.
    pub async fn reserve_key(&self, key: &Key, anchoring: Anchoring) -> Result<Option<KeyReservation>, ClientError> {
        let call = self.connection.call(CallKind::Idempotent, OPERATION);
        let directory = if let Some(Anchor::Directory(number)) = anchoring.anchor { number } else { 0 };
        loop {
            let session = self.connection.sessions.current_for_change(OPERATION, call.deadline).await?;
            let sequence = session.reserved_keys.add(key.to_string(), directory);
            let request = wire::ReserveKeyRequest {
                session: session.id.0,
                epoch: 0,
                sequence,
                key: key.to_string(),
                excludes_namesake: anchoring.excludes_namesake,
                directory,
            };
            let reservation = KeyReservation { session, sequence };
            match reservation.request(self, call, request).await {
                Ok(()) => return Ok(Some(reservation)),
                Err(CallError::Refused { refusal: Refusal::SessionExpired { .. }, .. })
                    if Instant::now() < call.deadline =>
                {
                    reservation.session.mark_expired();
                }
                Err(CallError::Refused { refusal, .. }) => {
                    reservation.finish();
                    return Err(ClientError::from_refusal(OPERATION, refusal));
                }
                Err(CallError::GaveUp(error)) => return Err(error),
            }
        }
    }
}

impl KeyReservation {
    async fn request(
        &self,
        client: &Client,
        call: Call,
        mut request: wire::ReserveKeyRequest,
    ) -> Result<(), CallError> {
        let keys = &self.session.reserved_keys;
        loop {
            request.epoch = keys.epoch();
            let response =
                client.connection.masters.call(call, ReservationsClient::RESERVE_KEY, request.clone()).await?;
            if keys.accept(self.sequence, request.epoch, response.epoch) {
                return Ok(());
            }
        }
    }

    /// Fails if the client session, and so the reservation, is known to have ended.
    #[doc(hidden)]
    pub fn check_alive(&self) -> Result<(), ClientError> {
        self.session.check_alive()
    }

    /// Ends the reservation without a request. Call it after committing the key, which has ended it on the masters.
    pub fn finish(self) {
        self.session.reserved_keys.remove(self.sequence);
    }
}

impl Drop for KeyReservation {
    fn drop(&mut self) {
        self.session.reserved_keys.release(self.sequence);
    }
}
