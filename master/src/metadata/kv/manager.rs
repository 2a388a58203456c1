use bytes::Bytes;
use cairn_proto::records::Key;
use cairn_proto::{Refusal, VALUE_LIMIT_BYTES, wire};

use super::list::list_page;
use crate::state::failure::Failure;
use crate::state::keys;
use crate::state::ledger::{Ledger, RequestId};
use crate::store::{Expected, StoreSession};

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
        let page = tokio::task::spawn_blocking(move || list_page(view.as_ref(), &request)).await;
        page.map_err(|_| Refusal::NotReady { why: "this master is stopping".to_owned() })?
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
