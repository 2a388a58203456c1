use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use cairn_proto::ids::{BlobId, NodeId, SegmentId};
use cairn_proto::records::Pool;
use cairn_proto::wire::node_admin_server::NodeAdmin;
use cairn_proto::{Refusal, wire};
use prost::Message;
use tonic::{Request, async_trait};

use super::sender::Sender;
use super::{LeaderService, RpcResult, plain_handlers};
use crate::server::leader_state::LeaderState;

fn node(id: &[u8]) -> Result<NodeId, Refusal> {
    Ok(NodeId::from_wire(id)?)
}

/// Returns a node's name, or its id if the node is unknown.
fn name_of(leader: &LeaderState, id: NodeId) -> String {
    leader.nodes.info(id).map_or_else(|| id.to_string(), |node| node.name)
}

/// The gRPC service for administering storage nodes.
#[async_trait]
impl NodeAdmin for LeaderService {
    plain_handlers! {
        list_nodes(ListNodesRequest) -> ListNodesResponse:
            read |leader, _| Ok(wire::ListNodesResponse { nodes: leader.administration.list().await? });
        get_activity(GetActivityRequest) -> GetActivityResponse:
            read |leader, request| leader.nodes.activity(request.events as usize);
        get_rebalance(GetRebalanceRequest) -> GetRebalanceResponse:
            read |leader, _| Ok(leader.rebalancing.report()?);
    }

    async fn list_node_events(
        &self,
        request: Request<wire::ListNodeEventsRequest>,
    ) -> RpcResult<wire::ListNodeEventsResponse> {
        let id = node(&request.into_inner().node)?;
        let list = |leader: Arc<LeaderState>| async move {
            Ok(wire::ListNodeEventsResponse { events: leader.nodes.events(id)? })
        };
        self.gate.read(list).await
    }

    async fn plan_drain(&self, request: Request<wire::PlanDrainRequest>) -> RpcResult<wire::PlanDrainResponse> {
        let id = node(&request.into_inner().node)?;
        self.gate
            .read(|leader: Arc<LeaderState>| async move { leader.administration.drain_plan_response(id).await })
            .await
    }

    async fn set_node_intent(
        &self,
        request: Request<wire::SetNodeIntentRequest>,
    ) -> RpcResult<wire::SetNodeIntentResponse> {
        let (caller, request) = (Sender::of(&request), request.into_inner());
        let (id, wanted) = (node(&request.node)?, request.intent());
        let maintenance = Duration::from_millis(request.maintenance_ms);
        let change = move |leader: Arc<LeaderState>| async move {
            caller.log_command(wanted.as_str_name(), name_of(&leader, id));
            let node = leader.administration.set_intent(id, wanted, maintenance).await?;
            Ok(wire::SetNodeIntentResponse { node: Some(node) })
        };
        self.gate.change(change).await
    }

    async fn retire(&self, request: Request<wire::RetireRequest>) -> RpcResult<wire::RetireResponse> {
        let (caller, request) = (Sender::of(&request), request.into_inner());
        let ids = request.nodes.iter().map(|id| node(id)).collect::<Result<BTreeSet<NodeId>, Refusal>>()?;
        let (starts, accepts_lower) = (request.start, request.accept_lower_tolerance);
        let retire = move |leader: Arc<LeaderState>| async move {
            if starts {
                let names: Vec<String> = ids.iter().map(|id| name_of(&leader, *id)).collect();
                caller.log_command(
                    if accepts_lower { "retire with a lower tolerance" } else { "retire" },
                    names.join(", "),
                );
            }
            leader.administration.retire(ids.into_iter().collect(), None, starts, accepts_lower).await
        };
        self.gate.change(retire).await
    }

    async fn set_node_pool(&self, request: Request<wire::SetNodePoolRequest>) -> RpcResult<wire::RetireResponse> {
        let (caller, request) = (Sender::of(&request), request.into_inner());
        let ids = request.nodes.iter().map(|id| node(id)).collect::<Result<BTreeSet<NodeId>, Refusal>>()?;
        let pool = Pool::from_wire(&request.pool).map_err(Refusal::from)?;
        let change = move |leader: Arc<LeaderState>| async move {
            if request.start {
                let names: Vec<String> = ids.iter().map(|id| name_of(&leader, *id)).collect();
                caller.log_command("set pool", format!("{pool}: {}", names.join(", ")));
            }
            let ids = ids.into_iter().collect();
            leader.administration.retire(ids, Some(pool), request.start, request.accept_lower_tolerance).await
        };
        self.gate.change(change).await
    }

