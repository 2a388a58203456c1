use bytes::Bytes;
use cairn_proto::records::Key;
use cairn_proto::{Refusal, VALUE_LIMIT_BYTES, wire};

use super::listing::list_page;
use crate::failure::Failure;
use crate::keys;
use crate::ledger::{Ledger, RequestId};
use crate::store::{Expected, StoreSession};

/// Reads and changes values.
///
/// Changes are blind: a command writes or appends without looking at the value, so those of one key are ordered by the
/// log alone and none is planned again because of another.
pub struct Values {
    ledger: Ledger,
}

impl Values {
    /// For the state of one election.
    pub fn new(ledger: Ledger) -> Self {
        Self { ledger }
    }

    /// The value of a key at some moment between call and answer.
    pub async fn get(&self, request: wire::GetValueRequest) -> Result<wire::GetValueResponse, Failure> {
        let key = checked(request.key)?;
        let view = self.ledger.linearizable_view().await?;
        let value = view.get(&keys::value(&key))?.map(|found| found.value);
        Ok(wire::GetValueResponse { value, applied_index: view.applied_index() })
    }

    /// Lists one page of the entries under a prefix, as of some moment between call and response.
    pub async fn list(&self, request: wire::ListValuesRequest) -> Result<wire::ListValuesResponse, Failure> {
        let view = self.ledger.linearizable_view().await?;
        let page = tokio::task::spawn_blocking(move || list_page(view.as_ref(), &request)).await;
        page.map_err(|_| Refusal::NotReady { why: "this master is stopping".to_owned() })?
    }

    /// Sets the value of a key.
    pub async fn put(&self, request: wire::PutValueRequest) -> Result<wire::PutValueResponse, Failure> {
        let id = RequestId::try_from(request.request)?;
        let key = checked(request.key)?;
        check_length(&key, request.value.len())?;
        let plan = |session: &mut StoreSession| {
            let place = keys::value(&key);
            if let Err(full) = self.ledger.check_room() {
                // Nothing deletes a value, so a shorter one is what gives room back.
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

    /// Adds to the end of the value of a key.
    pub async fn append(&self, request: wire::AppendValueRequest) -> Result<wire::AppendValueResponse, Failure> {
        let id = RequestId::try_from(request.request)?;
        let key = checked(request.key)?;
        check_length(&key, request.suffix.len())?;
        let plan = |session: &mut StoreSession| {
            self.ledger.check_room()?;
            plan_append(session, &key, &request.suffix)
        };
        self.ledger.transact_once(id, plan).await
    }
}

/// The length is checked on the view to refuse for good, and again where the command applies, since others append
/// meanwhile.
fn plan_append(session: &mut StoreSession, key: &Key, suffix: &Bytes) -> Result<wire::AppendValueResponse, Failure> {
    let place = keys::value(key);
    let length = session.view().get(&place)?.map_or(0, |found| found.value.len());
    check_length(key, length + suffix.len())?;
    let room = (VALUE_LIMIT_BYTES - suffix.len()) as u64;
    session.require(place.clone(), Expected::AtMostBytes(room));
    session.append(place, suffix.clone());
    Ok(wire::AppendValueResponse::default())
}

fn checked(key: String) -> Result<Key, Refusal> {
    Key::try_from(key).map_err(|error| Refusal::InvalidKey { why: error.to_string() })
}

fn check_length(key: &Key, length: usize) -> Result<(), Refusal> {
    if length > VALUE_LIMIT_BYTES {
        return Err(Refusal::ValueTooLong { key: key.as_str().to_owned(), limit: VALUE_LIMIT_BYTES.to_string() });
    }
    Ok(())
}
