//! In-memory implementations of the store, for tests.

mod fake_locks;
mod fake_store;
mod fake_watch;

pub(crate) use fake_locks::{FakeLockState, FakeLocks};
pub(crate) use fake_store::{Call, FakeStore};
