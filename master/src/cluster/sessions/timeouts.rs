//! Records which mounts' sessions have timed out. Such a mount may commit the data that it still has when it returns,
//! but one that was evicted may only save it.

use cairn_proto::ids::SessionId;

use crate::state::failure::StateError;
use crate::state::{State, encode, keys};
use crate::store::StoreSession;

/// The number of sessions that are remembered. An earlier one counts as evicted.
const SESSIONS_LIMIT: usize = 4096;

#[derive(Clone, PartialEq, Eq, prost::Message)]
struct TimeoutsRecord {
    /// Newest first.
    #[prost(uint64, repeated, tag = "1")]
    sessions: Vec<u64>,
}

fn timeouts(state: State<'_>) -> Result<Vec<u64>, StateError> {
    Ok(state.message::<TimeoutsRecord>(keys::TIMED_OUT)?.map_or_default(|found| found.record.sessions))
}

pub(super) fn plan_timeout(session: &mut StoreSession, id: SessionId) -> Result<(), StateError> {
    let sessions = std::iter::once(id.0).chain(timeouts(State(session))?).take(SESSIONS_LIMIT).collect();
    session.put(keys::TIMED_OUT, encode(&TimeoutsRecord { sessions }));
    Ok(())
}

/// Returns true if the session `id` of a mount is known to have timed out.
pub(crate) fn has_timed_out(state: State<'_>, id: SessionId) -> Result<bool, StateError> {
    Ok(id.0 != 0 && timeouts(state)?.contains(&id.0))
}
