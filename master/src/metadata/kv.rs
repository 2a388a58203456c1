//! The public key-value service: small values, linearizable, each change applied exactly once.

use bytes::Bytes;
use cairn_proto::records::Key;
use cairn_proto::{Refusal, VALUE_LIMIT_BYTES, wire};

use crate::state::failure::Failure;
use crate::state::keys;
use crate::state::ledger::{Ledger, RequestId, stopping};
use crate::store::{Expected, StoreSession, View};

#[cfg(test)]
mod tests;

/// Handles requests of the key-value service.
///
/// Writes are blind: they do not depend on the previous value. So only the Raft log orders concurrent writes to one
/// key, and they do not force each other to be replanned.
pub(crate) struct KeyValueManager {
    ledger: Ledger,
}

impl KeyValueManager {
    /// Creates the key-value manager for one election.
    pub(crate) fn new(ledger: Ledger) -> Self {
        Self { ledger }
    }

    /// Returns the value of a key by a linearizable read.
    pub(crate) async fn get(&self, request: wire::GetValueRequest) -> Result<wire::GetValueResponse, Failure> {
        let key = parse_key(request.key)?;
        let view = self.ledger.linearizable_view().await?;
        let value = view.get(&keys::value(&key))?.map(|found| found.value);
        Ok(wire::GetValueResponse { value, applied_index: view.applied_index() })
    }

    /// Lists one page of the entries under a prefix by a linearizable read.
    pub(crate) async fn list(&self, request: wire::ListValuesRequest) -> Result<wire::ListValuesResponse, Failure> {
        let view = self.ledger.linearizable_view().await?;
        let page = cairn_proto::spawn_blocking(move || list_page(view.as_ref(), &request)).await;
        page.map_err(|_| stopping())?
    }

    /// Sets the value of a key.
    pub(crate) async fn put(&self, request: wire::PutValueRequest) -> Result<wire::PutValueResponse, Failure> {
        let id = RequestId::try_from(request.request)?;
        let key = parse_key(request.key)?;
        check_length(&key, request.value.len())?;
        let plan = |session: &mut StoreSession| {
            let place = keys::value(&key);
            if let Err(full) = self.ledger.check_free_space() {
                // Values cannot be deleted, so writing a shorter value is the only way to free space.
                let found = session.view().get(&place)?;
                if found.is_none_or(|found| request.value.len() > found.value.len()) {
                    return Err(full.into());
                }
            }
            session.put(place, request.value.clone());
            Ok(wire::PutValueResponse::default())
        };
        self.ledger.transact_once(id, plan).await
    }

    /// Appends to the value of a key.
    pub(crate) async fn append(&self, request: wire::AppendValueRequest) -> Result<wire::AppendValueResponse, Failure> {
        let id = RequestId::try_from(request.request)?;
        let key = parse_key(request.key)?;
        check_length(&key, request.suffix.len())?;
        let plan = |session: &mut StoreSession| {
            self.ledger.check_free_space()?;
            plan_append(session, &key, &request.suffix)
        };
        self.ledger.transact_once(id, plan).await
    }
}

/// Plans an append. The length limit is checked on the view, which gives a final refusal, and again when the command
/// applies, because other clients may append concurrently.
fn plan_append(session: &mut StoreSession, key: &Key, suffix: &Bytes) -> Result<wire::AppendValueResponse, Failure> {
    let place = keys::value(key);
    let length = session.view().get(&place)?.map_or(0, |found| found.value.len());
    check_length(key, length + suffix.len())?;
    let room = (VALUE_LIMIT_BYTES - suffix.len()) as u64;
    session.require(place.clone(), Expected::AtMostBytes(room));
    session.append(place, suffix.clone());
    Ok(wire::AppendValueResponse::default())
}

fn parse_key(key: String) -> Result<Key, Refusal> {
    Key::try_from(key).map_err(|error| Refusal::InvalidKey { why: error.to_string() })
}

fn check_length(key: &Key, length: usize) -> Result<(), Refusal> {
    if length > VALUE_LIMIT_BYTES {
        return Err(Refusal::ValueTooLong { key: key.as_str().to_owned(), limit: VALUE_LIMIT_BYTES.to_string() });
    }
    Ok(())
}

/// Maximum number of entries in a page.
const PAGE_ENTRIES: usize = 1000;
/// Size at which a page ends. The last entry may exceed it, but the page stays below the gRPC message limit.
const PAGE_BYTES: usize = 1 << 20;
/// Number of entries read from the store at a time. Small because each value may be 1 MiB.
const SCAN_ENTRIES: usize = 8;

/// Returns the entries under `request.prefix` that follow `request.start_after`, up to the limits of a page.
fn list_page(view: &dyn View, request: &wire::ListValuesRequest) -> Result<wire::ListValuesResponse, Failure> {
    let prefix = [keys::VALUES, request.prefix.as_bytes()].concat();
    let end = keys::end_of(&prefix);
    let mut start = keys::successor(&[keys::VALUES, request.start_after.as_bytes()].concat()).max(prefix.into());
    let (mut page, mut size_bytes) = (wire::ListValuesResponse::default(), 0);
    while start < end {
        let found = view.scan(&start, &end, SCAN_ENTRIES)?;
        let Some((last, _)) = found.last() else { break };
        start = keys::successor(last);
        for (place, stored) in found {
            // Only validated UTF-8 keys are stored, so the conversion is lossless.
            let key = String::from_utf8_lossy(&place[keys::VALUES.len()..]).into_owned();
            size_bytes += key.len() + stored.value.len();
            page.values.push(wire::ListedValue { key: key.clone(), value: stored.value });
            if page.values.len() == PAGE_ENTRIES || size_bytes >= PAGE_BYTES {
                page.continue_after = key;
                return Ok(page);
            }
        }
    }
    Ok(page)
}
