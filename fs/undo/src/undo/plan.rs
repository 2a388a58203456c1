//! Collects the decisions for the keys of a change, and keeps those consistent that depend on each other.

use std::collections::{BTreeMap, HashSet};

use cairn_client::ChangedKey;
use cairn_proto::records::{Attributes, Key, KeyEntry, parent_markers};

use super::events::{Events, is_restore, outline};
use super::survey::{Contents, KeyStates, Survey, number};
use super::uncommitted::Uncommitted;
use crate::action::{Action, Operation, Phase, access};
use crate::decision::{ChangeTrace, Conflict, Extent, KeyCase, Obstacles, decide, reset_attributes};
use crate::journals::database_of;
use crate::key_streams::is_marker;
use crate::namesakes::namesake_of;
use crate::parents::span_at;
use crate::settings::ReturningSetting;

const THINNED: Conflict = "is not known as it was then, because its versions were thinned out, or you may not list it";
const OPEN: Conflict = "is still open; stop the program that writes it, and run cairn undo again";
const MISSING_DATA: Conflict = "was open, and lacks its uncommitted data; if its writer still runs on another mount, \
    let that close the file and repeat the undo";
const DIVERGED_DATA: Conflict = "was open, and lacks its uncommitted data, which --overwrite restores from its refused \
    version";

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
        plan.conflicts.extend(survey.open.iter().map(|key| (key.clone(), OPEN)));
        let unrecorded = survey
            .uncommitted
            .iter()
            .filter(|(key, data)| matches!(data, Uncommitted::Missing) && !survey.keys.contains_key(*key));
        let mut lacking: Vec<_> = unrecorded.map(|(key, _)| (key, MISSING_DATA)).collect();
        for (key, states) in
            survey.keys.iter().filter(|(key, _)| !survey.thinned.contains(*key) && !survey.open.contains(*key))
        {
            lacking.extend(plan.add_with_uncommitted(key, states, survey, events, overwrites).map(|why| (key, why)));
        }
        let moved_directories = if overwrites { HashSet::new() } else { survey.moved_parents.clone() };
        plan.drop_obstructed(&Obstacles { moved_directories, ..Obstacles::default() });
        let mut used = plan.keep_used_directories(events);
        plan.drop_obstructed(&Obstacles { taken_names: plan.still_taken(survey, events), ..Obstacles::default() });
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
        // These keys return as far as they can, so nothing that depends on them was dropped.
        for (key, why) in lacking {
            plan.conflicts.entry(key.clone()).or_insert(why);
        }
        plan.actions.sort_by_cached_key(Action::rank);
        plan
    }

    /// Plans a key with the data that its writer had not committed. Returns the reason if the key will lack that data.
    fn add_with_uncommitted(
        &mut self,
        key: &Key,
        states: &KeyStates,
        survey: &Survey,
        events: &Events,
        overwrites: bool,
    ) -> Option<Conflict> {
        let (refused, lack) = match states.wanted.file.and(survey.uncommitted.get(key)) {
            None => (None, None),
            Some(Uncommitted::Missing) => (None, Some(MISSING_DATA)),
            Some(&Uncommitted::Appended(entry)) => (Some(entry), None),
            Some(&Uncommitted::Diverged(entry)) => {
                let is_chosen = overwrites || was_undone(key, &with_contents(states, entry), true, events);
                if is_chosen { (Some(entry), None) } else { (None, Some(DIVERGED_DATA)) }
            }
        };
        let (completed, start) = (refused.map(|entry| with_contents(states, entry)), self.actions.len());
        self.add_key(key, completed.as_ref().unwrap_or(states), survey, events, overwrites);
        for action in &mut self.actions[start..] {
            action.refused = completed.as_ref().and_then(|states| Some(Box::new(states.wanted.file?.entry)));
        }
        lack
    }

    fn add_key(&mut self, key: &Key, states: &KeyStates, survey: &Survey, events: &Events, overwrites: bool) {
        let is_damaged = number(states.wanted.file).is_some_and(|file| survey.damaged.contains(&file));
        let span = span_at(states.wanted.index);
        // The obstacles depend on the actions of the other keys, so they are checked once all are known.
        let decide = |overwrites| {
            let change = ChangeTrace {
                left: states.left.file,
                is_as_left: states.contents == Contents::AsLeft,
                is_damaged,
                lost_user_attributes: states.lost_user_attributes,
                origin: states.origin.as_ref(),
                doubt: states.doubt,
                overwrites,
            };
            let case = KeyCase {
                has_wanted_contents: states.contents == Contents::AsWanted,
                may_be_database: events.databases.contains(key),
                ..KeyCase::new(key, span.clone(), [states.wanted.file, states.current.file], Extent::OneChange(change))
            };
            decide(&case, &Obstacles::default())
        };
        let mut decision = decide(false);
        let resets = is_damaged && matches!(decision, Ok(Some(Action { operation: Operation::Attributes(..), .. })));
        let differs = !matches!(decision, Ok(None)) || states.current.key != *key;
        // Another command may have repeated the change after its undo, so that the key looks as the change left it.
        let may_be_repeated = differs && events.of_key(key).next_back().is_some_and(|last| !is_restore(last));
        let has_own_undo = || events.undos_of(key, states.left.index).any(|undo| returns(undo, states, is_damaged));
        if (differs && has_own_undo())
            || ((decision.is_err() || resets || may_be_repeated) && was_undone(key, states, is_damaged, events))
        {
            return;
        }
        if overwrites {
            decision = decide(true);
        }
        if states.current.key != *key {
            let operation = Operation::Move(states.current.key.clone());
            self.actions.push(Action::new(key.clone(), span, Phase::Move, operation));
        }
        let action = match decision {
            Ok(None) if was_moved_later(states, events) && !has_own_undo() => {
                return self.conflicts.extend([(key.clone(), "was moved later")]);
            }
            Ok(action) => action,
            Err(conflict) => return self.conflicts.extend([(key.clone(), conflict)]),
        };
        let is_restored = matches!(action, Some(Action { operation: Operation::Restore(_), .. }));
        if let Some(wanted) = states.wanted.file.filter(|_| is_restored || states.contents == Contents::AsWanted) {
            self.returned.extend(
                (is_damaged || is_restored || states.left.key != *key).then(|| (key.clone(), states.wanted.index)),
            );
            self.restored_bytes += if is_restored { wanted.stored_bytes() } else { 0 };
        }
        self.actions.extend(action);
    }

    /// Returns the keys that the actions delete or move away.
    fn vacated(&self) -> HashSet<Key> {
        let deleted = self.actions.iter().filter(|action| action.deletes());
        deleted.map(|action| &action.key).chain(self.actions.iter().filter_map(Action::source)).cloned().collect()
    }

    /// Returns the markers of the directories in which a key of `events` remains.
    fn used_directories<'a>(&self, events: &'a Events) -> HashSet<&'a str> {
        let vacated = self.vacated();
        let exists = |key: &Key| events.of_key(key).next_back().is_some_and(|last| last.after.is_some());
        let sources = self.actions.iter().filter_map(Action::source).filter(|source| is_marker(source));
        let moved: HashSet<&str> = sources.map(Key::as_str).collect();
        let is_carried = |key: &Key| parent_markers(key.as_str()).any(|marker| moved.contains(marker));
        let remaining = events.by_key.keys().filter(|key| exists(key) && !vacated.contains(*key) && !is_carried(key));
        remaining.flat_map(|key| parent_markers(key.as_str())).collect()
    }

    /// Drops the deletion of each directory in which a key remains, and returns those directories.
    fn keep_used_directories(&mut self, events: &Events) -> Vec<Key> {
        let used = self.used_directories(events);
        let kept = self.actions.extract_if(.., |action| action.deletes() && used.contains(action.key.as_str()));
        kept.map(|action| action.key).collect()
    }

    /// Returns the taken names that the actions do not free. A directory without a marker ends with its last key.
    fn still_taken(&self, survey: &Survey, events: &Events) -> HashSet<String> {
        if survey.taken_names.is_empty() {
            return HashSet::new();
        }
        let (vacated, used) = (self.vacated(), self.used_directories(events));
        let has_marker = |marker: &str| {
            Key::try_from(marker).is_ok_and(|key| events.of_key(&key).next_back().is_some_and(|it| it.after.is_some()))
        };
        let parents: HashSet<&str> = vacated.iter().flat_map(|key| parent_markers(key.as_str())).collect();
        let emptied = parents.into_iter().filter(|marker| !used.contains(marker) && !has_marker(marker));
        let freed: HashSet<&str> = vacated.iter().map(Key::as_str).chain(emptied).collect();
        survey.taken_names.iter().filter(|name| !freed.contains(namesake_of(name).as_str())).cloned().collect()
    }

    /// Turns the actions that `obstacles` forbid into conflicts.
    fn drop_obstructed(&mut self, obstacles: &Obstacles) {
        self.actions.retain(|action| {
            let conflict = obstacles.check(action).err();
            self.conflicts.extend(conflict.map(|why| (action.key.clone(), why)));
            conflict.is_none()
        });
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
        let changed = self.actions.iter().filter(|action| action.changes_contents());
        let changed: HashSet<&Key> = changed.map(|action| &action.key).collect();
        let (mut followers, mut lone_journals) = (HashSet::new(), HashSet::new());
        for &journal in changed.iter().filter(|key| events.is_journal(key)) {
            match database_of(journal).filter(|database| !changed.contains(database)) {
                Some(database) if survey.databases.contains(&database) => _ = followers.insert(journal.clone()),
                Some(_) if !overwrites => _ = lone_journals.insert(journal.clone()),
                _ => {}
            }
        }
        self.actions.retain(|action| !(action.changes_contents() && followers.contains(&action.key)));
        self.drop_obstructed(&Obstacles { lone_journals, ..Obstacles::default() });
    }
}

