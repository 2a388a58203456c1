use crate::ids::AccessKeyId;

/// The identity of a peer, as stated in its certificate.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Peer {
    /// An unauthenticated peer on a plaintext connection.
    Stranger,
    /// A master.
    Master,
    /// A storage node.
    Node,
    /// The initial administrator, who holds `administrator.pem`.
    Administrator,
    /// The holder of an access key. The masters store its rights.
    Key(AccessKeyId),
}

const MASTER: &str = "master.cairn";
const NODE: &str = "node.cairn";
pub(super) const ADMINISTRATOR: &str = "administrator.cairn";
const KEY_DOMAIN: &str = ".key.cairn";

impl Peer {
    /// The id under which the masters record a revocation of [`Self::Administrator`]. No generated id equals it.
    pub const ADMINISTRATOR_KEY: AccessKeyId = AccessKeyId::from_bytes([0xff; 16]);

    /// Returns the id of this peer's access key record, or `None` for daemons and unauthenticated peers.
    #[must_use]
    pub fn access_key(self) -> Option<AccessKeyId> {
        match self {
            Self::Key(id) => Some(id),
            Self::Administrator => Some(Self::ADMINISTRATOR_KEY),
            Self::Stranger | Self::Master | Self::Node => None,
        }
    }

    /// Returns the DNS name that represents this peer in a certificate, or `None` for an unauthenticated peer.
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

    /// Parses a DNS name from a certificate.
    pub(super) fn from_dns_name(name: &str) -> Option<Self> {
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
    fn peer_name_round_trips() {
        for peer in [Peer::Master, Peer::Node, Peer::Administrator, Peer::Key(AccessKeyId::generate())] {
            assert_eq!(Peer::from_dns_name(&peer.name().unwrap()), Some(peer));
        }
        assert_eq!(Peer::Stranger.name(), None);
        for other in ["", "cairn", "x.key.cairn", "master.cairn.example", "host.node.cairn"] {
            assert_eq!(Peer::from_dns_name(other), None, "{other}");
        }
    }
}
