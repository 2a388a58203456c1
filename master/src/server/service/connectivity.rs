use std::sync::Arc;

use cairn_proto::ids::{MasterId, NodeId};
use cairn_proto::wire::connectivity_server::{Connectivity, ConnectivityServer};
use cairn_proto::{Refusal, wire};
use tokio::sync::Semaphore;
use tonic::{Request, Response, Status, async_trait};

use crate::clock::Clock;
use crate::server::node_probe::{NodeProbe, PROBED_NODES_LIMIT};

/// Maximum number of concurrent probes. The elected master sends one at a time, but its predecessor's may still run.
const PROBES_LIMIT: usize = 2;

/// The gRPC service that probes nodes for the elected master.
pub(crate) struct ConnectivityService {
    disk: MasterId,
    probe: NodeProbe,
    probes: Semaphore,
    clock: Arc<dyn Clock>,
}

impl ConnectivityService {
    /// Creates the service of the master with the disk id `disk`.
    pub(crate) fn new(disk: MasterId, probe: NodeProbe, clock: Arc<dyn Clock>) -> Self {
        Self { disk, probe, probes: Semaphore::new(PROBES_LIMIT), clock }
    }

    /// Wraps the service in its gRPC server type.
    pub(crate) fn into_server(self) -> ConnectivityServer<Self> {
        ConnectivityServer::new(self)
    }

    fn validate(&self, request: &wire::ProbeNodesRequest) -> Result<Vec<NodeId>, Refusal> {
        let meant = MasterId::from_wire(&request.target_disk)?;
        if meant != self.disk {
            return Err(Refusal::WrongDisk { disk: meant.to_string() });
        }
        if request.nodes.len() > PROBED_NODES_LIMIT {
            return Err(Refusal::invalid(format!("cannot probe more than {PROBED_NODES_LIMIT} nodes")));
        }
        request.nodes.iter().map(|id| Ok(NodeId::from_wire(id)?)).collect()
    }
}

#[async_trait]
impl Connectivity for ConnectivityService {
    async fn probe_nodes(
        &self,
        request: Request<wire::ProbeNodesRequest>,
    ) -> Result<Response<wire::ProbeNodesResponse>, Status> {
        let nodes = self.validate(request.get_ref())?;
        if nodes.is_empty() {
            // The elected master only checks that this master is running, or reads its clock.
            return Ok(Response::new(wire::ProbeNodesResponse { reached: 0, wall_ms: Some(self.clock.unix_ms()) }));
        }
        let busy = |_| Refusal::NotReady { why: "other probes are running".to_owned() };
        let _permit = self.probes.try_acquire().map_err(busy)?;
        let reached = self.probe.count_reachable(&nodes).await.map_err(|failure| failure.into_status(None))?;
        let reached = u32::try_from(reached).unwrap_or(u32::MAX);
        Ok(Response::new(wire::ProbeNodesResponse { reached, wall_ms: Some(self.clock.unix_ms()) }))
    }
}
