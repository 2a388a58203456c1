//! The limits that writers receive with their sessions.

use std::time::Duration;

use cairn_proto::ids::{NodeId, SessionId};
use cairn_proto::wire;

use super::LeaderState;
use crate::clock::Clock;
use crate::metadata::access::reaches;
use crate::state::failure::Failure;
use crate::state::key_rules::KeyRules;
use crate::state::{State, keys};

/// Free space below which writers track a device themselves. It must outlast a node's and a client's heartbeat.
const LOW_SPACE_BYTES: u64 = 1 << 30;
/// Number of missed heartbeats after which `cairn quota set` stops waiting for a mount.
const AWAITED_HEARTBEATS: u32 = 10;
/// Number of heartbeats for which a new placement rule waits until the clients know it: one brings it, and the next
/// confirms it.
const RULE_HEARTBEATS: u32 = 3;
const RULE_CHECK_INTERVAL: Duration = Duration::from_millis(20);

impl LeaderState {
    /// Returns the limits for a client with `rights` that has those of log index `known`, or none if that is 0.
    pub(crate) fn write_limits(&self, known: u64, rights: Option<&wire::Rights>) -> Result<wire::WriteLimits, Failure> {
        let view = self.context.ledger.view()?;
        let (state, index) = (State(view.as_ref()), view.applied_index());
        let has_same_quotas = (state.version(keys::KEY_RULES)?.unwrap_or(1)..=index).contains(&known);
        let quotas = if has_same_quotas { Vec::new() } else { state.quotas()? };
        let prefixes = quotas.into_iter().map(|quota| quota.prefix);
        let key_rules = KeyRules::read(&state)?;
        let mut borders = if has_same_quotas || !key_rules.has_borders { Vec::new() } else { state.placements()? };
        borders.retain(|rule| rule.is_only && rights.is_none_or(|rights| reaches(rights, &rule.prefix, |_| true)));
        Ok(wire::WriteLimits {
            only_prefixes: borders.into_iter().map(|rule| rule.prefix).collect(),
            has_placement_rules: !key_rules.placement_lengths.is_empty(),
            index,
            has_same_quotas,
            quota_prefixes: prefixes
                .filter(|prefix| rights.is_none_or(|rights| reaches(rights, prefix, |grant| grant.write)))
                .collect(),
            masters_are_full: self.context.ledger.shortage().is_some(),
            low_nodes: self.nodes.low_on_space(LOW_SPACE_BYTES).into_iter().map(NodeId::to_wire).collect(),
            allows_continuations: true,
        })
    }

    /// Returns true if the metadata has a single copy, whose loss chunks could survive. Adoption can then recover only
    /// the files that have reached the nodes.
    pub(super) fn forbids_inline_data(&self) -> bool {
        self.context.ledger.voter_ids().len() == 1
            && self.settings.file_system.as_ref().is_none_or(|own| self.nodes.has_device_outside(own))
    }

    /// Changes a placement rule, and waits until every new write follows it.
    pub(crate) async fn set_placement_rule(
        &self,
        request: &wire::SetPlacementRuleRequest,
    ) -> Result<wire::SetPlacementRuleResponse, Failure> {
        let is_first = KeyRules::read(&State(self.context.ledger.view()?.as_ref()))?.placement_lengths.is_empty();
        let response = self.placement.set(request).await?;
        let changes_limits = request.rule.as_ref().is_some_and(|rule| rule.only || is_first);
        let (clock, period) = (&self.context.clock, self.settings.session_heartbeat * RULE_HEARTBEATS);
        let (advance, deadline) = (self.opener.end_of_advance(), clock.now() + period);
        let sender = SessionId(request.request.unwrap_or_default().client);
        let is_known = |now| self.sessions.table().all_know_limits(response.applied_index, sender, now, period);
        let is_awaited = |now| now < advance || (changes_limits && now < deadline && !is_known(now));
        while !request.dry_run && is_awaited(clock.now()) {
            tokio::time::sleep(RULE_CHECK_INTERVAL).await;
        }
        Ok(response)
    }

    /// Returns the log index up to which all responsive mounts know the quotas.
    pub(crate) fn limits_index_of_mounts(&self) -> Option<u64> {
        self.sessions
            .table()
            .lowest_limits_index(self.context.clock.now(), self.settings.session_heartbeat * AWAITED_HEARTBEATS)
    }
}
