use bytes::Bytes;

/// The value stored under a key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Entry {
    pub(super) value: Bytes,
    /// Number of changes to the key, if the service tracks it.
    pub(super) changes: Option<u64>,
}
