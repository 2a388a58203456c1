use std::sync::Arc;

use cairn_proto::wire;
use cairn_proto::wire::placement_server::Placement;
use tonic::{Request, async_trait};

use super::sender::{Sender, peer_of};
use super::{LeaderService, RpcResult};
use crate::metadata::access::reaches;
use crate::server::leader_state::LeaderState;

/// The gRPC service for placement rules.
#[async_trait]
impl Placement for LeaderService {
    async fn set_placement_rule(
        &self,
        request: Request<wire::SetPlacementRuleRequest>,
    ) -> RpcResult<wire::SetPlacementRuleResponse> {
        let (caller, request) = (Sender::of(&request), request.into_inner());
        let set = |leader: Arc<LeaderState>| async move {
            if !request.dry_run {
                let command = if request.rule.is_some() { "set placement rule" } else { "remove placement rule" };
                caller.log_command(command, &request.prefix);
            }
            leader.set_placement_rule(&request).await
        };
        self.gate.change(set).await
    }

    async fn list_placement_rules(
        &self,
        request: Request<wire::ListPlacementRulesRequest>,
    ) -> RpcResult<wire::ListPlacementRulesResponse> {
        let (peer, request) = (peer_of(&request), request.into_inner());
        let list = |leader: Arc<LeaderState>| async move {
            let (mut rules, rights) = (leader.placement.list(request.min_applied_index).await?, leader.rights(peer)?);
            rules.retain(|rule| rights.as_ref().is_none_or(|rights| reaches(rights, &rule.prefix, |grant| grant.list)));
            let misplaced = if request.omits_misplaced { None } else { Some(leader.misplaced().await?) };
            // A problem may name any key.
            let shown = |figures: wire::Misplaced| {
                if rights.is_none() { figures } else { wire::Misplaced { problem: String::new(), ..figures } }
            };
            let rules = rules.iter().map(|rule| wire::PlacementRuleStatus {
                rule: Some(rule.into()),
                misplaced: misplaced.as_ref().map(|all| shown(all.of_rule(&rule.prefix))),
            });
            let misplaced_without_rule = misplaced.as_ref().map(|all| shown(all.without_rule()));
            Ok(wire::ListPlacementRulesResponse { rules: rules.collect(), misplaced_without_rule })
        };
        self.gate.read(list).await
    }
}
