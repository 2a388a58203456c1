use cairn_proto::wire::OlderState;

use crate::state::failure::StateError;
use crate::state::history::LostSpan;
use crate::state::keys;
use crate::state::records::NumberRecord;
use crate::state::{State, encode};
use crate::store::{Command, ReadError, View};

/// Number of serials to skip, because the lost changes may have allocated them.
const SKIPPED_SERIALS: u64 = 1 << 32;

/// Builds the command that marks a restored or recovered state as older. `cause` is a human-readable reason.
///
/// The command raises the cluster epoch, so that nodes accept this master's requests. It also flags the state, so that
/// orphans are kept until an administrator has reviewed them.
pub(crate) fn mark_state_older(
    view: &dyn View,
    cause: String,
    backup_ms: Option<u64>,
    unix_ms: u64,
) -> Result<Command, ReadError> {
    let damaged = |error: StateError| ReadError::Damaged { what: error.to_string() };
    let number = |key| State(view).number(key).map(|found| found.map(|found| found.record)).map_err(damaged);
    // Nodes may know a higher cluster epoch than this state. The Unix time exceeds any epoch reached by counting.
    let cluster_epoch = number(keys::CLUSTER_EPOCH)?.unwrap_or(1).max(unix_ms / 1000) + 1;
    let older = OlderState { index: view.applied_index(), noticed_at_ms: unix_ms, cause, ..OlderState::default() };
    let mut command = Command::new();
    command.put(keys::CLUSTER_EPOCH, encode(&NumberRecord { value: cluster_epoch }));
    command.put(keys::OLDER_STATE, encode(&older));
    let lost = LostSpan::after(&State(view), backup_ms, unix_ms).map_err(damaged)?;
    command.put_at_index(keys::LOST_SPANS, encode(&lost));
    if let Some(serial) = number(keys::SERIAL)? {
        command.put(keys::SERIAL, encode(&NumberRecord { value: serial + SKIPPED_SERIALS }));
    }
    Ok(command)
}
