//! Moves reservations with their directory. Both keys are reserved durably before the rename can apply.

use cairn_proto::ids::SessionId;
use cairn_proto::records::{DELIMITER, Key};
use cairn_proto::{Refusal, wire};

use super::ReservationManager;
use crate::metadata::blobs::follow_directory;
use crate::state::State;
use crate::state::failure::Failure;
use crate::state::key_reservations::Move;
use crate::state::pending_rename::PendingRename;

impl ReservationManager {
    /// Runs `rename`, and moves the reservations below `from` if it has renamed that marker. Must not be cancelled.
    pub(crate) async fn follow_rename<T>(
        &self,
        from: &str,
        to: &str,
        rename: impl Future<Output = Result<T, Failure>>,
    ) -> Result<T, Failure> {
        if ![from, to].into_iter().all(|key| key.ends_with(DELIMITER) && Key::try_from(key).is_ok()) {
            return rename.await;
        }
        let _turn = self.rename_turn.lock().await;
        let moves = self.ledger.reserved_keys().begin_rename(from, to)?;
        let recorded = self.record_moves(&moves).await;
        let unsettled = self.ledger.unsettled_commands();
        let renamed = match recorded {
            Ok(()) => rename.await,
            Err(failure) => Err(failure),
        };
        let mut table = self.ledger.reserved_keys();
        table.end_rename();
        // If the rename may still apply, both keys stay reserved until its retry, or until the reservation ends.
        if renamed.is_ok() || unsettled == self.ledger.unsettled_commands() {
            for moved in &moves {
                match self.possible_keys(&moved.from, moved.reservation.directory, None).as_deref() {
                    Ok([current]) => table.finish_move(moved, current.as_str()),
                    Ok(_) => {}
                    Err(error) => tracing::warn!(?moved, %error, "cannot follow a reservation; keeping both its keys"),
                }
            }
        }
        renamed
    }

    /// Returns the key at which a reserved file will be committed, without waiting for a rename in batches. Returns
    /// both keys while that rename can still be refused.
    pub(super) fn possible_keys(
        &self,
        key: &str,
        directory: u64,
        rights: Option<&wire::Rights>,
    ) -> Result<Vec<Key>, Failure> {
        let view = self.ledger.view()?;
        let state = State(view.as_ref());
        let stored = follow_directory(&state, &Key::try_from(key).map_err(Refusal::from)?, directory, rights)?;
        let Some(pending) = PendingRename::read(&state)?.filter(|_| directory != 0) else { return Ok(vec![stored]) };
        Ok(match pending.new_key(stored.as_str()).map(Key::try_from) {
            Some(Ok(new)) if pending.has_taken_effect() => vec![new],
            Some(Ok(new)) => vec![stored, new],
            // A key that has become too long cannot be committed.
            Some(Err(_)) | None => vec![stored],
        })
    }

    async fn record_moves(&self, moves: &[Move]) -> Result<(), Failure> {
        for group in moves.chunk_by(|one, next| one.session == next.session) {
            match self.record_new_keys(group[0].session, group).await {
                // The reservations have ended with their session.
                Err(Failure::Refused(Refusal::SessionExpired { .. })) => {}
                recorded => recorded?,
            }
        }
        Ok(())
    }

    async fn record_new_keys(&self, session: SessionId, moves: &[Move]) -> Result<(), Failure> {
        let mut recorder = self.recorder(session).await?;
        let mut record = recorder.record.clone();
        for moved in moves {
            record.add_key(&moved.to);
        }
        self.write(session, &mut recorder, record).await
    }
}
