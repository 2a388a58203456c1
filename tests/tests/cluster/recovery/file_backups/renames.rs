//! Goal: a file that is renamed while a backup runs is in that backup exactly once.

use std::thread;

use cairn_tests::{COMMAND_DEADLINE, Machine};
use nix::sys::signal::Signal;

use super::fixture::{Contents, Fixture, large};

/// More keys than one page of a listing has.
const FILLER_FILES: u64 = 1010;
/// Large files that sort first and keep a slowed run from reaching the last keys.
const SLOW_FILES: u64 = 24;
/// Backups made while a file is renamed back and forth.
const RACING_BACKUPS: usize = 2;

#[track_caller]
fn assert_saved_once(saved: &Contents, bytes: &str) {
    let keys: Vec<_> = saved.iter().filter(|(_, saved)| *saved == bytes.as_bytes()).map(|(key, _)| key).collect();
    assert_eq!(keys.len(), 1, "{bytes:?} is saved under {keys:?}");
}

#[test]
fn file_renamed_to_an_earlier_key_during_a_backup_is_saved() {
    let _machine = Machine::shared();
    let fixture = Fixture::small();
    fixture.put_all(&(0..SLOW_FILES).map(|number| (format!("b-{number}"), large(number))).collect());
    fixture.put_all(&(0..FILLER_FILES).map(|number| (format!("m-{number}"), Vec::new())).collect());
    for name in ["z-renamed", "z-rewritten", "z-replaced", "z-deleted"] {
        fixture.put(name, name.as_bytes());
    }
    let mut run = fixture.spawn("create", &["--keep", "1", "--bandwidth", "4MB"]);
    fixture.wait_for_copies(1);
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
    for bytes in ["z-renamed", "rewritten", "replacement"] {
        assert_saved_once(&saved, bytes);
    }
    assert_eq!(saved.len() as u64, SLOW_FILES + FILLER_FILES + 3);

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
}
