//! The choice of the change, with exact times.

use std::collections::HashMap;

use cairn_client::{BlobId, ChangedKey};
use cairn_proto::records::{Attributes, Key, KeyEntry, StampedEntry};

use super::events::Events;
use super::grouping::{choose, group};

/// Returns the events of commands that are 10 ms apart. A number is a pause. A file that is not `new` is old.
fn events(script: &str) -> Events {
    let key = |name: &str| Key::try_from(name).unwrap();
    let entry = |file, serial, size_bytes| {
        let (blob, attributes) = (BlobId::generate(), Attributes::default());
        StampedEntry::committed(KeyEntry { blob, serial, size_bytes, attributes, file, grown_since: serial }, None)
    };
    let (mut events, mut files, mut at_ms) = (Events::default(), HashMap::new(), 0);
    for (index, command) in (1..).zip(script.split(';')) {
        let words: Vec<&str> = command.split_whitespace().collect();
        at_ms += words[0].parse().unwrap_or(10);
        let Some(&name) = words.get(1) else { continue };
        let old = files.remove(name).unwrap_or_else(|| entry(index, 0, 100));
        let (before, after) = match words[0] {
            "new" => (None, Some(old)),
            "write" => (Some(old), Some(entry(old.entry.file, index, 100))),
            "chmod" => {
                let mut new = old;
                new.entry.attributes.mode ^= 1;
                (Some(old), Some(new))
            }
            "empty" => (Some(old), Some(entry(old.entry.file, index, 0))),
            _ => (Some(old), None),
        };
        let event = ChangedKey {
            key: key(name),
            index,
            at_ms,
            host: String::new(),
            program: String::new(),
            before,
            after,
            moved_from: None,
            moved_to: None,
            has_hidden_source: false,
            is_inexact: false,
        };
        files.extend(after.map(|file| (name, file)));
        if let Some(&target) = words.get(2) {
            let before = files.insert(target, old);
            events.all.push(ChangedKey {
                key: key(target),
                before,
                after: Some(old),
                moved_from: Some(key(name)),
                ..event.clone()
            });
        }
        events.all.push(ChangedKey { moved_to: words.get(2).copied().map(key), ..event });
    }
    events.databases.insert(key("db"));
    events.sort();
    events
}

#[track_caller]
fn assert_chosen(script: &str, expected: &str) {
    let events = events(script);
    let changes = group(&events, 1000, false);
    let chosen = choose(&changes, None).into_iter().flat_map(|change| &change.events);
    assert_eq!(chosen.map(|event| event.key.as_str()).collect::<Vec<_>>().join(" "), expected);
}

#[test]
fn routine_work_neither_hides_nor_joins_an_accident() {
    let busy = "new db-journal; write db; rm db-journal; write status; new lock; rm lock; ".repeat(6);
    assert_chosen(&format!("{busy} rm a; {busy} rm b; {busy} 0"), "a b");
    assert_chosen(&format!("{busy} empty status; {busy} 0"), "status");
    assert_chosen(&format!("{busy} 0"), "");
    assert_chosen("rm a; 5000; new x; rm x; write .git/index; new .git/index.lock; mv .git/index.lock .git/index", "a");
    assert_chosen("rm a; 5000; new x; rm x; new .b.Ab12Cd; mv .b.Ab12Cd b", "a");
    assert_chosen("rm a; 5000; new x; mv x download", "a");
}

#[test]
fn wanted_work_just_before_and_after_stays() {
    assert_chosen("write a; mv b c; rm d; rm e; new f", "d e");
    assert_chosen("rm a; 1500; rm b", "b");
    assert_chosen("write a; write a", "a");
    assert_chosen("new a; chmod d/; 985; new .a.Ab12Cd; mv .a.Ab12Cd a", "a");
    assert_chosen("rm a; write b; rm c", "a c");
    assert_chosen("new .a.Ab12Cd; mv .a.Ab12Cd a; rm b", "b");
}

#[test]
fn one_command_is_one_change() {
    assert_chosen("new d/a; rm d/a; rm d/b; new d/c; rm d/c; rm d/", "d/a d/b d/c d/");
    assert_chosen("new a; rm a", "a");
    assert_chosen("new other/; new d/; rm a; new d/.b.Ab12Cd; mv d/.b.Ab12Cd d/b", "d/ a d/b");
    assert_chosen("rm a; new d/; new other; new d/.b.Ab12Cd; mv d/.b.Ab12Cd d/b", "a d/ d/b");
    assert_chosen("write a; mv a x; write b; mv b y", "a x a b y b");
}

#[test]
fn status_files_and_log_rotation_hide_no_accident() {
    let replaced = "new s.new; mv s.new s; 2000; ".repeat(6);
    assert_chosen(&format!("{replaced} rm a; {replaced} 0"), "a");
    assert_chosen("write s; 15000; write s; 5000; rm a; 10000; write s", "a");
    assert_chosen("write s; 50000; write s; 5000; rm a; 10000; write s", "s");
    assert_chosen("rm a; 2000; rm b.log.2; mv b.log.1 b.log.2; mv b.log b.log.1; new b.log", "a");
    assert_chosen("new .b.swp; rm a; 5000; rm .b.swp", "a");
}

#[test]
fn late_and_early_parts_belong_to_their_command() {
    let copy = "new x; mv x a; 5000; new .a.Ab12Cd; mv .a.Ab12Cd a";
    assert_chosen(&format!("{copy}; rm b"), "a b");
    assert_chosen(&format!("{copy}; rm b; rm a"), "b a");
    assert_chosen("new d/a.tmp; 5000; rm d/a.tmp; rm d/b; rm d/", "d/a.tmp d/b d/");
    let names: Vec<String> = (0..600).map(|number| format!("f{number}")).collect();
    assert_chosen(&format!("rm a; 3000; rm {}", names.join("; rm ")), &format!("a {}", names.join(" ")));
}
