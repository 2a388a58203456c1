//! The choice of the change, with exact times.

use std::collections::HashMap;

use cairn_client::{BlobId, ChangedKey};
use cairn_proto::records::{Attributes, Key, KeyEntry, StampedEntry};
use cairn_proto::wire::{Ancestry, OpenFile, Origin, ThinnedChange};

use super::change::Change;
use super::events::{Events, open_event};
use super::plan::Plan;
use super::runs::thin_runs;
use super::search::Search;
use super::survey::{Contents, KeyStates, Moment, Survey};

/// Returns the events of steps that are 10 ms apart. A number is a pause. A file that is not `new` is old.
///
/// `as USER N` sets the origin of the following steps: the command N, a server if N is 9, or none if it is 0.
/// `su`, by which `ann` became that user, may follow. `in LINE READS PROCESS...` sets an origin like that of
/// [`process`]. `save` is an append that the mount commits by itself, and `open` an overwrite that it has not committed.
fn events(script: &str) -> Events {
    let key = |name: &str| Key::try_from(name).unwrap();
    let entry = |file, serial| {
        let (blob, attributes) = (BlobId::generate(), Attributes::default());
        StampedEntry::committed(KeyEntry { blob, serial, size_bytes: 1, attributes, file, grown_since: serial }, None)
    };
    let (mut events, mut files, mut at_ms, mut origin) = (Events::default(), HashMap::new(), 0, Origin::default());
    for (index, step) in (1..).zip(script.split(';')) {
        let words: Vec<&str> = step.split_whitespace().collect();
        at_ms += words[0].parse().unwrap_or(10);
        let Some(&name) = words.get(1) else { continue };
        if words[0] == "as" {
            let command = words[2].parse().unwrap();
            origin = Origin { user: name.to_owned(), command, works_in_bursts: command == 9, ..Origin::default() };
            origin.invoker = if words.contains(&"su") { "ann" } else { "" }.to_owned();
            continue;
        }
        if words[0] == "in" {
            origin = Origin { user: origin.user, ..process(&words[1..].join(" ")) };
            continue;
        }
        if words[0] == "open" {
            let file =
                OpenFile { key: name.to_owned(), origin: Some(origin.clone()), opened_ms: at_ms, is_destructive: true };
            events.open.extend(open_event(file));
            continue;
        }
        let old = files.remove(name).unwrap_or_else(|| entry(index, 0));
        let mut new = entry(old.entry.file, index);
        if ["append", "save"].contains(&words[0]) {
            new.entry.grown_since = old.entry.grown_since;
        }
        let (before, after) = match words[0] {
            "new" | "undo" => (None, Some(old)),
            "write" | "append" | "save" => (Some(old), Some(new)),
            "thinned" => (None, None),
            _ => (Some(old), None),
        };
        files.extend(after.map(|file| (name, file)));
        events.all.push(ChangedKey {
            key: key(name),
            index,
            at_ms,
            client: if words[0] == "undo" { "undo-1" } else { "mount" }.to_owned(),
            client_host: String::new(),
            origin: Origin { is_save: words[0] == "save", ..origin.clone() },
            part: 0,
            before,
            after,
            moved_from: None,
            moved_to: None,
            has_hidden_source: false,
            has_hidden_target: false,
            is_inexact: false,
            thinned: if words[0] == "thinned" { ThinnedChange::Destructive } else { ThinnedChange::None },
        });
    }
    events.databases.insert(key("db"));
    events.sort();
    events
}

/// Compares the keys of the change that `ann` gets by default. A question mark follows if `--yes` needs its number.
#[track_caller]
fn assert_chosen(script: &str, expected: &str) {
    assert_found(&Search::default(), script, expected);
}

/// Like [`assert_chosen`], for the caller [`process`].
#[track_caller]
fn assert_chosen_in(caller: &str, script: &str, expected: &str) {
    assert_found(&Search { caller: process(caller), ..Search::default() }, script, expected);
}

