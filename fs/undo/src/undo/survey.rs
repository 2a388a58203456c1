//! Compares three states of each key of a change: before it, after it, and now.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};

use cairn_client::{ChangedKey, Client, ClientError, FoundName, KeyView};
use cairn_proto::records::{Key, StampedEntry, parent_markers};
use futures_util::TryStreamExt;

use super::change::Change;
use super::events::{Events, is_restore, is_thinned};
use super::moved_parents::find_moved_parents;
use super::uncommitted::{Uncommitted, find_uncommitted};
use crate::action::access;
use crate::journals::{ROLLBACK_SUFFIX, journals_of};
use crate::key_streams::{concurrently, is_marker};
use crate::namesakes::find_taken_names;
use crate::parents::span_at;
use crate::states::have_same_contents;

/// A journal that was deleted longer than this before its database was damaged is no part of the same accident.
const JOURNAL_AGE_MS: u64 = 60_000;
/// SQLite deletes a journal within this time of writing the database.
const COMMIT_MS: u64 = 1000;
const CHANGED_MEANWHILE: &str = "was also changed by another command meanwhile";

/// The entry of a key at a log index.
#[derive(Debug, Clone)]
pub(super) struct Moment {
    pub(super) key: Key,
    pub(super) index: u64,
    pub(super) file: Option<StampedEntry>,
}

/// The contents that a key has now. Being absent counts as contents.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Contents {
    AsWanted,
    AsLeft,
    Other,
}

/// The states of one key. If its file moves back, `left` and `current` are those of the key from which it comes.
#[derive(Debug, Clone)]
pub(super) struct KeyStates {
    /// Just before the change first affected the key.
    pub(super) wanted: Moment,
    /// Just after it last did.
    pub(super) left: Moment,
    pub(super) current: Moment,
    pub(super) contents: Contents,
    /// Whether the change kept the file's bytes, but not its extended attributes.
    pub(super) lost_user_attributes: bool,
    /// The key from which the change brought the file in `left`.
    pub(super) origin: Option<Key>,
    /// The reason why the key should not return without the user's consent.
    pub(super) doubt: Option<&'static str>,
}

/// The facts from which an undo is planned.
#[derive(Debug, Default)]
pub(super) struct Survey {
    pub(super) keys: BTreeMap<Key, KeyStates>,
    /// The numbers of the files whose contents the change replaced or deleted.
    pub(super) damaged: HashSet<u64>,
    /// The directories that move back whole, each with its present key.
    pub(super) directories: Vec<(Moment, Key)>,
    /// The former keys in directories that move or have moved back whole, each with the log index before the move.
    pub(super) carried: Vec<(Key, u64)>,
    /// The keys whose states around an event of the change are unknown.
    pub(super) thinned: HashSet<Key>,
    /// The databases that the change has damaged. Their journals are among `keys`, even if another command changed them.
    pub(super) databases: HashSet<Key>,
    /// The former keys of the directories above the change that other commands have moved away since.
    pub(super) moved_parents: HashSet<String>,
    /// The missing keys and their directories whose names the other kind has now.
    pub(super) taken_names: HashSet<String>,
    /// The removed files that had uncommitted data.
    pub(super) uncommitted: BTreeMap<Key, Uncommitted>,
    /// The files that the change has written, and still has open.
    pub(super) open: HashSet<Key>,
}

