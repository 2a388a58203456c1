//! Reads an access key, and decides whether it is valid at a given time.

use cairn_proto::Refusal;
use cairn_proto::ids::AccessKeyId;
use cairn_proto::security::Peer;
use cairn_proto::wire::AccessKey;

use crate::state::failure::StateError;
use crate::state::time_format::format_time;
use crate::state::{State, keys};

/// Returns the record of an access key. The initial administrator gets a default record if none is stored.
pub(crate) fn access_key_record(state: &State<'_>, id: AccessKeyId) -> Result<Option<AccessKey>, StateError> {
    let stored = state.message::<AccessKey>(&keys::access_key(id))?.map(|found| found.record);
    Ok(stored.or_else(|| (id == Peer::ADMINISTRATOR_KEY).then(AccessKey::of_initial_administrator)))
}

/// Fails with `NotAuthenticated` if `key` is disabled, or has expired at `now_ms`.
pub(crate) fn check_valid(id: AccessKeyId, key: &AccessKey, now_ms: u64) -> Result<(), Refusal> {
    let state = match key.expiry_ms() {
        Some(at_ms) if key.is_expired(now_ms) => {
            format!(
                "expired at {}; an administrator can extend it with cairn access-key enable --expires",
                format_time(at_ms)
            )
        }
        _ if key.is_suspended => {
            format!(
                "is suspended since a recovery of the masters; an administrator can run: cairn access-key enable {id}"
            )
        }
        _ if key.disabled => "is disabled; an administrator can enable it".to_owned(),
        _ => return Ok(()),
    };
    Err(Refusal::NotAuthenticated { why: format!("access key {:?} ({id}) {state}", key.name) })
}

/// Returns whether `key` can administer the cluster now and at all later times.
pub(super) fn is_permanent_administrator(key: &AccessKey) -> bool {
    key.administrator && !key.disabled && key.expiry_ms().is_none()
}
