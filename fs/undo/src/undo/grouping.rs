//! Groups events into the changes that `cairn undo` offers. The aim is one change for each command of a user.

use std::collections::{HashMap, HashSet};

use cairn_client::ChangedKey;
use cairn_proto::records::parent_markers;

use super::events::{Events, Kind, Meaning, UNDO_PROGRAM, YOUNG_MS};
use crate::key_streams::is_marker;

/// A long command may stall, as during an election. So the pause that ends it grows with this many events, up to a limit.
const EVENTS_PER_PAUSE: u64 = 200;
const PAUSES_LIMIT: u64 = 10;
/// A change that follows another within this time may be the rest of a stalled command.
const STALL_MS: u64 = 10_000;
/// A file appears when its transfer ends. So a pause may also last as long as that takes on a slow link, up to a stall.
const SLOW_LINK_BYTES_PER_MS: u64 = 8;
/// A larger change within this time before the chosen one may be the accident.
const RECENT_MS: u64 = 600_000;
/// Number of neighboring changes with which an event or a change is compared.
const NEIGHBORS_LIMIT: usize = 64;

/// Events of one client that are undone together.
#[derive(Debug, Clone)]
pub struct Change<'a> {
    /// Oldest first, and never empty.
    pub events: Vec<&'a ChangedKey>,
    kinds: HashSet<Kind>,
    /// Whether all its events look like side effects of wanted work.
    pub(super) is_minor: bool,
}

impl<'a> Change<'a> {
    pub(super) fn first(&self) -> &'a ChangedKey {
        self.events[0]
    }

    pub(super) fn last(&self) -> &'a ChangedKey {
        self.events[self.events.len() - 1]
    }

    /// Returns the log index of the first event. An undo chooses its number before it starts.
    pub fn number(&self) -> u64 {
        let first = self.first();
        first.program.strip_prefix(UNDO_PROGRAM).and_then(|number| number.parse().ok()).unwrap_or(first.index)
    }

    pub(super) fn is_undo(&self) -> bool {
        self.first().program.starts_with(UNDO_PROGRAM)
    }

    pub(super) fn has(&self, kind: Kind) -> bool {
        self.kinds.contains(&kind)
    }

    /// Returns whether the `earlier` change may be the accident, or another part of it.
    pub(super) fn may_hide(&self, earlier: &Self) -> bool {
        let limit_ms = if earlier.events.len() > self.events.len() { RECENT_MS } else { STALL_MS };
        !earlier.is_minor && earlier.last().at_ms.abs_diff(self.first().at_ms) < limit_ms
    }

    /// Returns the pause that a command of this size may have.
    fn pause_ms(&self, base_ms: u64) -> u64 {
        base_ms.saturating_mul((1 + self.events.len() as u64 / EVENTS_PER_PAUSE).min(PAUSES_LIMIT))
    }

    /// Returns whether `later` may be the `--delete-after` of this copy: it spares the files that the copy replaced.
    fn is_pruned_by(&self, later: &Self) -> bool {
        let replaced = self.events.iter().filter(|event| event.moved_from.is_some() && event.before.is_some());
        let replaced: HashSet<_> = replaced.map(|event| &event.key).collect();
        later.has(Kind::Delete) && !replaced.is_empty() && later.events.iter().all(|it| !replaced.contains(&it.key))
    }

    /// Returns whether `later`, which did not begin earlier, is another part of the same command.
    fn continues_in(&self, later: &Self, pause_ms: u64) -> bool {
        let (start, end) = (later.first(), later.last());
        let next = self.events.get(self.events.partition_point(|event| event.index < start.index));
        // rsync deletes before it copies, and sets the modes of directories last.
        let gap_ms = start.at_ms.abs_diff(self.last().at_ms);
        let is_rsync = if later.has(Kind::Copy) {
            let is_near = gap_ms < pause_ms.saturating_add(transfer_ms(start, pause_ms));
            next.is_some() || (is_near && self.has(Kind::Delete)) || (gap_ms < pause_ms && self.has(Kind::Access))
        } else {
            let is_ending = || (later.has(Kind::Access) && is_marker(&end.key)) || self.is_pruned_by(later);
            self.has(Kind::Copy) && (next.is_some() || (gap_ms < pause_ms && is_ending()))
        };
        // A command may stall before it has become long.
        let has_stalled = self.kinds == later.kinds
            && self.has(Kind::Delete)
            && self.is_minor == later.is_minor
            && (pause_ms..later.pause_ms(pause_ms)).contains(&gap_ms);
        let alternates = self.is_minor == later.is_minor && next.is_some_and(|next| next.index <= end.index);
        client(self.first()) == client(start)
            && (self.first().index == start.index || alternates || is_rsync || has_stalled)
    }

    /// Returns whether an event that starts no change of its own belongs to this one. `removed` has the directories that
    /// this change deleted.
    fn adopts(&self, event: &ChangedKey, meaning: Meaning, removed: &HashSet<&str>, pause_ms: u64) -> bool {
        let (first, last) = (self.first(), self.last());
        let is_near = |end: &ChangedKey| end.at_ms.abs_diff(event.at_ms) < pause_ms.min(YOUNG_MS);
        let is_during = first.index <= event.index && (event.index <= last.index || is_near(last));
        let existed = meaning.young_since.is_some_and(|since| since < first.index);
        let is_removed = || parent_markers(event.key.as_str()).any(|marker| removed.contains(marker));
        client(first) == client(event)
            && match meaning.kind {
                Kind::Delete if meaning.is_routine => is_during && is_removed(),
                Kind::Delete => self.has(Kind::Delete) && (is_during || is_near(first)) && (existed || is_removed()),
                kind => !meaning.is_routine && self.has(kind) && is_during && existed,
            }
    }
}

