//! Keeps contents inside the placement rules with `only`, and keeps other keys from sharing them.
//!
//! Every change of a key is conditional on the key rules, so these checks read the view.

use cairn_proto::Refusal;
use cairn_proto::records::Segment;

use super::CommitRequest;
use super::crossing::check_same_side;
use crate::state::State;
use crate::state::failure::Failure;
use crate::state::key_rules::KeyRules;
use crate::store::StoreSession;

/// Fails if the commit shares data across a border, or seals a segment outside its pool. `placed_at` returns a log
/// index that a segment's placement has not preceded.
pub(super) fn check_commit(
    session: &StoreSession,
    request: &CommitRequest,
    placed_at: impl Fn(&Segment) -> u64,
) -> Result<(), Failure> {
    let (state, rules) = (State(session.view()), KeyRules::read(&State(session))?);
    if !rules.has_borders {
        return Ok(());
    }
    for source in &request.sources {
        if let Some(found) = state.blob(*source)? {
            check_same_side(state, &rules, &state.reported_key_of_blob(&found.record)?, &request.key)?;
        }
    }
    let Some(rule) = state.border_of(&rules, request.key.as_str())? else { return Ok(()) };
    // A write that began before the rule is accepted, because a refusal would lose it. It moves like any older file.
    for (segment, _) in request.all_sealed().filter(|(segment, _)| placed_at(segment) >= rule.since_index) {
        let mut is_inside = segment.contents.is_none();
        for place in segment.chunks.iter().filter_map(|chunk| chunk.place) {
            is_inside &= state.node(place.node)?.is_some_and(|found| found.record.pool == rule.pool);
        }
        if !is_inside {
            return Err(Refusal::crosses_border(&rule.prefix).into());
        }
    }
    Ok(())
}
