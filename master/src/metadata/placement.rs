//! Requests that set and list placement rules.

#[cfg(test)]
mod move_tests;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::time::Duration;

use cairn_proto::records::{Key, PLACEMENT_RULES_LIMIT, Pool, UploadKey};
use cairn_proto::{Refusal, wire};

use crate::cluster::context::Context;
use crate::metadata::queues::request_search;
use crate::state::failure::Failure;
use crate::state::format::{plan_use, wait_until_usable};
use crate::state::key_rules::KeyRules;
use crate::state::ledger::RequestId;
use crate::state::placement::{POOLS_FORMAT, Rule};
use crate::state::{State, encode, keys};
use crate::store::StoreSession;

/// Handles requests on placement rules.
pub(crate) struct PlacementManager {
    context: Context,
}

impl PlacementManager {
    /// Creates the manager for one election.
    pub(crate) fn new(context: Context) -> Self {
        Self { context }
    }

    /// Creates, changes or removes a rule.
    pub(crate) async fn set(
        &self,
        request: &wire::SetPlacementRuleRequest,
    ) -> Result<wire::SetPlacementRuleResponse, Failure> {
        let (id, prefix) = (RequestId::try_from(request.request)?, request.prefix.as_str());
        let rule = request.rule.as_ref().map(|rule| parse_rule(prefix, rule)).transpose()?;
        wait_until_usable(&self.context.ledger, POOLS_FORMAT).await?;
        let plan = |session: &mut StoreSession| {
            if let Some(rule) = &rule {
                self.check_rule(State(session.view()), rule)?;
            }
            let existed = State(session).exists(&keys::named(keys::PLACEMENT, prefix))?;
            if !request.dry_run && (existed || rule.is_some()) {
                plan_use(session, POOLS_FORMAT, &self.context.ledger.member_formats(), "a placement rule")?;
                // The later batches of a rename must not be refused.
                self.context.ledger.check_no_rename(&State(session))?;
                plan_set(session, prefix, rule.as_ref())?;
            }
            Ok(wire::SetPlacementRuleResponse { existed, applied_index: 0 })
        };
        self.context.ledger.transact_once(id, plan).await
    }

    /// Returns all rules, in order of their prefixes.
    pub(crate) async fn list(&self, min_applied_index: u64) -> Result<Vec<Rule>, Failure> {
        self.context.ledger.scan(min_applied_index, |state| Ok(state.placements()?)).await
    }

    /// Fails unless the rule's pool can hold files, and the other rules allow it.
    fn check_rule(&self, state: State<'_>, rule: &Rule) -> Result<(), Failure> {
        let (nodes, pool) = (&self.context.nodes, rule.pool);
        let refused = |why: String| Err(Refusal::GroupRefused { why }.into());
        if !nodes.pools().contains(&pool) {
            let names = nodes.pools().iter().map(Pool::to_string).collect::<Vec<_>>().join(", ");
            return refused(format!("pool {pool} does not exist; choose one of {names}, or add disks to it first"));
        }
        if nodes.pool_layout(pool, &state.cluster_settings()?.layout).is_none() {
            return refused(format!("pool {pool} is too small for any redundancy; give it at least two disks first"));
        }
        Ok(check_beside(rule, &state.placements()?)?)
    }
}

fn parse_rule(prefix: &str, rule: &wire::PlacementRule) -> Result<Rule, Refusal> {
    if !prefix.is_empty() {
        Key::check(prefix)?;
    }
    let pool = Pool::from_wire(&rule.pool)?;
    let period = (rule.period_ms > 0).then(|| Duration::from_millis(rule.period_ms));
    let fault = if prefix.starts_with(UploadKey::ROOT) {
        "uploads follow the rule of their object; set a rule for the object's prefix instead"
    } else if period.is_some() && rule.only {
        "--for moves files out of the pool, which --only forbids; omit one of them"
    } else if period.is_some() && pool.is_default() {
        "--for moves files to the default pool, so it needs another pool; omit it"
    } else {
        return Ok(Rule { prefix: prefix.to_owned(), pool, period, is_only: rule.only, since_index: 0 });
    };
    Err(Refusal::invalid(fault))
}

/// Fails if `rule` would exceed the limit, or if one rule would let data leave the pool of another around it.
fn check_beside(rule: &Rule, rules: &[Rule]) -> Result<(), Refusal> {
    let others = || rules.iter().filter(|other| other.prefix != rule.prefix);
    let weakens = |inner: &Rule, outer: &Rule| {
        outer.is_only && inner.prefix.starts_with(&outer.prefix) && !(inner.is_only && inner.pool == outer.pool)
    };
    let why = if let Some(Rule { prefix, pool, .. }) = others().find(|outer| weakens(rule, outer)) {
        format!(
            "the rule for {prefix:?} allows only pool {pool}, and no rule inside it may be weaker; change that rule first"
        )
    } else if let Some(Rule { prefix, .. }) = others().find(|inner| weakens(inner, rule)) {
        format!(
            "the rule for {prefix:?} is inside this one, and lets data leave pool {}; remove that rule first",
            rule.pool
        )
    } else if others().count() >= PLACEMENT_RULES_LIMIT {
        format!("the limit of {PLACEMENT_RULES_LIMIT} placement rules is reached; remove one first")
    } else {
        return Ok(());
    };
    Err(Refusal::GroupRefused { why })
}

/// Stores or removes the rule for `prefix`.
fn plan_set(session: &mut StoreSession, prefix: &str, rule: Option<&Rule>) -> Result<(), Failure> {
    let (key_rules, at) = (KeyRules::read(&State(session))?, keys::named(keys::PLACEMENT, prefix));
    let mut rules = State(session.view()).placements()?;
    rules.retain(|other| other.prefix != prefix);
    rules.extend(rule.cloned());
    match rule {
        Some(rule) => session.put(at, encode(&wire::PlacementRule::from(rule))),
        None => session.delete(at),
    }
    let length = |rule: &Rule| u32::try_from(rule.prefix.len()).expect("a prefix is as short as a key");
    let placement_lengths = rules.iter().map(length).collect::<BTreeSet<_>>().into_iter().collect();
    KeyRules { placement_lengths, has_borders: rules.iter().any(|rule| rule.is_only), ..key_rules }.write(session);
    Ok(request_search(session, prefix)?)
}