fn transfer_ms(event: &ChangedKey, pause_ms: u64) -> u64 {
    let bytes = event.after.map_or(0, |file| file.entry.size_bytes);
    (bytes / SLOW_LINK_BYTES_PER_MS).min(STALL_MS).min(pause_ms.saturating_mul(PAUSES_LIMIT))
}

fn client(event: &ChangedKey) -> (&str, &str) {
    (&event.host, &event.program)
}

/// Returns the destructive changes and the undos, the one that ended last first.
pub(super) fn group(events: &Events, pause_ms: u64, includes_routine: bool) -> Vec<Change<'_>> {
    let all = events.all.iter().zip(events.meanings(includes_routine));
    let (others, destructive): (Vec<_>, Vec<_>) =
        all.partition(|(_, meaning)| matches!(meaning.kind, Kind::Create | Kind::Harmless));
    let (weak, strong): (Vec<_>, Vec<_>) =
        destructive.into_iter().partition(|(_, meaning)| meaning.is_routine || meaning.young_since.is_some());
    let mut changes = runs(strong, pause_ms);
    let mut rest = adopt(&mut changes, weak, events, pause_ms);
    rest.retain(|(_, meaning)| !meaning.is_routine);
    changes.extend(runs(rest, pause_ms));
    let mut changes = merge(changes, pause_ms);
    for change in changes.iter_mut().filter(|change| change.has(Kind::Copy)) {
        complete_copy(change, &others);
    }
    let destroys = |event: &&ChangedKey| event.before.is_some() || event.has_hidden_source;
    changes.retain(|change| change.is_undo() || change.events.iter().any(destroys));
    changes.sort_by_key(|change| std::cmp::Reverse(change.last().index));
    changes
}

/// Returns the change with `number`. The default is the latest that is neither an undo, so that a repeated command
/// resumes, nor minor, unless all are.
pub fn choose<'a, 'b>(changes: &'a [Change<'b>], number: Option<u64>) -> Option<&'a Change<'b>> {
    match number {
        Some(number) => changes.iter().find(|change| change.number() == number),
        None => changes.iter().filter(|change| !change.is_undo()).min_by_key(|change| change.is_minor),
    }
}

/// Joins the events of one client and kind up to a pause, or up to the second overwrite of a key.
fn runs(events: Vec<(&ChangedKey, Meaning)>, pause_ms: u64) -> Vec<Change<'_>> {
    let (mut runs, mut open, mut overwritten) = (Vec::<Change<'_>>::new(), HashMap::new(), HashSet::new());
    let mut restored_at = 0;
    for (event, Meaning { kind, is_minor, .. }) in events {
        let continues = |&number: &usize| {
            let (run, last) = (&runs[number], runs[number].last());
            let extra_ms = if kind == Kind::Copy { transfer_ms(event, pause_ms) } else { 0 };
            let is_near = last.at_ms.abs_diff(event.at_ms) < run.pause_ms(pause_ms).saturating_add(extra_ms)
                && restored_at <= last.index;
            run.is_undo() || last.index == event.index || (is_near && !overwritten.contains(&(number, &event.key)))
        };
        let number = open.get(&(client(event), kind)).copied().filter(continues).unwrap_or(runs.len());
        if number == runs.len() {
            runs.push(Change { events: Vec::new(), kinds: HashSet::from([kind]), is_minor: true });
            open.insert((client(event), kind), number);
        }
        runs[number].events.push(event);
        runs[number].is_minor &= is_minor;
        match kind {
            Kind::Overwrite => _ = overwritten.insert((number, &event.key)),
            Kind::Restore => restored_at = event.index,
            _ => {}
        }
    }
    runs
}

