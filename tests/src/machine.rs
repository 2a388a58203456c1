//! A lock that lets timing-sensitive tests run without other tests in parallel.

use std::sync::{PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard};

use crate::scale::{FULL, Scale};

static MACHINE: RwLock<()> = RwLock::new(());

/// A guard that a test holds while it uses the machine.
#[derive(Debug)]
#[must_use = "the lock is released as soon as the guard is dropped"]
pub enum Machine {
    /// Other tests may run concurrently.
    Shared(RwLockReadGuard<'static, ()>),
    /// No other test runs concurrently.
    Exclusive(RwLockWriteGuard<'static, ()>),
}

impl Machine {
    /// Acquires shared access, for a test with generous timeouts. Ignores poisoning by failed tests.
    pub fn shared() -> Self {
        Self::Shared(MACHINE.read().unwrap_or_else(PoisonError::into_inner))
    }

    /// Acquires exclusive access, for a test that asserts timings that other tests would distort.
    pub fn exclusive() -> Self {
        Self::Exclusive(MACHINE.write().unwrap_or_else(PoisonError::into_inner))
    }

    /// Acquires exclusive access at full scale, where the test needs most of the machine, and shared access otherwise.
    pub fn exclusive_at_full_size() -> Self {
        if Scale::from_environment() == FULL { Self::exclusive() } else { Self::shared() }
    }
}

#[cfg(test)]
mod tests {
    use super::{MACHINE, Machine};

    #[test]
    fn exclusive_and_shared_machine_locks_exclude_each_other() {
        let alone = Machine::exclusive();
        assert!(MACHINE.try_read().is_err());
        drop(alone);
        let _first = Machine::shared();
        assert!(MACHINE.try_write().is_err());
    }
}
