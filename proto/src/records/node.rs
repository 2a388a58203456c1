use super::Pool;
use crate::ids::{BootId, IncarnationId, NodeId};
use crate::{Refusal, wire};

/// Maximum length of a node's name, address, label keys and label values.
pub const NODE_TEXT_LIMIT_BYTES: usize = 256;
/// Maximum number of labels, and of devices, that a node may have.
pub const NODE_LIST_LIMIT: usize = 64;

/// A storage node.
#[derive(Debug, Clone, PartialEq)]
pub struct Node {
    /// The node's id.
    pub id: NodeId,
    /// The current incarnation of the node's data.
    pub incarnation: IncarnationId,
    /// The boot id of the node's current process.
    pub boot: BootId,
    /// Display name.
    pub name: String,
    /// The node's address, as `host:port`.
    pub address: String,
    /// Locality labels, widest failure domain first.
    pub locality: Vec<wire::Label>,
    /// The node's storage devices.
    pub devices: Vec<wire::Device>,
    /// The node's current state.
    pub state: wire::NodeState,
    /// The state that an administrator requested.
    pub intended_state: wire::NodeState,
    /// The maintenance period. Set only while the intended state is maintenance.
    pub maintenance: Option<wire::Maintenance>,
    /// Bytes stored on the node when draining began; 0 unless it is draining.
    pub drained_from_bytes: u64,
    /// The node's pool. It changes only while no segment refers to the node.
    pub pool: Pool,
    /// The pool that the node enters at the end of its drain.
    pub next_pool: Option<Pool>,
    /// The pool in the node's configuration, which applies only when the node first joins.
    pub configured_pool: Option<Pool>,
}

impl wire::NodeInfo {
    /// Returns true if the node responds to the elected master's heartbeats.
    #[doc(hidden)]
    pub fn is_responding(&self) -> bool {
        use wire::NodeState::{Dead, Removed, Suspect, Unspecified};
        !matches!(self.state(), Unspecified | Suspect | Dead | Removed)
    }
}

impl TryFrom<wire::NodeInfo> for Node {
    type Error = Refusal;

    fn try_from(node: wire::NodeInfo) -> Result<Self, Refusal> {
        Ok(Self {
            id: NodeId::from_wire(&node.id)?,
            incarnation: IncarnationId::from_wire(&node.incarnation)?,
            boot: BootId::from_wire(&node.boot)?,
            state: node.state(),
            intended_state: node.intended_state(),
            maintenance: node.maintenance,
            drained_from_bytes: node.drained_from_bytes,
            pool: Pool::from_wire(&node.pool)?,
            next_pool: node.next_pool.as_deref().map(Pool::from_wire).transpose()?,
            configured_pool: node.configured_pool.as_deref().map(Pool::from_wire).transpose()?,
            name: node.name,
            address: node.address,
            locality: node.locality,
            devices: node.devices,
        })
    }
}

impl From<&Node> for wire::NodeInfo {
    fn from(node: &Node) -> Self {
        Self {
            id: node.id.to_wire(),
            incarnation: node.incarnation.to_wire(),
            boot: node.boot.to_wire(),
            name: node.name.clone(),
            address: node.address.clone(),
            locality: node.locality.clone(),
            devices: node.devices.clone(),
            state: node.state.into(),
            intended_state: node.intended_state.into(),
            maintenance: node.maintenance,
            drained_from_bytes: node.drained_from_bytes,
            pool: node.pool.to_wire(),
            next_pool: node.next_pool.map(String::from),
            configured_pool: node.configured_pool.map(String::from),
            ..Self::default()
        }
    }
}
