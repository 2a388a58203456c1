#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::time::Duration;

use cairn_proto::ids::AccessKeyId;
use cairn_proto::records::KEY_LIMIT_BYTES;
use cairn_proto::security::{AUDIT_TARGET, Peer};
use cairn_proto::{Refusal, wire};
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;
use tonic::async_trait;

use super::s3_secrets::{
    find_imported, find_secret, ids_under, imported_ids, plan_declaration, plan_import, plan_set_secret,
};
use super::sibling_rights;
use super::validity::{access_key_record, is_permanent_administrator};
use crate::clock::Clock;
use crate::cluster::nodes::SegmentTokens;
use crate::state::failure::{Failure, StateError};
use crate::state::job::{Job, JobSpec};
use crate::state::keys;
use crate::state::ledger::Ledger;
use crate::state::time_format::{LATEST_TIME_MS, format_time};
use crate::state::{State, decode, encode};
use crate::store::StoreSession;

/// Maximum number of access keys in a cluster.
const MAX_ACCESS_KEYS: usize = 10_000;
/// Maximum number of grants per access key.
const MAX_GRANTS: usize = 64;
/// Maximum length of an access key's name.
const NAME_LIMIT_BYTES: usize = 256;
/// Maximum interval between two scans for expired access keys. Bounds the delay after a jump of the wall clock.
const MAX_EXPIRY_SCAN_INTERVAL: Duration = Duration::from_secs(30);
/// Retry delay after a failure to disable expired access keys.
const EXPIRY_RETRY_DELAY: Duration = Duration::from_secs(1);
/// After a search for rights that reach siblings, the next one waits this many times its duration.
const SIBLING_SEARCH_PAUSE_FACTOR: u32 = 50;

/// Lists, stores and expires the cluster's access keys.
#[derive(Clone)]
pub(crate) struct AccessKeys {
    ledger: Ledger,
    clock: Arc<dyn Clock>,
    tokens: Arc<SegmentTokens>,
    changed: Arc<Notify>,
    /// The result of the latest search, and the earliest time of the next one.
    sibling_rights: Arc<Mutex<Option<(wire::SiblingRights, Instant)>>>,
}

impl AccessKeys {
    /// Creates the access key manager for one election.
    pub(crate) fn new(ledger: Ledger, clock: Arc<dyn Clock>, tokens: Arc<SegmentTokens>) -> Self {
        Self { ledger, clock, tokens, changed: Arc::default(), sibling_rights: Arc::default() }
    }

    /// Lists all access keys, oldest first.
    pub(crate) async fn list(&self) -> Result<wire::ListAccessKeysResponse, Failure> {
        let view = self.ledger.linearizable_view().await?;
        Ok(wire::ListAccessKeysResponse {
            keys: all_access_keys(&State(view.as_ref()))?,
            now_ms: self.clock.unix_ms().max(1),
            imported_ids: imported_ids(&State(view.as_ref()))?,
            ids_with_s3_secret: ids_under(&State(view.as_ref()), keys::S3_SECRETS)?,
            ids_with_declared_secret: ids_under(&State(view.as_ref()), keys::DECLARED_SECRETS)?,
        })
    }

    /// Sets or removes the S3 secret of an access key durably.
    pub(crate) async fn set_s3_secret(
        &self,
        request: wire::SetS3SecretRequest,
    ) -> Result<wire::SetS3SecretResponse, Failure> {
        let id = AccessKeyId::from_wire(&request.id).map_err(Refusal::from)?;
        self.ledger.transact(|session| plan_set_secret(session, id, &request)).await?;
        Ok(wire::SetS3SecretResponse {})
    }

    /// Returns an access key with its S3 secret.
    pub(crate) fn s3_secret(&self, request: &wire::GetS3SecretRequest) -> Result<wire::GetS3SecretResponse, Failure> {
        let id = AccessKeyId::from_wire(&request.id).map_err(Refusal::from)?;
        let view = self.ledger.view()?;
        let id = find_imported(&State(view.as_ref()), &request.imported_id)?.unwrap_or(id);
        Ok(find_secret(&State(view.as_ref()), id, self.clock.unix_ms())?)
    }

    /// Stores a new access key together with an imported S3 id and secret. Does nothing if the access key exists.
    pub(crate) async fn import(&self, request: wire::ImportS3KeyRequest) -> Result<wire::ImportS3KeyResponse, Failure> {
        let key = request.key.unwrap_or_default();
        let id = AccessKeyId::from_wire(&key.id).map_err(Refusal::from)?;
        check(id, &key)?;
        let plan = |session: &mut StoreSession| {
            if access_key_record(&State(session), id)?.is_none() {
                // The lost changes may have created and revoked an access key that a gateway still declares.
                let is_suspended = !request.declared_id.is_empty() && State(session).exists(keys::OLDER_STATE)?;
                let key = wire::AccessKey { disabled: key.disabled || is_suspended, is_suspended, ..key.clone() };
                plan_put(session, id, key, self.clock.unix_ms())?;
                plan_import(session, id, &request.imported_id, &request.secret)?;
                plan_declaration(session, id, &request.declared_id)?;
            }
            Ok(())
        };
        self.ledger.transact(plan).await?;
        self.changed.notify_one();
        Ok(wire::ImportS3KeyResponse {})
    }

