//! Refuses the renames that would take keys across the border of a placement rule with `only`.
//!
//! Every change of a key is conditional on the key rules, so these checks read the view.

use cairn_proto::Refusal;
use cairn_proto::records::{Key, crossed_border};

use crate::state::State;
use crate::state::failure::Failure;
use crate::state::key_rules::KeyRules;
use crate::store::StoreSession;

/// Fails if the keys `from` and `to` are on different sides of a border.
pub(super) fn check_rename(session: &StoreSession, from: &Key, to: &Key) -> Result<(), Failure> {
    check_same_side(State(session.view()), &KeyRules::read(&State(session))?, from, to)
}

/// Fails if the keys of the directory `from` could cross a border on their way to `to`.
pub(super) fn check_directory_rename(session: &StoreSession, from: &str, to: &str) -> Result<(), Failure> {
    if !KeyRules::read(&State(session))?.has_borders {
        return Ok(());
    }
    let rules = State(session.view()).placements()?.into_iter();
    let prefixes: Vec<String> = rules.filter(|rule| rule.is_only).map(|rule| rule.prefix).collect();
    let crossed = crossed_border(&prefixes, [from, to], true);
    crossed.map_or(Ok(()), |prefix| Err(Refusal::crosses_border(prefix).into()))
}

pub(super) fn check_same_side(state: State<'_>, rules: &KeyRules, from: &Key, to: &Key) -> Result<(), Failure> {
    let (left, entered) = (state.border_of(rules, from.as_str())?, state.border_of(rules, to.as_str())?);
    let crossed = left.as_ref().or(entered.as_ref()).filter(|_| left != entered);
    crossed.map_or(Ok(()), |rule| Err(Refusal::crosses_border(&rule.prefix).into()))
}
