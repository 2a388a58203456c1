use crate::ids::AccessKeyId;

/// What a certificate says that its holder is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Peer {
    /// Nobody knows: the connection is not encrypted.
    Stranger,
    /// One of the masters.
    Master,
    /// A storage node.
    Node,
    /// Who set the cluster up.
    Administrator,
    /// Holder of an access key. What that may do, the masters know.
    Key(AccessKeyId),
}

const MASTER: &str = "master.cairn";
const NODE: &str = "node.cairn";
pub(super) const ADMINISTRATOR: &str = "administrator.cairn";
const KEY_DOMAIN: &str = ".key.cairn";

impl Peer {
    /// The id under which the masters record a revocation of [`Self::Administrator`]. No generated id equals it.
    pub const ADMINISTRATOR_KEY: AccessKeyId = AccessKeyId::from_bytes([0xff; 16]);

    /// Returns the id of the access key record that applies to this peer; none for daemons and strangers.
    #[must_use]
    pub fn access_key(self) -> Option<AccessKeyId> {
        match self {
            Self::Key(id) => Some(id),
            Self::Administrator => Some(Self::ADMINISTRATOR_KEY),
            Self::Stranger | Self::Master | Self::Node => None,
        }
    }

    /// The name that stands for it in a certificate; none for a stranger.
    #[must_use]
    pub fn name(self) -> Option<String> {
        match self {
            Self::Stranger => None,
            Self::Master => Some(MASTER.to_owned()),
            Self::Node => Some(NODE.to_owned()),
            Self::Administrator => Some(ADMINISTRATOR.to_owned()),
            Self::Key(id) => Some(format!("{id}{KEY_DOMAIN}")),
        }
    }

    /// What a name in a certificate stands for.
    pub(super) fn of_name(name: &str) -> Option<Self> {
        match name {
            MASTER => Some(Self::Master),
            NODE => Some(Self::Node),
            ADMINISTRATOR => Some(Self::Administrator),
            _ => name.strip_suffix(KEY_DOMAIN)?.parse().ok().map(Self::Key),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Peer;
    use crate::ids::AccessKeyId;

    #[test]
    fn a_name_leads_back_to_whom_it_stands_for() {
        for peer in [Peer::Master, Peer::Node, Peer::Administrator, Peer::Key(AccessKeyId::generate())] {
            assert_eq!(Peer::of_name(&peer.name().unwrap()), Some(peer));
        }
        assert_eq!(Peer::Stranger.name(), None);
        for other in ["", "cairn", "x.key.cairn", "master.cairn.example", "host.node.cairn"] {
            assert_eq!(Peer::of_name(other), None, "{other}");
        }
    }
}
