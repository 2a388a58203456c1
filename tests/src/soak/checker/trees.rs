//! Checks of the trees on the mounts with directories.
//!
//! The checker replays a tree's steps on [`TreeState`]. A step that may not have taken effect doubles the possible
//! states. A worker stops changing a tree after an error, so there are only a few.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use super::Verdict;
use super::timeline::Timeline;
use crate::soak::clock::Time;
use crate::soak::content::Content;
use crate::soak::event::{Event, Observation, Outcome, Place};
use crate::soak::finding::{Finding, FindingKind};
use crate::soak::tree::{Step, TreeChange, TreeObservation, TreeState, is_directory, split};

type Entries<'a> = BTreeMap<&'a str, &'a Observation>;

pub(super) fn check(events: &[Event], timeline: &Timeline, verdict: &mut Verdict) {
    let (mut trees, mut observations) = (BTreeMap::<&str, Vec<&TreeChange>>::new(), Vec::new());
    for event in events {
        match event {
            Event::TreeChange(change) => trees.entry(&change.root).or_default().push(change),
            Event::TreeObservation(observation) => {
                for root in observation.entries.keys().filter_map(|path| path.split_inclusive('/').next()) {
                    trees.entry(root).or_default();
                }
                observations.push(observation);
            }
            _ => {}
        }
    }
    for (root, changes) in trees {
        let history = TreeHistory { root, changes, timeline };
        if let Some(finding) = history.check_steps() {
            verdict.findings.push(finding);
            continue;
        }
        for observation in observations.iter().filter(|observation| root.starts_with(&observation.prefix)) {
            history.check_observation(observation, verdict);
        }
    }
}

struct TreeHistory<'a> {
    root: &'a str,
    /// The changes in the order in which they ended.
    changes: Vec<&'a TreeChange>,
    timeline: &'a Timeline<'a>,
}

