//! Scans of all records under a prefix, for jobs that build or prune an index.

use std::sync::Arc;

use bytes::Bytes;
use cairn_proto::Refusal;

use crate::state::failure::{Failure, StateError};
use crate::state::ledger::Ledger;
use crate::state::{State, keys};
use crate::store::{StoreSession, View};

/// Maximum number of records that are examined for one command.
pub(super) const RECORDS_PER_COMMAND: usize = 256;

/// Examines a record, given its store key and value, and returns the work that it needs.
pub(super) type Selector<T> = fn(&State<'_>, &Bytes, &[u8]) -> Result<Option<T>, StateError>;

/// Reads the records under a prefix from one view, on the blocking thread pool.
pub(super) struct Walk<T> {
    view: Arc<dyn View>,
    prefix: &'static [u8],
    select: Selector<T>,
    next: Option<Bytes>,
}

impl<T: Send + 'static> Walk<T> {
    pub(super) fn new(ledger: &Ledger, prefix: &'static [u8], select: Selector<T>) -> Result<Self, Failure> {
        Ok(Self { view: ledger.view()?.into(), prefix, select, next: Some(Bytes::from_static(prefix)) })
    }

    /// Returns the work of the next page that has any.
    pub(super) async fn next_batch(&mut self) -> Result<Option<Vec<T>>, Failure> {
        while let Some(start) = self.next.take() {
            let (view, prefix, select) = (Arc::clone(&self.view), self.prefix, self.select);
            let read =
                cairn_proto::spawn_blocking(move || Self::read_page(&State(view.as_ref()), prefix, &start, select));
            let (batch, next) = read.await.map_err(|error| Refusal::NotReady { why: error.to_string() })??;
            self.next = next;
            if !batch.is_empty() {
                return Ok(Some(batch));
            }
        }
        Ok(None)
    }

    /// Returns the work of the page from `start`, and the start of the next page.
    fn read_page(
        state: &State<'_>,
        prefix: &[u8],
        start: &[u8],
        select: Selector<T>,
    ) -> Result<(Vec<T>, Option<Bytes>), StateError> {
        let (page, mut batch) = (state.page(prefix, start, RECORDS_PER_COMMAND)?, Vec::new());
        for (at, found) in &page {
            match select(state, at, &found.record) {
                Err(StateError::Damaged(error)) => {
                    tracing::warn!(%error, "the build of an index skips a record; run cairn fsck");
                }
                selected => batch.extend(selected?),
            }
        }
        Ok((batch, page.get(RECORDS_PER_COMMAND - 1).map(|(last, _)| keys::successor(last))))
    }
}

/// Deletes the records under `prefix` whose store keys `select` returns.
pub(super) async fn delete_all(ledger: &Ledger, prefix: &'static [u8], select: Selector<Bytes>) -> Result<(), Failure> {
    sweep(ledger, prefix, select, |session, at| {
        session.delete(at.clone());
        Ok(())
    })
    .await
}

/// Runs `plan` for all that `select` returns for the records under `prefix`.
pub(super) async fn sweep<T: Send + Sync + 'static>(
    ledger: &Ledger,
    prefix: &'static [u8],
    select: Selector<T>,
    plan: fn(&mut StoreSession, &T) -> Result<(), StateError>,
) -> Result<(), Failure> {
    let mut walk = Walk::new(ledger, prefix, select)?;
    while let Some(batch) = walk.next_batch().await? {
        let all = |session: &mut StoreSession, part: &[T]| Ok(part.iter().try_for_each(|one| plan(session, one))?);
        ledger.transact_batches(&batch, RECORDS_PER_COMMAND, all).await?;
    }
    Ok(())
}
