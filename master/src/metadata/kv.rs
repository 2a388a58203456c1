//! The public key-value service: small values, linearizable, each change applied exactly once.

mod list;
mod manager;
#[cfg(test)]
mod tests;

pub(crate) use manager::KeyValueManager;
