//! Reserves a key for an exclusive create.

use std::sync::Arc;

use cairn_proto::records::Key;
use cairn_proto::wire::reservations_client::ReservationsClient;
use cairn_proto::{Refusal, wire};
use tokio::time::Instant;

use crate::client::client_session::ClientSession;
use crate::client::error::ClientError;
use crate::client::master::{Call, CallError, CallKind};
use crate::client::shared::Client;

const OPERATION: &str = "reserve the key";

/// The sole right of a client session to create a key. It survives elections. Dropping it releases the key in the
/// background.
#[derive(Debug)]
pub struct KeyReservation {
    client: Client,
    session: Arc<ClientSession>,
    key: Key,
    sequence: u64,
    is_stored: bool,
}

impl Client {
    /// Reserves `key`. Fails with [`ClientError::KeyExists`] if it exists or another client reserves it, and with
    /// `excludes_directory` also if the marker `key/` exists. Returns `None` until all masters support reservations.
    pub async fn reserve_key(
        &self,
        key: &Key,
        excludes_directory: bool,
    ) -> Result<Option<KeyReservation>, ClientError> {
        let call = Call { what: OPERATION, deadline: self.connection.deadline(), kind: CallKind::Idempotent };
        loop {
            let session = self.connection.sessions.current_for_change(OPERATION, call.deadline).await?;
            if !session.allows_file_identity() {
                return Ok(None);
            }
            let sequence = session.reserved_keys().add(key.to_string());
            let mut reservation =
                KeyReservation { client: self.clone(), session, key: key.clone(), sequence, is_stored: false };
            match reservation.request(call, excludes_directory).await {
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
    async fn request(&mut self, call: Call, excludes_namesake: bool) -> Result<(), CallError> {
        let (keys, session, sequence) = (self.session.reserved_keys(), self.session.id().0, self.sequence);
        loop {
            let (epoch, key) = (keys.epoch(), self.key.to_string());
            let request = wire::ReserveKeyRequest { session, epoch, sequence, key, excludes_namesake };
            let response = self.client.connection.masters.call(call, ReservationsClient::RESERVE_KEY, request).await?;
            if keys.accept(sequence, epoch, response.epoch) {
                self.is_stored = response.is_stored;
                return Ok(());
            }
        }
    }

    /// Ensures that the reservation lasts as long as the client session, even if this client cannot reach the next
    /// elected master. The next heartbeat has the same effect. Fails if the reservation has ended.
    pub async fn confirm(&mut self) -> Result<(), ClientError> {
        self.session.check_alive()?;
        if self.is_stored {
            return Ok(());
        }
        let connection = &self.client.connection;
        let call = Call { what: OPERATION, deadline: connection.deadline(), kind: CallKind::Idempotent };
        let ended = self.session.reserved_keys().report(&connection.masters, call, self.session.id(), false).await;
        if ended.map_err(|error| error.into_client_error(OPERATION))?.contains(&self.sequence) {
            return Err(ClientError::KeyExists { key: self.key.to_string() });
        }
        self.is_stored = true;
        Ok(())
    }

    /// Ends the reservation without a request. Call it after committing the key, which has ended it on the masters.
    pub fn finish(self) {
        self.session.reserved_keys().remove(self.sequence);
    }
}

impl Drop for KeyReservation {
    fn drop(&mut self) {
        self.session.reserved_keys().release(self.sequence);
    }
}
