use std::time::Duration;

use cairn_proto::records::{ChangeTime, Key, StampedEntry};
use cairn_proto::{Refusal, wire};
use tokio::time::{Instant, timeout_at};

use super::{KeyChanges, KeyUpdate, crossing, marker_guard};
use crate::metadata::access::RemovalCause;
use crate::state::State;
use crate::state::failure::{Failure, StateError};
use crate::state::ledger::Ledger;
use crate::state::overwrite::Overwrite;
use crate::store::StoreSession;

/// Maximum time that a rename waits for the attribute changes that its client has sent beside it.
const ATTRIBUTES_TIMEOUT: Duration = Duration::from_millis(250);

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
    /// Returns whether the rename makes the state larger, by a longer key or a new object version.
    pub(crate) fn grows(&self, session: &StoreSession, key_changes: &KeyChanges) -> Result<bool, StateError> {
        Ok(self.to.as_str().len() > self.from.as_str().len() || key_changes.has_versions(session, &self.to)?)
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
    crossing::check_rename(session, &request.from, &request.to)?;
    let replaced = target.as_ref().map(|target| &target.entry);
    marker_guard::check_rename(session, (&request.from, &moved.entry), (&request.to, replaced))?;
    let renamed = StampedEntry { changed: now.after(moved.changed), ..moved };
    let updates = [
        KeyUpdate { key: &request.to, old: target, new: Some(renamed) },
        KeyUpdate { key: &request.from, old: Some(moved), new: None },
    ];
    key_changes.apply(session, &updates, RemovalCause::Rename)?;
    key_changes.note_rename(&request.from, &request.to);
    Ok(wire::RenameResponse { entry: Some(renamed.into()), applied_index: 0 })
}

/// Returns true if `key` exists and does not have the `awaited` attributes.
pub(super) fn lacks_attributes(
    state: &State<'_>,
    key: &Key,
    awaited: &wire::AwaitedAttributes,
) -> Result<bool, Failure> {
    Ok(state.stamped_entry(key)?.is_some_and(|found| {
        found.entry.file != awaited.file
            || found.changed.0 < awaited.changed_at_ns
            || awaited.attributes != Some(wire::Attributes::from(found.entry.attributes))
    }))
}

/// Waits while `key` lacks the `awaited` attributes, for a limited time.
pub(super) async fn wait_for_attributes(
    ledger: &Ledger,
    key: &Key,
    awaited: &wire::AwaitedAttributes,
) -> Result<(), Failure> {
    let (mut changes, deadline) = (ledger.changes().noticed(), Instant::now() + ATTRIBUTES_TIMEOUT);
    while Instant::now() < deadline {
        let lacks = lacks_attributes(&State(ledger.view()?.as_ref()), key, awaited)?;
        if !lacks || !matches!(timeout_at(deadline, changes.changed()).await, Ok(Ok(()))) {
            break;
        }
    }
    Ok(())
}

/// Returns whether the overwrite policy allows the rename. Reading the policy through the session makes the command
/// conditional on it.
fn may_replace(session: &StoreSession, request: &RenameRequest) -> Result<bool, Failure> {
    Ok(request.from == request.to || State(session).cluster_settings()?.overwrite == Overwrite::Replace)
}
