//! Decides what an undo does with each key. A key returns only if it is as the change left it.

use std::collections::{BTreeMap, HashSet};

use cairn_proto::records::{AttributeMask, DELIMITER, Key, StampedEntry, parent_markers};

use super::events::{Events, is_restore};
use super::survey::{Contents, KeyStates, Survey, number};
use crate::action::{Action, Operation, Phase, access};
use crate::journals::{database_of, journals_of};
use crate::key_streams::is_marker;
use crate::parents::span_at;
use crate::settings::ReturningSetting;

/// The reason why a key stays as it is.
type Conflict = &'static str;
const LATER_ACCESS: Conflict = "got another mode or owner later";
const THINNED: Conflict = "is no longer known as it was then, because its versions were thinned out";
const MOVED_PARENT: Conflict = "was in a directory that was moved later; move that back first";
const LONE_JOURNAL: Conflict = "is a journal, and can damage its database";

#[derive(Debug, Default)]
pub(super) struct Plan {
    /// Sorted by rank.
    pub(super) actions: Vec<Action>,
    pub(super) conflicts: BTreeMap<Key, Conflict>,
    /// The keys that have their former contents afterwards, each with the log index of those.
    pub(super) returned: Vec<(Key, u64)>,
    pub(super) restored_bytes: u64,
    /// The public ACLs and bucket settings that return with them.
    pub(super) settings: Vec<ReturningSetting>,
}

impl Plan {
    /// Plans the undo. With `overwrites`, it also replaces later work.
    pub(super) fn new(survey: &Survey, events: &Events, overwrites: bool) -> Self {
        let mut plan = Self { returned: survey.carried.clone(), ..Self::default() };
        for (former, source) in &survey.directories {
            let (key, operation) = (former.key.clone(), Operation::Move(source.clone()));
            plan.actions.push(Action::new(key, span_at(former.index), Phase::Move, operation));
        }
        plan.conflicts.extend(survey.thinned.iter().map(|key| (key.clone(), THINNED)));
        for (key, states) in survey.keys.iter().filter(|(key, _)| !survey.thinned.contains(*key)) {
            plan.add_key(key, states, survey, events, overwrites);
        }
        if !overwrites {
            plan.find_moved_parents(survey);
        }
        let mut used = plan.keep_used_directories(events);
        plan.find_taken_names(events);
        plan.drop_dependent_actions();
        plan.drop_lone_journals(survey, events, overwrites);
        plan.returned.retain(|(key, _)| !plan.conflicts.contains_key(key));
        used.extend(plan.keep_used_directories(events));
        // An inner directory sorts last, and a conflict below a directory already explains why that stays.
        used.sort();
        for marker in used.into_iter().rev() {
            if plan
                .conflicts
                .range(marker.clone()..)
                .next()
                .is_none_or(|(key, _)| !key.as_str().starts_with(marker.as_str()))
            {
                plan.conflicts.insert(marker, "contains files of other commands");
            }
        }
        plan.actions.sort_by_cached_key(Action::rank);
        plan
    }

    fn add_key(&mut self, key: &Key, states: &KeyStates, survey: &Survey, events: &Events, overwrites: bool) {
        let is_damaged = number(states.wanted.file).is_some_and(|file| survey.damaged.contains(&file));
        let action = |phase, operation| Action::new(key.clone(), span_at(states.wanted.index), phase, operation);
        let mut decision = decide(states, is_damaged, false);
        let resets = is_damaged && matches!(decision, Ok(Some(Operation::Attributes(..))));
        // Another command may have repeated the change after its undo, so that the key looks as the change left it.
        let may_be_repeated = (!matches!(decision, Ok(None)) || states.current.key != *key)
            && events.of_key(key).next_back().is_some_and(|last| !is_restore(last));
        if (decision.is_err() || resets || may_be_repeated) && was_undone(key, states, is_damaged, events) {
            return;
        }
        if overwrites {
            decision = decide(states, is_damaged, true);
        }
        if states.current.key != *key {
            self.actions.push(action(Phase::Move, Operation::Move(states.current.key.clone())));
        }
        let operation = match decision {
            Ok(None) if was_moved_later(states, events) => {
                return self.conflicts.extend([(key.clone(), "was moved later")]);
            }
            Ok(operation) => operation,
            Err(conflict) => return self.conflicts.extend([(key.clone(), conflict)]),
        };
        let is_restored = matches!(operation, Some(Operation::Restore(_)));
        if let Some(wanted) = states.wanted.file.filter(|_| is_restored || states.contents == Contents::AsWanted) {
            self.returned.extend(
                (is_damaged || is_restored || states.left.key != *key).then(|| (key.clone(), states.wanted.index)),
            );
            self.restored_bytes += if is_restored { wanted.stored_bytes() } else { 0 };
        }
        let Some(operation) = operation else { return };
        let phase = match &operation {
            Operation::RemoveDirectory => Phase::Finish,
            _ if is_marker(key) && is_damaged => Phase::Protect,
            _ if states.origin.is_some() => Phase::Vacate,
            _ if events.is_journal(key) => Phase::Journals,
            _ => Phase::of(key, states.wanted.file, states.current.file),
        };
        let journals = (is_restored && events.databases.contains(key)).then(|| journals_of(key)).into_iter().flatten();
        let requires = journals.chain(states.origin.clone()).collect();
        let opens_directory = phase == Phase::Finish && states.wanted.file.is_some();
        self.actions.push(Action { requires, opens_directory, ..action(phase, operation) });
    }

