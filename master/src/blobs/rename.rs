use cairn_proto::records::{ChangeTime, Key, StampedEntry};
use cairn_proto::{Refusal, wire};

use super::{Overwrite, Retired};
use crate::access::Cause;
use crate::failure::Failure;
use crate::keys;
use crate::state::{State, encode};
use crate::store::StoreSession;

/// A request to rename a key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RenameRequest {
    /// The key that exists.
    pub from: Key,
    /// Its new name.
    pub to: Key,
    /// Refuse if the new name exists.
    pub no_replace: bool,
}

impl RenameRequest {
    /// Whether the new name takes more room than the old one.
    pub fn is_longer(&self) -> bool {
        self.to.as_str().len() > self.from.as_str().len()
    }
}

impl TryFrom<wire::RenameRequest> for RenameRequest {
    type Error = Refusal;

    fn try_from(request: wire::RenameRequest) -> Result<Self, Refusal> {
        Ok(Self { from: request.from.try_into()?, to: request.to.try_into()?, no_replace: request.no_replace })
    }
}

/// Moves an entry to another key; a blob that this key pointed at is marked deleted, if keys are overwritten. A key
/// renamed to itself stays as it is; otherwise the change time is raised to at least `now`.
pub fn plan_rename(
    session: &mut StoreSession,
    request: &RenameRequest,
    now: ChangeTime,
    retired: &mut Retired,
) -> Result<wire::RenameResponse, Failure> {
    let Some(moved) = State(session).stamped_entry(&request.from)? else {
        return Err(Refusal::KeyNotFound { key: request.from.to_string() }.into());
    };
    let target = State(session).entry(&request.to)?;
    if target.is_some() && (request.no_replace || !may_replace(session, request)?) {
        return Err(Refusal::KeyExists { key: request.to.to_string() }.into());
    }
    if request.from == request.to {
        return Ok(wire::RenameResponse { entry: Some(moved.into()), applied_index: 0 });
    }
    let to = keys::key(&request.to);
    if let Some(replaced) = &target {
        retired.add(session, replaced.record.blob, &request.to, Cause::Rename)?;
    }
    let moved = wire::KeyEntry::from(StampedEntry { changed: now.after(moved.changed), ..moved });
    session.put(to, encode(&moved));
    session.delete(keys::key(&request.from));
    Ok(wire::RenameResponse { entry: Some(moved), applied_index: 0 })
}

/// Read through the session: the command applies only as long as it is so.
fn may_replace(session: &StoreSession, request: &RenameRequest) -> Result<bool, Failure> {
    Ok(request.from == request.to || State(session).cluster_settings()?.overwrite == Overwrite::Replace)
}
