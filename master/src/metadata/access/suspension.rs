//! Suspends the access keys of restored or recovered metadata, which cannot know the revocations that it has lost.

use cairn_proto::security::Peer;
use cairn_proto::wire::AccessKey;

use crate::state::failure::StateError;
use crate::state::{State, decode, encode, keys};
use crate::store::Command;

/// Size after which a further command begins. All access keys together may exceed the limit of one.
const COMMAND_BUDGET_BYTES: usize = 1 << 20;

/// Returns whether a restore or a recovery disables `key`. The initial administrator is spared, to finish the recovery.
fn is_suspended_by_recovery(key: &AccessKey) -> bool {
    !key.disabled && key.id != Peer::ADMINISTRATOR_KEY.to_wire()
}

/// Builds the commands that disable the access keys until an administrator enables them, and delete the
/// invitations, which may have been used or revoked since.
pub(crate) fn suspend_access_keys(state: &State<'_>) -> Result<Vec<Command>, StateError> {
    let (mut commands, mut command, mut size_bytes) = (Vec::new(), Command::new(), 0);
    state.each(keys::INVITATIONS, |at, _| {
        command.delete(at.to_vec());
        Ok(())
    })?;
    state.each(keys::ACCESS_KEYS, |at, stored| {
        let key: AccessKey = decode(at, &stored.record)?;
        if is_suspended_by_recovery(&key) {
            command.put(at.to_vec(), encode(&AccessKey { disabled: true, is_suspended: true, ..key }));
            size_bytes += at.len() + stored.record.len();
        }
        if size_bytes >= COMMAND_BUDGET_BYTES {
            commands.push(std::mem::replace(&mut command, Command::new()));
            size_bytes = 0;
        }
        Ok(())
    })?;
    commands.extend((!command.is_empty()).then_some(command));
    Ok(commands)
}