impl Survey {
    /// Examines `change` against the state at log index `now`.
    pub(super) async fn take(
        client: &Client,
        events: &Events,
        change: &Change<'_>,
        now: u64,
    ) -> Result<Self, ClientError> {
        let mut survey = Self { open: change.open.iter().map(|file| file.key.clone()).collect(), ..Self::default() };
        if change.events.is_empty() {
            return Ok(survey);
        }
        let whole = survey.find_directories(client, events, change, now).await?;
        for command in change.events.chunk_by(|one, next| one.index == next.index) {
            if whole.contains(&command[0].index) {
                let sources = command.iter().filter(|event| event.moved_to.is_some());
                survey.carried.extend(sources.map(|event| (event.key.clone(), event.index - 1)));
            } else {
                survey.add_command(command, now);
            }
        }
        survey.keys.retain(|_, states| states.wanted.file.is_some() || states.left.file.is_some());
        for database in &events.databases {
            survey.add_journals(client, (events, change), database).await?;
        }
        let present = &client.view_at_index(now);
        concurrently(survey.keys.values_mut().map(|states| states.read_current(present))).try_collect::<()>().await?;
        survey.follow_moves(events);
        concurrently(survey.keys.values_mut().map(|states| states.compare(client))).try_collect::<()>().await?;
        let stripped = survey.keys.values().filter(|states| states.lost_user_attributes);
        survey.damaged.extend(stripped.filter_map(|states| number(states.wanted.file)));
        survey.find_obstacles(client, (change.last().index, now)).await?;
        survey.uncommitted = find_uncommitted(client, events, &change.events).await?;
        Ok(survey)
    }

    /// Examines the names and the directories of the missing keys. `since` has the log indexes of the change's end and
    /// of the present.
    async fn find_obstacles(&mut self, client: &Client, since: (u64, u64)) -> Result<(), ClientError> {
        let is_missing = |states: &&KeyStates| states.current.file.is_none() || states.current.key != states.wanted.key;
        let missing = self.keys.values().filter(is_missing).map(|states| &states.wanted);
        let missing: Vec<&Moment> = missing.chain(self.directories.iter().map(|(former, _)| former)).collect();
        let parents: BTreeSet<&str> = missing.iter().flat_map(|former| parent_markers(former.key.as_str())).collect();
        let parents = parents.into_iter().filter_map(|marker| Key::try_from(marker).ok());
        // The directories of the change itself are examined like its other keys.
        let parents: Vec<Key> = parents.filter(|marker| !self.keys.contains_key(marker)).collect();
        let arrivals = missing.into_iter().filter(|former| former.file.is_some());
        let arrivals: Vec<_> = arrivals.map(|former| (&former.key, span_at(former.index))).collect();
        self.taken_names = find_taken_names(client, arrivals).await?;
        self.moved_parents = find_moved_parents(client, parents, since).await?;
        Ok(())
    }

