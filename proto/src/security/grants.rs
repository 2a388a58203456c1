use super::Peer;
use super::peer::ADMINISTRATOR;
use crate::wire::{AccessKey, GetS3SecretResponse, Grant};

/// The name of the right to destroy object versions and to change what protects them.
pub const MANAGE_VERSIONS: &str = "manage-versions";

/// A permission on a key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Right {
    /// Read the key's contents.
    Read,
    /// Create the key or change its attributes.
    Write,
    /// Delete or overwrite the key.
    Delete,
    /// See the key in listings.
    List,
}

impl Right {
    /// Returns the lower-case name of the right, for messages.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Read => "read",
            Self::Write => "write",
            Self::Delete => "delete",
            Self::List => "list",
        }
    }

    fn is_in(self, grant: &Grant) -> bool {
        match self {
            Self::Read => grant.read,
            Self::Write => grant.write,
            Self::Delete => grant.delete,
            Self::List => grant.list,
        }
    }
}

/// Returns whether any of `grants` gives `right` on all keys that begin with `start`.
#[must_use]
pub fn is_granted(grants: &[Grant], right: Right, start: &str) -> bool {
    grants.iter().any(|grant| right.is_in(grant) && start.starts_with(&grant.prefix))
}

/// Returns whether any of `grants` allows making all keys that begin with `start` public.
#[must_use]
pub fn may_publish(grants: &[Grant], start: &str) -> bool {
    grants.iter().any(|grant| grant.publish && start.starts_with(&grant.prefix))
}

/// Returns whether any of `grants` allows managing the versions of all keys that begin with `start`.
#[must_use]
pub fn may_manage_versions(grants: &[Grant], start: &str) -> bool {
    grants.iter().any(|grant| grant.manage_versions && start.starts_with(&grant.prefix))
}

impl Grant {
    /// Returns the names of the granted rights, separated by commas.
    #[must_use]
    pub fn rights_text(&self) -> String {
        let rights = [Right::Read, Right::Write, Right::Delete, Right::List].into_iter();
        let names = rights.filter(|right| right.is_in(self)).map(Right::name);
        let names = names.chain(self.publish.then_some("publish"));
        names.chain(self.manage_versions.then_some(MANAGE_VERSIONS)).collect::<Vec<_>>().join(",")
    }
}

impl GetS3SecretResponse {
    /// Returns the response for a gateway that declares `ids`. The secret of another declaration does not exist there.
    #[doc(hidden)]
    #[must_use]
    pub fn for_declarations(self, ids: &[String]) -> Self {
        if self.declared_id.as_ref().is_none_or(|id| id.is_empty() || ids.contains(id)) {
            self
        } else {
            Self::default()
        }
    }
}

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

#[cfg(test)]
mod tests {
    use super::{Right, is_granted};
    use crate::wire::Grant;

    #[test]
    fn grant_applies_only_to_its_prefix() {
        let photos = Grant { prefix: "photos/".to_owned(), read: true, list: true, ..Grant::default() };
        let all = Grant { write: true, ..Grant::default() };
        let grants = [photos, all];
        assert!(is_granted(&grants, Right::Read, "photos/a"));
        assert!(is_granted(&grants, Right::List, "photos/"));
        assert!(is_granted(&grants, Right::Write, "anything"));
        for (right, start) in [(Right::Read, "photos"), (Right::List, ""), (Right::Delete, "photos/a")] {
            assert!(!is_granted(&grants, right, start), "{right:?} {start}");
        }
        assert!(!is_granted(&[], Right::Read, "a"));
    }
}
