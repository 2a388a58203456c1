//! Reverses one recent change, and keeps all other work.
//!
//! `events` and `grouping` guess which keys belong to an accident. `survey`, `plan` and `action` reverse exactly those.

pub(crate) mod action;
pub(crate) mod events;
pub(crate) mod grouping;
pub(crate) mod plan;
pub(crate) mod report;
pub(crate) mod search;
mod survey;
#[cfg(test)]
mod tests;

use std::cmp::Reverse;
use std::ops::Range;

use cairn_client::{Client, Scope};
use cairn_health::lacks_space_for_history;
use cairn_report::{Failure, Reporter};

use self::action::Action;
use self::events::{Events, Kind};
use self::grouping::Change;
use self::plan::Plan;
use self::survey::Survey;
use crate::point::inexactness;
use crate::states::HeldState;

/// Selects up to `limit` changes to show, newest first: `chosen`, then the major ones. Omits those that begin in
/// `border_ms`, because they may be incomplete.
pub fn listed_changes<'a, 'b>(
    changes: &'a [Change<'b>],
    chosen: &Change<'_>,
    border_ms: &Range<u64>,
    limit: usize,
) -> Vec<&'a Change<'b>> {
    let mut listed: Vec<_> = changes.iter().filter(|change| !border_ms.contains(&change.first().at_ms)).collect();
    listed.sort_by_key(|change| (change.number() != chosen.number(), change.is_minor));
    listed.truncate(limit);
    listed.sort_by_key(|change| Reverse(change.last().index));
    listed
}

/// Returns the largest earlier change that may belong to the same accident as `chosen`.
pub fn omitted_change<'a, 'b>(changes: &'a [Change<'b>], chosen: &Change<'b>) -> Option<&'a Change<'b>> {
    let earlier = changes.iter().skip_while(|change| change.number() != chosen.number()).skip(1);
    let hidden = earlier.take_while(|it| !it.has(Kind::Restore)).filter(|it| chosen.may_hide(it));
    hidden.max_by_key(|it| (it.events.len(), it.number()))
}

/// Plans the reversal of `change`, from the state at log index `now`. With `overwrites`, it also replaces later work.
///
/// The session of `writer` holds the former state of the keys that match `pattern`, until that client is closed.
pub async fn plan_undo(
    writer: &Client,
    reporter: &dyn Reporter,
    pattern: &str,
    events: &Events,
    change: &Change<'_>,
    now: u64,
    overwrites: bool,
) -> Result<Plan, Failure> {
    let past = HeldState::new(&writer.view_at_index(change.first().index - 1), pattern).await?;
    if change.has(Kind::Access)
        && let Some(why) = inexactness(&past.view, Scope::Pattern(pattern), reporter).await?
    {
        reporter.warning(&format_args!("{why}; check their modes and owners afterwards"));
    }
    Ok(Plan::new(&Survey::take(writer, events, change, now).await?, events, overwrites))
}

/// Fails if an action is forbidden, or, unless `waives_undo`, if the history would not keep the contents that the
/// plan removes.
pub async fn check_plan(client: &Client, plan: &Plan, waives_undo: bool) -> Result<(), Failure> {
    for action in &plan.actions {
        action.check(client).await?;
    }
    if !waives_undo
        && plan.actions.iter().any(Action::removes_contents)
        && lacks_space_for_history(&client.status().await?, plan.restored_bytes)
    {
        let why = "the cluster is nearly full, so the history may drop the replaced files within seconds; nothing was \
                   changed; add --no-undo, after cairn snapshot create NAME if you want to keep them";
        return Err(Failure::Incomplete(why.to_owned()));
    }
    Ok(())
}
