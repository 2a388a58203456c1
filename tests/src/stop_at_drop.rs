use std::sync::atomic::{AtomicBool, Ordering};

/// A guard that sets a stop flag when dropped. Without it, a panicking test would wait forever for its scoped threads.
#[derive(Debug)]
pub struct StopAtDrop<'a>(pub &'a AtomicBool);

impl Drop for StopAtDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Release);
    }
}
