use bytes::Bytes;

use crate::store::{COMMAND_LIMIT_BYTES, PREFIX_COMMAND_LIMIT_BYTES};

/// A precondition on a key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Expected {
    /// The key does not exist.
    Absent,
    /// The key exists.
    Present,
    /// The key exists and was last written by the command at this log index.
    Version(u64),
    /// The key exists and has this value.
    Value(Bytes),
    /// The key does not exist, or its value is at most this many bytes long.
    AtMostBytes(u64),
    /// The key is a prefix, and the records under it are those of an earlier view. Needs state format 4.
    PrefixUnchanged {
        /// The number of records under the prefix in that view.
        records: u64,
        /// The view's log index. No record under the prefix may have been written later.
        since: u64,
    },
}

/// One operation of a command. It sees the writes of the preceding operations.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Operation {
    /// Writes the key.
    Put {
        /// Key to write.
        key: Bytes,
        /// New value.
        value: Bytes,
    },
    /// Writes the key if `expected` holds; otherwise fails the whole command.
    PutIf {
        /// Key to write.
        key: Bytes,
        /// New value.
        value: Bytes,
        /// Precondition on the key.
        expected: Expected,
    },
    /// Fails the whole command unless `expected` holds.
    If {
        /// Key to check.
        key: Bytes,
        /// Precondition on the key.
        expected: Expected,
    },
    /// Deletes the key if it exists.
    Delete {
        /// Key to delete.
        key: Bytes,
    },
    /// Appends bytes to the value. A missing key is treated as empty.
    Append {
        /// Key to write.
        key: Bytes,
        /// Bytes to append.
        suffix: Bytes,
    },
    /// Writes the key made of `prefix` and the command's log index (8 bytes, big-endian).
    PutAtIndex {
        /// Key prefix that precedes the log index.
        prefix: Bytes,
        /// Value of the key.
        value: Bytes,
    },
    /// Adds to a counter (see [`decode_counter`](crate::store::decode_counter)). A missing key counts as 0.
    Add {
        /// Key of the counter.
        key: Bytes,
        /// Amount to add.
        amount: i64,
        /// If the sum exceeds this limit, the whole command fails.
        limit: Option<i64>,
    },
}

impl Operation {
    /// Returns whether this is a condition on all records under a prefix.
    pub(crate) fn is_on_prefix(&self) -> bool {
        matches!(self, Self::If { expected: Expected::PrefixUnchanged { .. }, .. })
    }

    /// Returns the size limit of a command. Only masters that support conditions on prefixes accept the larger one.
    pub(crate) fn limit_bytes(operations: &[Self]) -> usize {
        if operations.iter().any(Self::is_on_prefix) { PREFIX_COMMAND_LIMIT_BYTES } else { COMMAND_LIMIT_BYTES }
    }

    /// Returns the combined size of the key and value.
    pub(crate) fn size_bytes(&self) -> usize {
        match self {
            Self::Put { key, value } | Self::PutIf { key, value, .. } => key.len() + value.len(),
            Self::If { key, .. } | Self::Delete { key } | Self::Add { key, .. } => key.len(),
            Self::Append { key, suffix } => key.len() + suffix.len(),
            Self::PutAtIndex { prefix, value } => prefix.len() + value.len(),
        }
    }
}
