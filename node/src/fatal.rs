use std::sync::Arc;

use tokio::sync::watch;

/// A signal by which any thread reports a fatal error of a store, which then accepts no more writes.
///
/// After a failed sync the kernel may mark the lost pages as clean, so a second sync would succeed without writing
/// them. Only a reopened store, whose recovery rewrites the log, can safely acknowledge writes again.
#[derive(Debug, Clone)]
pub struct FatalSignal {
    cause: Arc<watch::Sender<Option<String>>>,
    /// The device name to include in the error message, on a node with several devices.
    device: Option<String>,
}

impl FatalSignal {
    /// Creates a signal that has not been raised.
    pub fn new() -> Self {
        Self { cause: Arc::new(watch::Sender::new(None)), device: None }
    }

    /// Returns a handle to the same signal that prefixes error messages with the device name.
    #[must_use]
    pub fn for_device(&self, device: &str) -> Self {
        Self { cause: Arc::clone(&self.cause), device: Some(device.to_owned()) }
    }

    /// Reports a fatal error. Only the first cause is kept.
    pub fn raise(&self, cause: impl Into<String>) {
        let cause = match &self.device {
            Some(device) => format!("device {device}: {}", cause.into()),
            None => cause.into(),
        };
        self.cause.send_if_modified(|first| {
            let is_first = first.is_none();
            first.get_or_insert(cause);
            is_first
        });
    }

    /// Returns the first reported cause, if any.
    pub fn cause(&self) -> Option<String> {
        self.cause.borrow().clone()
    }

    /// Waits for a fatal error and returns its cause.
    pub async fn raised(&self) -> String {
        let mut receiver = self.cause.subscribe();
        let cause = receiver.wait_for(Option::is_some).await.expect("`self` owns the sender");
        cause.clone().expect("`wait_for` returns only when a cause is set")
    }
}

impl Default for FatalSignal {
    fn default() -> Self {
        Self::new()
    }
}

#[cfg(test)]
mod tests {
    use super::FatalSignal;

    #[tokio::test]
    async fn first_fatal_cause_is_kept_and_wakes_waiters() {
        let fatal = FatalSignal::new();
        let waiting = tokio::spawn({
            let fatal = fatal.clone();
            async move { fatal.raised().await }
        });
        fatal.for_device("slow").raise("first");
        fatal.raise("second");
        assert_eq!(waiting.await.unwrap(), "device slow: first");
        assert_eq!(fatal.raised().await, "device slow: first");
    }
}