/// Parses `LINE READS PROCESS...`. Line 0 is not typed. The names of shells end with `sh` or with `sh` and a number,
/// and a `!` after the last name marks an interactive program.
fn process(text: &str) -> Origin {
    let words: Vec<&str> = text.trim_end_matches('!').split(' ').collect();
    let (line, reads, names) = (words[0].parse().unwrap(), words[1].parse().unwrap(), &words[2..]);
    let hash = |name: &&str| name.bytes().fold(1_u32, |hash, byte| hash.wrapping_mul(31).wrapping_add(byte.into()));
    let program = |name: &str| name.trim_end_matches(|last: char| last.is_ascii_digit()).to_owned();
    let ancestry = Ancestry {
        processes: names.iter().map(hash).collect(),
        shells: names.iter().rev().fold(0, |bits, name| (bits << 1) | u32::from(program(name).ends_with("sh"))),
        line,
        started_ms: line * 1000,
        shell_reads: reads,
        shell_writes: reads,
        is_interactive: text.ends_with('!'),
        unclear_inputs: 0,
    };
    let own = names.last().unwrap();
    Origin {
        program: program(own),
        command: hash(own).into(),
        works_in_bursts: ancestry.is_interactive,
        has_terminal: line != 0,
        ancestry: Some(ancestry),
        ..Origin::default()
    }
}

#[track_caller]
fn assert_found(search: &Search, script: &str, expected: &str) {
    let events = events(script);
    let changes = search.changes(&events);
    let choice = search.choose(&changes, &events);
    let mut keys: Vec<_> = choice.iter().flat_map(|(it, _)| it.with_open()).map(|event| event.key.as_str()).collect();
    keys.extend(choice.iter().filter(|(_, is_safe)| !is_safe).map(|_| "?"));
    assert_eq!(keys.join(" "), expected, "{script}");
}

/// An undo that is typed after all other lines.
const TYPED: &str = "99 999 bash cairn";

#[test]
fn typed_line_is_one_change() {
    let edit = "in 1 10 bash sed; write notes";
    assert_chosen_in(TYPED, &format!("{edit}; in 2 30 bash mv; write a; 500000; in 2 32 bash rm; rm b"), "a b ?");
    assert_chosen_in(TYPED, &format!("{edit}; in 2 30 bash sh rm; rm a; 5000; in 2 30 bash sh rm2; rm b"), "a b");
    assert_chosen_in(TYPED, "in 1 10 bash make one; write a; 9000; in 1 10 bash make two; rm b", "a b ?");
    assert_chosen_in(TYPED, "in 1 10 bash rm; rm a; in 2 10 bash mv; write b", "a b ?");
    assert_chosen_in(TYPED, "in 1 10 bash rm; rm a; as root 1 su; in 2 30 bash sudo rm; rm b", "b");
}

#[test]
fn lines_that_were_typed_ahead_are_joined_only_if_they_delete() {
    for (first, expected) in [("rm a", "a b"), ("write a", "b"), ("new a", "b")] {
        assert_chosen_in(TYPED, &format!("in 1 10 bash one; {first}; in 1 30 bash two; rm b"), expected);
    }
}

#[test]
fn only_a_newest_change_that_just_deleted_needs_no_number() {
    for (last, expected) in [
        ("rm b", "b"),
        ("rm .b", ".b"),
        ("new b", "b ?"),
        ("new .b", ".b ?"),
        ("append b", "b ?"),
        ("write b", "b ?"),
        ("open b", "b ?"),
        ("thinned b", "b ?"),
        ("rm b; new c", "b c ?"),
        ("rm b; open c", "b c ?"),
        // These do not count.
        ("write .b", "a"),
        ("new .cache/b", "a"),
        ("save b", "a"),
        ("new b; rm b", "a"),
        ("undo b", "a"),
    ] {
        assert_chosen_in(TYPED, &format!("in 1 10 bash rm; rm a; in 2 30 bash tool; {last}"), expected);
    }
    assert_chosen_in(TYPED, "in 1 10 bash sed; write a; in 1 10 bash; new .bash_history", "a ?");
    assert_chosen_in(TYPED, "in 1 10 bash rm; rm a; in 99 999 bash cairn; open output", "a");
}

