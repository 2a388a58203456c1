use std::sync::atomic::{AtomicBool, Ordering};

/// A guard that sets a stop flag when dropped. Without it, a panicking test would wait forever for its scoped threads.
#[derive(Debug)]
pub struct StopOnDrop<'a>(pub &'a AtomicBool);

impl Drop for StopOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Release);
    }
}
