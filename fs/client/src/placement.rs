//! The rules that choose the pool of the files under a key prefix.

use cairn_proto::records::{Key, Pool, Segment};
use cairn_proto::wire;
use cairn_proto::wire::placement_client::PlacementClient;

use crate::client::Client;
use crate::error::{ClientError, UNKNOWN_CALL};
use crate::reading::FoundBlob;

impl Client {
    /// Creates or replaces the rule for `rule.prefix`. Later writes follow it, and the stored files move in the
    /// background. Needs an administrator.
    pub async fn set_placement_rule(&self, rule: &wire::PlacementRule) -> Result<(), ClientError> {
        self.change_placement(&rule.prefix, Some(rule), false).await.map(drop)
    }

    /// Fails as [`Self::set_placement_rule`] would, but changes nothing.
    pub async fn check_placement_rule(&self, rule: &wire::PlacementRule) -> Result<(), ClientError> {
        self.change_placement(&rule.prefix, Some(rule), true).await.map(drop)
    }

    /// Removes the rule for `prefix`, and returns whether it existed. Its files then follow the rule for a shorter
    /// prefix, or move to the default pool. Needs an administrator.
    pub async fn remove_placement_rule(&self, prefix: &str) -> Result<bool, ClientError> {
        self.change_placement(prefix, None, false).await
    }

    /// Lists the rules for the keys that this client may list, with the data that has yet to move.
    pub async fn placement_rules(&self) -> Result<wire::ListPlacementRulesResponse, ClientError> {
        self.list_placement_rules(false).await
    }

    async fn list_placement_rules(
        &self,
        omits_misplaced: bool,
    ) -> Result<wire::ListPlacementRulesResponse, ClientError> {
        let request = wire::ListPlacementRulesRequest { min_applied_index: self.observed_index(), omits_misplaced };
        match self.connection.overview("read the placement rules", PlacementClient::LIST_PLACEMENT_RULES, request).await
        {
            // A cluster has no rules while it has a master of 0.7.0.
            Err(ClientError::Refused { why, .. }) if why == UNKNOWN_CALL => {
                Ok(wire::ListPlacementRulesResponse::default())
            }
            listed => listed,
        }
    }

    /// Returns the rules for any key that begins with `prefix`, in the order of their prefixes. Omits a rule that a
    /// longer one overrides for all these keys.
    #[doc(hidden)]
    pub async fn placement_rules_for(&self, prefix: &str) -> Result<Vec<wire::PlacementRule>, ClientError> {
        let listed = self.list_placement_rules(true).await?.rules.into_iter().filter_map(|status| status.rule);
        let (mut around, inside): (Vec<_>, Vec<_>) = listed.partition(|rule| prefix.starts_with(&rule.prefix));
        Ok(around.pop().into_iter().chain(inside.into_iter().filter(|rule| rule.prefix.starts_with(prefix))).collect())
    }

    /// Like [`Self::may_share`], but also returns false if `source`, the blob of `from`, is still outside the only pool
    /// of `to`. A lock on the copy could keep it there. Sends a request only under a rule with `only`.
    #[doc(hidden)]
    pub async fn may_share_blob(&self, from: &Key, source: &FoundBlob, to: &Key) -> Result<bool, ClientError> {
        let may_share = self.may_share(from, to);
        if !may_share || !self.connection.sessions.limits.is_confined(to.as_str()) {
            return Ok(may_share);
        }
        let listed = Box::pin(self.list_placement_rules(true)).await?;
        let mut rules = listed.rules.into_iter().filter_map(|status| status.rule);
        let Some(rule) = rules.find(|rule| rule.only && to.as_str().starts_with(&rule.prefix)) else { return Ok(true) };
        let is_inside = |segment: &Segment| {
            let mut nodes = segment.chunks.iter().filter_map(|chunk| source.node(chunk.place?.node));
            segment.contents.is_none() && nodes.all(|node| Pool::from_wire(&rule.pool) == Ok(node.pool))
        };
        Ok(source.segments().iter().all(is_inside))
    }

    async fn change_placement(
        &self,
        prefix: &str,
        rule: Option<&wire::PlacementRule>,
        dry_run: bool,
    ) -> Result<bool, ClientError> {
        let request = |id| wire::SetPlacementRuleRequest {
            request: Some(id),
            prefix: prefix.to_owned(),
            rule: rule.cloned(),
            dry_run,
        };
        let response =
            self.connection.mutate("change the placement rule", PlacementClient::SET_PLACEMENT_RULE, request).await?;
        self.connection.open_segments.observe_index(response.applied_index);
        Ok(response.existed)
    }
}
