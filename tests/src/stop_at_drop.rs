use std::sync::atomic::{AtomicBool, Ordering};

/// Sets the flag that ends a test's other threads, also if the test fails. Their scope would wait for ever otherwise.
#[derive(Debug)]
pub struct StopAtDrop<'a>(pub &'a AtomicBool);

impl Drop for StopAtDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Release);
    }
}
