//! Goal: `cairn undo` previews the line that was typed, and a bare `--yes` never removes or replaces data.

use std::time::Duration;

use cairn_tests::{TwoMounts, tools};

/// Enough for the nearly 500 cases of all shells, each with a mount of its own, on two slow processors.
const ALL_SHELLS_DEADLINE: Duration = Duration::from_mins(28);

const SCRIPT: [&str; 3] = [
    include_str!("typed_lines/accidents.py"),
    include_str!("typed_lines/fixture.py"),
    include_str!("typed_lines/typist.py"),
];

fn run(deadline: Duration, call: &str) {
    for program in ["dash", "fish", "git", "less", "make", "npm", "rsync", "script", "sqlite3", "vim", "zsh"] {
        tools::assert_installed(program);
    }
    if let Some(mounts) = TwoMounts::start() {
        mounts.run_within(&format!("{}\n{call}", SCRIPT.join("\n")), deadline);
    }
}

#[test]
fn typed_accidents_are_undone_as_if_they_had_never_run() {
    run(
        tools::BULK_DEADLINE,
        r"
routine = [accident for accident in ACCIDENTS if accident.routinely]
check([(accident, accident.routinely, WANTED_LINES[number % 2]) for number, accident in enumerate(routine)], cairn)
",
    );
}

#[test]
#[ignore = "extends typed_accidents_are_undone_as_if_they_had_never_run"]
fn all_accidents_are_undone_in_bash_zsh_and_fish() {
    run(
        ALL_SHELLS_DEADLINE,
        r#"
assert len(ACCIDENTS) >= 60
shells = os.environ.get("CAIRN_SHELLS", "bash zsh fish dash").split()
cases = [(accident, name, first) for accident in ACCIDENTS for name in accident.shells for first in WANTED_LINES]
check([case for case in cases if case[1] in shells], cairn, least_right=0.95)
"#,
    );
}
