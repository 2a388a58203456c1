//! Groups events into the changes that `cairn undo` offers: typed lines, steps of scripts, and actions of servers.

use std::cmp::Reverse;
use std::collections::{HashMap, HashSet};

use cairn_client::ChangedKey;
use cairn_proto::records::Key;

use super::events::{Events, destroys, is_append, is_restore, is_thinned, outline};
use super::lanes::{ACTION_PAUSE_MS, Boundary, Lane, Lanes, Vantage, ancestry_of, boundary, is_own};
use super::own_files::{hidden_part, is_by_shell, is_in_own_directory, is_record_of_use};
use crate::action::access;
use crate::actor::{Actor, UNDO_PROGRAM, default_pause_ms, is_one_command, is_shell};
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
    /// The database and the log of a server never pause, so they would join all its actions. A server that a shell has
    /// started looks like a command, so the transactions of commands are separate too.
    Background,
    /// The history of a shell, or a similar file.
    RecordOfUse,
}

/// The events that are undone together.
#[derive(Debug, Clone)]
pub(super) struct Change<'a> {
    /// Oldest first, and never empty.
    pub(super) events: Vec<&'a ChangedKey>,
    pub(super) lane: Lane<'a>,
    /// The number of ancestors that it shares with the caller, if it is in the caller's job or line.
    pub(super) depth: usize,
    pub(super) work: Work,
    /// The positions in `events` at which other work may begin.
    pub(super) cuts: Vec<(usize, Boundary)>,
    /// The log index and the part of the last event that deleted, moved or overwrote a key that existed before the
    /// change, or changed such a key's mode or owner.
    pub(super) destroyed_at: Option<(u64, u32)>,
    /// The log index of the first such event.
    pub(super) destroys_since: Option<u64>,
    /// The time of the last event that prolongs it.
    active_ms: u64,
    /// The first event of its line, if `events` has only the deletions.
    omitted_start: Option<&'a ChangedKey>,
}

/// The first and the last event of a key in a change.
type Ends<'a> = (&'a ChangedKey, &'a ChangedKey);

