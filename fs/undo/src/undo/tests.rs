//! The choice of the change, with exact times.

use std::collections::HashMap;

use cairn_client::{BlobId, ChangedKey};
use cairn_proto::records::{Attributes, Key, KeyEntry, StampedEntry};
use cairn_proto::wire::{Ancestry, Origin, ThinnedChange};

use super::choice::Doubt;
use super::events::Events;
use super::grouping::Change;
use super::plan::Plan;
use super::search::Search;
use super::survey::{Contents, KeyStates, Moment, Survey};

/// Returns the events of steps that are 10 ms apart. A number is a pause. A file that is not `new` is old.
///
/// `as USER N` sets the origin of the following steps: the command N, a server if N is 9, or none if it is 0.
/// `tty`, `remote`, `s3` or `su`, by which `ann` became that user, may follow. `in LINE READS PROCESS...` sets an
/// origin like that of [`process`].
fn events(script: &str) -> Events {
    let key = |name: &str| Key::try_from(name).unwrap();
    let entry = |file, serial| {
        let (blob, attributes) = (BlobId::generate(), Attributes::default());
        StampedEntry::committed(KeyEntry { blob, serial, size_bytes: 1, attributes, file, grown_since: serial }, None)
    };
    let (mut events, mut files, mut at_ms, mut origin) = (Events::default(), HashMap::new(), 0, Origin::default());
    let mut client = "mount";
    for (index, step) in (1..).zip(script.split(';')) {
        let words: Vec<&str> = step.split_whitespace().collect();
        at_ms += words[0].parse().unwrap_or(10);
        let Some(&name) = words.get(1) else { continue };
        if words[0] == "as" {
            let command = words[2].parse().unwrap();
            client = if words.contains(&"s3") { "s3" } else { "mount" };
            let (user, has_terminal) = (name.to_owned(), words.contains(&"tty"));
            let host = if words.contains(&"remote") { "other" } else { "" }.to_owned();
            origin = Origin { host, user, command, works_in_bursts: command == 9, has_terminal, ..Origin::default() };
            origin.invoker = if words.contains(&"su") { "ann" } else { "" }.to_owned();
            continue;
        }
        if words[0] == "in" {
            origin = Origin { user: origin.user, ..process(&words[1..].join(" ")) };
            continue;
        }
        let old = files.remove(name).unwrap_or_else(|| entry(index, 0));
        let mut new = entry(old.entry.file, index);
        if words[0] == "append" {
            new.entry.grown_since = old.entry.grown_since;
        }
        let (before, after) = match words[0] {
            "new" => (None, Some(old)),
            "write" | "append" => (Some(old), Some(new)),
            "thinned" => (None, None),
            _ => (Some(old), None),
        };
        files.extend(after.map(|file| (name, file)));
        events.all.push(ChangedKey {
            key: key(name),
            index,
            at_ms,
            client: client.to_owned(),
            client_host: String::new(),
            origin: origin.clone(),
            part: 0,
            before,
            after,
            moved_from: None,
            moved_to: None,
            has_hidden_source: false,
            is_inexact: false,
            thinned: if words[0] == "thinned" { ThinnedChange::Destructive } else { ThinnedChange::None },
        });
    }
    events.databases.insert(key("db"));
    events.sort();
    events
}

/// Compares the keys of the change that `ann` gets by default. A question mark follows an ambiguous choice.
#[track_caller]
fn assert_chosen(script: &str, expected: &str) {
    assert_chosen_by(&["ann"], script, expected);
}

#[track_caller]
fn assert_chosen_by(users: &[&str], script: &str, expected: &str) {
    let users = users.iter().map(ToString::to_string).collect();
    assert_found(&Search { users, ..Search::default() }, script, expected);
}

/// Like [`assert_chosen`], for the caller [`process`].
#[track_caller]
fn assert_chosen_in(caller: &str, script: &str, expected: &str) {
    let (users, caller) = (vec!["ann".to_owned()], process(caller));
    let is_typed = caller.ancestry.as_ref().is_some_and(|own| own.line != 0 && own.processes.len() == 2);
    assert_found(&Search { users, caller, is_typed, ..Search::default() }, &format!("as ann 1; {script}"), expected);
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
    let mut keys: Vec<_> = choice.iter().flat_map(|it| &it.change.events).map(|event| event.key.as_str()).collect();
    keys.extend(choice.iter().filter(|choice| choice.doubt.is_some()).map(|_| "?"));
    assert_eq!(keys.join(" "), expected, "{script}");
}

/// An undo that is typed after all other lines.
const TYPED: &str = "99 999 bash cairn";

