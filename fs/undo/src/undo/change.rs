//! A group of events that is undone together, and its net effect.

use std::collections::{HashMap, HashSet};

use cairn_client::ChangedKey;
use cairn_proto::records::Key;

use super::events::{Events, destroys, exists_before, is_deletion, is_thinned, outline};
use crate::action::access;
use crate::actor::{UNDO_PROGRAM, number_of_undo};
use crate::key_streams::is_marker;

/// Distinguishes the numbers of changes that begin in the same batch. It keeps them below 2^53, as JSON needs.
const PART_FACTOR: u64 = 10_000_000_000_000;
/// Distinguishes the number of a step from that of the line which begins with it, so that it selects the same events
/// for any caller.
const DEPTH_FACTOR: u64 = PART_FACTOR / 100;

/// The kinds of work in a lane. Each has changes of its own.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum Work {
    Main,
    /// The database and the log of a server never pause, so they would join all its actions.
    Background,
    /// The history of a shell, or a similar file.
    RecordOfUse,
}

#[derive(Debug, Clone)]
pub(super) struct Change<'a> {
    /// The committed events, oldest first.
    pub(super) events: Vec<&'a ChangedKey>,
    /// Its files that are still open.
    pub(super) open: Vec<&'a ChangedKey>,
    /// The first committed event, or else an open file.
    pub(super) start: &'a ChangedKey,
    /// The number of ancestors that it shares with the caller, if it is in the caller's job or line.
    pub(super) depth: usize,
    pub(super) work: Work,
    /// The time at which its typed line began, if no pause can end it.
    pub(super) typed_ms: Option<u64>,
}

/// The first and the last event of a key in a change.
pub(super) type Ends<'a> = (&'a ChangedKey, &'a ChangedKey);

impl<'a> Change<'a> {
    pub(super) fn first(&self) -> &'a ChangedKey {
        self.events.first().unwrap_or(&self.start)
    }

    pub(super) fn last(&self) -> &'a ChangedKey {
        self.events.last().unwrap_or(&self.start)
    }

    pub(super) fn with_open(&self) -> impl Iterator<Item = &'a ChangedKey> {
        self.events.iter().chain(&self.open).copied()
    }

    /// Returns a number that has the log index of the first event, or 0 if it has only open files. An undo chooses its
    /// number before it starts.
    pub(super) fn number(&self) -> u64 {
        let ChangedKey { client, index, part, .. } = self.start;
        let own = number_of_undo(client);
        let number = own.unwrap_or(index + self.depth as u64 * DEPTH_FACTOR + u64::from(*part) * PART_FACTOR);
        if self.events.is_empty() { 0 } else { number }
    }

    pub(super) fn ends(&self) -> impl Iterator<Item = Ends<'a>> + use<'a> {
        let mut ends: HashMap<&Key, Ends<'a>> = HashMap::new();
        for event in self.with_open() {
            ends.entry(&event.key).or_insert((event, event)).1 = event;
        }
        ends.into_values()
    }

    /// Returns the keys that differ after the change. Temporary files and the times of directories do not count.
    pub(super) fn effects(&self) -> impl Iterator<Item = Ends<'a>> + use<'a> {
        self.ends().filter(|(first, last)| match (first.before, last.after) {
            (Some(old), Some(new)) if is_marker(&first.key) => {
                access(&old) != access(&new) || old.has_user_attributes || new.has_user_attributes
            }
            (_, after) => exists_before(first) || after.is_some() || is_thinned(last),
        })
    }

    pub(super) fn has_effect(&self) -> bool {
        // The first event usually decides, which saves a map of all keys.
        (exists_before(self.first()) && !is_marker(&self.first().key)) || self.effects().next().is_some()
    }

    /// Returns whether it deleted, moved or overwrote a key that existed before it, or set such a key's mode or owner.
    pub(super) fn is_destructive(&self) -> bool {
        let mut created = HashSet::new();
        let harms = |event: &ChangedKey| {
            created.extend((!exists_before(event)).then(|| event.key.clone()));
            event.has_hidden_source || (destroys(event) && !created.contains(&event.key))
        };
        self.work == Work::Main && self.with_open().any(harms)
    }

    /// Returns whether its undo only brings deleted files back, and replaces or removes nothing.
    pub(super) fn only_deletes(&self) -> bool {
        let is_harmless = |(first, last): Ends<'_>| {
            is_deletion(last) || (is_marker(&first.key) && first.before.is_some() && !destroys(last))
        };
        self.effects().all(is_harmless) && self.events.iter().copied().any(is_deletion)
    }

    pub(super) fn is_undo(&self) -> bool {
        self.start.client.starts_with(UNDO_PROGRAM)
    }

    /// Returns whether later `events` have returned each affected key to its former state. It needs no request, so it
    /// serves lists; only a plan knows what is left of a change.
    pub(super) fn is_undone(&self, events: &Events) -> bool {
        let has_returned = |(first, last): Ends<'_>| {
            // Deleting a new file is no undo of its creation.
            let newest = events.of_key(&first.key).next_back().filter(|it| it.index > last.index && it.after.is_some());
            let returns = |event: &ChangedKey| match (first.before, event.after) {
                (Some(old), Some(new)) if is_marker(&first.key) => access(&old) == access(&new),
                (old, new) => old.map(outline) == new.map(outline),
            };
            let restores = events.undos_of(&first.key, last.index).chain(events.last_restore(&first.key, last.index));
            !is_thinned(first) && restores.chain(newest).any(returns)
        };
        self.open.is_empty() && self.has_effect() && self.effects().all(has_returned)
    }
}

/// Returns the depth that is a part of the change number `number`, and the log index and part of its first event.
pub(super) fn split_number(number: u64) -> (usize, (u64, u64)) {
    let depth = usize::try_from(number % PART_FACTOR / DEPTH_FACTOR).unwrap_or_default();
    (depth, (number % DEPTH_FACTOR, number / PART_FACTOR))
}
