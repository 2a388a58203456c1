use crate::state::State;
use crate::state::failure::StateError;
use crate::store::View;

/// Returns the host and the purpose of each open session, for the status page. Clients choose both texts.
pub fn session_clients(view: &dyn View) -> Result<Vec<(String, String)>, StateError> {
    Ok(State(view).sessions()?.into_iter().map(|(_, record)| (record.host, record.purpose)).collect())
}