    /// Returns the keys that the actions delete or move away.
    fn vacated(&self) -> HashSet<Key> {
        let deleted = self.actions.iter().filter(|action| action.deletes());
        deleted.map(|action| &action.key).chain(self.actions.iter().filter_map(Action::source)).cloned().collect()
    }

    /// Drops the deletion of each directory in which a key remains, and returns those directories.
    fn keep_used_directories(&mut self, events: &Events) -> Vec<Key> {
        let vacated = self.vacated();
        let exists = |key: &Key| events.of_key(key).next_back().is_some_and(|last| last.after.is_some());
        let sources = self.actions.iter().filter_map(Action::source).filter(|source| is_marker(source));
        let moved: HashSet<String> = sources.map(Key::to_string).collect();
        let is_carried = |key: &Key| parent_markers(key.as_str()).any(|marker| moved.contains(marker));
        let remaining = events.by_key.keys().filter(|key| exists(key) && !vacated.contains(*key) && !is_carried(key));
        let used: HashSet<&str> = remaining.flat_map(|key| parent_markers(key.as_str())).collect();
        let kept = self.actions.extract_if(.., |action| action.deletes() && used.contains(action.key.as_str()));
        kept.map(|action| action.key).collect()
    }

    /// Finds the keys that would return to the former name of their directory.
    fn find_moved_parents(&mut self, survey: &Survey) {
        let is_left_behind = |action: &mut Action| {
            action.arrives() && parent_markers(action.key.as_str()).any(|marker| survey.moved_parents.contains(marker))
        };
        self.conflicts.extend(self.actions.extract_if(.., is_left_behind).map(|action| (action.key, MOVED_PARENT)));
    }

    /// Finds the files whose names later directories have, and the reverse. A mount could show only one of the two.
    fn find_taken_names(&mut self, events: &Events) {
        let vacated = self.vacated();
        let is_taken = |action: &mut Action| {
            let key = action.key.as_str();
            let namesake = key.strip_suffix(DELIMITER).map_or_else(|| format!("{key}{DELIMITER}"), str::to_owned);
            let namesake = Key::try_from(namesake).ok().filter(|namesake| !vacated.contains(namesake));
            action.arrives()
                && namesake.is_some_and(|namesake| {
                    let later = || events.of_key(&namesake).filter(|event| event.index > action.span.start);
                    later().next().is_some_and(|first| first.before.is_none() && !is_restore(first))
                        && later().next_back().is_some_and(|last| last.after.is_some())
                })
        };
        let why = "has the name of a later file or directory; rename that one";
        self.conflicts.extend(self.actions.extract_if(.., is_taken).map(|action| (action.key, why)));
    }

    /// Drops the actions that depend on a key which does not return.
    fn drop_dependent_actions(&mut self) {
        loop {
            let blocked: HashSet<&str> = self.conflicts.keys().map(Key::as_str).collect();
            let is_blocked = |action: &mut Action| {
                let arrives = action.arrives();
                let parents = parent_markers(action.key.as_str()).filter(|_| arrives);
                action.requires.iter().map(Key::as_str).chain(parents).any(|other| blocked.contains(other))
            };
            let dropped: Vec<Action> = self.actions.extract_if(.., is_blocked).collect();
            if dropped.is_empty() {
                break;
            }
            self.conflicts
                .extend(dropped.into_iter().map(|action| (action.key, "depends on another key that cannot return")));
        }
    }

    /// Drops the actions that would change a journal without its database. A journal of a damaged database only follows
    /// that. Any other is a key of the change, so it is a conflict, or changes with `overwrites`.
    fn drop_lone_journals(&mut self, survey: &Survey, events: &Events, overwrites: bool) {
        let changes_contents =
            |action: &Action| matches!(action.operation, Operation::Restore(_) | Operation::Delete(_));
        let databases =
            self.actions.iter().filter(|action| changes_contents(action) && events.databases.contains(&action.key));
        let databases: HashSet<Key> = databases.map(|action| action.key.clone()).collect();
        self.actions.retain(|action| {
            let database = database_of(&action.key).filter(|_| events.is_journal(&action.key));
            let Some(database) = database.filter(|key| changes_contents(action) && !databases.contains(key)) else {
                return true;
            };
            let is_own = !survey.databases.contains(&database);
            self.conflicts.extend((is_own && !overwrites).then(|| (action.key.clone(), LONE_JOURNAL)));
            is_own && overwrites
        });
    }
}