/// Adds routine events and those of young files to the changes that caused them. Returns the others.
fn adopt<'a>(
    changes: &mut [Change<'a>],
    mut weak: Vec<(&'a ChangedKey, Meaning)>,
    events: &Events,
    pause_ms: u64,
) -> Vec<(&'a ChangedKey, Meaning)> {
    let removed_by = |change: &Change<'a>| -> HashSet<&'a str> {
        let removals = change.events.iter().copied().filter(|event| event.after.is_none() && event.moved_to.is_none());
        removals.filter(|event| is_marker(&event.key)).map(|event| event.key.as_str()).collect()
    };
    let removed: Vec<_> = changes.iter().map(removed_by).collect();
    // Of the deletions of a busy key, only the last is not the work of its own program.
    let mut adopted = HashMap::new();
    weak.retain(|&(event, meaning)| {
        let end = changes.len().min(changes.partition_point(|change| change.first().index <= event.index) + 1);
        let mut neighbors =
            (0..end).rev().take(NEIGHBORS_LIMIT).filter(|_| !meaning.is_routine || !events.is_journal(&event.key));
        let found = neighbors.find(|&number| changes[number].adopts(event, meaning, &removed[number], pause_ms));
        adopted.extend(found.map(|number| ((number, &event.key, (!meaning.is_routine).then_some(event.index)), event)));
        found.is_none()
    });
    for ((number, ..), event) in adopted {
        changes[number].events.push(event);
    }
    for change in changes {
        change.events.sort_by_key(|event| event.index);
    }
    weak
}

/// Joins the runs of different kinds that belong to one command.
fn merge(mut runs: Vec<Change<'_>>, pause_ms: u64) -> Vec<Change<'_>> {
    runs.sort_by_key(|run| run.first().index);
    let mut merged: Vec<Change<'_>> = Vec::new();
    for mut run in runs {
        while let Some(number) = (0..merged.len()).rev().take(NEIGHBORS_LIMIT).find(|&number| {
            let other = &merged[number];
            if other.first().index <= run.first().index {
                other.continues_in(&run, pause_ms)
            } else {
                run.continues_in(other, pause_ms)
            }
        }) {
            let other = merged.remove(number);
            run.events.extend(other.events);
            run.events.sort_by_key(|event| event.index);
            run.kinds.extend(other.kinds);
            run.is_minor &= other.is_minor;
        }
        merged.push(run);
    }
    merged
}

/// Adds the directories and links that rsync has created, and drops the events of its temporary files. `others` are the
/// events that destroyed nothing.
fn complete_copy<'a>(change: &mut Change<'a>, others: &[(&'a ChangedKey, Meaning)]) {
    let (first, last) = (change.first(), change.last());
    let (before, during) = others.split_at(others.partition_point(|(event, _)| event.index < first.index));
    // rsync may create directories before anything else.
    let parents = |had_file: bool| -> HashSet<&'a str> {
        let events = change.events.iter().copied().filter(|it| it.before.is_some() == had_file);
        events
            .filter(|it| it.moved_from.is_some() || it.after.is_none())
            .flat_map(|it| parent_markers(it.key.as_str()))
            .collect()
    };
    let filled = &parents(false) - &parents(true);
    let before = before.iter().rev().take_while(|(event, _)| event.at_ms.abs_diff(first.at_ms) < YOUNG_MS);
    let before = before.filter(|(event, _)| filled.contains(event.key.as_str()));
    let during = during.iter().take_while(|(event, _)| event.index <= last.index);
    let mut temporary = HashSet::new();
    for &(event, meaning) in before.chain(during).filter(|(event, _)| client(event) == client(first)) {
        let has_no_data = is_marker(&event.key) || event.after.is_some_and(|file| !file.entry.attributes.is_regular());
        if event.moved_to.is_some() {
            temporary.insert(&event.key);
        } else if meaning.kind == Kind::Create && has_no_data {
            change.events.push(event);
        }
    }
    change.events.retain(|event| event.moved_from.is_some() || !temporary.contains(&event.key));
    change.events.sort_by_key(|event| event.index);
    // A copy that only adds files is no accident, although it sets their modes.
    let mut seen = HashSet::new();
    change.is_minor |= change.events.iter().all(|event| !seen.insert(&event.key) || event.before.is_none());
}