#[test]
fn typed_line_is_one_change() {
    let edit = "in 1 10 bash sed; write notes";
    assert_chosen_in(TYPED, &format!("{edit}; in 2 30 bash mv; write a; 500000; in 2 32 bash rm; rm b"), "a b");
    assert_chosen_in(TYPED, &format!("{edit}; in 2 30 bash sh mv; write a; 5000; in 2 30 bash sh rm; rm b"), "a b");
    assert_chosen_in(TYPED, "in 1 10 bash rsync; write a; 9000; write b", "a b");
    assert_chosen_in(TYPED, "in 1 10 bash rm; rm a; in 2 10 bash mv; write b", "a b");
    assert_chosen_in(TYPED, "in 1 10 bash rm; rm a; as root 1; in 2 30 bash sudo rm; rm b", "b");
}

#[test]
fn readings_that_differ_in_what_they_replace_need_a_choice() {
    for (first, expected) in [("rm a", "a b"), ("write a", "b ?"), ("new a", "b ?")] {
        assert_chosen_in(TYPED, &format!("in 1 10 bash one; {first}; in 1 30 bash two; rm b"), expected);
        assert_chosen_in(
            TYPED,
            &format!("in 1 10 bash make one; {first}; 2000; in 1 10 bash make two; rm b"),
            expected,
        );
    }
    assert_chosen_in(TYPED, "in 1 10 zsh server; new a; 9000; rm b", "b ?");
    assert_chosen_in(TYPED, "in 1 10 bash sed; write a; in 2 10 zsh rm; rm b", "b ?");
    assert_chosen_in(TYPED, "in 1 10 bash sed; write a; in 0 0 sh job; write b", "a ?");
    assert_chosen_in(TYPED, "in 1 10 bash rm; rm a; in 0 0 sh job; write b", "a");
}

#[test]
fn line_that_deleted_all_its_new_files_gets_them_back() {
    // The shell reads between lines that were typed ahead, but not within a line or a pasted block.
    for reads in [10, 30] {
        let line = format!("in 2 10 bash cp; new a; new b; in 2 {reads} bash rm; rm a; in 2 {reads} bash rm2; rm b");
        assert_chosen_in(TYPED, &line, "a b");
        assert_chosen_in(TYPED, &format!("in 1 5 bash rm0; rm old; {line}"), "a b");
        assert_found(&Search { number: Some(3), ..Search::default() }, &format!("as ann 1; {line}"), "a b");
    }
    let pairs = "in 1 10 bash cp; new a; in 1 10 bash rm; rm a; in 1 10 bash cp2; new b; in 1 10 bash rm2; rm b";
    assert_chosen_in(TYPED, pairs, "a b");
    assert_chosen_in(TYPED, "in 1 10 bash make cc; new b; 2000; in 1 10 bash make rm; rm b", "b ?");
    assert_chosen_in(TYPED, "in 1 10 bash rm; rm old; in 2 30 bash sort; new tmp; rm tmp", "old");
}

#[test]
fn step_that_only_created_the_deleted_files_is_no_neighbor() {
    for (created, is_named) in [("new a", false), ("new a; new b", true)] {
        let events = events(&format!("as ann 1; in 1 10 bash cp; {created}; 90000; in 1 10 bash rm; rm a"));
        let changes = Search { caller: process("1 10 bash cairn"), ..Search::default() }.changes(&events);
        assert_eq!((changes.len(), Search::neighbor(&changes, &changes[0]).is_some()), (2, is_named), "{created}");
    }
}

#[test]
fn line_without_an_effect_is_not_called_an_addition() {
    let events = events("as ann 1; in 1 10 bash sort; new b; rm b");
    let search = Search { users: vec!["ann".to_owned()], caller: process(TYPED), is_typed: true, ..Search::default() };
    assert_eq!(search.choose(&search.changes(&events), &events).unwrap().doubt, Some(Doubt::NoEffect));
}

#[test]
fn line_that_only_added_data_is_passed_only_to_bring_files_back() {
    assert_chosen_in(TYPED, "in 1 10 bash rm; rm a; in 2 30 bash tar; new b", "a");
    assert_chosen_in(TYPED, "in 1 10 bash sed; write a; in 2 30 bash tar; new b", "b ?");
    assert_chosen_in(TYPED, "in 2 30 bash cat; append b", "b ?");
    assert_chosen_in("0 0 sh cairn", "in 0 0 sh sed; write a; in 0 0 sh tar; new b", "b ?");
}

