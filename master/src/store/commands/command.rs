use bytes::Bytes;

use crate::store::{Expected, Operation};

/// A list of operations that apply atomically.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Command {
    operations: Vec<Operation>,
}

impl Command {
    /// Creates an empty command.
    pub fn new() -> Self {
        Self::default()
    }

    /// Writes a key.
    pub fn put(&mut self, key: impl Into<Bytes>, value: impl Into<Bytes>) -> &mut Self {
        self.push(Operation::Put { key: key.into(), value: value.into() })
    }

    /// Writes a key if `expected` holds; otherwise the whole command fails.
    pub fn put_if(&mut self, key: impl Into<Bytes>, value: impl Into<Bytes>, expected: Expected) -> &mut Self {
        self.push(Operation::PutIf { key: key.into(), value: value.into(), expected })
    }

    /// Fails the whole command unless `expected` holds for the key.
    pub fn require(&mut self, key: impl Into<Bytes>, expected: Expected) -> &mut Self {
        self.push(Operation::If { key: key.into(), expected })
    }

    /// Deletes a key.
    pub fn delete(&mut self, key: impl Into<Bytes>) -> &mut Self {
        self.push(Operation::Delete { key: key.into() })
    }

    /// Appends to a key's value.
    pub fn append(&mut self, key: impl Into<Bytes>, suffix: impl Into<Bytes>) -> &mut Self {
        self.push(Operation::Append { key: key.into(), suffix: suffix.into() })
    }

    /// Writes the key made of `prefix` and this command's big-endian log index.
    pub fn put_at_index(&mut self, prefix: impl Into<Bytes>, value: impl Into<Bytes>) -> &mut Self {
        self.push(Operation::PutAtIndex { prefix: prefix.into(), value: value.into() })
    }

    /// Adds to a counter. The whole command fails if the sum exceeds `limit`.
    pub fn add(&mut self, key: impl Into<Bytes>, amount: i64, limit: Option<i64>) -> &mut Self {
        self.push(Operation::Add { key: key.into(), amount, limit })
    }

    /// Returns the operations in order. [`CommitError::ConditionFailed`](crate::store::CommitError) indexes this slice.
    pub fn operations(&self) -> &[Operation] {
        &self.operations
    }

    /// Returns true if the command has no operations.
    pub fn is_empty(&self) -> bool {
        self.operations.is_empty()
    }

    /// Appends the operations of `other`.
    pub(crate) fn extend(&mut self, other: Self) {
        self.operations.extend(other.operations);
    }

    pub(crate) fn into_operations(self) -> Vec<Operation> {
        self.operations
    }

    fn push(&mut self, operation: Operation) -> &mut Self {
        self.operations.push(operation);
        self
    }
}
