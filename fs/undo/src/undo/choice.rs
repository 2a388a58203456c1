//! Chooses the change to preview. Without its number or a confirmation, an undo only brings deleted files back.

use cairn_proto::wire::Origin;

use super::change::{Change, Work};
use super::events::{Events, exists_before};
use super::own_files::{hidden_part, is_in_own_directory};

/// Returns whether `change` can be the accident of `caller`. The others are only listed.
pub(super) fn counts(change: &Change<'_>, events: &Events, caller: &Origin) -> bool {
    let is_hidden_rewrite = |(first, last)| {
        let was_there = exists_before(first) || is_in_own_directory(first, &events.prefix);
        hidden_part(last, &events.prefix).is_some() && was_there && (last.after.is_some() || last.before.is_none())
    };
    // The caller's own process has only redirected its output.
    let is_automatic = |origin: &Origin| origin.is_save || (origin.command != 0 && origin.command == caller.command);
    change.work == Work::Main
        && !change.is_undo()
        && !change.with_open().all(|event| is_automatic(&event.origin))
        && !change.effects().all(is_hidden_rewrite)
}

/// Chooses among the changes that count, newest first. Also returns whether the choice is harmless: it is the newest
/// change, and only deleted files. With `resumes`, such a change is chosen even if it is undone.
pub(super) fn choose<'a, 'b>(
    counted: impl Iterator<Item = &'b Change<'a>>,
    events: &Events,
    resumes: bool,
) -> Option<(&'b Change<'a>, bool)> {
    let mut judged = counted.enumerate().map(|(age, change)| (change, age == 0 && change.only_deletes()));
    judged.find(|(change, is_harmless)| (resumes && *is_harmless) || !change.is_undone(events))
}
