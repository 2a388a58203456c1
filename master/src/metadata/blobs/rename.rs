use cairn_proto::records::{ChangeTime, Key, StampedEntry};
use cairn_proto::{Refusal, wire};

use super::{KeyChanges, KeyUpdate};
use crate::metadata::access::RemovalCause;
use crate::state::State;
use crate::state::failure::Failure;
use crate::state::overwrite::Overwrite;
use crate::store::StoreSession;

/// A request to rename a key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct RenameRequest {
    /// The existing key.
    pub from: Key,
    /// The new key.
    pub to: Key,
    /// Whether to fail if the new key exists.
    pub no_replace: bool,
}

impl RenameRequest {
    /// Returns whether the new key is longer than the old key.
    pub(crate) fn is_longer(&self) -> bool {
        self.to.as_str().len() > self.from.as_str().len()
    }
}

impl TryFrom<wire::RenameRequest> for RenameRequest {
    type Error = Refusal;

    fn try_from(request: wire::RenameRequest) -> Result<Self, Refusal> {
        Ok(Self { from: request.from.try_into()?, to: request.to.try_into()?, no_replace: request.no_replace })
    }
}

/// Plans a rename, and raises the entry's change time to at least `now`. If the target key exists and may be
/// overwritten, marks its blob deleted. Renaming a key to itself changes nothing.
pub(crate) fn plan_rename(
    session: &mut StoreSession,
    request: &RenameRequest,
    now: ChangeTime,
    key_changes: &mut KeyChanges,
) -> Result<wire::RenameResponse, Failure> {
    let Some(moved) = State(session).stamped_entry(&request.from)? else {
        return Err(Refusal::KeyNotFound { key: request.from.to_string() }.into());
    };
    let target = State(session).stamped_entry(&request.to)?;
    if target.is_some() && (request.no_replace || !may_replace(session, request)?) {
        return Err(Refusal::KeyExists { key: request.to.to_string() }.into());
    }
    if request.from == request.to {
        return Ok(wire::RenameResponse { entry: Some(moved.into()), applied_index: 0 });
    }
    let renamed = StampedEntry { changed: now.after(moved.changed), ..moved };
    let updates = [
        KeyUpdate { key: &request.to, old: target, new: Some(renamed) },
        KeyUpdate { key: &request.from, old: Some(moved), new: None },
    ];
    key_changes.apply(session, &updates, RemovalCause::Rename)?;
    Ok(wire::RenameResponse { entry: Some(renamed.into()), applied_index: 0 })
}

/// Returns whether the overwrite policy allows the rename. Reading the policy through the session makes the command
/// conditional on it.
fn may_replace(session: &StoreSession, request: &RenameRequest) -> Result<bool, Failure> {
    Ok(request.from == request.to || State(session).cluster_settings()?.overwrite == Overwrite::Replace)
}