    /// Finds the renames of directories that one rename reverses or has reversed, and returns their log indexes.
    async fn find_directories(
        &mut self,
        client: &Client,
        events: &Events,
        change: &Change<'_>,
        now: u64,
    ) -> Result<HashSet<u64>, ClientError> {
        let (mut whole, present) = (HashSet::new(), client.view_at_index(now));
        let touched: BTreeSet<(&str, u64)> =
            change.events.iter().map(|event| (event.key.as_str(), event.index)).collect();
        let at_and_below = |marker: &'_ str| -> Vec<u64> {
            touched
                .range((marker, 0)..)
                .take_while(|(key, _)| key.starts_with(marker))
                .map(|(_, index)| *index)
                .collect()
        };
        let commands: Vec<_> = change.events.chunk_by(|one, next| one.index == next.index).collect();
        for command in commands {
            let top = command
                .iter()
                .filter_map(|event| Some((event, event.moved_to.as_ref()?)))
                .min_by_key(|(event, _)| &event.key);
            let Some((top, target)) = top.filter(|(top, target)| is_marker(&top.key) && is_marker(target)) else {
                continue;
            };
            let indexes = [at_and_below(top.key.as_str()), at_and_below(target.as_str())].concat();
            let is_alone = indexes.len() == command.len()
                && indexes.iter().all(|index| *index == top.index)
                && parent_markers(top.key.as_str())
                    .chain(parent_markers(target.as_str()))
                    .all(|marker| touched.range((marker, top.index)..(marker, u64::MAX)).next().is_none());
            let is_same = |found: Option<StampedEntry>| number(found) == number(top.before);
            if !is_alone {
                continue;
            }
            let mut restores = events.undos_of(&top.key, top.index).chain(events.last_restore(&top.key, top.index));
            let was_undone = restores.any(|restore| is_same(restore.after));
            if was_undone || is_same(present.entry(&top.key).await?) {
                whole.insert(top.index);
            } else if is_same(present.entry(target).await?)
                && present.find_name(&top.key).await? == FoundName::default()
            {
                whole.insert(top.index);
                self.directories
                    .push((Moment { key: top.key.clone(), index: top.index - 1, file: top.before }, target.clone()));
            }
        }
        Ok(whole)
    }

    fn add_command(&mut self, command: &[&ChangedKey], now: u64) {
        for event in command {
            if is_thinned(event) {
                self.thinned.insert(event.key.clone());
                continue;
            }
            let at = |index, file| Moment { key: event.key.clone(), index, file };
            let states = self.keys.entry(event.key.clone()).or_insert_with(|| KeyStates {
                wanted: at(event.index - 1, event.before),
                left: at(event.index - 1, event.before),
                current: at(now, None),
                contents: Contents::Other,
                lost_user_attributes: false,
                origin: None,
                doubt: event
                    .is_inexact
                    .then_some("is known only in an older state, because its versions were thinned out"),
            });
            let outline = |file: Option<StampedEntry>| file.map(|file| (file.entry.blob, access(&file)));
            if outline(states.left.file) != outline(event.before) {
                states.doubt = Some(CHANGED_MEANWHILE);
            }
            states.left = at(event.index, event.after);
            if event.has_hidden_source {
                states.doubt = Some("came from a place that you may not read");
            }
            if event.has_hidden_target {
                states.doubt = Some("was moved to a place that you may not read");
            }
            let [old, new] = [event.before, event.after].map(|file| Some(file?.entry.blob));
            self.damaged.extend(number(event.before).filter(|_| event.moved_to.is_none() && old != new));
        }
    }

    /// If the change damaged `database`, makes it and its journals return as they were at one moment.
    async fn add_journals(
        &mut self,
        client: &Client,
        (events, change): (&Events, &Change<'_>),
        database: &Key,
    ) -> Result<(), ClientError> {
        let is_damaged =
            |states: &&KeyStates| number(states.wanted.file).is_some_and(|file| self.damaged.contains(&file));
        let Some(mut states) = self.keys.get(database).filter(is_damaged).cloned() else { return Ok(()) };
        self.databases.insert(database.clone());
        let keys: Vec<Key> = journals_of(database).chain([database.clone()]).collect();
        // A transaction is in the write-ahead log before it reaches the database, and would be replayed from there.
        let own = change.events.iter().take_while(|event| event.index <= states.wanted.index);
        let own: Vec<&ChangedKey> = own.copied().filter(|event| keys.contains(&event.key)).collect();
        let index = match own.first().filter(|first| first.after.is_some()) {
            Some(first) => {
                let meanwhile = keys.iter().flat_map(|key| events.of_key(key));
                let span = first.index..=states.wanted.index;
                if meanwhile.filter(|event| span.contains(&event.index)).count() > own.len() {
                    states.doubt = Some(CHANGED_MEANWHILE);
                }
                first.index - 1
            }
            None => moment_of_database(events, database, states.wanted.index),
        };
        for key in keys {
            let wanted = Moment { key: key.clone(), index, file: client.view_at_index(index).entry(&key).await? };
            self.damaged.extend(number(wanted.file));
            let current = Moment { key: key.clone(), ..states.current.clone() };
            let left = if key == *database {
                states.left.clone()
            } else {
                Moment { file: client.view_at_index(current.index).entry(&key).await?, ..current.clone() }
            };
            self.keys.insert(key, KeyStates { wanted, left, current, ..states.clone() });
        }
        Ok(())
    }

    /// Assigns each moved file to its former key if that is free, or if the file is already back.
    fn follow_moves(&mut self, events: &Events) {
        let files = || self.keys.iter().filter(|(key, _)| !is_marker(key));
        let homes: HashMap<u64, &Key> =
            files().filter_map(|(key, states)| Some((number(states.wanted.file)?, key))).collect();
        let mut moves = Vec::new();
        for (key, states) in files() {
            let Some(&home) = number(states.left.file).and_then(|file| homes.get(&file)).filter(|home| **home != key)
            else {
                continue;
            };
            let at_home = &self.keys[home];
            // A restore keeps the number of the file that it replaces, as in the undo of a later swap.
            let replaces = |event: &ChangedKey| {
                let is_written =
                    event.before.zip(event.after).is_some_and(|(old, new)| old.entry.blob != new.entry.blob);
                event.index > at_home.left.index && is_restore(event) && is_written && event.moved_from.is_none()
            };
            let is_back = number(at_home.current.file) == number(states.left.file)
                && !(at_home.left.file.is_some() && events.of_key(home).any(replaces));
            // A key with a former file of its own may have got that back, so only the moved file leaves it.
            let is_there = states.current.file.is_some()
                && (states.wanted.file.is_none() || number(states.current.file) == number(states.left.file));
            let returns = is_there && at_home.current.file.is_none();
            moves.push((
                key.clone(),
                home.clone(),
                (returns || is_back).then(|| states.left.clone()),
                returns.then(|| states.current.clone()),
            ));
        }
        for (key, home, left, current) in &moves {
            self.keys.entry(key.clone()).and_modify(|states| {
                states.origin = Some(home.clone());
                states.left.file.take_if(|_| left.is_some());
                states.current.file.take_if(|_| current.is_some());
            });
        }
        for (_, home, left, current) in moves {
            self.keys.entry(home).and_modify(|states| {
                states.left = left.unwrap_or_else(|| states.left.clone());
                states.current = current.unwrap_or_else(|| states.current.clone());
            });
        }
    }
}

