//! Keeps the name of an exclusive create reserved until the first commit.

use std::sync::Arc;

use super::{BlobStore, FsError, SessionState, WriteSession};

impl<S: BlobStore> WriteSession<S> {
    /// Replaces the reservation in the background, after another client has renamed the file's directory. Until then,
    /// the elected master reserves both the old and the new key.
    pub(crate) fn move_reservation(self: Arc<Self>) {
        tokio::spawn(async move {
            let mut state = self.lock().await;
            if state.reservation.is_none() {
                return;
            }
            let key = self.key();
            match state.store.reserve(&key, false).await {
                Ok(moved) => state.reservation = moved,
                // The commit still requires that the key is absent.
                Err(error) => {
                    tracing::warn!(%key, %error, "cannot reserve the name of a new file in its renamed directory");
                }
            }
        });
    }
}

impl<S: BlobStore> SessionState<S> {
    /// Ensures that the name of an empty lock file stays taken while its commit waits for the release.
    pub(super) async fn confirm_reservation(&mut self) -> Result<(), FsError> {
        self.check()?;
        let Some(reservation) = &mut self.reservation else { return Ok(()) };
        let confirmed = reservation.confirm().await;
        self.finish_operation(confirmed.map_err(Into::into)).await
    }
}