impl<'a> Change<'a> {
    pub(super) fn first(&self) -> &'a ChangedKey {
        self.events[0]
    }

    pub(super) fn last(&self) -> &'a ChangedKey {
        self.events[self.events.len() - 1]
    }

    /// Returns the event that gives the change its number.
    pub(super) fn start(&self) -> &'a ChangedKey {
        self.omitted_start.unwrap_or_else(|| self.first())
    }

    /// Returns a number that has the log index of the first event. An undo chooses its number before it starts.
    pub(super) fn number(&self) -> u64 {
        self.number_beginning_at(self.start())
    }

    pub(super) fn number_from(&self, position: usize) -> u64 {
        self.number_beginning_at(self.events[position])
    }

    /// Returns the number that it would have with `first` as its first event.
    pub(super) fn number_beginning_at(&self, first: &ChangedKey) -> u64 {
        let own = first.client.strip_prefix(UNDO_PROGRAM).and_then(|number| number.parse().ok());
        own.unwrap_or(first.index + self.depth as u64 * DEPTH_FACTOR + u64::from(first.part) * PART_FACTOR)
    }

    /// Returns a change with the events from `position` on.
    pub(super) fn tail(&self, position: usize) -> Self {
        self.slice(&self.events[position..])
    }

    /// Returns a change with the events before `position`.
    pub(super) fn head(&self, position: usize) -> Self {
        self.slice(&self.events[..position])
    }

    fn slice(&self, events: &[&'a ChangedKey]) -> Self {
        let mut slice = Self::new(self.lane, self.depth, self.work);
        let mut existed = HashMap::new();
        for event in events {
            slice.push(event, *existed.entry(&event.key).or_insert_with(|| exists_before(event)));
        }
        slice
    }

    const fn new(lane: Lane<'a>, depth: usize, work: Work) -> Self {
        Self {
            events: Vec::new(),
            lane,
            depth,
            work,
            cuts: Vec::new(),
            destroyed_at: None,
            destroys_since: None,
            active_ms: 0,
            omitted_start: None,
        }
    }

    fn push(&mut self, event: &'a ChangedKey, may_destroy: bool) {
        self.events.push(event);
        if event.has_hidden_source || (may_destroy && destroys(event)) {
            self.destroyed_at = Some((event.index, event.part));
            self.destroys_since.get_or_insert(event.index);
        }
    }

    pub(super) const fn is_destructive(&self) -> bool {
        self.destroyed_at.is_some()
    }

    fn ends(&self) -> impl Iterator<Item = Ends<'a>> + use<'a> {
        let mut ends: HashMap<&Key, Ends<'a>> = HashMap::new();
        for &event in &self.events {
            ends.entry(&event.key).or_insert((event, event)).1 = event;
        }
        ends.into_values()
    }

    /// Returns the keys that differ after the change. Temporary files do not.
    pub(super) fn effects(&self) -> impl Iterator<Item = Ends<'a>> + use<'a> {
        self.ends().filter(|(first, last)| exists_before(first) || last.after.is_some())
    }

    pub(super) fn has_effect(&self) -> bool {
        // The first event usually decides, which saves a map of all keys.
        exists_before(self.first()) || self.effects().next().is_some()
    }

    /// Returns whether its undo only brings deleted files back, and replaces or removes nothing.
    pub(super) fn only_deletes(&self) -> bool {
        let is_harmless = |(first, last): Ends<'_>| {
            is_deletion(last) || (is_marker(&first.key) && first.before.is_some() && !destroys(last))
        };
        self.effects().all(is_harmless)
    }

    /// Reduces a line without an effect to the final deletions of the files that its other jobs had created, as in
    /// `cp a b; rm b`. The whole line has nothing to undo, and undoing those is harmless. A program's own temporary
    /// files do not count.
    fn reduce_to_deletions(self) -> Self {
        if !matches!(self.lane, Lane::Line(_)) || self.work != Work::Main || self.has_effect() {
            return self;
        }
        let deleted = self.ends().filter(|(first, last)| is_deletion(last) && begins_job(first, last));
        let mut deletions: Vec<&'a ChangedKey> = deleted.map(|(_, last)| last).collect();
        deletions.sort_by_key(|event| (event.index, event.part, &event.key));
        if deletions.is_empty() { self } else { Self { omitted_start: Some(self.first()), ..self.slice(&deletions) } }
    }

    /// Returns whether it only created files that `later` has deleted, as in an example of `cairn undo`.
    pub(super) fn prepares(&self, later: &Self) -> bool {
        if self.is_destructive() {
            return false;
        }
        let deleted = later.events.iter().filter(|event| is_deletion(event) && event.index > self.last().index);
        let deleted: HashSet<&Key> = deleted.map(|event| &event.key).collect();
        self.effects().all(|(first, _)| deleted.contains(&first.key))
    }

    /// Returns whether a key that existed before the change is gone.
    pub(super) fn removes_keys(&self) -> bool {
        self.effects().any(|(_, last)| last.after.is_none())
    }

    /// Returns whether it only wrote hidden files below `prefix`, other than by a redirection of the shell.
    pub(super) fn only_writes_hidden(&self, prefix: &str) -> bool {
        self.events.iter().all(|event| hidden_part(event, prefix).is_some() && !is_by_shell(event))
            && !self.removes_keys()
    }

    /// Returns whether programs only wrote their own hidden files, as `git status` does.
    pub(super) fn is_routine(&self, prefix: &str) -> bool {
        self.work == Work::RecordOfUse
            || (self.events.iter().all(|event| is_in_own_directory(event, prefix)) && !self.removes_keys())
    }

    pub(super) fn is_undo(&self) -> bool {
        self.first().client.starts_with(UNDO_PROGRAM)
    }

    /// Returns whether later `events` have returned each affected key to its former state. It needs no request, so it
    /// serves lists; only a plan knows what is left of a change.
    pub(super) fn is_undone(&self, events: &Events) -> bool {
        let has_returned = |(first, last): Ends<'_>| {
            let newest = events.of_key(&first.key).next_back().filter(|event| event.index > last.index);
            let is_former = |event: &ChangedKey| match (first.before, event.after) {
                (Some(old), Some(new)) if is_marker(&first.key) => access(&old) == access(&new),
                (old, new) => old.map(outline) == new.map(outline),
            };
            !is_thinned(first) && events.last_restore(&first.key, last.index).into_iter().chain(newest).any(is_former)
        };
        self.has_effect() && self.effects().all(has_returned)
    }

    /// Returns the boundary before `event`, which is the next one of this lane and kind of work.
    fn boundary_before(&self, event: &ChangedKey, pause_ms: Option<u64>) -> Boundary {
        let ends_after = |pause_ms| match self.active_ms.abs_diff(event.at_ms) {
            near if near < pause_ms => Boundary::None,
            _ => Boundary::Certain,
        };
        match (pause_ms, self.lane) {
            _ if self.is_undo() || self.last().index == event.index => Boundary::None,
            (Some(pause_ms), _) => ends_after(pause_ms),
            (None, Lane::Actor(_)) => ends_after(default_pause_ms(&event.origin, ACTION_PAUSE_MS)),
            (None, _) if self.work == Work::RecordOfUse => ends_after(ACTION_PAUSE_MS),
            (None, lane) if is_server(lane, event) => ends_after(ACTION_PAUSE_MS),
            // The line that runs the undo may have prepared the files, as in a pasted example.
            (None, Lane::Line(_)) if self.depth == 1 && begins_job(self.last(), event) => {
                if self.is_destructive() {
                    Boundary::Unclear
                } else {
                    Boundary::Certain
                }
            }
            (None, lane) => boundary(lane, self.last(), event),
        }
    }
}

/// Returns the depth that is a part of the change number `number`, and the log index and part of its first event.
pub(super) fn split_number(number: u64) -> (usize, (u64, u64)) {
    let depth = usize::try_from(number % PART_FACTOR / DEPTH_FACTOR).unwrap_or_default();
    (depth, (number % DEPTH_FACTOR, number / PART_FACTOR))
}

