//! Advisory file locks, held by client sessions.

mod decision;
mod manager;
#[cfg(test)]
mod tests;

pub(crate) use manager::LockManager;