    /// Stores an access key durably. Updating an existing access key revokes all segment tokens, because its holder may
    /// have lost rights.
    ///
    /// Refuses to enable an expired access key or to remove the last permanent administrator.
    pub(crate) async fn put(&self, key: wire::AccessKey) -> Result<wire::PutAccessKeyResponse, Failure> {
        let id = AccessKeyId::from_wire(&key.id).map_err(Refusal::from)?;
        check(id, &key)?;
        let (key, now_ms) = (wire::AccessKey { is_suspended: false, ..key }, self.clock.unix_ms());
        let was_known = self.ledger.transact(|session| plan_put(session, id, key.clone(), now_ms)).await?.result;
        self.changed.notify_one();
        if was_known {
            self.tokens.revoke().await?;
        }
        Ok(wire::PutAccessKeyResponse {})
    }

    /// Returns the rights that reached a sibling at the latest search.
    pub(crate) fn sibling_rights(&self) -> Option<wire::SiblingRights> {
        self.sibling_rights.lock().as_ref().map(|(found, _)| found.clone())
    }

    /// Searches for rights that reach a sibling. If the pause after the last search has not ended, returns its rest.
    async fn search_sibling_rights(&self) -> Result<Option<Duration>, Failure> {
        let (started, next_at) = (Instant::now(), self.sibling_rights.lock().as_ref().map(|(_, next_at)| *next_at));
        if let Some(next_at) = next_at.filter(|next_at| *next_at > started) {
            return Ok(Some(next_at - started));
        }
        let found = self.ledger.scan(0, |state| Ok(sibling_rights::find(state, &all_access_keys(state)?)?)).await?;
        *self.sibling_rights.lock() = Some((found, Instant::now() + started.elapsed() * SIBLING_SEARCH_PAUSE_FACTOR));
        Ok(None)
    }

    /// Disables the access keys that have expired. Returns the delay until the next scan.
    async fn disable_expired_now(&self) -> Result<Duration, Failure> {
        let now_ms = self.clock.unix_ms();
        let mut enabled = all_access_keys(&State(self.ledger.view()?.as_ref()))?;
        enabled.retain(|key| !key.disabled);
        let (expired, valid): (Vec<_>, Vec<_>) = enabled.into_iter().partition(|key| key.is_expired(now_ms));
        if !expired.is_empty() {
            // Revoke before disabling, so that the next elected master repeats both steps after a crash in between.
            self.tokens.revoke().await?;
        }
        for key in expired {
            let id = AccessKeyId::from_wire(&key.id).map_err(Refusal::from)?;
            if self.ledger.transact(|session| plan_expiry(session, id, now_ms)).await?.result {
                tracing::info!(target: AUDIT_TARGET, name = key.name, %id, "an access key expired");
            }
        }
        let next_ms = valid.iter().filter_map(wire::AccessKey::expiry_ms).min().unwrap_or(u64::MAX);
        Ok(Duration::from_millis(next_ms.saturating_sub(self.clock.unix_ms())).min(MAX_EXPIRY_SCAN_INTERVAL))
    }
}

/// Disables access keys as they expire. The guard refuses expired access keys even without this job. The job revokes
/// their segment tokens, and keeps them invalid under a later master whose clock is behind. It also searches
/// for rights that reach a sibling.
#[async_trait]
impl Job for AccessKeys {
    fn spec(&self) -> JobSpec {
        JobSpec::new("expiry of access keys", EXPIRY_RETRY_DELAY)
    }

    async fn work(&mut self) -> Result<Duration, Failure> {
        let next_expiry_at = Instant::now() + self.disable_expired_now().await?;
        let pause = self.search_sibling_rights().await?.unwrap_or(MAX_EXPIRY_SCAN_INTERVAL);
        Ok(pause.min(next_expiry_at.saturating_duration_since(Instant::now())))
    }

    async fn wake(&mut self) {
        self.changed.notified().await;
    }
}

