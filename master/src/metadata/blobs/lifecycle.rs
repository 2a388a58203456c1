//! Deletes the keys and versions that a gateway has found to be expired.

use cairn_proto::records::{DELIMITER, EXPIRED_KEYS_LIMIT, Key, Precondition, StampedEntry};
use cairn_proto::{Refusal, wire};

use super::{KeyChanges, VersionDrop, marker_guard, plan_delete, plan_drop_version};
use crate::state::failure::{Failure, StateError};
use crate::state::objects::{ObjectVersion, VersionExpiry};
use crate::state::{State, encode, keys};
use crate::store::StoreSession;

/// Plans one step of a pass. A change of the rules and the end of the bucket also change the record of the pass, so
/// that no outdated rule deletes a key.
pub(super) fn plan_advance_pass(
    session: &mut StoreSession,
    request: &wire::AdvanceLifecyclePassRequest,
    key_changes: &mut KeyChanges,
) -> Result<wire::BucketChangeResponse, Failure> {
    let count = request.expired.len() + request.expired_versions.len();
    let Some(pass) = request.pass.as_ref().filter(|_| count <= EXPIRED_KEYS_LIMIT) else {
        return Err(
            Refusal::invalid(format!("the request must have a pass and at most {EXPIRED_KEYS_LIMIT} keys")).into()
        );
    };
    let at = keys::named(keys::LIFECYCLE_PASSES, &pass.marker);
    if State(session).version(&at)? != Some(pass.version) {
        return Err(Refusal::KeyChanged { key: pass.marker.clone() }.into());
    }
    session.put(at, encode(pass));
    for expired in &request.expired {
        let key = Key::try_from(expired.key.as_str()).map_err(Refusal::from)?;
        let examined = StampedEntry::try_from(expired.entry.clone().unwrap_or_default())?;
        if State(session).stamped_entry(&key)? == Some(examined) && !protects_keys(session, &key)? {
            plan_delete(session, &key, Precondition::None, key_changes)?;
        }
    }
    let expiry = State(session).version_expiry(&pass.marker)?;
    for expired in request.expired_versions.iter().filter(|expired| expired.key.starts_with(&pass.marker)) {
        let Some(version) = State(session).object_version(&expired.key, expired.number)? else { continue };
        let examined = expired.entry.clone().map(StampedEntry::try_from).transpose()?;
        // Rules for current versions also remove lone markers, which hide nothing.
        if (expiry == VersionExpiry::On || version.is_latest())
            && examined.is_none_or(|examined| version.entry == Some(examined))
            && !version.is_locked(&key_changes.time(session)?)
            && is_obsolete(&State(session), &version)?
        {
            plan_drop_version(session, &version, VersionDrop::default(), key_changes)?;
        }
    }
    Ok(wire::BucketChangeResponse::default())
}

/// Returns whether dropping `version` leaves its key unchanged, because it is noncurrent or a lone delete marker.
pub(super) fn is_obsolete(state: &State<'_>, version: &ObjectVersion) -> Result<bool, StateError> {
    Ok(!version.is_latest()
        || (version.entry.is_none() && state.object_versions(version.key.as_str(), u64::MAX, 2)?.len() == 1))
}

/// Returns whether `key` is the marker of a directory with keys, which would be open to all users without it.
fn protects_keys(session: &mut StoreSession, key: &Key) -> Result<bool, StateError> {
    Ok(key.as_str().ends_with(DELIMITER) && marker_guard::has_files(session, key)?)
}
