//! Reads the history backwards until it has the change to undo.

use std::collections::HashSet;

use cairn_client::{ChangedKey, Client};
use cairn_proto::records::Key;
use cairn_proto::wire::{ListKeyChangesRequest, Origin};
use cairn_report::{Failure, Reporter};

use super::events::Events;
use super::grouping::{Change, Work, group, split_number};
use super::lanes::{ACTION_PAUSE_MS, Lane, STALL_MS, Vantage, ancestry_of, is_own, lacks_line, share_session};
use crate::actor::{COMMAND_PAUSE_MS, is_one_command};
use crate::journals::{database_of, database_versions};

/// Maximum number of events in memory. Each takes about a kilobyte with its plan.
const EVENTS_LIMIT: usize = 2_000_000;
/// Number of events after which no more are read only to fill the list.
const LISTED_EVENTS_LIMIT: usize = 500_000;
/// Number of pages that are read before the first attempt to find the change. Each further attempt doubles it.
const FIRST_PAGES: usize = 8;

/// The options that select a change.
#[derive(Debug, Clone, Default)]
pub struct Search {
    pub number: Option<u64>,
    /// The pause that ends every change, in place of the defaults. It also joins the destructive commands of a user.
    pub pause_ms: Option<u64>,
    /// Lists all changes, and chooses among those of all users, including the transactions of SQLite.
    pub includes_all: bool,
    /// Maximum number of listed changes.
    pub limit: usize,
    /// Reads only as far back as the list needs, because the user chooses the change.
    pub only_lists: bool,
    /// The host of the caller.
    pub host: String,
    /// The user name of the caller, and then that of the user who ran `sudo`.
    pub users: Vec<String>,
    /// The origin of the calling process. It is empty for the console.
    pub caller: Origin,
    /// Whether the command was typed at a prompt.
    pub is_typed: bool,
}

