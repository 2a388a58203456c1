//! Restores the placement rules before the files.
//!
//! A rule with `only` protects the files, so every restore needs it. The other rules are settings.

use std::collections::BTreeMap;

use cairn_client::prefix_spelling::ends_inside_name;
use cairn_client::{Client, ClientError};
use cairn_proto::records::Pool;
use cairn_proto::wire::StatusScope;
use cairn_report::{Failure, quote};

use super::plan::RestorePlan;
use super::report::{SettingCounts, not_stored};
use crate::error::{Notify, affects_every_key};
use crate::list::saved_rule::SavedRule;
use crate::scope::Scope;

/// Returns the saved rules for the `wanted` keys, in the order of their prefixes.
pub(super) fn wanted_rules(plan: &RestorePlan, wanted: &Scope) -> Vec<SavedRule> {
    let mut rules = BTreeMap::new();
    for list in plan.sources.iter().rev() {
        rules.retain(|_, rule: &mut &SavedRule| !list.scope().covers(&rule.scope()));
        let saved = list.header.iter().flat_map(|header| &header.placement);
        rules.extend(saved.filter(|rule| rule.scope().overlaps(wanted)).map(|rule| (&rule.prefix, rule)));
    }
    rules.into_values().cloned().collect()
}

/// Sets the `saved` rules that the cluster lacks: those with `only`, and with `counts` also the others. `new_pools`
/// replaces saved pools. Fails, and changes nothing, if a rule with `only` is refused.
pub(super) async fn restore(
    client: &Client,
    saved: Vec<SavedRule>,
    new_pools: &BTreeMap<Pool, Pool>,
    notify: Notify,
    mut counts: Option<&mut SettingCounts>,
    mut on_problem: impl FnMut(Failure),
) -> Result<(), Failure> {
    if saved.is_empty() {
        return Ok(());
    }
    let (current, status) =
        (SavedRule::read_all(client, &Scope::All).await?, client.status_for(StatusScope::Capacity).await?);
    let (mut missing, mut notes, mut found) = (Vec::new(), Vec::new(), SettingCounts::default());
    for saved in saved {
        let (old, name) = (saved.pool, spelling(&saved.prefix));
        let rule = SavedRule { pool: new_pools.get(&old).copied().unwrap_or(old), ..saved };
        let is_confined = current.iter().any(|it| it.only && rule.prefix.starts_with(&it.prefix));
        let has_pool = rule.pool.is_default() || status.pools.iter().any(|it| it.name == rule.pool.to_string());
        let skipped = match current.iter().find(|it| it.prefix == rule.prefix) {
            _ if rule.only && is_confined => None,
            Some(it) if *it == rule => None,
            _ if rule.pool.is_default() && !old.is_default() => Some("--pool names the default pool".to_owned()),
            _ if rule.only => {
                let cause = if has_pool {
                    refusal(client, &rule).await?
                } else {
                    Some(format!("this cluster has no pool {}", rule.pool))
                };
                if let Some(cause) = cause {
                    return Err(Failure::other(format!(
                        "nothing was restored: the files of {name} must stay in the pool {old} (--only), but {cause}. \
                         An administrator can name another pool with --pool {old}=NAME, or give up the rule with \
                         --pool {old}=default"
                    )));
                }
                missing.push(rule);
                continue;
            }
            _ if !has_pool => Some(format!("this cluster has no pool {}", rule.pool)),
            Some(_) => Some("this cluster has another rule for it".to_owned()),
            None if is_confined => Some("it is inside a rule with --only".to_owned()),
            None if counts.is_none() => Some("only --settings restores it".to_owned()),
            None => {
                missing.push(rule);
                continue;
            }
        };
        *if skipped.is_some() { &mut found.skipped } else { &mut found.present } += 1;
        notes.extend(skipped.map(|why| format!("skipped the placement rule for {name}: {why}")));
    }
    for note in notes {
        notify(format_args!("backup restore: {note}"));
    }
    for rule in missing {
        let name = spelling(&rule.prefix);
        match client.set_placement_rule(&rule.to_wire()).await {
            Ok(()) => {
                found.restored += 1;
                let only = if rule.only { ", with --only" } else { "" };
                notify(format_args!("backup restore: {name} is now in the pool {}{only}", rule.pool));
            }
            Err(error) if rule.only || affects_every_key(&error) => return Err(error.into()),
            Err(error) => {
                found.left += 1;
                on_problem(not_stored(&format!("placement rule for {name}"), &error.into()));
            }
        }
    }
    if let Some(counts) = &mut counts {
        **counts = found;
    }
    Ok(())
}

/// Fails if a `saved` rule with `only` confines keys that would be restored under `to`, unless the cluster confines
/// those too, or `new_pools` gives the rule up.
pub(super) async fn check_confined(
    client: &Client,
    saved: &[SavedRule],
    new_pools: &BTreeMap<Pool, Pool>,
    to: &Scope,
) -> Result<(), Failure> {
    let is_binding = |rule: &&SavedRule| rule.only && !new_pools.get(&rule.pool).is_some_and(|new| new.is_default());
    let Some(SavedRule { prefix, pool, .. }) = saved.iter().find(is_binding) else { return Ok(()) };
    if SavedRule::read_all(client, to).await?.iter().any(|rule| rule.only && rule.scope().covers(to)) {
        return Ok(());
    }
    Err(Failure::other(format!(
        "nothing was restored: the files of {} must stay in the pool {pool} (--only), and no such rule covers {to}. \
         Restore them inside one, or give up the rule with --pool {pool}=default",
        spelling(prefix)
    )))
}

/// Returns the reason why the masters would refuse `rule`.
async fn refusal(client: &Client, rule: &SavedRule) -> Result<Option<String>, ClientError> {
    match client.check_placement_rule(&rule.to_wire()).await {
        Err(error) if affects_every_key(&error) => Err(error),
        checked => Ok(checked.err().map(|error| format!("that rule cannot be set: {error}"))),
    }
}

/// Returns `prefix` as `cairn placement` accepts it.
fn spelling(prefix: &str) -> String {
    let text = match prefix {
        "" => "s3://".to_owned(),
        _ if ends_inside_name(prefix) => format!("{prefix}*"),
        _ => prefix.to_owned(),
    };
    quote(&text).into_owned()
}
