//! Applies a command to the state. The function is pure, so every master computes the same result.

mod overlay;
#[cfg(test)]
mod tests;

pub use overlay::Overlay;

use bytes::{BufMut, Bytes, BytesMut};
use cairn_proto::wire;
use prost::Message;

use super::concat::concat;
use super::{Epoch, Expected, LEASE_KEY, Operation, RECORD_FORMAT, ReadError, Versioned};

/// Read access to the state that a command is applied to.
pub trait AppliedState {
    /// Returns the value and version of a key.
    fn get(&self, key: &[u8]) -> Result<Option<Versioned>, ReadError>;

    /// Returns the keys and versions of the first `limit` records under `prefix`, in key order.
    fn versions_under(&self, prefix: &[u8], limit: usize) -> Result<Vec<(Bytes, u64)>, ReadError>;

    /// Returns the epoch of the stored lease, if any.
    fn epoch(&self) -> Result<Option<Epoch>, ReadError> {
        let Some(stored) = self.get(LEASE_KEY)? else { return Ok(None) };
        decode_lease(&stored.value).map(|lease| Some(Epoch(lease.epoch)))
    }
}

/// A key and its new value. `None` deletes the key.
pub type Write = (Bytes, Option<Versioned>);

/// The result of applying a command.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Applied {
    /// The command succeeded with these writes, one per key.
    Writes(Vec<Write>),
    /// A condition failed; nothing is written.
    ConditionFailed {
        /// Zero-based position of the failed operation.
        operation: usize,
    },
    /// The command's epoch is not the current one; nothing is written.
    Deposed,
}

/// Applies `operations`, proposed in `epoch`, at log index `index`.
///
/// A command that starts with a `PutIf` of the lease skips the epoch check, because the condition guards it. Any other
/// command that writes the lease is rejected as `Deposed`.
pub fn apply(
    state: &dyn AppliedState,
    epoch: Epoch,
    operations: &[Operation],
    index: u64,
) -> Result<Applied, ReadError> {
    if !is_conditional_lease_write(operations) && (writes_lease(operations) || state.epoch()? != Some(epoch)) {
        return Ok(Applied::Deposed);
    }
    let mut overlay = Overlay::new(state);
    for (position, operation) in operations.iter().enumerate() {
        if !apply_operation(&mut overlay, operation, index)? {
            return Ok(Applied::ConditionFailed { operation: position });
        }
    }
    Ok(Applied::Writes(overlay.into_writes()))
}

/// Encodes a lease for storage: the format byte, then the protobuf message.
pub(crate) fn encode_lease(lease: &wire::LeaderLease) -> Bytes {
    let mut value = BytesMut::with_capacity(1 + lease.encoded_len());
    value.put_u8(RECORD_FORMAT);
    value.put(lease.encode_to_vec().as_slice());
    value.freeze()
}

/// Decodes a stored lease.
pub(crate) fn decode_lease(value: &[u8]) -> Result<wire::LeaderLease, ReadError> {
    match value.split_first() {
        Some((&RECORD_FORMAT, message)) => wire::LeaderLease::decode(message)
            .map_err(|error| ReadError::Damaged { what: format!("cannot decode the leader lease: {error}") }),
        Some((format, _)) => Err(ReadError::Damaged { what: format!("the leader lease has unknown format {format}") }),
        None => Err(ReadError::Damaged { what: "the leader lease record is empty".to_owned() }),
    }
}

/// Returns true if the first operation is a conditional write of the lease.
pub(crate) fn is_conditional_lease_write(operations: &[Operation]) -> bool {
    matches!(operations.first(), Some(Operation::PutIf { key, .. }) if key == LEASE_KEY)
}

fn writes_lease(operations: &[Operation]) -> bool {
    operations.iter().any(|operation| match operation {
        Operation::Put { key, .. }
        | Operation::PutIf { key, .. }
        | Operation::Delete { key }
        | Operation::Append { key, .. }
        | Operation::Add { key, .. } => key == LEASE_KEY,
        Operation::If { .. } | Operation::PutAtIndex { .. } => false,
    })
}

/// Applies one operation. Returns false if its condition fails.
fn apply_operation(overlay: &mut Overlay<'_>, operation: &Operation, index: u64) -> Result<bool, ReadError> {
    match operation {
        Operation::Put { key, value } => overlay.put(key.clone(), value.clone(), index),
        Operation::PutIf { key, value, expected } => {
            if !condition_holds(overlay, key, expected)? {
                return Ok(false);
            }
            overlay.put(key.clone(), value.clone(), index);
        }
        Operation::If { key, expected } => return condition_holds(overlay, key, expected),
        Operation::Delete { key } => overlay.delete(key.clone()),
        Operation::Append { key, suffix } => {
            let before = overlay.get(key)?.map_or_default(|stored| stored.value);
            overlay.put(key.clone(), concat(&before, suffix), index);
        }
        Operation::PutAtIndex { prefix, value } => {
            overlay.put(concat(prefix, &index.to_be_bytes()), value.clone(), index);
        }
        Operation::Add { key, amount, limit } => {
            let sum = decode_counter(overlay.get(key)?.as_ref()).saturating_add(*amount);
            if limit.is_some_and(|limit| sum > limit) {
                return Ok(false);
            }
            overlay.put(key.clone(), Bytes::copy_from_slice(&sum.to_be_bytes()), index);
        }
    }
    Ok(true)
}

/// Decodes a counter: a signed number of 8 bytes, big-endian. Any other value counts as 0, so that every master can
/// apply the command.
pub fn decode_counter(stored: Option<&Versioned>) -> i64 {
    stored.and_then(|stored| stored.value.as_ref().try_into().ok()).map_or(0, i64::from_be_bytes)
}

fn condition_holds(overlay: &Overlay<'_>, key: &[u8], expected: &Expected) -> Result<bool, ReadError> {
    let stored = || overlay.get(key);
    Ok(match expected {
        Expected::Absent => stored()?.is_none(),
        Expected::Present => stored()?.is_some(),
        Expected::Version(version) => stored()?.is_some_and(|stored| stored.version == *version),
        Expected::Value(value) => stored()?.is_some_and(|stored| stored.value == *value),
        Expected::AtMostBytes(limit) => {
            stored()?.is_none_or(|stored| u64::try_from(stored.value.len()).is_ok_and(|length| length <= *limit))
        }
        // Records that were not written since the view were all in it. So an equal number means the same records.
        Expected::PrefixUnchanged { records, since } => {
            let records = usize::try_from(*records).unwrap_or(usize::MAX);
            let found = overlay.versions_under(key, records.saturating_add(1))?;
            found.len() == records && found.iter().all(|(_, version)| version <= since)
        }
    })
}
