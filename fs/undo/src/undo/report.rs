//! The preview and the result of an undo.

use std::collections::{BTreeMap, BTreeSet, HashSet};

use cairn_proto::records::{Key, common_directory};
use cairn_report::precise_time;
use serde::Serialize;

use super::change::Change;
use super::elsewhere::OtherKeys;
use super::events::{Events, destroys, is_open, is_thinned};
use super::plan::Plan;
use super::survey::number;
use crate::action::Action;
use crate::actor::{OriginFields, program_of};
use crate::key_streams::is_marker;
use crate::point::exact_point;
use crate::settings::SettingCounts;

/// Maximum number of programs that are named for a change.
const PROGRAMS_LIMIT: usize = 4;

/// The output of `undo --json`.
#[derive(Debug, Serialize)]
pub struct Report<'a> {
    pub preview: bool,
    /// The number of the chosen change.
    pub change: u64,
    /// Its position in `changes`.
    #[serde(skip)]
    pub position: usize,
    /// True if `--yes` needs the number of this change.
    pub ambiguous: bool,
    /// The numbers of the newer listed changes that the default has passed over, and that are not undone.
    pub alternatives: Vec<u64>,
    pub changes: Vec<ListedChange<'a>>,
    /// The change before the chosen one that is not undone.
    pub older: Option<ListedChange<'a>>,
    /// The keys that the chosen change has affected outside the place. They stay as they are.
    pub elsewhere: Option<OtherKeys>,
    pub actions: Vec<ListedAction<'a>>,
    pub conflicts: Vec<ListedConflict<'a>>,
    /// The keys that were written during the change, but do not count as a part of it.
    pub kept: BTreeSet<&'a str>,
    pub failed_keys: u64,
    #[serde(flatten)]
    pub settings: SettingCounts,
    /// The value for `--change` that undoes the command; null if it changed no key.
    pub undo: Option<u64>,
}

#[derive(Debug, Serialize)]
pub struct ListedChange<'a> {
    /// 0 while the change has only open files.
    pub change: u64,
    /// The value for `--at` that selects the state just before the change.
    pub before: String,
    pub started_at: String,
    #[serde(skip)]
    pub started_at_ms: u64,
    /// The host and the first word of the purpose of the client that sent the change, such as `mount`.
    pub host: &'a str,
    pub program: &'a str,
    pub origin: OriginFields,
    /// The first programs that took part, each once.
    pub programs: Vec<&'a str>,
    /// The only affected key, or the deepest directory that contains all.
    pub path: &'a str,
    pub counts: BTreeMap<&'static str, u64>,
    pub undone: bool,
}

#[derive(Debug, Serialize)]
pub struct ListedAction<'a> {
    pub action: &'static str,
    pub key: &'a str,
    pub from: Option<&'a str>,
    pub at: String,
}

#[derive(Debug, Serialize)]
pub struct ListedConflict<'a> {
    pub key: &'a str,
    pub reason: &'static str,
}

impl<'a> ListedChange<'a> {
    /// Describes `change`, which is among `events`. `now` is the log index of the present.
    pub(super) fn new(change: &Change<'a>, events: &Events, now: u64) -> Self {
        let (first, mut counts, mut path) = (change.first(), BTreeMap::new(), None);
        let origin = &change.with_open().find(|event| destroys(event)).unwrap_or(first).origin;
        // Only the first and the last state of a key count, so temporary files do not.
        let mut ends = BTreeMap::new();
        for event in change.with_open() {
            ends.entry(event.key.as_str()).or_insert((event, event)).1 = event;
        }
        let old_files: HashSet<_> = ends.values().filter_map(|(first, _)| number(first.before)).collect();
        let new_files: HashSet<_> = ends.values().filter_map(|(_, last)| number(last.after)).collect();
        for (key, (first, last)) in ends {
            let kind = match (first.before, last.after) {
                _ if is_open(last) => "open",
                _ if last.has_hidden_source => "moved",
                _ if is_thinned(first) || is_thinned(last) => "overwritten",
                (Some(_), None) if last.has_hidden_target => "moved",
                (Some(old), None) if last.moved_to.is_some() && new_files.contains(&old.entry.file) => "moved",
                (None, None) => continue,
                (None, Some(new)) if old_files.contains(&new.entry.file) => continue,
                (None, _) => "created",
                (_, None) => "deleted",
                (Some(old), Some(new)) if old.entry.blob == new.entry.blob => "attributes",
                _ => "overwritten",
            };
            *counts.entry(kind).or_default() += 1;
            path = Some(path.filter(|path| *path != key).map_or(key, |path| common_directory(path, key)));
        }
        let mut seen = HashSet::new();
        let programs = change.with_open().map(|event| program_of(&event.origin)).filter(|name| seen.insert(*name));
        Self {
            programs: programs.take(PROGRAMS_LIMIT).collect(),
            started_at_ms: first.at_ms,
            change: change.number(),
            before: exact_point(first.index.checked_sub(1).unwrap_or(now)),
            started_at: precise_time(first.at_ms),
            host: &first.client_host,
            program: if change.is_undo() { "undo" } else { &first.client },
            origin: origin.into(),
            path: path.unwrap_or_default(),
            counts,
            undone: change.is_undone(events),
        }
    }
}

impl<'a> Report<'a> {
    pub(super) fn new(chosen: &Change<'a>, plan: &'a Plan, events: &'a Events) -> Self {
        let action = |action: &'a Action| ListedAction {
            action: action.verb(),
            key: action.key.as_str(),
            from: action.source().map(Key::as_str),
            at: exact_point(action.span.start),
        };
        let own: HashSet<&Key> = chosen.events.iter().map(|event| &event.key).collect();
        let during =
            events.all.iter().filter(|event| (chosen.first().index..=chosen.last().index).contains(&event.index));
        let kept = during.map(|event| &event.key).filter(|key| {
            !own.contains(key)
                && !is_marker(key)
                && !events.is_journal(key)
                && events.of_key(key).next_back().is_some_and(|last| last.after.is_some())
        });
        Self {
            preview: true,
            change: chosen.number(),
            position: 0,
            ambiguous: false,
            alternatives: Vec::new(),
            older: None,
            elsewhere: None,
            changes: Vec::new(),
            actions: plan.actions.iter().map(action).collect(),
            conflicts: plan
                .conflicts
                .iter()
                .map(|(key, reason)| ListedConflict { key: key.as_str(), reason })
                .collect(),
            kept: kept.map(Key::as_str).collect(),
            failed_keys: 0,
            settings: SettingCounts::default(),
            undo: None,
        }
    }

    /// Counts the actions, as in `restore 12, move 1`.
    pub fn summary(&self) -> String {
        let mut counts: BTreeMap<&str, u64> = BTreeMap::new();
        for verb in self.actions.iter().map(|listed| listed.action).chain(self.conflicts.iter().map(|_| "skip")) {
            *counts.entry(verb).or_default() += 1;
        }
        let counts: Vec<String> = counts.iter().map(|(verb, count)| format!("{verb} {count}")).collect();
        if counts.is_empty() { "only S3 settings".to_owned() } else { counts.join(", ") }
    }
}