/// Stores `key`. Returns true if the access key already existed.
pub(super) fn plan_put(
    session: &mut StoreSession,
    id: AccessKeyId,
    mut key: wire::AccessKey,
    now_ms: u64,
) -> Result<bool, Failure> {
    let state = State(session);
    let before = access_key_record(&state, id)?;
    if before.is_none() && all_access_keys(&state)?.len() >= MAX_ACCESS_KEYS {
        return Err(Refusal::invalid(format!("the limit of {MAX_ACCESS_KEYS} access keys is reached")).into());
    }
    key.expires_at_ms = key.expires_at_ms.or(before.as_ref().and_then(wire::AccessKey::expiry_ms));
    key.expires_at_ms = key.expiry_ms();
    if !key.disabled && key.is_expired(now_ms) {
        let (name, at) = (&key.name, format_time(key.expires_at_ms()));
        return Err(
            Refusal::invalid(format!("access key {name:?} expired at {at}; set a later time with --expires")).into()
        );
    }
    let is_demoted = before.as_ref().is_some_and(is_permanent_administrator) && !is_permanent_administrator(&key);
    if is_demoted && !has_other_permanent_administrator(&state, id)? {
        let why = format!(
            "{:?} is the last administrator without an expiry; first create another: cairn access-key create NAME \
             --administrator",
            key.name
        );
        return Err(Refusal::invalid(why).into());
    }
    session.put(keys::access_key(id), encode(&key));
    Ok(before.is_some())
}

fn has_other_permanent_administrator(state: &State<'_>, id: AccessKeyId) -> Result<bool, Failure> {
    let stored = all_access_keys(state)?
        .into_iter()
        .filter(is_permanent_administrator)
        .map(|key| AccessKeyId::from_wire(&key.id));
    for other in stored.chain([Ok(Peer::ADMINISTRATOR_KEY)]) {
        let other = other.map_err(Refusal::from)?;
        // Unlike the scan, a point read becomes a condition of the command. So the command fails if the other
        // administrator is disabled concurrently.
        if other != id && access_key_record(state, other)?.as_ref().is_some_and(is_permanent_administrator) {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Disables an expired access key unless its expiry was extended concurrently. Returns true if the key was disabled.
fn plan_expiry(session: &mut StoreSession, id: AccessKeyId, now_ms: u64) -> Result<bool, Failure> {
    let Some(key) = access_key_record(&State(session), id)?.filter(|key| key.is_expired(now_ms)) else {
        return Ok(false);
    };
    session.put(keys::access_key(id), encode(&wire::AccessKey { disabled: true, ..key }));
    Ok(true)
}

/// Returns the grants of `peer`, or `None` if its access is unrestricted.
pub(crate) fn rights(state: &State<'_>, peer: Peer) -> Result<Option<wire::Rights>, StateError> {
    let Peer::Key(id) = peer else { return Ok(None) };
    let key = state.message::<wire::AccessKey>(&keys::access_key(id))?.map_or_default(|found| found.record);
    Ok((!key.administrator).then_some(wire::Rights { grants: key.grants }))
}

/// Returns the prefixes of the keys that `peer` may read, write and delete.
pub(crate) fn own_prefixes(state: &State<'_>, peer: Peer) -> Result<Vec<String>, StateError> {
    let Some(rights) = rights(state, peer)? else { return Ok(vec![String::new()]) };
    let whole = rights.grants.into_iter().filter(|grant| grant.read && grant.write && grant.delete);
    Ok(whole.map(|grant| grant.prefix).collect())
}

fn all_access_keys(state: &State<'_>) -> Result<Vec<wire::AccessKey>, StateError> {
    let mut found: Vec<wire::AccessKey> = Vec::new();
    state.each(keys::ACCESS_KEYS, |at, stored| {
        found.push(decode(at, &stored.record)?);
        Ok(())
    })?;
    Ok(found)
}

pub(super) fn check(id: AccessKeyId, key: &wire::AccessKey) -> Result<(), Refusal> {
    if id == Peer::ADMINISTRATOR_KEY && !key.administrator {
        return Err(Refusal::invalid("cannot limit the rights of administrator.cairn; disable it instead"));
    }
    if key.expires_at_ms() > LATEST_TIME_MS {
        return Err(Refusal::invalid("the expiry is after the year 9999; choose an earlier one"));
    }
    if key.name.is_empty() || key.name.len() > NAME_LIMIT_BYTES {
        return Err(Refusal::invalid(format!(
            "invalid access key name: it must be 1 to {NAME_LIMIT_BYTES} bytes long"
        )));
    }
    if key.grants.len() > MAX_GRANTS || key.grants.iter().any(|grant| grant.prefix.len() > KEY_LIMIT_BYTES) {
        let why = format!(
            "too many or too long prefixes: the limit is {MAX_GRANTS} prefixes of {KEY_LIMIT_BYTES} bytes each"
        );
        return Err(Refusal::invalid(why));
    }
    Ok(())
}
