//! In-memory implementations of the store and the kernel's caches, for tests.

mod fake_locks;
mod fake_name_cache;
mod fake_store;
mod fake_watch;

pub(crate) use fake_locks::{FakeLockState, FakeLocks};
pub(crate) use fake_name_cache::FakeNameCache;
pub(crate) use fake_store::{Call, FakeStore};