    async fn plan_removal(&self, request: Request<wire::PlanRemovalRequest>) -> RpcResult<wire::PlanRemovalResponse> {
        let id = node(&request.into_inner().node)?;
        self.gate
            .read(|leader: Arc<LeaderState>| async move { leader.administration.removal_plan_response(id).await })
            .await
    }

    async fn set_rebalance(
        &self,
        request: Request<wire::SetRebalanceRequest>,
    ) -> RpcResult<wire::SetRebalanceResponse> {
        let caller = Sender::of(&request);
        let stopped = request.into_inner().stopped;
        caller.log_command("rebalance", if stopped { "stop" } else { "start" });
        let change = move |leader: Arc<LeaderState>| async move {
            leader.rebalancing.set_stopped(stopped).await?;
            Ok(wire::SetRebalanceResponse {})
        };
        self.gate.change(change).await
    }

    async fn accept_older_state(
        &self,
        request: Request<wire::AcceptOlderStateRequest>,
    ) -> RpcResult<wire::AcceptOlderStateResponse> {
        let caller = Sender::of(&request);
        caller.log_command("accept older state", "masters");
        let wire::AcceptOlderStateRequest { reviewed, discarded_masters } = request.into_inner();
        if !discarded_masters.is_empty() {
            caller.log_command("discard masters", discarded_masters.join(", ").escape_debug());
        }
        let members = self.group.masters();
        let reviewed = reviewed.map(|reviewed| reviewed.nodes.iter().map(|id| node(id)).collect()).transpose()?;
        let accept = |leader: Arc<LeaderState>| async move {
            leader.nodes.commands().guard().require_discarded(&members, &discarded_masters)?;
            leader.accept_older_state(reviewed).await?;
            Ok(wire::AcceptOlderStateResponse {})
        };
        self.gate.change(accept).await
    }

    async fn list_orphans(&self, request: Request<wire::ListOrphansRequest>) -> RpcResult<wire::ListOrphansResponse> {
        let start_after = SegmentId::from_wire_opt(&request.into_inner().start_after).map_err(Refusal::from)?;
        self.gate.read(|leader: Arc<LeaderState>| async move { leader.adoption.list(start_after).await }).await
    }

    async fn adopt_orphan(&self, request: Request<wire::AdoptOrphanRequest>) -> RpcResult<wire::AdoptOrphanResponse> {
        let caller = Sender::of(&request);
        let mode = request.get_ref().into();
        let segment = SegmentId::from_wire(&request.get_ref().segment).map_err(Refusal::from)?;
        caller.log_command("adopt", segment);
        let adopt = move |leader: Arc<LeaderState>| async move { leader.adoption.adopt(segment, mode).await };
        self.gate.change(adopt).await
    }

    async fn supply_blob(&self, request: Request<wire::SupplyBlobRequest>) -> RpcResult<wire::SupplyBlobResponse> {
        let (caller, request) = (Sender::of(&request), request.into_inner());
        let (blob, size_bytes) = (BlobId::from_wire(&request.blob).map_err(Refusal::from)?, request.encoded_len());
        if request.data.is_some() {
            caller.log_command("supply lost data", blob);
        }
        let supply = move |leader: Arc<LeaderState>| async move {
            if let Some(supplied) = leader.supplies.supply(&leader.blobs, request).await? {
                caller.log_supply(blob, &supplied);
            }
            Ok(wire::SupplyBlobResponse {})
        };
        self.gate.change_with(size_bytes, supply).await
    }

    async fn remove_node(&self, request: Request<wire::RemoveNodeRequest>) -> RpcResult<wire::RemoveNodeResponse> {
        let (caller, request) = (Sender::of(&request), request.into_inner());
        let id = node(&request.node)?;
        let change = move |leader: Arc<LeaderState>| async move {
            caller.log_command(if request.accept_loss { "remove by force" } else { "remove" }, name_of(&leader, id));
            let cost = leader.administration.remove(id, request.accept_loss).await?;
            let (chunks, blobs, lost_blobs) = (cost.chunks, cost.blobs, cost.lost_blobs);
            Ok(wire::RemoveNodeResponse { chunks, blobs, lost_blobs })
        };
        self.gate.change(change).await
    }
}
