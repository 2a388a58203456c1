use super::Peer;
use super::peer::ADMINISTRATOR;
use crate::wire::AccessKey;

impl AccessKey {
    /// Returns the record that applies to `administrator.pem` until it is first changed.
    #[must_use]
    pub fn of_initial_administrator() -> Self {
        let (id, name) = (Peer::ADMINISTRATOR_KEY.to_wire(), ADMINISTRATOR.to_owned());
        Self { id, name, administrator: true, ..Self::default() }
    }

    /// Returns the expiry in milliseconds since 1970, if there is one.
    #[must_use]
    pub fn expiry_ms(&self) -> Option<u64> {
        self.expires_at_ms.filter(|at_ms| *at_ms != 0)
    }

    /// Returns whether the access key has expired at `now_ms`, in milliseconds since 1970.
    #[must_use]
    pub fn is_expired(&self, now_ms: u64) -> bool {
        self.expiry_ms().is_some_and(|at_ms| at_ms <= now_ms)
    }
}
