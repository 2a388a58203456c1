//! Sharing one small machine between tests that run in parallel.

use std::sync::{PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard};

use crate::scale::{FULL, Scale};

static MACHINE: RwLock<()> = RwLock::new(());

/// Held by a test for as long as it uses the machine.
#[derive(Debug)]
#[must_use = "the machine is free again as soon as this is dropped"]
pub enum Machine {
    /// Others run beside.
    Shared(RwLockReadGuard<'static, ()>),
    /// Nobody else runs.
    Alone(RwLockWriteGuard<'static, ()>),
}

impl Machine {
    /// For a test whose deadlines are ample. A test that panicked takes nothing from the others.
    pub fn shared() -> Self {
        Self::Shared(MACHINE.read().unwrap_or_else(PoisonError::into_inner))
    }

    /// For a test that promises seconds: what runs beside would be measured with it.
    pub fn alone() -> Self {
        Self::Alone(MACHINE.write().unwrap_or_else(PoisonError::into_inner))
    }

    /// For a test whose deadlines are ample as long as it is small. At the promised sizes it needs most of the machine.
    pub fn alone_at_full_size() -> Self {
        if Scale::from_environment() == FULL { Self::alone() } else { Self::shared() }
    }
}

#[cfg(test)]
mod tests {
    use super::{MACHINE, Machine};

    #[test]
    fn exclusive_and_shared_machine_locks_exclude_each_other() {
        let alone = Machine::alone();
        assert!(MACHINE.try_read().is_err());
        drop(alone);
        let _first = Machine::shared();
        assert!(MACHINE.try_write().is_err());
    }
}
