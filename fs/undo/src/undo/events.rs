//! The changes of single keys in a place.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::ops::RangeInclusive;

use cairn_client::ChangedKey;
use cairn_proto::records::{Attributes, Key, StampedEntry};
use cairn_proto::wire::{Ancestry, OpenFile, ThinnedChange};

use crate::action::access;
use crate::actor::{Actor, UNDO_PROGRAM, reversed_by_undo};
use crate::journals::{database_of, journals_of};

/// The recent events in a place.
#[derive(Debug, Default)]
pub(super) struct Events {
    /// The key of the place if it is a file.
    pub(super) name: String,
    /// The start of the keys of the place if it is a directory.
    pub(super) prefix: String,
    /// Oldest first.
    pub(super) all: Vec<ChangedKey>,
    /// The files that are still open, oldest first. Each is an event without states and without a log index.
    pub(super) open: Vec<ChangedKey>,
    /// The log index and the time up to which the history was read, unless that is its start.
    pub(super) reached: Option<(u64, u64)>,
    /// The time of the last command that the history has dropped.
    pub(super) dropped_ms: Option<u64>,
    /// The positions of each key's events in `all`.
    pub(super) by_key: BTreeMap<Key, Vec<usize>>,
    /// The SQLite databases whose journals have events.
    pub(super) databases: HashSet<Key>,
}

impl Events {
    /// Orders and indexes the events after more were added.
    pub(super) fn sort(&mut self) {
        self.all.sort_by_cached_key(|event| event.index);
        self.by_key.clear();
        for (position, event) in self.all.iter().enumerate() {
            self.by_key.entry(event.key.clone()).or_default().push(position);
        }
    }

    pub(super) fn of_key(&self, key: &Key) -> impl DoubleEndedIterator<Item = &ChangedKey> {
        self.by_key.get(key).into_iter().flatten().map(|position| &self.all[*position])
    }

    /// Returns the last event after log `index` in which an undo, a revert or an undelete changed `key`.
    pub(super) fn last_restore(&self, key: &Key, index: u64) -> Option<&ChangedKey> {
        self.of_key(key).rfind(|event| event.index > index && is_restore(event))
    }

    /// Returns the events of `key` in the undos of its change at log `index`, except those that were undone in turn.
    ///
    /// The states cannot tell this: after `cp` and `rm`, the undo of the `cp` looks like a repetition of the `rm`.
    pub(super) fn undos_of(&self, key: &Key, index: u64) -> impl Iterator<Item = &ChangedKey> {
        let mut standing = Vec::<RangeInclusive<u64>>::new();
        self.of_key(key).rev().take_while(move |event| event.index > index).filter(move |event| {
            let Some(reversed) = reversed_by_undo(&event.client) else { return false };
            if standing.iter().any(|later| later.contains(&event.index)) {
                return false;
            }
            let is_wanted = reversed.contains(&index);
            standing.push(reversed);
            is_wanted
        })
    }

    /// Returns all events, each open file at the time of its opening, and whether each is a part of a transaction.
    pub(super) fn in_order(&self) -> impl Iterator<Item = (&ChangedKey, bool)> {
        let (mut committed, mut open) =
            (self.all.iter().zip(self.transactions()).peekable(), self.open.iter().peekable());
        std::iter::from_fn(move || {
            let is_next = |file: &&ChangedKey| committed.peek().is_none_or(|(event, _)| file.at_ms < event.at_ms);
            open.next_if(is_next).map(|file| (file, false)).or_else(|| committed.next())
        })
    }

    pub(super) fn is_journal(&self, key: &Key) -> bool {
        database_of(key).is_some_and(|database| self.databases.contains(&database))
    }

