use std::sync::Arc;

use cairn_proto::ids::AccessKeyId;
use cairn_proto::records::KEY_LIMIT_BYTES;
use cairn_proto::security::Peer;
use cairn_proto::{Refusal, wire};

use crate::failure::{Failure, StateError};
use crate::keys;
use crate::ledger::Ledger;
use crate::nodes::SegmentTokens;
use crate::state::{State, decode, encode};
use crate::store::StoreSession;

/// Access keys that a cluster may have.
const KEYS_LIMIT: usize = 10_000;
/// Grants of one key.
const GRANTS_LIMIT: usize = 64;
/// Longest name of a key.
const NAME_LIMIT_BYTES: usize = 256;

/// The access keys on record.
pub struct AccessKeys {
    ledger: Ledger,
    tokens: Arc<SegmentTokens>,
}

impl AccessKeys {
    /// For the state of one election.
    pub fn new(ledger: Ledger, tokens: Arc<SegmentTokens>) -> Self {
        Self { ledger, tokens }
    }

    /// All of them, the oldest first.
    pub async fn list(&self) -> Result<wire::ListAccessKeysResponse, Failure> {
        let view = self.ledger.linearizable_view().await?;
        Ok(wire::ListAccessKeysResponse { keys: all(&State(view.as_ref()))? })
    }

    /// Puts one on record. A majority has it on stable storage when this returns. If it was known, its holder may be allowed
    /// less now, so everybody has to ask the masters again before they read.
    pub async fn put(&self, key: wire::AccessKey) -> Result<wire::PutAccessKeyResponse, Failure> {
        let id = AccessKeyId::from_wire(&key.id).map_err(Refusal::from)?;
        check(&key)?;
        let plan = |session: &mut StoreSession| {
            let at = keys::access_key(id);
            let is_known = State(session).exists(&at)?;
            if !is_known && all(&State(session))?.len() >= KEYS_LIMIT {
                return Err(invalid(format!("there are {KEYS_LIMIT} access keys, which is the limit")).into());
            }
            session.put(at, encode(&key));
            Ok(is_known)
        };
        if self.ledger.transact(plan).await?.result {
            self.tokens.revoke().await?;
        }
        Ok(wire::PutAccessKeyResponse {})
    }
}

/// Returns the grants of `peer`, or `None` if it may do everything.
pub fn rights(state: &State<'_>, peer: Peer) -> Result<Option<wire::Rights>, StateError> {
    let Peer::Key(id) = peer else { return Ok(None) };
    let key = state.message::<wire::AccessKey>(&keys::access_key(id))?.map(|found| found.record).unwrap_or_default();
    Ok((!key.administrator).then_some(wire::Rights { grants: key.grants }))
}

/// Returns the prefixes of the keys that `peer` may read, write and delete.
pub fn own_prefixes(state: &State<'_>, peer: Peer) -> Result<Vec<String>, StateError> {
    let Some(rights) = rights(state, peer)? else { return Ok(vec![String::new()]) };
    let whole = rights.grants.into_iter().filter(|grant| grant.read && grant.write && grant.delete);
    Ok(whole.map(|grant| grant.prefix).collect())
}

fn all(state: &State<'_>) -> Result<Vec<wire::AccessKey>, StateError> {
    let mut found: Vec<wire::AccessKey> = Vec::new();
    state.each(keys::ACCESS_KEYS, |at, stored| {
        found.push(decode(at, &stored.record)?);
        Ok(())
    })?;
    Ok(found)
}

fn check(key: &wire::AccessKey) -> Result<(), Refusal> {
    if key.name.is_empty() || key.name.len() > NAME_LIMIT_BYTES {
        return Err(invalid(format!("the name of an access key has 1 to {NAME_LIMIT_BYTES} bytes")));
    }
    if key.grants.len() > GRANTS_LIMIT || key.grants.iter().any(|grant| grant.prefix.len() > KEY_LIMIT_BYTES) {
        let why = format!("an access key has at most {GRANTS_LIMIT} prefixes of up to {KEY_LIMIT_BYTES} bytes");
        return Err(invalid(why));
    }
    Ok(())
}

fn invalid(why: String) -> Refusal {
    Refusal::InvalidRequest { why }
}
