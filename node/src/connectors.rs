use std::sync::Arc;

use cairn_proto::security::{Peer, Protection};
use cairn_proto::transport::{Connector, TcpConnector};

/// The connectors for outgoing connections to masters and to other nodes.
#[derive(Debug, Clone)]
pub(crate) struct Connectors {
    pub(crate) masters: Arc<dyn Connector>,
    pub(crate) nodes: Arc<dyn Connector>,
}

impl Connectors {
    /// Creates the connectors. They use TLS if `protection` is given.
    pub(crate) fn new(protection: Option<&Protection>) -> Self {
        let to = |peer| Protection::over(protection, Arc::new(TcpConnector), peer);
        Self { masters: to(Peer::Master), nodes: to(Peer::Node) }
    }
}
