//! The conditions on which nodes may leave a pool that a placement rule names.

use std::collections::BTreeMap;

use cairn_proto::Refusal;
use cairn_proto::ids::NodeId;
use cairn_proto::records::{Node, Pool};
use cairn_proto::wire::NodeState;

use crate::cluster::nodes::{Member, Nodes};
use crate::cluster::scheduler::RemainingPools;
use crate::state::placement::Rule;

/// Returns the first rule of each named pool.
fn by_pool(rules: &[Rule]) -> BTreeMap<Pool, &Rule> {
    rules.iter().rev().filter(|rule| !rule.pool.is_default()).map(|rule| (rule.pool, rule)).collect()
}

/// Returns the refusal of a change after which the pool of `rule` would have the `fault`.
pub(super) fn refusal(rule: &Rule, fault: &str) -> Refusal {
    let why = format!(
        "{fault}, and the placement rule for {:?} names it; add a disk to the pool first, or change its rules with \
         cairn placement",
        rule.prefix
    );
    Refusal::NodeRefused { why }
}

/// Fails if the `leaving` nodes would make the pool of a rule too small for any redundancy.
pub(super) fn check_pools_remain(nodes: &Nodes, rules: &[Rule], leaving: &[NodeId]) -> Result<(), Refusal> {
    for (pool, rule) in by_pool(rules) {
        let [before, after] = [&[], leaving].map(|leaving: &[NodeId]| nodes.staying_in(pool, leaving).len());
        if after < before.min(2) {
            let fault = if after == 0 { "lose its last disk" } else { "be too small for any redundancy" };
            return Err(refusal(rule, &format!("pool {pool} would {fault}")));
        }
    }
    Ok(())
}

/// Fails if the removal of `node` would end the pool of a rule.
pub(super) fn check_not_last(nodes: &Nodes, rules: &[Rule], node: &Node) -> Result<(), Refusal> {
    let Some(rule) = by_pool(rules).remove(&node.pool) else { return Ok(()) };
    let registered: Vec<NodeId> = nodes.table().filter_map(|Member { node: other, .. }| {
        (other.pool == node.pool && other.intended_state != NodeState::Removed).then_some(other.id)
    });
    if registered == [node.id] {
        Err(refusal(rule, &format!("pool {} would lose its last disk", node.pool)))
    } else {
        Ok(())
    }
}

/// Describes each pool of a rule whose new files would survive fewer failures.
pub(super) fn weakened_pools<'a>(
    rules: &'a [Rule],
    before: &RemainingPools,
    after: &RemainingPools,
) -> Vec<(&'a Rule, String)> {
    let loss = |(pool, rule): (Pool, &'a Rule)| {
        let (before, after) = (before.of(pool)?, after.of(pool)?);
        let (old, new) = (before.layout(), after.layout());
        let loss = if new.code() < old.code() {
            format!("change its layout from {old} to {new}, which has fewer code chunks")
        } else {
            format!("no longer survive the loss of one {}", after.level_lost_since(before)?)
        };
        Some((rule, format!("pool {pool} would {loss}")))
    };
    by_pool(rules).into_iter().filter_map(loss).collect()
}
