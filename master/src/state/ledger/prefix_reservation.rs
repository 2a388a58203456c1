//! Delays the commands under a prefix while one command that depends on all its records is planned and committed.
//!
//! The command's condition on the prefix makes it correct. The reservation lets it finish: otherwise a client that
//! keeps creating keys under the prefix would invalidate every plan.

use bytes::Bytes;
use tokio::sync::{Mutex, MutexGuard, watch};

use crate::store::Claims;

/// Grants one reservation at a time. So two holders never wait for each other, and only one large command is in memory.
#[derive(Default)]
pub(super) struct PrefixReservations {
    holder: Mutex<()>,
    reserved: watch::Sender<Vec<Bytes>>,
}

/// A reservation, which ends when it is dropped.
pub(super) struct PrefixReservation<'a> {
    reserved: &'a watch::Sender<Vec<Bytes>>,
    _holder: MutexGuard<'a, ()>,
}

impl PrefixReservations {
    /// Waits for earlier reservations to end, and reserves `prefixes`. Commands that are already proposed continue.
    pub(super) async fn reserve(&self, prefixes: Vec<Bytes>) -> PrefixReservation<'_> {
        let holder = self.holder.lock().await;
        self.reserved.send_replace(prefixes);
        PrefixReservation { reserved: &self.reserved, _holder: holder }
    }

    /// If `claims` has a key under a reserved prefix, returns a future that completes when that reservation ends.
    pub(super) fn blocking(&self, claims: &Claims) -> Option<impl Future<Output = ()> + use<>> {
        let reserved = self.reserved.borrow();
        // The borrow excludes a change between the check and the subscription.
        let mut changes =
            reserved.iter().any(|prefix| claims.has_key_under(prefix)).then(|| self.reserved.subscribe())?;
        Some(async move { changes.changed().await.expect("the waiting command's ledger owns the sender") })
    }
}

impl Drop for PrefixReservation<'_> {
    fn drop(&mut self) {
        self.reserved.send_replace(Vec::new());
    }
}