/// Returns `states` for a wanted file that has the bytes and the modification time of the version `refused`.
fn with_contents(states: &KeyStates, refused: KeyEntry) -> KeyStates {
    let mut states = states.clone();
    if let Some(wanted) = &mut states.wanted.file {
        let Attributes { mtime_seconds, mtime_nanoseconds, .. } = refused.attributes;
        let attributes = Attributes { mtime_seconds, mtime_nanoseconds, ..wanted.entry.attributes };
        wanted.entry = KeyEntry { attributes, file: wanted.entry.file, ..refused };
    }
    if states.contents == Contents::AsWanted {
        // An earlier undo has restored the last commit, which is no later work.
        (states.left.file, states.contents) = (states.current.file, Contents::AsLeft);
    }
    states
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
    events.last_restore(key, states.left.index).is_some_and(|restore| returns(restore, states, is_damaged))
}

/// Returns whether `restore` has brought its key to the wanted state. An undo may need two steps for that.
fn returns(restore: &ChangedKey, states: &KeyStates, is_damaged: bool) -> bool {
    let key = &restore.key;
    let (Some(wanted), Some(restored)) = (states.wanted.file, restore.after) else {
        return states.wanted.file.is_none() && restore.after.is_none();
    };
    // A file that was only moved or reset has kept the other changes that were made before the undo.
    let is_reset = || {
        let left = states.left.file.unwrap_or(wanted);
        matches!(reset_attributes(&wanted, &left, &restored, is_marker(key), false), Ok(None))
    };
    outline(restored) == outline(wanted)
        || (is_marker(key) && !states.lost_user_attributes && access(&restored) == access(&wanted))
        || (!is_damaged && restored.entry.file == wanted.entry.file && is_reset())
}
