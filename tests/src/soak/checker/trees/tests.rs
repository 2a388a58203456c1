//! Tests of the tree checker with planted violations. Times are in seconds.

use std::time::Duration;

use crate::soak::checker::check_history;
use crate::soak::clock::{Span, Time};
use crate::soak::content::{Content, generate};
use crate::soak::event::Outcome::{Done, Failed, Unknown};
use crate::soak::event::Place::{CommandLine, MountA, MountB};
use crate::soak::event::{Event, Fault, Observation, Outcome, Place};
use crate::soak::fault_plan::FaultKind;
use crate::soak::finding::FindingKind::{
    self, ImpossibleTreeStep, LostWrite, RemovedNonEmptyDirectory, SplitRename, WrongTree,
};
use crate::soak::tree::{Step, TreeChange, TreeObservation};

/// The entries of a tree below its root, each with the id of its write. Directories have id 0.
type Entries<'a> = &'a [(&'a str, usize)];

const BEFORE: Entries = &[("a/", 0), ("a/f", 1), ("a/g", 2)];
const RENAMED: Entries = &[("b/", 0), ("b/f", 1), ("b/g", 2)];
const SPLIT: Entries = &[("a/", 0), ("a/f", 1), ("b/", 0), ("b/g", 2)];
const WITHOUT_G: Entries = &[("a/", 0), ("a/f", 1)];

fn span(start: u64) -> Span {
    let start = Time::START + Duration::from_secs(start);
    Span { start, end: start + Duration::from_millis(500) }
}

fn path(below_root: &str) -> String {
    format!("t/{below_root}")
}

fn content(id: usize) -> Content {
    Content::describe(&generate(id, 100 * id))
}

fn change(place: Place, start: u64, step: Step, outcome: Outcome) -> Event {
    Event::TreeChange(TreeChange { root: path(""), place, span: span(start), step, outcome })
}

fn write(paths: &[&str], id: usize) -> Step {
    Step::Write { paths: paths.iter().copied().map(path).collect(), content: content(id) }
}

fn rename(from: &str, to: &str) -> Step {
    Step::Rename { from: path(from), to: path(to) }
}

fn seen(place: Place, start: u64, entries: Entries) -> Event {
    let entry = |(name, id): &(&str, usize)| (path(name), Observation::Content(Some(content(*id))));
    let entries = entries.iter().chain(&[("", 0)]).map(entry).collect();
    Event::TreeObservation(TreeObservation { prefix: path(""), place, span: span(start), entries })
}

fn fault(kind: FaultKind, start: u64) -> Event {
    Event::Fault(Fault { kind, target: MountA.name().to_owned(), has_spare_nodes: false, span: span(start) })
}

/// Checks a history in which mount A has created `BEFORE` by second 5, followed by `more`.
#[track_caller]
fn assert_findings(more: &[Event], expected: &[FindingKind]) {
    let steps =
        [Step::MakeDirectory(path("")), Step::MakeDirectory(path("a/")), write(&["a/f"], 1), write(&["a/g"], 2)];
    let history = (1..).zip(steps).map(|(start, step)| change(MountA, start, step, Done));
    let findings = check_history(&history.chain(more.iter().cloned()).collect::<Vec<_>>()).findings;
    assert_eq!(findings.iter().map(|finding| finding.kind).collect::<Vec<_>>(), expected, "{findings:#?}");
}

#[test]
fn acknowledged_entries_must_not_be_lost() {
    assert_findings(&[seen(MountA, 5, BEFORE), seen(MountB, 5, WITHOUT_G)], &[]);
    for (place, start) in [(MountA, 5), (CommandLine, 5), (MountB, 20)] {
        assert_findings(&[seen(place, start, WITHOUT_G)], &[LostWrite]);
    }
    assert_findings(
        &[change(MountA, 9, Step::MakeDirectory(path("e/")), Done), seen(MountA, 10, BEFORE)],
        &[LostWrite],
    );
}

#[test]
fn observation_of_all_trees_finds_a_lost_tree_and_an_unknown_one() {
    let entries = [("u/".to_owned(), Observation::Length(Some(0)))].into();
    let all = TreeObservation { prefix: String::new(), place: CommandLine, span: span(9), entries };
    assert_findings(&[Event::TreeObservation(all)], &[LostWrite, WrongTree]);
}

#[test]
fn walk_of_a_changing_tree_has_all_old_entries_and_no_unknown_contents() {
    let overwrite = change(MountA, 50, write(&["a/f"], 3), Done);
    assert_findings(&[overwrite.clone(), seen(MountB, 51, BEFORE)], &[]);
    assert_findings(&[overwrite.clone(), seen(MountB, 70, BEFORE)], &[WrongTree]);
    assert_findings(&[overwrite.clone(), seen(MountB, 51, WITHOUT_G)], &[LostWrite]);
    assert_findings(&[overwrite, seen(MountB, 51, &[("a/", 0), ("a/f", 2), ("a/g", 2)])], &[WrongTree]);
}

#[test]
fn rename_is_atomic_whatever_its_outcome() {
    for (outcome, permitted) in [(Done, &[RENAMED][..]), (Failed, &[BEFORE]), (Unknown, &[BEFORE, RENAMED])] {
        let step = change(MountA, 50, rename("a/", "b/"), outcome);
        for entries in [BEFORE, RENAMED] {
            let expected: &[FindingKind] = if permitted.contains(&entries) { &[] } else { &[LostWrite] };
            assert_findings(&[step.clone(), seen(CommandLine, 51, entries)], expected);
        }
        for (place, start) in [(CommandLine, 50), (CommandLine, 90), (MountA, 90), (MountB, 90)] {
            assert_findings(&[step.clone(), seen(place, start, SPLIT)], &[SplitRename]);
        }
    }
}

#[test]
fn open_file_moves_with_its_directory() {
    let history = |outcome, entries| {
        [
            change(MountA, 50, Step::Buffer { path: path("a/g"), content: content(3) }, Unknown),
            change(MountA, 51, rename("a/", "b/"), outcome),
            change(MountA, 52, write(&["a/g", "b/g"], 4), Done),
            seen(CommandLine, 90, entries),
        ]
    };
    for outcome in [Done, Unknown] {
        assert_findings(&history(outcome, &[("b/", 0), ("b/f", 1), ("b/g", 4)]), &[]);
        assert_findings(&history(outcome, &[("b/", 0), ("b/f", 1), ("b/g", 3)]), &[WrongTree]);
        assert_findings(&history(outcome, &[("a/g", 4), ("b/", 0), ("b/f", 1), ("b/g", 3)]), &[SplitRename]);
    }
    let read = |id| change(MountA, 9, Step::Read { path: path("a/f"), content: content(id) }, Done);
    assert_findings(&[read(1)], &[]);
    assert_findings(&[read(2)], &[ImpossibleTreeStep]);
}

#[test]
fn rmdir_succeeds_exactly_if_the_directory_is_empty() {
    let unlink = |start, name| change(MountA, start, Step::Unlink(path(name)), Done);
    let removed = change(MountA, 20, Step::RemoveDirectory(path("a/")), Done);
    let refused = change(MountA, 20, Step::RefuseRemoval(path("a/")), Done);
    assert_findings(&[unlink(10, "a/f"), refused.clone()], &[]);
    assert_findings(&[unlink(10, "a/f"), removed.clone()], &[RemovedNonEmptyDirectory]);
    assert_findings(&[unlink(10, "a/f"), unlink(11, "a/g"), removed], &[]);
    assert_findings(&[unlink(10, "a/f"), unlink(11, "a/g"), refused], &[ImpossibleTreeStep]);
}

#[test]
fn deletion_is_durable_even_if_the_mount_is_killed() {
    let unlink = change(MountA, 10, Step::Unlink(path("a/g")), Done);
    assert_findings(&[unlink, fault(FaultKind::KillMount, 11), seen(CommandLine, 30, BEFORE)], &[WrongTree]);
}

#[test]
fn failed_write_is_visible_only_after_a_shutdown() {
    let failed = change(MountA, 10, write(&["a/g"], 3), Failed);
    let changed = seen(CommandLine, 30, &[("a/", 0), ("a/f", 1), ("a/g", 3)]);
    assert_findings(&[failed.clone(), changed.clone()], &[WrongTree]);
    assert_findings(&[failed, fault(FaultKind::RestartMount, 10), changed], &[]);
}

#[test]
fn only_one_of_two_racing_steps_may_succeed() {
    let mkdir = Step::MakeDirectory(path("b/"));
    for (first, second) in [(mkdir.clone(), mkdir), (rename("a/", "b/"), rename("a/", "c/"))] {
        let race = |outcome| [change(MountA, 50, first.clone(), Done), change(MountB, 50, second.clone(), outcome)];
        assert_findings(&race(Failed), &[]);
        assert_findings(&race(Done), &[ImpossibleTreeStep]);
    }
}