#[test]
fn preview_passes_an_undone_change_but_yes_resumes_it() {
    let script = "as ann 1; rm a; as ann 2; rm b; as ann 3; undo b";
    assert_chosen(script, "a ?");
    assert_found(&Search { is_unasked: true, ..Search::default() }, script, "b");
}

#[test]
fn running_job_does_not_hide_a_later_line() {
    let script = "in 1 0 bash job; open out; write state; in 2 30 bash rm; rm a; in 1 0 bash job; 5000; write state";
    assert_chosen_in(TYPED, script, "a");
}

#[test]
fn line_that_deleted_all_its_new_files_gets_them_back() {
    let line = "in 2 10 bash cp; new a; new b; in 2 10 bash rm; rm a; in 2 10 bash rm2; rm b";
    assert_chosen_in(TYPED, &format!("in 1 5 bash rm0; rm old; {line}"), "a b");
    assert_found(&Search { number: Some(2), ..Search::default() }, line, "a b");
    assert_chosen_in("2 10 bash cairn", line, "a b");
}

#[test]
fn pause_separates_the_actions_of_an_editor() {
    assert_chosen_in(TYPED, "in 1 10 bash vim!; write a; 2000; rm b; rm c; 2000; rm .a.swp", "b c");
}

#[test]
fn undo_in_a_job_reverses_its_last_step_and_the_number_selects_that_for_anyone() {
    let steps = "in 1 10 bash agent sh1 sed; write a; in 1 10 bash agent sh2 mv; write b; 9000; \
        in 1 10 bash agent sh2 rm; rm c";
    let caller = "1 10 bash agent sh3 cairn";
    assert_chosen_in(caller, steps, "b c ?");
    let later = "in 1 10 bash agent sh3 rm1; rm d; in 1 10 bash agent sh3 rm2; rm e";
    assert_chosen_in(caller, &format!("{steps}; {later}"), "e");
    let (events, search) = (events(steps), Search { caller: process(caller), ..Search::default() });
    let numbers: Vec<u64> = search.changes(&events).iter().map(Change::number).collect();
    for (number, expected) in [(numbers[0], "b c"), (numbers[1], "a"), (events.all[0].index, "a b c")] {
        assert_found(&Search { number: Some(number), ..Search::default() }, steps, expected);
    }
}

#[test]
fn one_command_is_one_change() {
    assert_chosen("as bob 2; rm b; as ann 1; rm a; as bob 2; rm e; as ann 1; new c; 20000; append d", "a c d ?");
    assert_chosen("as ann 1; rm a; as ann 2; rm b", "b");
    assert_chosen("as ann 9; rm a; rm b; 1500; rm c; new d", "c d ?");
}

#[test]
fn change_belongs_to_the_user_who_started_it() {
    for (author, owners) in [("ann 1", "ann"), ("root 1", "root"), ("root 1 su", "ann"), ("bob 1 su", "ann bob")] {
        let events = events(&format!("as {author}; rm a"));
        assert_eq!(events.all[0].origin.owners().collect::<Vec<_>>().join(" "), owners);
    }
}

#[test]
fn explicit_pause_joins_the_destructive_commands_of_one_user() {
    let events = events("as bob 4; rm d; as ann 1; rm a; 9000; as ann 2; rm b; as ann 3; new c; as ann 5; rm e");
    for (pause_ms, expected) in [(None, "e"), (Some(0), "e"), (Some(5000), "b e"), (Some(60_000), "a b e")] {
        let changes = Search { pause_ms, ..Search::default() }.changes(&events);
        let change = changes.iter().find(|change| change.last().key.as_str() == "e").unwrap();
        let keys: Vec<_> = change.events.iter().map(|event| event.key.as_str()).collect();
        assert_eq!(keys.join(" "), expected, "{pause_ms:?}");
    }
}

