//! Groups events into the changes that `cairn undo`, `cairn changes` and the console list.

use std::collections::{HashMap, HashSet};

use cairn_client::ChangedKey;
use cairn_proto::records::{Key, parent_markers};

use super::change::{Change, Work};
use super::events::{Events, ancestry_of, is_append, is_deletion, is_open, is_restore};
use super::lanes::{ACTION_PAUSE_MS, Lane, Lanes, begins_job, has_read_line};
use super::own_files::is_record_of_use;
use crate::action::access;
use crate::actor::Actor;
use crate::key_streams::is_marker;

/// A change that later events may continue.
struct Growing<'a> {
    change: Change<'a>,
    lane: Lane<'a>,
    latest: &'a ChangedKey,
    /// The time of the last event that prolongs it.
    active_ms: u64,
    /// Whether it has any other event than a deletion.
    has_written: bool,
    /// The keys of a server's action.
    keys: HashSet<&'a Key>,
}

impl Growing<'_> {
    /// Returns whether `event`, which is the next one of this lane and kind of work, begins another change.
    fn ends_before(&self, event: &ChangedKey, pause_ms: Option<u64>) -> bool {
        let is_brief = self.change.work == Work::RecordOfUse || self.lane.is_server(event);
        let default_ms = if is_brief { ACTION_PAUSE_MS } else { self.lane.pause_ms(self.latest, event) };
        // The line that runs the undo consists of steps, as in a pasted example. A series of deletions stays whole.
        let is_next_line = matches!(self.lane, Lane::Line(_))
            && begins_job(self.latest, event)
            && (self.change.depth == 1 || has_read_line(self.latest, event))
            && (self.has_written || !is_deletion(event));
        let is_whole = self.change.is_undo() || (self.latest.index == event.index && !is_open(event));
        !is_whole && (is_next_line || self.active_ms.abs_diff(event.at_ms) >= pause_ms.unwrap_or(default_ms))
    }
}

/// Returns all changes, the one that began last first.
pub(super) fn group<'a>(events: &'a Events, mut lanes: Lanes<'a>, pause_ms: Option<u64>) -> Vec<Change<'a>> {
    let (mut all, mut current, mut restored_at) = (Vec::<Growing<'a>>::new(), HashMap::new(), 0);
    for (event, is_transaction) in events.in_order() {
        let (lane, depth) = lanes.assign(event);
        let is_server = lane.is_server(event);
        let continued = |work: Work| {
            let position: usize = *current.get(&(lane, work))?;
            let was_restored = is_server && restored_at > all[position].change.last().index;
            (!was_restored && !all[position].ends_before(event, pause_ms)).then_some(position)
        };
        let is_log = || is_append(event) && continued(Work::Main).is_none_or(|at| !all[at].keys.contains(&event.key));
        let work = match () {
            () if is_record_of_use(event, &events.prefix) && !is_restore(event) => Work::RecordOfUse,
            () if is_server && (is_transaction || is_open(event) || is_log()) => Work::Background,
            () => Work::Main,
        };
        let position = continued(work).unwrap_or(all.len());
        if position == all.len() {
            let is_typed = matches!(lane, Lane::Line(_)) && work == Work::Main && !event.origin.works_in_bursts;
            let typed_ms = ancestry_of(event).filter(|_| is_typed).map(|ancestry| ancestry.started_ms);
            let change = Change { events: Vec::new(), open: Vec::new(), start: event, depth, work, typed_ms };
            let keys = HashSet::new();
            all.push(Growing { change, lane, latest: event, active_ms: event.at_ms, has_written: false, keys });
            current.insert((lane, work), position);
        }
        let growing = &mut all[position];
        if is_open(event) { &mut growing.change.open } else { &mut growing.change.events }.push(event);
        growing.change.start = growing.change.first();
        growing.keys.extend(is_server.then_some(&event.key));
        (growing.latest, growing.has_written) = (event, growing.has_written || !is_deletion(event));
        if !is_server || work != Work::Main || !is_append(event) {
            growing.active_ms = event.at_ms;
        }
        restored_at = if is_restore(event) { event.index } else { restored_at };
    }
    let mut changes = join(all.into_iter().map(|growing| growing.change), pause_ms.unwrap_or(0));
    changes.reverse();
    changes
}

/// Joins the destructive changes of one user and client that neither `pause_ms` nor a restore separates.
fn join<'a>(changes: impl Iterator<Item = Change<'a>>, pause_ms: u64) -> Vec<Change<'a>> {
    let (mut joined, mut current) = (Vec::<Change<'a>>::new(), HashMap::new());
    for change in changes {
        let first = change.first();
        if is_restore(first) {
            current.clear();
        } else if pause_ms > 0 && !is_open(first) && change.is_destructive() {
            let position = current.entry(Actor::of_client(&first.origin, &first.client)).or_insert(joined.len());
            let is_near = |it: &&mut Change<'_>| first.at_ms.saturating_sub(it.last().at_ms) < pause_ms;
            if let Some(earlier) = joined.get_mut(*position).filter(is_near) {
                let overlap = earlier.events.partition_point(|event| event.index < first.index);
                earlier.events.extend(change.events);
                earlier.events[overlap..].sort_by_key(|event| event.index);
                earlier.open.extend(change.open);
                continue;
            }
            *position = joined.len();
        }
        joined.push(change);
    }
    joined
}

/// Reduces a line without an effect to the final deletions of the files that its other jobs had created, as in
/// `cp a b; rm b`. The whole line has nothing to undo, and undoing those is harmless.
pub(super) fn reduce_to_deletions(change: Change<'_>) -> Change<'_> {
    if change.typed_ms.is_none() || change.has_effect() {
        return change;
    }
    let deleted = change.ends().filter(|(first, last)| is_deletion(last) && begins_job(first, last));
    let mut events: Vec<&ChangedKey> = deleted.map(|(_, last)| last).collect();
    events.sort_by_key(|event| (event.index, event.part, &event.key));
    if events.is_empty() { change } else { Change { events, ..change } }
}

/// Omits the markers that a mount has written only to keep a directory from which the change removed a file. That
/// directory existed before, so an undo must not remove it.
pub(super) fn without_kept_directories(mut change: Change<'_>) -> Change<'_> {
    let is_new_marker =
        |event: &ChangedKey| is_marker(&event.key) && event.before.is_none() && event.moved_from.is_none();
    let removes = |event: &ChangedKey| event.before.is_some() && event.after.is_none();
    if !change.events.iter().any(|event| is_new_marker(event)) || !change.events.iter().any(|event| removes(event)) {
        return change;
    }
    let ends: Vec<_> = change.ends().collect();
    let gone = ends.iter().filter(|(first, last)| first.before.is_some() && last.after.is_none());
    let former: HashSet<&str> = gone.flat_map(|(first, _)| parent_markers(first.key.as_str())).collect();
    let kept = ends.iter().filter(|(first, last)| {
        let is_plain = first
            .after
            .zip(last.after)
            .is_some_and(|(old, new)| access(&old) == access(&new) && !new.has_user_attributes);
        is_new_marker(first) && is_plain && former.contains(first.key.as_str())
    });
    let kept: HashSet<&Key> = kept.map(|(first, _)| &first.key).collect();
    change.events.retain(|event| !kept.contains(&event.key));
    change
}
