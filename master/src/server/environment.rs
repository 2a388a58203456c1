use std::sync::Arc;

use cairn_proto::transport::{Connector, TcpConnector};

use crate::clock::{Clock, SystemClock};
use crate::store::LogWriting;

/// The network, clock and log writer that a master runs with. The daemon uses the defaults. Tests inject replacements,
/// which no configuration can select.
#[derive(Debug, Clone)]
pub struct Environment {
    /// Opens connections to other masters and to nodes.
    pub connector: Arc<dyn Connector>,
    /// The source of time.
    pub clock: Arc<dyn Clock>,
    /// Selects which thread writes the Raft log.
    pub log_writing: LogWriting,
}

impl Default for Environment {
    fn default() -> Self {
        Self { connector: Arc::new(TcpConnector), clock: Arc::new(SystemClock), log_writing: LogWriting::Thread }
    }
}