/// Returns all changes, the one that ended last first. With `includes_transactions`, those of SQLite are destructive.
pub(super) fn group<'a>(
    events: &'a Events,
    vantage: &Vantage,
    pause_ms: Option<u64>,
    includes_transactions: bool,
) -> Vec<Change<'a>> {
    let (mut changes, mut open, mut lanes) = (Vec::<Change<'a>>::new(), HashMap::new(), Lanes::new(vantage));
    // Whether a key existed when a change first affected it.
    let mut existed: HashMap<(usize, &Key), bool> = HashMap::new();
    let mut restored_at = 0;
    for (event, is_transaction) in events.all.iter().zip(events.transactions()) {
        let (lane, depth) = lanes.assign(event);
        let is_server = is_server(lane, event);
        let continued = |work: Work| {
            let number: usize = *open.get(&(lane, work))?;
            let boundary = changes[number].boundary_before(event, pause_ms);
            let was_restored = is_server && restored_at > changes[number].last().index;
            (boundary != Boundary::Certain && !was_restored).then_some((number, boundary))
        };
        let extends_own_file =
            || continued(Work::Main).is_some_and(|(number, _)| existed.contains_key(&(number, &event.key)));
        let work = if is_record_of_use(event, &events.prefix) && !is_restore(event) {
            Work::RecordOfUse
        } else if is_transaction || (is_server && is_append(event) && !extends_own_file()) {
            Work::Background
        } else {
            Work::Main
        };
        let (number, boundary) = continued(work).unwrap_or((changes.len(), Boundary::None));
        if number == changes.len() {
            changes.push(Change { active_ms: event.at_ms, ..Change::new(lane, depth, work) });
            open.insert((lane, work), number);
        }
        let is_old = *existed.entry((number, &event.key)).or_insert_with(|| exists_before(event));
        let change = &mut changes[number];
        if boundary != Boundary::None {
            change.cuts.push((change.events.len(), boundary));
        }
        change.push(event, is_old && (work == Work::Main || (includes_transactions && is_transaction)));
        if !is_server || work != Work::Main || !is_append(event) {
            change.active_ms = event.at_ms;
        }
        if is_restore(event) {
            restored_at = event.index;
        }
    }
    if let Some(pause_ms) = pause_ms {
        changes = join(changes, pause_ms);
    }
    changes = changes.into_iter().map(Change::reduce_to_deletions).collect();
    changes.sort_by_key(|change| Reverse((change.last().index, change.last().part)));
    changes
}

/// Returns whether every pause in `lane` ends a change.
fn is_server(lane: Lane<'_>, event: &ChangedKey) -> bool {
    let is_script = || ancestry_of(event).is_some_and(|ancestry| is_shell(ancestry, ancestry.processes.len() - 1));
    match lane {
        Lane::Actor(_) => !is_one_command(&event.origin) && !is_restore(event),
        Lane::Line(_) => false,
        _ if is_own(lane) => !is_script(),
        Lane::Step { process, .. } => {
            event.origin.works_in_bursts && ancestry_of(event).is_some_and(|own| own.processes.last() == Some(&process))
        }
        Lane::Job { .. } => event.origin.works_in_bursts,
    }
}

/// Returns whether two events of a line are not from one of its jobs, or from one redirection of its shell.
pub(super) fn begins_job(last: &ChangedKey, next: &ChangedKey) -> bool {
    let job = |event: &ChangedKey| ancestry_of(event)?.processes.get(1).copied();
    job(last) != job(next) || (job(next).is_none() && last.origin.command != next.origin.command)
}

fn exists_before(event: &ChangedKey) -> bool {
    event.before.is_some() || is_thinned(event)
}

fn is_deletion(event: &ChangedKey) -> bool {
    event.after.is_none() && event.moved_to.is_none() && !is_thinned(event)
}

/// Joins the destructive changes of one user and client that neither `pause_ms` nor a restore separates. `changes` are
/// in the order of their starts.
fn join(changes: Vec<Change<'_>>, pause_ms: u64) -> Vec<Change<'_>> {
    let (mut joined, mut open) = (Vec::<Change<'_>>::new(), HashMap::new());
    for change in changes {
        let first = change.first();
        if is_restore(first) {
            open.clear();
        } else if change.is_destructive() {
            let sender = Actor::of_client(&first.origin, &first.client);
            if let Some(earlier) = open.get(&sender).map(|position: &usize| &mut joined[*position])
                && first.at_ms.saturating_sub(earlier.active_ms) < pause_ms
            {
                earlier.destroyed_at = earlier.destroyed_at.max(change.destroyed_at);
                earlier.active_ms = earlier.active_ms.max(change.active_ms);
                earlier.events.extend(change.events);
                continue;
            }
            open.insert(sender, joined.len());
        }
        joined.push(change);
    }
    for change in &mut joined {
        change.events.sort_by_key(|event| event.index);
    }
    joined
}