impl Search {
    /// Returns all changes, the one that ended last first. The start of the oldest may not have been read.
    pub(super) fn changes<'a>(&self, events: &'a Events) -> Vec<Change<'a>> {
        let vantage = match self.number.map(split_number) {
            None => Vantage::of_caller(self.caller.ancestry.as_ref(), &events.all),
            Some((depth, start)) => {
                let first = events.all.iter().find(|event| (event.index, u64::from(event.part)) == start);
                first.and_then(ancestry_of).map_or_default(|ancestry| Vantage::above(ancestry, depth))
            }
        };
        group(events, &vantage, self.pause_ms, self.includes_all)
    }

    /// Returns whether the events since the start of the typed line of `change` were read. A line may pause for any
    /// time.
    pub(super) fn has_start(&self, events: &Events, change: &Change<'_>) -> bool {
        let ends = events.reached_ms.zip(self.line_start_ms(change));
        ends.is_none_or(|(reached_ms, started_ms)| reached_ms + COMMAND_PAUSE_MS <= started_ms)
    }

    fn line_start_ms(&self, change: &Change<'_>) -> Option<u64> {
        let is_whole = matches!(change.lane, Lane::Line(_)) && !change.first().origin.works_in_bursts;
        ancestry_of(change.first()).filter(|_| is_whole && self.pause_ms.is_none()).map(|ancestry| ancestry.started_ms)
    }

    /// Returns whether the start of `change` was read. Later changes can have earlier times, if the date has stepped
    /// back.
    pub(super) fn is_complete(&self, events: &Events, change: &Change<'_>) -> bool {
        let margin_ms = self.pause_ms.unwrap_or(0).max(COMMAND_PAUSE_MS);
        events.reached_ms.is_none_or(|reached_ms| reached_ms.abs_diff(change.first().at_ms) >= margin_ms)
    }

    /// Returns whether the history may have dropped the start of `change`.
    pub(super) fn may_be_cut(&self, events: &Events, change: &Change<'_>) -> bool {
        let pause_ms = self.pause_ms.unwrap_or(COMMAND_PAUSE_MS);
        events.dropped_ms.is_some_and(|dropped_ms| {
            dropped_ms.abs_diff(change.first().at_ms) < pause_ms
                || self.line_start_ms(change).is_some_and(|started_ms| started_ms <= dropped_ms)
        })
    }

    /// Returns the other changes that may belong to the accident of `chosen`, newest first. An undo is not complete
    /// while one of them remains.
    pub(super) fn parts<'a, 'b>(&self, changes: &'a [Change<'b>], chosen: &Change<'_>) -> Vec<&'a Change<'b>> {
        let (origin, pause_ms) = (&chosen.first().origin, self.pause_ms.unwrap_or(COMMAND_PAUSE_MS));
        let is_whole = self.pause_ms.is_none() && is_one_command(origin) && !is_own(chosen.lane);
        let is_part = |other: &&Change<'_>| {
            let (start, gap_ms) = (&other.first().origin, gap_ms(chosen, other));
            let is_near = gap_ms < pause_ms;
            let may_continue = is_near && (other.is_destructive() || gap_ms < STALL_MS);
            let has_lost_origin = is_whole && is_near && start.user.is_empty() && other.is_destructive();
            match chosen.lane {
                // The user has selected only the last actions of this change.
                _ if other.events.iter().any(|event| std::ptr::eq(*event, chosen.first())) => false,
                Lane::Actor(_) if other.lane == chosen.lane => is_whole || (is_near && origin.command != 0),
                // Only a certain boundary divides the main work of a line.
                Lane::Line(_) if other.lane == chosen.lane => other.work != chosen.work && is_whole,
                // These are separate commands of one server.
                Lane::Job { program, .. } if other.lane == chosen.lane && !program.is_empty() => {
                    may_continue && (self.number.is_none() || start.command == origin.command)
                }
                _ if other.lane == chosen.lane => is_whole || may_continue,
                _ if other.is_undo() || start.host != origin.host => false,
                _ if has_lost_origin => true,
                Lane::Actor(_) => {
                    // `sudo` gives a part of a command another user.
                    let is_same_line = lacks_line(origin) && lacks_line(start) && start.user == origin.user;
                    is_whole
                        && (start.command == origin.command
                            || (is_same_line && other.is_destructive() && gap_ms < ACTION_PAUSE_MS))
                }
                // The program that started both may be `make`, and not a server.
                Lane::Job { .. } => {
                    self.number.is_none()
                        && may_continue
                        && start.user == origin.user
                        && share_session(ancestry_of(chosen.first()), ancestry_of(other.first()))
                }
                Lane::Line(_) | Lane::Step { .. } => false,
            }
        };
        let others =
            changes.iter().filter(|other| other.work != Work::RecordOfUse && other.number() != chosen.number());
        others.filter(|_| !chosen.is_undo()).filter(is_part).collect()
    }

    /// Returns the nearest other change of the same program that a pause has separated from `chosen`.
    pub(super) fn neighbor<'a, 'b>(changes: &'a [Change<'b>], chosen: &Change<'_>) -> Option<&'a Change<'b>> {
        let parts = changes.iter().filter(|other| {
            let is_close = other.is_destructive() && gap_ms(chosen, other) < COMMAND_PAUSE_MS;
            let may_belong = is_close || (is_one_command(&chosen.first().origin) && !is_own(chosen.lane));
            other.number() != chosen.number()
                && other.lane == chosen.lane
                && other.work != Work::RecordOfUse
                && may_belong
                && other.has_effect()
                && !other.prepares(chosen)
        });
        parts.min_by_key(|other| gap_ms(chosen, other))
    }

    /// Returns the caller's last destructive change before `chosen` that is not undone.
    pub(super) fn older<'a, 'b>(
        &self,
        changes: &'a [Change<'b>],
        events: &Events,
        chosen: &Change<'_>,
    ) -> Option<&'a Change<'b>> {
        let older = changes.iter().filter(|other| {
            // Undoing the accident again would reverse what the user has just asked for.
            !chosen.is_undo()
                && other.first().index < chosen.first().index
                && self.is_own(other.first())
                && self.is_candidate(other, events)
                && self.is_complete(events, other)
                && other.has_effect()
                && !other.is_undone(events)
        });
        older.max_by_key(|other| other.first().index)
    }

    /// Returns whether `events` suffice. With `is_full`, no more can be read.
    pub(super) fn is_satisfied(&self, events: &Events, is_full: bool) -> bool {
        let (changes, is_long) = (self.changes(events), events.all.len() >= LISTED_EVENTS_LIMIT);
        if self.only_lists {
            return is_long || self.listed(&changes, events, None).len() >= self.limit;
        }
        let Some(choice) = self.choose(&changes, events) else { return false };
        let change = &choice.change;
        let has_parts = self.parts(&changes, change).into_iter().all(|part| self.is_complete(events, part));
        // The bursts of a server can fill the list, and hide the command before them.
        let is_plain = (is_one_command(&change.first().origin) || self.is_near(change.first()))
            && !change.only_writes_hidden(&events.prefix);
        let is_settled = self.number.is_some() || self.includes_all || choice.doubt.is_some() || is_plain;
        let is_list_done = is_settled && self.listed(&changes, events, Some(&choice)).len() >= self.limit;
        let is_done = is_long || (is_list_done && self.has_start(events, change));
        self.is_complete(events, change) && (is_full || (choice.is_own && has_parts && is_done))
    }

    /// Reads the events of the key `name` and of the keys that begin with `prefix`, up to log index `through_index`.
    /// All of them begin with `start`.
    pub(super) async fn read(
        &self,
        client: &Client,
        reporter: &dyn Reporter,
        (name, prefix): (&str, &str),
        start: &str,
        through_index: u64,
    ) -> Result<Events, Failure> {
        let mut request =
            ListKeyChangesRequest { prefix: start.to_owned(), through_index, with_appends: true, ..Default::default() };
        let is_selected = |key: &Key| key.as_str() == name || key.as_str().starts_with(prefix);
        let mut events = Events { name: name.to_owned(), prefix: prefix.to_owned(), ..Events::default() };
        let (mut examined, mut pages) = (HashSet::<Key>::new(), 0_usize);
        let mut progress = reporter.counter("changes read");
        loop {
            let page = client.key_changes(&mut request).await?;
            progress.advance(page.changes.len());
            for event in page.changes {
                let event = ChangedKey::try_from(event)?;
                let database = database_of(&event.key);
                if let Some(database) = &database
                    && examined.insert(database.clone())
                    && !database_versions(client, database).await?.is_empty()
                {
                    events.databases.insert(database.clone());
                }
                let database = database.filter(|database| events.databases.contains(database));
                if [&event.moved_from, &event.moved_to, &database]
                    .into_iter()
                    .flatten()
                    .chain([&event.key])
                    .any(is_selected)
                {
                    events.all.push(event);
                }
            }
            pages += 1;
            let (is_last, is_full) = (request.through_index == 0, events.all.len() >= EVENTS_LIMIT);
            if is_last || is_full || (pages >= FIRST_PAGES && pages.is_power_of_two()) {
                events.sort();
                events.dropped_ms = page.dropped_ms;
                events.reached_ms = (!is_last).then_some(page.reached_ms);
                if is_last || self.is_satisfied(&events, is_full) {
                    return Ok(events);
                }
            }
            if is_full {
                return Err(Failure::Incomplete(format!(
                    "more than {EVENTS_LIMIT} keys have changed here; name a subdirectory, or use cairn changes and cairn revert -r"
                )));
            }
        }
    }
}

/// Returns the time between two changes, or 0 if they overlap.
fn gap_ms(one: &Change<'_>, other: &Change<'_>) -> u64 {
    let after = |earlier: &Change<'_>, later: &Change<'_>| later.first().at_ms.saturating_sub(earlier.last().at_ms);
    after(one, other).max(after(other, one))
}
