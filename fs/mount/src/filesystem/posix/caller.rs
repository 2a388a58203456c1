//! Cancellation of operations whose caller has timed out. Such an operation keeps running, but it must not make a
//! visible change after the caller has received the error.

use cairn_client::{ClientError, RequestContext};
use tokio_util::sync::CancellationToken;

use super::error::FsError;

/// Runs `operation` on behalf of a caller. Cancelling `timed_out` signals that the caller has been sent an error and is
/// no longer waiting.
pub(crate) async fn run_for_caller<T>(timed_out: CancellationToken, operation: impl Future<Output = T>) -> T {
    RequestContext::run_changed(|context| context.timed_out = timed_out, operation).await
}

/// Fails with [`FsError::Abandoned`] if the caller has timed out. Call this before any visible, irreversible step. If
/// the operation does not wait again afterwards, the caller is guaranteed to receive its result.
pub(crate) fn check_caller() -> Result<(), FsError> {
    let has_timed_out = RequestContext::read(|context| context.timed_out.is_cancelled()).unwrap_or(false);
    if has_timed_out { Err(FsError::Abandoned) } else { Ok(()) }
}

/// Returns the thread that waits for the current request, if it is known.
pub(crate) fn calling_thread() -> Option<u32> {
    RequestContext::read(|context| context.thread).filter(|thread| *thread != 0)
}

/// Returns the command in the origin of the current request, or 0.
pub(crate) fn calling_command() -> u64 {
    RequestContext::origin().map_or(0, |origin| origin.fields().command)
}

/// Lets the caller fail now because a file is waiting. The operation continues as after a timeout.
pub(crate) fn release_caller() {
    RequestContext::read(|context| context.timed_out.cancel());
}

/// Runs a store request, and cancels it with [`FsError::Abandoned`] if the caller times out.
pub(crate) async fn while_caller_waits<T>(request: impl Future<Output = Result<T, ClientError>>) -> Result<T, FsError> {
    let Some(timed_out) = RequestContext::read(|context| context.timed_out.clone()) else { return Ok(request.await?) };
    timed_out.run_until_cancelled(request).await.map_or(Err(FsError::Abandoned), |response| Ok(response?))
}

#[cfg(test)]
mod tests {
    use std::future::pending;

    use tokio_util::sync::CancellationToken;

    use super::{FsError, check_caller, run_for_caller, while_caller_waits};

    #[tokio::test]
    async fn abandoned_operation_is_neither_started_nor_continued() {
        assert_eq!(check_caller(), Ok(()), "an operation without a caller is never abandoned");
        let timed_out = CancellationToken::new();
        let operation = run_for_caller(timed_out.clone(), async {
            assert_eq!(check_caller(), Ok(()));
            assert_eq!(while_caller_waits(async { Ok(7) }).await, Ok(7));
            timed_out.cancel();
            assert_eq!(check_caller(), Err(FsError::Abandoned));
            while_caller_waits(pending::<Result<(), _>>()).await
        });
        assert_eq!(operation.await, Err(FsError::Abandoned));
    }
}