#[test]
fn own_hidden_files_are_never_the_default() {
    let edit = "in 1 10 bash sed; write a";
    assert_chosen_in(
        TYPED,
        &format!("{edit}; in 1 10 bash; write .bash_history; in 2 30 bash less; write .lesshst"),
        "a",
    );
    assert_chosen_in(TYPED, &format!("{edit}; in 2 30 bash git; write p/.git/index"), "a");
    assert_chosen_in(TYPED, &format!("{edit}; in 2 30 bash tool; write .state"), ".state ?");
    assert_chosen_in(TYPED, &format!("{edit}; in 2 30 bash; write .bashrc"), ".bashrc");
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
    assert_chosen_in(caller, steps, "b c");
    assert_chosen_in(
        caller,
        &format!("{steps}; in 1 10 bash agent sh3 rm1; rm d; in 1 10 bash agent sh3 rm2; rm e"),
        "e",
    );
    let (events, search) = (events(steps), Search { caller: process(caller), ..Search::default() });
    let numbers: Vec<u64> = search.changes(&events).iter().map(Change::number).collect();
    for (number, expected) in [(numbers[0], "b c"), (numbers[1], "a"), (events.all[0].index, "a b c")] {
        assert_found(&Search { number: Some(number), ..Search::default() }, steps, expected);
    }
}

#[test]
fn quick_commands_without_an_ancestry_may_be_one_line() {
    for (script, parts) in
        [("as ann 1 tty; rm a; as ann 2 tty; rm b", 1), ("as ann 1 tty; rm a; 2000; as ann 2 tty; rm b", 0)]
    {
        let (events, search) = (events(script), Search::default());
        let changes = search.changes(&events);
        assert_eq!(search.parts(&changes, &changes[0]).len(), parts, "{script}");
    }
}

#[test]
fn one_command_is_one_change() {
    assert_chosen("as ann 1; rm a; as bob 2; rm b; as ann 1; new c; 20000; append d", "a c d");
    assert_chosen("as ann 1; rm a; as ann 2; rm b", "b");
    assert_chosen("as ann 9; rm a; rm b; 1500; rm c; new d", "c d");
}

#[test]
fn default_is_the_last_destructive_command_of_the_caller() {
    assert_chosen("as ann 1; rm a; as bob 2; write b; as ann 3; new c; new t; rm t; append log", "a");
    assert_chosen("as bob 1; rm a; as bob 2; new b", "a");
    assert_chosen("as bob 1; rm a; as bob 2; rm b", "b ?");
    assert_chosen("as ann 1; new a", "");
    assert_chosen("as ann 1; write a; as root 2; rm b", "a ?");
    assert_chosen("as ann 1; write a; as root 9; rm b", "a");
}

#[test]
fn later_command_as_another_user_makes_the_choice_ambiguous() {
    assert_chosen("as ann 1; rm a; as bob 2 su; rm b", "a ?");
    assert_chosen("as bob 2 su; rm b; as ann 1; rm a", "a");
    assert_chosen("as ann 1; rm a; as bob 9 su; rm b", "a");
}

#[test]
fn write_in_a_hidden_directory_does_not_hide_a_command() {
    assert_chosen(
        "as ann 1; rm a; as ann 2; new .git/lock; rm .git/lock; write .git/index",
        ".git/lock .git/lock .git/index ?",
    );
    assert_chosen("as bob 1; rm a; as ann 2; write .git/index", ".git/index");
    assert_chosen("as ann 1; rm a; as ann 2; rm .git/index", ".git/index");
    assert_chosen("as ann 1; rm a; as ann 2; write .profile", ".profile ?");
}

#[test]
fn daemon_or_cron_job_does_not_hide_a_command() {
    assert_chosen("as ann 1; rm a; as ann 9; rm b", "b ?");
    assert_chosen("as ann 1 tty; rm a; as ann 2; rm b", "b ?");
    assert_chosen("as ann 9; rm a; 5000; rm b", "b");
    assert_chosen("as ann 1 tty; rm a; as ann 9 tty; rm b", "b");
    assert_chosen_by(&["root"], "as root 1; rm a; as root 9; rm b", "b ?");
    let sudo = ["root", "ann"];
    assert_chosen_by(&sudo, "as ann 1; rm a; as root 9; rm b", "b ?");
    assert_chosen_by(&sudo, "as ann 1; rm a; as root 2; rm b", "b ?");
    assert_chosen_by(&sudo, "as ann 1 tty; rm a; as root 2 tty; rm b", "b");
}

