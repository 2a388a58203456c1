use std::collections::HashMap;

use cairn_proto::Refusal;
use cairn_proto::ids::{BootId, SessionId};
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

use crate::recent_ids::RecentIds;

/// Maximum number of sessions that are admitted at the same time.
const MAX_SESSIONS: usize = 65_536;

/// Maximum number of ended sessions to remember, so that a delayed admission cannot revive them.
const MAX_ENDED_SESSIONS: usize = 65_536;

/// The sessions that may write to this node. The set is kept in memory only, so a restart clears it.
pub(crate) struct Admission {
    boot: BootId,
    state: Mutex<AdmissionState>,
}

struct AdmissionState {
    admitted: HashMap<SessionId, CancellationToken>,
    ended: RecentIds<SessionId>,
}

impl Admission {
    pub(crate) fn new(boot: BootId) -> Self {
        let state = AdmissionState { admitted: HashMap::new(), ended: RecentIds::with_limit(MAX_ENDED_SESSIONS) };
        Self { boot, state: Mutex::new(state) }
    }

    pub(crate) fn boot(&self) -> BootId {
        self.boot
    }

    /// Admits a session; repeating the call has no effect. Fails if the session has ended, because session ids are
    /// never reused.
    pub(crate) fn admit(&self, session: SessionId) -> Result<(), Refusal> {
        let mut state = self.state.lock();
        if state.ended.contains(session) {
            return Err(not_admitted(session));
        }
        if state.admitted.len() >= MAX_SESSIONS && !state.admitted.contains_key(&session) {
            return Err(Refusal::NodeRefusesWrites { why: format!("too many sessions (the limit is {MAX_SESSIONS})") });
        }
        state.admitted.entry(session).or_default();
        Ok(())
    }

    /// Returns a token that is cancelled when the session ends. Fails if the session is not admitted.
    pub(crate) fn require(&self, session: SessionId) -> Result<CancellationToken, Refusal> {
        self.state.lock().admitted.get(&session).cloned().ok_or_else(|| not_admitted(session))
    }

    /// Ends a session and cancels its token.
    pub(crate) fn end(&self, session: SessionId) {
        let mut state = self.state.lock();
        state.ended.insert(session);
        if let Some(token) = state.admitted.remove(&session) {
            token.cancel();
        }
    }
}

pub(crate) fn not_admitted(session: SessionId) -> Refusal {
    Refusal::NotAdmitted { session: session.to_string() }
}

#[cfg(test)]
mod tests {
    use cairn_proto::ids::{BootId, SessionId};

    use super::{Admission, not_admitted};

    const SESSION: SessionId = SessionId(8);

    #[test]
    fn session_is_refused_until_admitted() {
        let admission = Admission::new(BootId::generate());
        assert_eq!(admission.require(SESSION).unwrap_err(), not_admitted(SESSION));
        admission.admit(SESSION).unwrap();
        admission.admit(SESSION).unwrap();
        assert!(!admission.require(SESSION).unwrap().is_cancelled());
    }

    #[test]
    fn ended_session_is_cancelled_and_cannot_be_readmitted() {
        let admission = Admission::new(BootId::generate());
        admission.admit(SESSION).unwrap();
        let token = admission.require(SESSION).unwrap();
        admission.end(SESSION);
        assert!(token.is_cancelled());
        assert_eq!(admission.admit(SESSION), Err(not_admitted(SESSION)));
        assert!(admission.require(SESSION).is_err());
    }

    #[test]
    fn session_ended_before_admission_is_refused() {
        let admission = Admission::new(BootId::generate());
        admission.end(SESSION);
        assert_eq!(admission.admit(SESSION), Err(not_admitted(SESSION)));
    }
}