/// Returns the operation that a key needs after its file has moved back. `is_damaged` is set if the change replaced or
/// deleted the wanted contents.
fn decide(states: &KeyStates, is_damaged: bool, overwrites: bool) -> Result<Option<Operation>, Conflict> {
    let (wanted, left, current) = (states.wanted.file, states.left.file, states.current.file);
    let is_directory = is_marker(&states.wanted.key);
    // Only a restore brings back extended attributes.
    let only_resets = is_directory && !states.lost_user_attributes;
    let keeps_contents = !is_damaged && wanted.is_some() && number(wanted) == number(left);
    let operation = match (wanted, current) {
        (None, None) => return Ok(None),
        // The change only set attributes, and the file was deleted later.
        (Some(_), None) if keeps_contents => return Ok(None),
        (Some(wanted), Some(current)) if keeps_contents || only_resets || states.contents == Contents::AsWanted => {
            // A directory that was created again must protect the returning files as the old one did.
            let left = left.unwrap_or(if is_directory { current } else { wanted });
            return reset_attributes(&wanted, &left, &current, is_directory, overwrites);
        }
        (Some(_), current) => Operation::Restore(current.map(|current| current.entry)),
        // The moved file is back, and a later one has its place.
        (None, Some(_)) if left.is_none() => return Ok(None),
        (None, Some(_)) if is_directory => Operation::RemoveDirectory,
        (None, Some(current)) => Operation::Delete(current.entry),
    };
    let conflict = match (left, current) {
        (Some(left), Some(current))
            if states.contents == Contents::AsLeft && wanted.is_some() && access(&left) != access(&current) =>
        {
            Some(LATER_ACCESS)
        }
        _ if states.contents == Contents::AsLeft => states.doubt,
        (None, _) => Some("was created again later"),
        (_, None) => Some("was deleted or moved later"),
        _ => Some("was written later"),
    };
    conflict.filter(|_| !overwrites).map_or(Ok(Some(operation)), Err)
}

/// Resets the attributes that the change has set.
fn reset_attributes(
    wanted: &StampedEntry,
    left: &StampedEntry,
    current: &StampedEntry,
    is_directory: bool,
    overwrites: bool,
) -> Result<Option<Operation>, Conflict> {
    let mut mask = AttributeMask::NONE;
    for (field, bit) in [AttributeMask::MODE, AttributeMask::UID, AttributeMask::GID].into_iter().enumerate() {
        let [wanted, left, current] = [wanted, left, current].map(|file| access(file)[field]);
        if wanted != left && current != wanted {
            if current != left && !overwrites {
                return Err(LATER_ACCESS);
            }
            mask = mask.with(bit);
        }
    }
    if !is_directory
        && wanted.entry.blob == current.entry.blob
        && mtime(current) == mtime(left)
        && mtime(left) != mtime(wanted)
    {
        mask = mask.with(AttributeMask::MTIME);
    }
    Ok((mask != AttributeMask::NONE).then_some(Operation::Attributes(
        current.entry.file,
        wanted.entry.attributes,
        mask,
    )))
}

fn mtime(file: &StampedEntry) -> (i64, u32) {
    (file.entry.attributes.mtime_seconds, file.entry.attributes.mtime_nanoseconds)
}

/// Returns whether the file that the change left has moved on, so that it keeps the change under another key.
fn was_moved_later(states: &KeyStates, events: &Events) -> bool {
    let departure =
        events.of_key(&states.left.key).find(|event| event.index > states.left.index && event.after.is_none());
    states.left.file.is_some()
        && states.current.file.is_none()
        && departure.is_some_and(|event| event.moved_to.is_some() && !is_restore(event))
}

/// Returns whether the key has already returned, so that what it has now is work on the restored file.
fn was_undone(key: &Key, states: &KeyStates, is_damaged: bool, events: &Events) -> bool {
    let Some(restore) = events.last_restore(key, states.left.index) else { return false };
    let (Some(wanted), Some(restored)) = (states.wanted.file, restore.after) else {
        return states.wanted.file.is_none() && restore.after.is_none();
    };
    let outline = |file: StampedEntry| (file.entry.size_bytes, file.entry.attributes, file.has_user_attributes);
    // A file that was only moved or reset has kept the other changes that were made before the undo.
    let is_reset = || {
        let left = states.left.file.unwrap_or(wanted);
        matches!(reset_attributes(&wanted, &left, &restored, is_marker(key), false), Ok(None))
    };
    outline(restored) == outline(wanted)
        || (is_marker(key) && !states.lost_user_attributes && access(&restored) == access(&wanted))
        || (!is_damaged && restored.entry.file == wanted.entry.file && is_reset())
}
