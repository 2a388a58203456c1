use tonic::Status;

/// A failure of the key-value benchmark.
#[derive(Debug, thiserror::Error)]
pub enum KvError {
    /// A cluster could not be started, reached or stopped.
    #[error("{operation}: {message}")]
    Cluster {
        /// The operation that failed.
        operation: &'static str,
        /// The error message or command output.
        message: String,
    },
    /// A request failed, although the benchmark injects no faults.
    #[error("{operation} request failed: {status}")]
    RequestFailed {
        /// The name of the request.
        operation: &'static str,
        /// The gRPC status of the response.
        status: Box<Status>,
    },
    /// A response was incorrect.
    #[error("WRONG RESPONSE to {operation}: {reason}")]
    WrongResponse {
        /// The name of the request.
        operation: &'static str,
        /// A description of the inconsistency.
        reason: String,
    },
    /// Changes were lost or applied twice.
    #[error("not all changes were applied exactly once (lost: {lost}, duplicated: {doubled}); see the report")]
    NotExactlyOnce {
        /// Number of acknowledged changes that are missing.
        lost: u64,
        /// Number of changes that were applied more than once.
        doubled: u64,
    },
}

impl KvError {
    /// Returns a closure for `map_err` that wraps the status of a failed request.
    pub(super) fn request_failed(operation: &'static str) -> impl FnOnce(Status) -> Self {
        move |status| Self::RequestFailed { operation, status: Box::new(status) }
    }

    pub(super) fn wrong(operation: &'static str, reason: impl Into<String>) -> Self {
        Self::WrongResponse { operation, reason: reason.into() }
    }
}