    /// Returns whether each event is a part of a SQLite transaction. Only SQLite changes a journal repeatedly, and it
    /// writes its database in place while a journal exists.
    fn transactions(&self) -> Vec<bool> {
        let mut marks = vec![false; self.all.len()];
        for database in &self.databases {
            let keys = journals_of(database).chain([database.clone()]);
            let mut positions: Vec<usize> = keys.filter_map(|key| self.by_key.get(&key)).flatten().copied().collect();
            positions.sort_unstable();
            let (mut counts, mut users) = (HashMap::new(), HashSet::new());
            for event in positions.iter().map(|position| &self.all[*position]) {
                if event.key != *database && changes_in_place(event) {
                    let count = counts.entry((actor_of(event), &event.key)).or_insert(0);
                    *count += 1;
                    users.extend((*count > 1).then(|| actor_of(event)));
                }
            }
            let mut journals = HashSet::new();
            for position in positions {
                let event = &self.all[position];
                let is_protected = if event.key == *database {
                    !journals.is_empty() && event.before.is_some() && event.after.is_some()
                } else {
                    _ = if event.after.is_some() { journals.insert(&event.key) } else { journals.remove(&event.key) };
                    true
                };
                // SQLite gives a new journal the owner of its database.
                let is_write = changes_in_place(event) || (event.key != *database && is_in_place(event));
                marks[position] = is_protected && is_write && users.contains(&actor_of(event));
            }
        }
        marks
    }
}

/// Returns whether an event creates, writes or deletes a file, and is neither a rename nor a restore.
fn changes_in_place(event: &ChangedKey) -> bool {
    let [old, new] = [event.before, event.after].map(|file| Some(file?.entry.blob));
    old != new && is_in_place(event)
}

fn is_in_place(event: &ChangedKey) -> bool {
    event.moved_from.is_none() && event.moved_to.is_none() && !is_restore(event)
}

/// Returns the event of a file that a mount has not committed. `file` has the whole key.
pub(super) fn open_event(file: OpenFile) -> Option<ChangedKey> {
    let (client, client_host) = ("mount".to_owned(), cairn_proto::host_name());
    Some(ChangedKey {
        key: Key::try_from(file.key).ok()?,
        index: 0,
        at_ms: file.opened_ms,
        origin: file.origin.unwrap_or_default().or_client(&client_host, &client),
        client,
        client_host,
        part: 0,
        before: None,
        after: None,
        moved_from: None,
        moved_to: None,
        has_hidden_source: false,
        has_hidden_target: false,
        is_inexact: false,
        thinned: if file.is_destructive { ThinnedChange::Destructive } else { ThinnedChange::Additive },
    })
}

pub(super) const fn is_open(event: &ChangedKey) -> bool {
    event.index == 0
}

pub(super) fn ancestry_of(event: &ChangedKey) -> Option<&Ancestry> {
    event.origin.ancestry.as_ref().filter(|ancestry| !ancestry.processes.is_empty())
}

pub(super) fn exists_before(event: &ChangedKey) -> bool {
    event.before.is_some() || is_thinned(event)
}

pub(super) fn is_deletion(event: &ChangedKey) -> bool {
    event.after.is_none() && event.moved_to.is_none() && !event.has_hidden_target && !is_thinned(event)
}

pub(super) fn actor_of(event: &ChangedKey) -> Actor<'_> {
    Actor::of(&event.origin, &event.client)
}

pub(super) fn is_restore(event: &ChangedKey) -> bool {
    event.client.starts_with(UNDO_PROGRAM) || ["revert", "undelete"].contains(&event.client.as_str())
}

/// Returns the facts that a restored file shares with its source. Its blob is a new one.
pub(super) const fn outline(file: StampedEntry) -> (u64, Attributes, bool) {
    (file.entry.size_bytes, file.entry.attributes, file.has_user_attributes)
}

/// Returns whether the states before and after an event are unknown.
pub(super) fn is_thinned(event: &ChangedKey) -> bool {
    event.thinned != ThinnedChange::None
}

pub(super) fn is_append(event: &ChangedKey) -> bool {
    let files = event.before.zip(event.after);
    event.thinned == ThinnedChange::Additive
        || files.is_some_and(|(old, new)| old.entry.blob != new.entry.blob && new.entry.begins_with(&old.entry))
}

/// Returns whether an event deletes, moves or overwrites a file, or changes its mode or owner.
pub(super) fn destroys(event: &ChangedKey) -> bool {
    match (&event.before, &event.after) {
        (None, _) => event.thinned == ThinnedChange::Destructive,
        (_, None) => true,
        (Some(old), Some(new)) => access(old) != access(new) || (old.entry.blob != new.entry.blob && !is_append(event)),
    }
}
