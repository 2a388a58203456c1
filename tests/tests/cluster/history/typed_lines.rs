//! Goal: `cairn undo` reverses the line that was typed, and never ends wrong with exit code 0.

use cairn_tests::{TwoMounts, tools};

const SCRIPT: [&str; 3] = [
    include_str!("typed_lines/accidents.py"),
    include_str!("typed_lines/fixture.py"),
    include_str!("typed_lines/typist.py"),
];

fn run(call: &str) {
    for program in ["dash", "fish", "git", "less", "make", "npm", "rsync", "script", "sqlite3", "vim", "zsh"] {
        tools::assert_installed(program);
    }
    if let Some(mounts) = TwoMounts::start() {
        mounts.run(&format!("{}\n{call}", SCRIPT.join("\n")));
    }
}

#[test]
fn typed_accidents_are_undone_as_if_they_had_never_run() {
    run("check([(accident, accident.routinely) for accident in ACCIDENTS if accident.routinely], cairn)");
}

#[test]
fn undo_asks_if_the_last_line_is_unclear() {
    run("check([(accident, accident.shells[0]) for accident in MISLEADING], cairn, least_undone=0)");
}

#[test]
#[ignore = "extends typed_accidents_are_undone_as_if_they_had_never_run"]
fn all_accidents_are_undone_in_bash_zsh_and_fish() {
    run(r"
assert len(ACCIDENTS) >= 60
check([(accident, name) for accident in ACCIDENTS for name in accident.shells], cairn)
");
}
