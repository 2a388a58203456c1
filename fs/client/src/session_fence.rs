//! Prevents a change that was accepted in one session from being sent in a later one.
//!
//! The masters refuse the requests of an ended session, but cannot recognize buffered data that arrives in the next.
//! A client opens another session only after it has marked the old one as ended. So if a change checks its fence after
//! choosing its session, it applies in its own session or not at all.

use std::sync::Arc;

use tokio_util::sync::CancellationToken;

use crate::error::ClientError;

/// The lifetime of one session, which need not be open yet. The default belongs to no session and never ends.
#[derive(Debug, Clone, Default)]
#[doc(hidden)]
pub struct SessionFence {
    ended: Option<Arc<CancellationToken>>,
    /// The number of the client's earlier sessions that may have been evicted.
    pub(crate) evictions: u64,
}

impl SessionFence {
    pub(crate) fn new(ended: Arc<CancellationToken>, evictions: u64) -> Self {
        Self { ended: Some(ended), evictions }
    }

    /// Fails if the session is known to have ended. The error is not retryable, unlike [`ClientError::SessionLost`].
    pub fn check(&self, what: &'static str) -> Result<(), ClientError> {
        if self.ended.as_ref().is_some_and(|ended| ended.is_cancelled()) {
            let why = "the client was evicted or its session expired; open the file and repeat the change".to_owned();
            return Err(ClientError::Refused { what, why });
        }
        Ok(())
    }

    /// Waits until the session is known to have ended.
    pub async fn ended(&self) {
        match &self.ended {
            Some(ended) => ended.cancelled().await,
            None => std::future::pending().await,
        }
    }
}

impl PartialEq for SessionFence {
    fn eq(&self, other: &Self) -> bool {
        self.ended.as_ref().map(Arc::as_ptr) == other.ended.as_ref().map(Arc::as_ptr)
    }
}

impl Eq for SessionFence {}
