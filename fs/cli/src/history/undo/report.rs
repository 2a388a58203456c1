//! The output of `cairn undo`.

use std::collections::{BTreeMap, BTreeSet, HashSet};

use cairn_proto::records::{Key, common_directory};
use serde::Serialize;

use super::action::Action;
use super::events::Events;
use super::grouping::Change;
use super::plan::Plan;
use crate::files::key_streams::is_marker;
use crate::history::preview::Preview;
use crate::history::settings::SettingCounts;
use crate::history_point::exact_point;
use crate::output::{Failure, console, plain_table, precise_time};

/// The output of `undo --json`.
#[derive(Debug, Serialize)]
pub(super) struct Report<'a> {
    pub(super) preview: bool,
    /// The number of the chosen change.
    change: u64,
    changes: Vec<ListedChange<'a>>,
    actions: Vec<ListedAction<'a>>,
    conflicts: Vec<ListedConflict<'a>>,
    /// The keys that were written during the change, but do not count as a part of it.
    kept: BTreeSet<&'a str>,
    pub(super) failed_keys: usize,
    #[serde(flatten)]
    pub(super) settings: SettingCounts,
    /// The value for `--change` that undoes the command; null if it changed no key.
    pub(super) undo: Option<u64>,
}

#[derive(Debug, Serialize)]
struct ListedChange<'a> {
    change: u64,
    /// The value for `--at` that selects the state just before the change.
    before: String,
    started_at: String,
    host: &'a str,
    program: &'a str,
    /// The only affected key, or the deepest directory that contains all.
    path: &'a str,
    counts: BTreeMap<&'static str, u64>,
}

#[derive(Debug, Serialize)]
struct ListedAction<'a> {
    action: &'static str,
    key: &'a str,
    from: Option<&'a str>,
    at: String,
}

#[derive(Debug, Serialize)]
struct ListedConflict<'a> {
    key: &'a str,
    reason: &'static str,
}

impl<'a> ListedChange<'a> {
    fn new(change: &Change<'a>) -> Self {
        let (first, mut counts, mut path) = (change.first(), BTreeMap::new(), None);
        let targets: HashSet<&Key> = change.events.iter().filter_map(|event| event.moved_to.as_ref()).collect();
        for &event in &change.events {
            let kind = match (event.before, event.after) {
                _ if event.moved_to.is_some() || event.has_hidden_source => "moved",
                (None, _) if targets.contains(&event.key) => continue,
                (None, _) => "created",
                (_, None) => "deleted",
                (Some(old), Some(new)) if old.entry.blob == new.entry.blob => "attributes",
                _ => "overwritten",
            };
            *counts.entry(kind).or_default() += 1;
            let key = event.key.as_str();
            path = Some(path.filter(|path| *path != key).map_or(key, |path| common_directory(path, key)));
        }
        Self {
            change: change.number(),
            before: exact_point(first.index - 1),
            started_at: precise_time(first.at_ms),
            host: &first.host,
            program: if change.is_undo() { "undo" } else { &first.program },
            path: path.unwrap_or_default(),
            counts,
        }
    }
}

impl<'a> Report<'a> {
    pub(super) fn new(listed: &[&Change<'a>], chosen: &Change<'a>, plan: &'a Plan, events: &'a Events) -> Self {
        let action = |action: &'a Action| ListedAction {
            action: action.verb(),
            key: action.key.as_str(),
            from: action.source().map(Key::as_str),
            at: exact_point(action.index),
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
            changes: listed.iter().copied().map(ListedChange::new).collect(),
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

    /// Prints the recent changes, and the steps that undo the chosen one.
    pub(super) fn print_preview(&self, settings: &[(&'static str, String)]) -> Result<(), Failure> {
        let mut table = plain_table(&["CHANGE", "STARTED AT", "HOST", "PROGRAM", "PATH", "KEYS"]);
        for change in &self.changes {
            let number = format!("{}{}", change.change, if change.change == self.change { " *" } else { "" });
            let counts = change
                .counts
                .iter()
                .map(|(kind, count)| format!("{count} {}", kind.replace("attributes", "with new attributes")));
            let [host, program, path] = [change.host, change.program, change.path]
                .map(|name| if name.is_empty() { "-".to_owned() } else { console::name_in_message(name).into_owned() });
            table.add_row([
                &number,
                &change.started_at,
                &host,
                &program,
                &path,
                &counts.collect::<Vec<_>>().join(", "),
            ]);
        }
        console::line(table.trim_fmt())?;
        console::line("")?;
        let mut preview = Preview::default();
        for ListedAction { action, key, from, .. } in &self.actions {
            let source = from.map(|from| format!("{} -> ", console::name(from))).unwrap_or_default();
            preview.add(action, format!("{source}{}", console::name(key)));
        }
        for (verb, subject) in settings {
            preview.add(verb, subject);
        }
        for ListedConflict { key, reason } in &self.conflicts {
            preview.add("skip", format!("{} (conflict: it {reason})", console::name(key)));
        }
        for key in &self.kept {
            preview.add("keep", format!("{} (written at the same time)", console::name(key)));
        }
        preview.print()
    }

    /// Counts the actions, as in `restore 12, move 1`.
    pub(super) fn summary(&self) -> String {
        let mut counts: BTreeMap<&str, u64> = BTreeMap::new();
        for verb in self.actions.iter().map(|listed| listed.action).chain(self.conflicts.iter().map(|_| "skip")) {
            *counts.entry(verb).or_default() += 1;
        }
        let counts: Vec<String> = counts.iter().map(|(verb, count)| format!("{verb} {count}")).collect();
        if counts.is_empty() { "only S3 settings".to_owned() } else { counts.join(", ") }
    }
}