#[test]
fn search_continues_until_it_has_the_start_of_the_line() {
    let search = Search { limit: 1, ..Search::default() };
    let mut events = events("900000; in 200 10 bash rm; rm a");
    for (reached_ms, is_satisfied) in [(900_000, false), (500_000, false), (100_000, true)] {
        events.reached = Some((0, reached_ms));
        assert_eq!(search.is_satisfied(&events), is_satisfied);
    }
}

#[test]
fn search_ends_with_a_full_list_or_behind_a_missing_number() {
    let mut events = events("100000; as ann 1; rm a");
    events.reached = Some((1, 0));
    for (number, limit, is_satisfied) in [(None, 1, true), (None, 2, false), (Some(2), 2, true), (Some(1), 1, false)] {
        assert_eq!(Search { number, limit, ..Search::default() }.is_satisfied(&events), is_satisfied);
    }
}

#[test]
fn thinned_runs_form_the_same_changes() {
    let run = (0..200).map(|number| format!("as ann 9; rm a{number}; as bob 2; new b{number}; ")).collect::<Vec<_>>();
    let mut events = events(&format!("{} 1500; {} 0", run[..100].concat(), run[100..].concat()));
    let ends = |events: &Events| -> Vec<_> {
        Search::default().groups(events).iter().map(|change| (change.number(), change.last().index)).collect()
    };
    let (expected, mut merged) = (ends(&events), 0);
    thin_runs(&mut events, 500, |kept, removed| merged += usize::from(kept.origin == removed.origin));
    assert_eq!((ends(&events), events.all.len() + merged), (expected, 400));
    assert!(events.all.len() < 50, "{} events remain", events.all.len());
}

#[test]
fn change_right_after_the_dropped_history_may_be_cut() {
    let (mut events, search) = (events("100000; as ann 1; rm a"), Search::default());
    for (dropped_ms, is_cut) in [(None, false), (Some(0), false), (Some(99_000), true)] {
        events.dropped_ms = dropped_ms;
        assert_eq!(search.may_be_cut(&events, &search.changes(&events)[0]), is_cut);
    }
}

#[test]
fn thinned_and_open_files_stay_conflicts() {
    let [thinned, open] = ["a", "b"].map(|key| [Key::try_from(key).unwrap()].into());
    let survey = Survey { thinned, open, ..Survey::default() };
    assert_eq!(Plan::new(&survey, &Events::default(), true).conflicts.len(), 2);
}

#[test]
fn journal_without_its_database_is_a_conflict_until_it_is_overwritten() {
    for script in ["rm db-wal", "new db-wal"] {
        let events = events(script);
        let ChangedKey { key, before, after, .. } = events.all[0].clone();
        let at = |index, file| Moment { key: key.clone(), index, file };
        let states = KeyStates {
            wanted: at(0, before),
            left: at(1, after),
            current: at(1, after),
            contents: Contents::AsLeft,
            lost_user_attributes: false,
            origin: None,
            doubt: None,
        };
        let survey = Survey { keys: [(key, states)].into(), ..Survey::default() };
        let plans = [false, true].map(|overwrites| Plan::new(&survey, &events, overwrites));
        assert_eq!(plans.map(|plan| (plan.actions.len(), plan.conflicts.len())), [(0, 1), (1, 0)], "{script}");
    }
}

#[test]
fn database_and_log_neither_hide_nor_join_an_accident() {
    let work = "new db-journal; write db; rm db-journal; append log; 500; ".repeat(6);
    assert_chosen(&format!("as ann 9; {work} as ann 1; rm a; as ann 9; {work} 0"), "a");
    assert_chosen(&format!("as ann 9; {work} as ann 1; write db; write a; as ann 9; {work} 0"), "db a ?");
    assert_chosen(&format!("as ann 9; rm a; {work} rm b; {work} 0"), "b");
}

#[test]
fn changes_without_an_origin_are_grouped_by_pauses() {
    let work = "new db-journal; write db; rm db-journal; 500; ".repeat(6);
    assert_chosen(&format!("{work} new a; 1500; write db; rm b; new c; {work} 0"), "db b c ?");
    assert_chosen("rm a; 1500; rm b", "b");
}
