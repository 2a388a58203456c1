//! Chooses the change to undo. Bringing a deleted file back is harmless, but replacing or removing data needs
//! certainty.

use std::cmp::Reverse;
use std::collections::{HashMap, HashSet};

use cairn_client::ChangedKey;
use cairn_proto::wire::Origin;

use super::events::{Events, is_restore};
use super::grouping::{Change, Work};
use super::lanes::{Boundary, Lane, ancestry_of, has_counts, is_own, lacks_line, share_session};
use super::search::Search;
use crate::actor::{COMMAND_PAUSE_MS, is_one_command};

const ROOT: &str = "root";
/// The first word of the purpose of an S3 gateway's client.
const GATEWAY: &str = "s3";
const INDEX_SUFFIX: &str = "/index";
/// Maximum number of other readings that are shown.
const ALTERNATIVES_LIMIT: usize = 3;

/// The change to undo.
#[derive(Debug, Clone)]
pub(super) struct Choice<'a> {
    pub(super) change: Change<'a>,
    /// The reason why the user must confirm it.
    pub(super) doubt: Option<Doubt>,
    /// The other changes that the user may mean.
    pub(super) alternatives: Vec<Change<'a>>,
    /// False if the caller has no change in the events that were read.
    pub(super) is_own: bool,
}

/// The reason why a choice is unclear.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Doubt {
    Rival,
    OnlyAdded,
    NoEffect,
    Transactions,
    HiddenFiles,
    Extent,
    Renamed,
    Elsewhere,
}

/// The evidence that the caller ran a command by hand, weakest first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Evidence {
    /// A daemon may have done the work.
    Burst,
    /// The caller is root only through `sudo`, so the command may be a job of the system.
    OtherUser,
    Command,
    Terminal,
}

impl Doubt {
    /// Returns the doubt about a last change that is not destructive.
    fn of_addition(change: &Change<'_>, events: &Events) -> Self {
        match change.work {
            Work::Background => Self::Transactions,
            _ if change.is_routine(&events.prefix) => Self::HiddenFiles,
            _ if !change.has_effect() => Self::NoEffect,
            _ => Self::OnlyAdded,
        }
    }

    pub(super) const fn text(self) -> &'static str {
        match self {
            Self::Rival => "it is unclear which of the destructive changes here is your last one",
            Self::OnlyAdded => "your last change only added data, so it may not be the accident",
            Self::NoEffect => "your last change deleted only files that it had created, which cairn undelete restores",
            Self::Transactions => "your last change wrote to a SQLite database, and may not be the accident",
            Self::HiddenFiles => "your last change only wrote hidden files, so it may not be the accident",
            Self::Extent => "it is unclear where your last change begins",
            Self::Renamed => "this path got its name after your last change here",
            Self::Elsewhere => "your last change may be outside the working directory",
        }
    }
}

impl<'a> Choice<'a> {
    fn new(change: &Change<'a>, is_own: bool) -> Self {
        Self { change: change.clone(), doubt: None, alternatives: Vec::new(), is_own }
    }

    fn add_doubt(&mut self, doubt: Doubt, alternatives: impl IntoIterator<Item = Change<'a>>) {
        self.doubt.get_or_insert(doubt);
        let room = ALTERNATIVES_LIMIT.saturating_sub(self.alternatives.len());
        self.alternatives.extend(alternatives.into_iter().take(room));
    }

    /// Offers `change` first, and the former choice as an alternative.
    fn prefer(&mut self, doubt: Doubt, change: Change<'a>) {
        let former = std::mem::replace(&mut self.change, change);
        self.doubt = Some(doubt);
        self.alternatives.insert(0, former);
    }
}

