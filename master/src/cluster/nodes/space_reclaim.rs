use std::sync::atomic::{AtomicBool, Ordering};

/// The link between writers that find the nodes full and the job that frees space by dropping history.
#[derive(Debug, Default)]
pub struct SpaceReclaim {
    is_possible: AtomicBool,
    is_requested: AtomicBool,
}

impl SpaceReclaim {
    /// Returns whether space can be freed or is being freed, so that a writer should wait instead of failing.
    pub fn is_possible(&self) -> bool {
        self.is_possible.load(Ordering::Relaxed)
    }

    /// Sets the result of [`Self::is_possible`].
    pub fn set_possible(&self, is_possible: bool) {
        self.is_possible.store(is_possible, Ordering::Relaxed);
    }

    /// Records that a writer needs space. Returns whether the writer should wait for it.
    pub fn request_space(&self) -> bool {
        self.is_requested.store(true, Ordering::Relaxed);
        self.is_possible()
    }

    /// Returns whether a writer has needed space since the last call.
    pub fn take_request(&self) -> bool {
        self.is_requested.swap(false, Ordering::Relaxed)
    }
}
