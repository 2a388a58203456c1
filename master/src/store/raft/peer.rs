use cairn_proto::ids::MasterId;

/// A master's entry in the Raft membership.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Peer {
    /// Display name.
    pub(crate) name: String,
    /// The `host:port` that the master serves at.
    pub(crate) address: String,
    /// UUID of the data directory that the Raft id is permanently bound to.
    pub(crate) disk: MasterId,
}

impl Default for Peer {
    /// Returns a placeholder, which openraft's storage test suite requires.
    fn default() -> Self {
        Self { name: String::new(), address: String::new(), disk: MasterId::from_bytes([0; 16]) }
    }
}

impl std::fmt::Display for Peer {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} at {}", self.name, self.address)
    }
}