#[test]
fn server_from_a_shell_does_not_hide_a_command() {
    let work = "new db-journal; write db; rm db-journal; 500; ".repeat(2);
    assert_chosen(&format!("as ann 1; write pid; {work} as ann 2; rm a; as ann 1; {work} append log"), "a");
    assert_chosen(&format!("as ann 1; write pid; {work} 0"), "pid");
    assert_chosen("as ann 1; write pid; as ann 2; rm a; as ann 1; write state", "pid state ?");
    assert_chosen("as ann 1; write pid; as ann 2; rm a; 90000; as ann 1; write state", "state ?");
}

#[test]
fn later_command_on_another_host_makes_the_choice_ambiguous() {
    assert_chosen("as ann 1; write a; as ann 0 remote; rm b", "a ?");
    assert_chosen("as ann 2 remote; rm b; as ann 1; write a", "a");
    assert_chosen("as ann 1; write a; as bob 2 remote; rm b", "a");
    assert_chosen("as ann 1; write a; as uploads 0 remote s3; rm b", "a ?");
    assert_chosen("as uploads 0 remote s3; rm b; as ann 1; write a; as uploads 0 remote s3; 5000; new c", "a");
}

#[test]
fn explicit_pause_joins_the_destructive_commands_of_one_user() {
    let events = events("as ann 1; rm a; 9000; as ann 2; rm b; as ann 3; new c; as bob 4; rm d; as ann 5; rm e");
    for (pause_ms, expected) in [(None, "e"), (Some(0), "e"), (Some(5000), "b e"), (Some(60_000), "a b e")] {
        let changes = Search { pause_ms, ..Search::default() }.changes(&events);
        let keys: Vec<_> = changes[0].events.iter().map(|event| event.key.as_str()).collect();
        assert_eq!(keys.join(" "), expected, "{pause_ms:?}");
    }
}

#[test]
fn other_parts_of_a_command_are_found() {
    for (script, pause_ms, parts) in [
        ("as ann 1; rm a; 90000; rm b", None, 1),
        ("as ann 1; rm a; 90000; rm b", Some(100), 0),
        ("rm a; as ann 1; rm b", None, 1),
        ("as ann 9; rm a; 90000; rm b", None, 0),
        ("as ann 9; new a; 5000; append log; rm b", None, 2),
        ("as ann 9; new a; 5000; append log; rm b", Some(60_000), 1),
        ("as ann 0; rm a; 5000; rm b", None, 0),
        ("as ann 1; rm a; as ann 2; rm b", None, 0),
        ("as ann 1; rm a; as root 1; rm b", None, 1),
        ("as ann 1; rm a; as ann 2; rm b", Some(0), 0),
    ] {
        let (events, search) = (events(script), Search { pause_ms, ..Search::default() });
        let changes = search.changes(&events);
        assert_eq!(search.parts(&changes, &changes[0]).len(), parts, "{script}, {pause_ms:?}");
    }
}

#[test]
fn search_continues_until_it_has_the_start_of_each_part() {
    let search = Search { users: vec!["ann".to_owned()], limit: 1, ..Search::default() };
    let mut events = events("100000; as ann 1; rm a; 90000; rm b");
    for (reached_ms, is_satisfied) in [(100_000, false), (0, true)] {
        events.reached_ms = Some(reached_ms);
        assert_eq!(search.is_satisfied(&events, false), is_satisfied);
    }
}

#[test]
fn search_for_a_list_ends_without_a_change_of_the_caller() {
    let mut events = events("100000; as ann 1; rm a");
    events.reached_ms = Some(0);
    for (only_lists, limit, is_satisfied) in [(true, 1, true), (true, 2, false), (false, 1, false)] {
        assert_eq!(Search { limit, only_lists, ..Search::default() }.is_satisfied(&events, false), is_satisfied);
    }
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
fn thinned_change_is_chosen_and_stays_a_conflict() {
    assert_chosen("as ann 1; rm a; as ann 2; thinned b", "b");
    let survey = Survey { thinned: [Key::try_from("b").unwrap()].into(), ..Survey::default() };
    assert_eq!(Plan::new(&survey, &Events::default(), true).conflicts.len(), 1);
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
    assert_chosen(&format!("as ann 9; {work} as ann 1; write db; write a; as ann 9; {work} 0"), "db a");
    assert_chosen(&format!("as ann 9; rm a; {work} rm b; {work} 0"), "b");
}

#[test]
fn changes_without_an_origin_are_grouped_by_pauses() {
    let work = "new db-journal; write db; rm db-journal; 500; ".repeat(6);
    assert_chosen(&format!("{work} new a; 1500; write db; rm b; new c; {work} 0"), "db b c");
    assert_chosen("rm a; 1500; rm b", "b ?");
}
