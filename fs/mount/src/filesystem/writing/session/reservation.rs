//! Keeps the name of an exclusive create reserved until the first commit.

use super::SessionState;
use crate::filesystem::posix::FsError;
use crate::filesystem::store::BlobStore;

impl<S: BlobStore> SessionState<S> {
    /// Fails the flush of an empty lock file whose name is no longer reserved. Sends no request.
    pub(super) async fn confirm_reservation(&mut self) -> Result<(), FsError> {
        self.check()?;
        let Some(reservation) = &self.reservation else { return Ok(()) };
        let confirmed = reservation.check_alive();
        self.finish_operation(confirmed.map_err(Into::into)).await
    }
}