impl KeyStates {
    async fn read_current(&mut self, present: &KeyView) -> Result<(), ClientError> {
        self.current.file = present.entry(&self.current.key).await?;
        Ok(())
    }

    async fn compare(&mut self, client: &Client) -> Result<(), ClientError> {
        if let (Some(old), Some(new)) = (&self.wanted.file, &self.left.file)
            && old.entry.blob == new.entry.blob
        {
            let [before, after] = [self.wanted.index, self.left.index].map(|index| client.view_at_index(index));
            self.lost_user_attributes =
                !have_same_contents((&before, &self.wanted.key, old), (&after, &self.left.key, new)).await?;
        }
        let (current, present) = (&self.current, client.view_at_index(self.current.index));
        for (other, contents) in [(&self.wanted, Contents::AsWanted), (&self.left, Contents::AsLeft)] {
            let is_same = match (&other.file, &current.file) {
                (Some(old), Some(new)) => {
                    have_same_contents(
                        (&client.view_at_index(other.index), &other.key, old),
                        (&present, &current.key, new),
                    )
                    .await?
                }
                (old, new) => old == new,
            };
            if is_same {
                self.contents = contents;
                break;
            }
        }
        Ok(())
    }
}

pub(super) fn number(file: Option<StampedEntry>) -> Option<u64> {
    file.map(|file| file.entry.file)
}

/// Returns the log index at which `database` was last complete, if it was damaged just after `index`. The accident may
/// have deleted a journal first. The deletion of a recent rollback journal is a commit, however.
fn moment_of_database(events: &Events, database: &Key, index: u64) -> u64 {
    let damaged_ms = events.of_key(database).find(|event| event.index > index).map_or(0, |event| event.at_ms);
    let written = events.of_key(database).rfind(|event| event.index <= index);
    let deleted_at = |journal: Key| {
        let mut earlier = events.of_key(&journal).rev().skip_while(|event| event.index > index);
        let last =
            earlier.next().filter(|last| last.after.is_none() && last.at_ms.abs_diff(damaged_ms) < JOURNAL_AGE_MS)?;
        // SQLite writes the database just before it deletes a journal.
        let is_routine =
            written.is_some_and(|write| write.index > last.index || write.at_ms.abs_diff(last.at_ms) < COMMIT_MS);
        let is_lost = if journal.as_str().ends_with(ROLLBACK_SUFFIX) {
            !is_routine && earlier.next().is_none_or(|write| write.at_ms.abs_diff(last.at_ms) >= JOURNAL_AGE_MS)
        } else {
            written.is_none_or(|write| write.index < last.index) || last.at_ms.abs_diff(damaged_ms) < COMMIT_MS
        };
        is_lost.then_some(last.index - 1)
    };
    journals_of(database).filter_map(deleted_at).min().unwrap_or(index)
}
