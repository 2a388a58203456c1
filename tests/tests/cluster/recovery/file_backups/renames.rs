//! Goal: a file that is renamed while a backup runs is in that backup exactly once, and unchanged files cost few
//! requests.

use std::thread;

use cairn_tests::COMMAND_DEADLINE;
use nix::sys::signal::Signal;

use super::fixture::{Contents, Fixture, large};

/// More keys than one page of a listing has.
const FILLER_FILES: u64 = 1010;
/// Large files that sort first and keep a slowed run from reaching the last keys.
const SLOW_FILES: u64 = 24;
/// Backups made while a file is renamed back and forth.
const RACING_BACKUPS: usize = 2;
/// Maximum number of requests to the masters for 1,000 unchanged files.
const REQUESTS_LIMIT: u64 = 200;
/// The files that change during a backup. Each contains its name.
const CHANGED_FILES: [&str; 4] = ["z-renamed", "z-rewritten", "z-replaced", "z-deleted"];

#[track_caller]
fn assert_saved_once(saved: &Contents, bytes: &str) {
    let keys: Vec<_> = saved.iter().filter(|(_, saved)| *saved == bytes.as_bytes()).map(|(key, _)| key).collect();
    assert_eq!(keys.len(), 1, "{bytes:?} is saved under {keys:?}");
}

/// Backs up while files are renamed, and returns what the first, paused run has saved.
fn back_up_during_renames(fixture: &Fixture) -> Contents {
    fixture.put_all(&(0..SLOW_FILES).map(|number| (format!("b-{number}"), large(number))).collect());
    fixture.put_all(&(0..FILLER_FILES).map(|number| (format!("m-{number}"), Vec::new())).collect());
    for name in CHANGED_FILES {
        fixture.put(name, name.as_bytes());
    }
    let mut run = fixture.spawn_create(&["--keep", "1"]);
    run.process().signal(Signal::SIGSTOP);
    fixture.rename("z-renamed", "a-renamed");
    fixture.rename("z-rewritten", "a-rewritten");
    fixture.put("a-rewritten", b"rewritten");
    fixture.put("a-temporary", b"replacement");
    fixture.rename("a-temporary", "z-replaced");
    fixture.remove("z-deleted");
    run.process().signal(Signal::SIGCONT);
    assert!(run.wait_for_exit(COMMAND_DEADLINE).success(), "{}", run.read_log());
    let saved = fixture.saved_contents();

    for _ in 0..RACING_BACKUPS {
        thread::scope(|scope| {
            let run = scope.spawn(|| fixture.backup("create", &["--keep", "1"]).expect_success());
            while !run.is_finished() {
                fixture.rename("a-renamed", "z-renamed");
                fixture.rename("z-renamed", "a-renamed");
            }
        });
        assert_saved_once(&fixture.saved_contents(), "z-renamed");
    }
    saved
}

#[test]
fn backup_saves_the_files_as_they_were_at_its_start() {
    let fixture = Fixture::small();
    let saved = back_up_during_renames(&fixture);
    for name in CHANGED_FILES {
        assert_eq!(saved[name], name.as_bytes());
    }
    assert_eq!(saved.len() as u64, SLOW_FILES + FILLER_FILES + 4);

    let requests = || fixture.requests("master", "") - fixture.requests("master", "Raft");
    let before = requests();
    fixture.backup("create", &[]).expect_success();
    let used = requests() - before;
    assert!(used <= REQUESTS_LIMIT, "an unchanged backup has sent {used} requests");
}