impl Search {
    /// Returns the change with the number, or else the caller's last destructive one. That is never an undo, so that a
    /// repeated command resumes.
    pub(super) fn choose<'a>(&self, changes: &[Change<'a>], events: &Events) -> Option<Choice<'a>> {
        if let Some(number) = self.number {
            let tail = |change: &Change<'a>| {
                let cut = change.cuts.iter().find(|(position, _)| change.number_from(*position) == number)?;
                Some(change.tail(cut.0))
            };
            let whole = changes.iter().find(|change| change.number() == number).cloned();
            return whole.or_else(|| changes.iter().find_map(tail)).map(|change| Choice::new(&change, true));
        }
        if self.includes_all {
            let candidates = changes.iter().filter(|change| change.is_destructive() && !change.is_undo());
            return candidates.max_by_key(|change| change.destroyed_at).map(|change| Choice::new(change, true));
        }
        let candidates: Vec<&Change<'a>> = changes.iter().filter(|change| self.is_candidate(change, events)).collect();
        let Some(mut choice) = self.last_destructive(&candidates, changes, events) else {
            let added = self.later_addition(changes, events, None).filter(|_| self.is_typed)?;
            return Some(Choice { doubt: Some(Doubt::of_addition(added, events)), ..Choice::new(added, false) });
        };
        if events.renaming().is_some_and(|renaming| !choice.is_own || renaming.index > choice.change.last().index) {
            choice.add_doubt(Doubt::Renamed, None);
        }
        let last = choice.change.clone();
        if let Some(position) = self.unclear_cut(&last) {
            choice.prefer(Doubt::Extent, last.tail(position));
        } else if !self.has_start(events, &last) {
            choice.add_doubt(Doubt::Extent, None);
        }
        // A repeated undo would do nothing about a later accident.
        let is_undone = |added: &Change<'_>| {
            let between = last.last().index..added.first().index;
            changes.iter().map(Change::first).any(|first| is_restore(first) && between.contains(&first.index))
        };
        let added = self.later_addition(changes, events, Some(&last));
        let may_destroy = |added: &Change<'_>| self.is_typed && added.work == Work::Background;
        if let Some(added) = added.filter(|added| !last.only_deletes() || is_undone(added) || may_destroy(added)) {
            choice.prefer(Doubt::of_addition(added, events), added.clone());
        }
        Some(choice)
    }

    /// Selects the changes to show, newest first. They include all readings of `choice`.
    pub(super) fn listed<'a>(
        &self,
        changes: &[Change<'a>],
        events: &Events,
        choice: Option<&Choice<'a>>,
    ) -> Vec<Change<'a>> {
        let readings = choice.into_iter().flat_map(|choice| [&choice.change].into_iter().chain(&choice.alternatives));
        let mut listed: Vec<Change<'a>> = readings.take(self.limit).cloned().collect();
        let numbers: Vec<u64> = listed.iter().map(Change::number).collect();
        // A person also sees their lines that only added data, because those can be accidents too.
        let is_own_line = |change: &Change<'_>| {
            self.is_typed && change.work == Work::Main && self.is_near(change.first()) && change.has_effect()
        };
        let others = changes.iter().filter(|change| {
            (self.includes_all || change.is_destructive() || change.is_undo() || is_own_line(change))
                && !numbers.contains(&change.number())
                && self.is_complete(events, change)
        });
        listed.extend(others.take(self.limit - numbers.len()).cloned());
        listed.sort_by_key(|change| Reverse((change.last().index, change.last().part, change.first().index)));
        listed
    }

    /// Returns whether `change`, or its last action, is destructive and can be the default.
    pub(super) fn is_candidate(&self, change: &Change<'_>, events: &Events) -> bool {
        let ends_badly =
            || change.work == Work::Main && change.cuts.last().is_some_and(|cut| change.tail(cut.0).is_destructive());
        (change.is_destructive() || ends_badly())
            && !change.is_undo()
            && !change.is_routine(&events.prefix)
            && !self.is_caller(change.last())
    }

    /// Chooses among `candidates`: first in the caller's job, then at its shell, then among its user's on this host.
    fn last_destructive<'a>(
        &self,
        candidates: &[&Change<'a>],
        changes: &[Change<'a>],
        events: &Events,
    ) -> Option<Choice<'a>> {
        // A background job may act after later lines, so lines count in the order in which they were typed.
        let mut starts: HashMap<Lane<'_>, (u64, u64)> = HashMap::new();
        for change in changes.iter().filter(|change| change.work != Work::RecordOfUse) {
            let typed = ancestry_of(change.first()).filter(|_| change.depth == 0);
            let start = (change.first().index, typed.map_or(0, |ancestry| ancestry.started_ms));
            starts.entry(change.lane).and_modify(|first| *first = start.min(*first)).or_insert(start);
        }
        let near = candidates.iter().filter(|change| self.is_near(change.first()));
        let near = near.max_by_key(|change| (change.depth, starts[&change.lane].1, change.first().index));
        let own = candidates.iter().filter(|change| self.is_own(change.first()));
        let Some(&change) = near.or_else(|| own.max_by_key(|change| destroyed_at(change))) else {
            let mut choice = Choice::new(candidates.first()?, false);
            if candidates.len() > 1 || events.reached_ms.is_some() || (self.is_typed && !choice.change.only_deletes()) {
                choice.add_doubt(Doubt::Rival, candidates[1..].iter().copied().cloned());
            }
            return Some(choice);
        };
        // A server or an editor is older than its last change, and does not hide the commands that ran meanwhile.
        let origin = &change.first().origin;
        let begun_at = if origin.command == 0 { change.first().index } else { starts[&change.lane].0 };
        let busy = candidates.iter().filter(|other| other.destroys_since.is_some_and(|since| since < begun_at));
        let busy: HashSet<Lane<'_>> = busy.map(|other| other.lane).collect();
        let is_harmless = near.is_some() && change.only_deletes();
        let is_rival = |other: &Change<'_>| {
            let first = other.first();
            let is_later = first.index > begun_at || destroyed_at(other) > destroyed_at(change);
            let is_likelier = near.is_none()
                && self.users.contains(&first.origin.user)
                && self.evidence(&first.origin) > self.evidence(origin);
            // A deletion commits the files that other jobs have open.
            let is_beside = matches!(other.lane, Lane::Job { .. }) || first.index < change.last().index;
            let is_chore = || is_beside && !other.removes_keys();
            let is_ignored = || {
                (1..change.depth).contains(&other.depth) || (is_harmless && (busy.contains(&other.lane) || is_chore()))
            };
            other.lane != change.lane && (is_likelier || (is_later && self.may_be_own(first) && !is_ignored()))
        };
        let others = || candidates.iter().copied().filter(|other| other.number() != change.number());
        let mut choice = Choice::new(change, true);
        let rivals: Vec<Change<'a>> =
            others().filter(|other| is_rival(other)).take(ALTERNATIVES_LIMIT).cloned().collect();
        // An accident as root or at another terminal is offered first if it is the latest.
        let latest = rivals
            .first()
            .filter(|rival| destroyed_at(rival) > destroyed_at(change) && near.is_some() && rival.removes_keys());
        if let Some(latest) = latest {
            choice.prefer(Doubt::Rival, latest.clone());
        } else if !rivals.is_empty() {
            choice.add_doubt(Doubt::Rival, rivals);
        } else if change.only_writes_hidden(&events.prefix)
            && let Some(earlier) =
                others().find(|it| self.may_be_own(it.first()) && !it.only_writes_hidden(&events.prefix))
        {
            choice.add_doubt(Doubt::HiddenFiles, [earlier.clone()]);
        }
        Some(choice)
    }

    /// Returns the position of the last action of `change`, if that alone is another reading that matters.
    fn unclear_cut(&self, change: &Change<'_>) -> Option<usize> {
        // The caller's shell has its prompt back, so its foreground jobs were no servers.
        let has_ended = self.is_near(change.first());
        let mut cuts = change.cuts.iter().filter(|(_, boundary)| !(has_ended && *boundary == Boundary::Stall));
        let position = cuts.clone().next_back()?.0;
        let is_brief =
            cuts.all(|(at, _)| change.events[at - 1].at_ms.abs_diff(change.events[*at].at_ms) < COMMAND_PAUSE_MS);
        let is_harmless = is_brief && change.head(position).only_deletes() && change.tail(position).is_destructive();
        (!is_harmless).then_some(position)
    }

    /// Returns the caller's last change that only added data or made SQLite transactions, if it began after `chosen`.
    fn later_addition<'a, 'b>(
        &self,
        changes: &'b [Change<'a>],
        events: &Events,
        chosen: Option<&Change<'_>>,
    ) -> Option<&'b Change<'a>> {
        let is_near = chosen.is_some_and(|chosen| self.is_near(chosen.first()));
        let is_addition = |change: &&Change<'_>| {
            let first = change.first();
            // A command that merely looks, such as `git status`, refreshes at most its index.
            let has_effect = || {
                !change.is_routine(&events.prefix)
                    || change.effects().any(|(event, _)| !event.key.as_str().ends_with(INDEX_SUFFIX))
            };
            // The transactions of a server or a background job are no step of the caller.
            let is_query = || {
                let is_awaited = match change.lane {
                    Lane::Line(_) => ancestry_of(first).is_some_and(has_counts),
                    lane => matches!(lane, Lane::Step { .. }) && !is_own(lane) && is_one_command(&first.origin),
                };
                is_awaited && change.has_effect() && chosen.is_none_or(|chosen| chosen.lane != change.lane)
            };
            chosen.is_none_or(|chosen| first.index > chosen.first().index)
                && (self.is_near(first) || (!is_near && self.is_own(first)))
                && (first.origin.ancestry.is_some() || lacks_line(&first.origin))
                && (change.work == Work::Main || (change.work == Work::Background && is_query()))
                && !is_restore(first)
                && !self.is_caller(change.last())
                && !self.is_candidate(change, events)
                && has_effect()
        };
        changes.iter().filter(is_addition).max_by_key(|change| change.first().index)
    }

    /// Returns whether the caller's own process made `event`, by a redirection of its output.
    pub(super) const fn is_caller(&self, event: &ChangedKey) -> bool {
        self.caller.command != 0 && event.origin.command == self.caller.command
    }

    /// Returns whether `event` is from the caller's shell or session, as whichever user.
    pub(super) fn is_near(&self, event: &ChangedKey) -> bool {
        share_session(self.caller.ancestry.as_ref(), ancestry_of(event))
    }

    pub(super) fn is_own(&self, event: &ChangedKey) -> bool {
        let Origin { host, user, invoker, ancestry, .. } = &event.origin;
        let is_switched = ancestry.is_some() && self.users.contains(invoker);
        self.is_near(event) || (*host == self.host && (self.users.contains(user) || is_switched))
    }

    /// Returns whether the caller may be behind `event`: on any host, through `sudo` or `su`, through S3, whose users
    /// have other names, or as an unknown user. The masters' own changes have no client.
    fn may_be_own(&self, event: &ChangedKey) -> bool {
        let origin = &event.origin;
        let is_switched = origin.user == ROOT || self.users.contains(&origin.invoker);
        self.is_own(event)
            || self.users.contains(&origin.user)
            || event.client == GATEWAY
            || (origin.user.is_empty() && !event.client.is_empty())
            || (origin.host == self.host && is_switched && is_one_command(origin))
    }

    fn evidence(&self, origin: &Origin) -> Evidence {
        let is_login = self.users.last() == Some(&origin.user);
        if origin.has_terminal {
            Evidence::Terminal
        } else if !is_one_command(origin) {
            Evidence::Burst
        } else if is_login {
            Evidence::Command
        } else {
            Evidence::OtherUser
        }
    }
}

/// Returns the position of the last destruction. That of a candidate may concern a file which it has created.
fn destroyed_at(change: &Change<'_>) -> (u64, u32) {
    change.destroyed_at.unwrap_or((change.last().index, change.last().part))
}
