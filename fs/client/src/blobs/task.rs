//! Runs client calls as tasks. A future that its caller stops polling could hold a memory budget, a lock or a cell
//! fetch that all users of the client share, and block them indefinitely.

use std::panic::resume_unwind;

use tokio::task::JoinError;
use tokio_util::task::AbortOnDropHandle;

use crate::error::ClientError;

/// A call that runs without being polled, and is cancelled when this handle is dropped.
pub(super) type Task<T> = AbortOnDropHandle<Result<T, ClientError>>;

pub(super) fn spawn<T: Send + 'static>(call: impl Future<Output = Result<T, ClientError>> + Send + 'static) -> Task<T> {
    AbortOnDropHandle::new(cairn_proto::spawn(call))
}

/// Runs `call` as a task and returns its result.
pub(super) async fn run<T: Send + 'static>(
    call: impl Future<Output = Result<T, ClientError>> + Send + 'static,
) -> Result<T, ClientError> {
    joined(spawn(call).await)
}

/// Returns the result of a task, and propagates its panic. A task whose runtime shut down may already have sent a
/// change.
pub(super) fn joined<T>(result: Result<Result<T, ClientError>, JoinError>) -> Result<T, ClientError> {
    result.unwrap_or_else(|error| match error.try_into_panic() {
        Ok(panic) => resume_unwind(panic),
        Err(_) => Err(ClientError::OutcomeUnknown { what: "finish the call", why: "its runtime shut down".to_owned() }),
    })
}
