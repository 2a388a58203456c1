//! Selects the changes to list, and decides how far back the history is read.

use cairn_proto::wire::Origin;

use super::change::{Change, split_number};
use super::choice::{choose, counts};
use super::events::{Events, ancestry_of};
use super::grouping::{group, reduce_to_deletions, without_kept_directories};
use super::lanes::Lanes;
use crate::actor::COMMAND_PAUSE_MS;

/// Number of events after which no more are read only to fill the list.
const LISTED_EVENTS_LIMIT: usize = 500_000;

/// The options that select a change.
#[derive(Debug, Clone, Default)]
#[expect(clippy::struct_excessive_bools, reason = "the options are independent")]
pub struct Search {
    pub number: Option<u64>,
    /// The pause that ends every change, in place of the defaults. It also joins the destructive changes of a user.
    pub pause_ms: Option<u64>,
    /// Includes the changes of other users.
    pub of_everyone: bool,
    /// Omits the changes that only added data.
    pub only_destructive: bool,
    /// Maximum number of listed changes.
    pub limit: usize,
    /// Reads only as far back as the list needs, because the user chooses the change.
    pub only_lists: bool,
    /// Whether the undo is applied without a question.
    pub is_unasked: bool,
    /// The origin of the calling process. It is empty for the console.
    pub caller: Origin,
}

impl Search {
    /// Returns the users whose changes are listed, or none for all.
    pub(super) fn owners(&self) -> Vec<String> {
        let names = [&self.caller.user, &self.caller.invoker].into_iter();
        names.filter(|name| !self.of_everyone && !name.is_empty()).cloned().collect()
    }

    /// Returns all changes, the one that began last first. The start of the oldest may not have been read.
    pub(super) fn groups<'a>(&self, events: &'a Events) -> Vec<Change<'a>> {
        let lanes = match self.number.map(split_number) {
            None => {
                self.caller.ancestry.as_ref().map(|own| Lanes::of_caller(own, events.all.iter().chain(&events.open)))
            }
            Some((depth, start)) => {
                let first = events.all.iter().find(|event| (event.index, u64::from(event.part)) == start);
                first.and_then(ancestry_of).map(|ancestry| Lanes::above(ancestry, depth))
            }
        };
        group(events, lanes.unwrap_or_default(), self.pause_ms)
    }

    /// Like [`Self::groups`], with the events that an undo reverses.
    pub(super) fn changes<'a>(&self, events: &'a Events) -> Vec<Change<'a>> {
        let changes = self.groups(events).into_iter().map(without_kept_directories).map(reduce_to_deletions);
        changes.filter(|change| !self.only_destructive || change.is_destructive() || change.is_undo()).collect()
    }

    /// Returns the change with the number, or else the default. The flag is true if it needs no confirmation.
    pub(super) fn choose<'a, 'b>(&self, changes: &'b [Change<'a>], events: &Events) -> Option<(&'b Change<'a>, bool)> {
        match self.number {
            Some(number) => changes.iter().find(|change| change.number() == number).map(|change| (change, true)),
            None => choose(changes.iter().filter(|it| counts(it, events, &self.caller)), events, self.is_unasked),
        }
    }

    /// Returns whether the start of `change` was read. A line may pause for any time. Later changes can have earlier
    /// times, if the date has stepped back.
    pub(super) fn is_complete(&self, events: &Events, change: &Change<'_>) -> bool {
        let margin_ms = self.pause_ms.unwrap_or(0).max(COMMAND_PAUSE_MS);
        events.reached.is_none_or(|(_, reached_ms)| {
            let has_line = change.typed_ms.is_none_or(|typed_ms| reached_ms + margin_ms <= typed_ms);
            has_line && reached_ms.abs_diff(change.start.at_ms) >= margin_ms
        })
    }

    /// Returns whether the history may have dropped the start of `change`.
    pub(super) fn may_be_cut(&self, events: &Events, change: &Change<'_>) -> bool {
        events.dropped_ms.is_some_and(|dropped_ms| {
            dropped_ms.abs_diff(change.first().at_ms) < self.pause_ms.unwrap_or(COMMAND_PAUSE_MS)
                || change.typed_ms.is_some_and(|typed_ms| typed_ms <= dropped_ms)
        })
    }

    /// Returns whether `events` have the first `changes` of a list, or are too many for it.
    pub(super) fn has_list(&self, events: &Events, changes: &[Change<'_>]) -> bool {
        let complete = changes.iter().take(self.limit).filter(|change| self.is_complete(events, change));
        complete.count() == self.limit || events.all.len() >= LISTED_EVENTS_LIMIT
    }

    /// Returns whether `events` have the list and the whole chosen change, or cannot have the change with the number.
    pub(super) fn is_satisfied(&self, events: &Events) -> bool {
        let changes = self.changes(events);
        let is_past = |(number, (index, _))| index < split_number(number).1.0;
        match self.choose(&changes, events).filter(|_| !self.only_lists) {
            Some((chosen, _)) => self.is_complete(events, chosen) && self.has_list(events, &changes),
            None if self.only_lists => self.has_list(events, &changes),
            None => self.number.zip(events.reached).is_some_and(is_past),
        }
    }
}