impl TreeHistory<'_> {
    /// Returns a finding for the first acknowledged step that was impossible.
    fn check_steps(&self) -> Option<Finding> {
        let mut states = vec![TreeState::default()];
        for (index, change) in self.changes.iter().enumerate() {
            let next = self.states_after(index, &states);
            if next.is_empty() {
                let kind = match change.step {
                    Step::RemoveDirectory(_) => FindingKind::RemovedNonEmptyDirectory,
                    _ => FindingKind::ImpossibleTreeStep,
                };
                let expected = format!("a result that is possible in {}", describe_state(&states[0]));
                return Some(
                    Finding::new(kind, self.root, change.span, &expected, change.to_string()).on(change.place),
                );
            }
            states = next;
        }
        None
    }

    /// Returns the states that the change at `index` can lead to from `states`.
    fn states_after(&self, index: usize, states: &[TreeState]) -> Vec<TreeState> {
        let TreeChange { place, span, step, outcome, .. } = self.changes[index];
        let mut next = Vec::new();
        for state in states {
            let applied = state.after(step).filter(|_| *outcome != Outcome::Failed);
            let skipped = (*outcome != Outcome::Done).then(|| state.clone());
            // A mount that shuts down commits its open files as they are (S43).
            let partial = match step {
                Step::Write { paths, .. }
                    if *outcome != Outcome::Done && self.timeline.mount_restarted(*place, *span) =>
                {
                    paths.iter().find_map(|path| state.with(path, None))
                }
                _ => None,
            };
            add_distinct(&mut next, [applied, skipped, partial].into_iter().flatten());
        }
        next
    }

    /// Returns the time from which `place` must show the effect of the change at `index`, if it has one.
    fn visible_by(&self, index: usize, place: Place) -> Time {
        let change = self.changes[index];
        match (&change.step, change.outcome) {
            (Step::RefuseRemoval(_) | Step::Read { .. } | Step::Sync | Step::Buffer { .. }, _) => change.span.end,
            (_, Outcome::Done) if change.place == place => change.span.end,
            _ => self.timeline.catch_up_deadline(place, change.span.end),
        }
    }

    /// Returns the states that an observation may show, oldest first, and whether all changes were visible before it.
    fn permitted_states(&self, observation: &TreeObservation) -> (Vec<TreeState>, bool) {
        let (mut states, mut permitted, mut is_settled) = (vec![TreeState::default()], Vec::new(), true);
        for index in (0..self.changes.len()).filter(|index| self.changes[*index].span.start <= observation.span.end) {
            is_settled &= self.visible_by(index, observation.place) < observation.span.start;
            let next = self.states_after(index, &states);
            if !is_settled {
                add_distinct(&mut permitted, states);
            }
            states = next;
        }
        add_distinct(&mut permitted, states);
        (permitted, is_settled)
    }

    fn check_observation(&self, observation: &TreeObservation, verdict: &mut Verdict) {
        let TreeObservation { place, span, entries, .. } = observation;
        let entries = entries.iter().filter(|(path, _)| path.starts_with(self.root));
        let seen: Entries = entries.map(|(path, seen)| (path.as_str(), seen)).collect();
        let (permitted, is_settled) = self.permitted_states(observation);
        // A listing is atomic, but a walk of a mount is not, and the mount's caches catch up one by one.
        let is_exact = is_settled || *place == Place::CommandLine;
        *verdict.comparisons.entry(if is_exact { "tree" } else { "changing-tree" }).or_default() += 1;
        let newest = permitted.last().expect("every acknowledged step was possible");
        let is_required = |path: &String| permitted.iter().all(|state| state.contains(path));
        let lacks_entry = newest.0.keys().any(|path| is_required(path) && !seen.contains_key(path.as_str()));
        let is_right = if is_exact {
            permitted.iter().any(|state| equals(state, &seen))
        } else {
            !lacks_entry && seen.iter().all(|(path, seen)| self.may_show_entry(observation, &permitted, path, seen))
        };
        if is_right {
            return;
        }
        let kind = match (self.splits_a_rename(&seen), lacks_entry) {
            (true, _) => FindingKind::SplitRename,
            (false, true) => FindingKind::LostWrite,
            (false, false) => FindingKind::WrongTree,
        };
        let last = self.changes.iter().rfind(|change| change.span.start <= span.end);
        let last = last.map_or_else(|| "no step".to_owned(), ToString::to_string);
        let expected = format!("{} after {last}, or {} other states", describe_state(newest), permitted.len() - 1);
        let seen: Vec<String> = seen.iter().map(|(path, seen)| describe_entry(path, seen)).collect();
        verdict.findings.push(Finding::new(kind, self.root, *span, &expected, seen.join("; ")).on(*place));
    }

    /// Returns true if a walk of a changing tree may show this entry. A rename can put it below an outdated path.
    fn may_show_entry(&self, walk: &TreeObservation, permitted: &[TreeState], path: &str, seen: &Observation) -> bool {
        let name = split(path).1;
        // A mount shows a failed write until the file's session has ended.
        let is_failed_write = |change: &&TreeChange| {
            (change.place == walk.place && change.outcome != Outcome::Done)
                && matches!(&change.step, Step::Write { paths, .. } if split(&paths[0]).1 == name)
        };
        let mut entries = permitted.iter().flat_map(|state| &state.0);
        entries.any(|(other, content)| split(other).1 == name && has_content(seen, content.as_ref()))
            || self.changes.iter().any(is_failed_write)
    }

    /// Returns true if there are files below both names of a renamed directory.
    fn splits_a_rename(&self, seen: &Entries) -> bool {
        let has_files = |directory: &str| seen.keys().any(|path| path.starts_with(directory) && !is_directory(path));
        let is_split = |step: &Step| matches!(step, Step::Rename { from, to } if has_files(from) && has_files(to));
        self.changes.iter().any(|change| is_split(&change.step))
    }
}

fn add_distinct(states: &mut Vec<TreeState>, more: impl IntoIterator<Item = TreeState>) {
    for state in more {
        if !states.contains(&state) {
            states.push(state);
        }
    }
}

fn has_content(seen: &Observation, content: Option<&Content>) -> bool {
    content.is_none() || seen.matches(content)
}

fn equals(state: &TreeState, seen: &Entries) -> bool {
    let paths: BTreeSet<&str> = state.0.keys().map(String::as_str).collect();
    paths.iter().eq(seen.keys()) && state.0.iter().all(|(path, content)| has_content(seen[&**path], content.as_ref()))
}

fn describe_state(state: &TreeState) -> String {
    let entry = |(path, content): (&String, &Option<Content>)| {
        content.as_ref().map_or_else(|| format!("{path}: any contents"), |content| describe_entry(path, content))
    };
    format!("[{}]", state.0.iter().map(entry).collect::<Vec<_>>().join("; "))
}

fn describe_entry(path: &str, content: &impl std::fmt::Display) -> String {
    if is_directory(path) { path.to_owned() } else { format!("{path}: {content}") }
}
