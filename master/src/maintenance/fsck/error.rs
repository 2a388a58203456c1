use std::sync::Arc;

use cairn_proto::Refusal;

use super::reporter::Disconnected;
use crate::state::State;
use crate::state::failure::{Failure, StateError};
use crate::store::ReadError;
use crate::store::View;

/// An error that ends a consistency check early.
#[derive(Debug, thiserror::Error)]
pub(super) enum FsckError {
    #[error(transparent)]
    Disconnected(#[from] Disconnected),
    #[error(transparent)]
    Failed(#[from] Failure),
}

impl From<StateError> for FsckError {
    fn from(error: StateError) -> Self {
        Self::Failed(error.into())
    }
}

impl From<ReadError> for FsckError {
    fn from(error: ReadError) -> Self {
        Self::Failed(error.into())
    }
}

/// Runs `step` on the blocking thread pool, with `counts` moved there and back.
pub(super) async fn run_step<C: Send + 'static, T: Send + 'static>(
    view: &Arc<dyn View>,
    mut counts: C,
    step: impl FnOnce(&mut C, &State<'_>) -> Result<T, StateError> + Send + 'static,
) -> Result<(C, T), FsckError> {
    let view = Arc::clone(view);
    Ok(run_blocking(move || step(&mut counts, &State(view.as_ref())).map(|result| (counts, result))).await??)
}

/// Runs a long scan on the blocking thread pool. Fails with `NotReady` if the task panics or is cancelled.
pub(super) async fn run_blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Result<T, FsckError> {
    let done = tokio::task::spawn_blocking(work).await;
    done.map_err(|error| FsckError::Failed(Refusal::NotReady { why: error.to_string() }.into()))
}
