//! Checks that the table of advice in `tests/DESIGN.md` names a test for each kind of health problem.

use crate::source_tree::SourceTree;

const DESIGN: &str = "tests/DESIGN.md";
const PROBLEMS: &str = "fs/health/src/verdict/problem.rs";

/// Returns the names that `ProblemKind::properties` gives to the kinds.
fn kinds(source: &str) -> Vec<&str> {
    let function = source.split("fn properties").nth(1).and_then(|rest| rest.split("\n    }\n").next());
    function.unwrap_or_default().split("(\"").skip(1).filter_map(|rest| rest.split('"').next()).collect()
}

/// Returns the kinds and the tests of each row.
fn rows(design: &str) -> Vec<(Vec<&str>, Vec<&str>)> {
    let section = design.lines().skip_while(|line| *line != "## Advice").skip(1);
    let rows = section.take_while(|line| !line.starts_with("## ")).filter(|line| line.starts_with("| `"));
    let names = |row, column| -> Vec<&str> {
        str::split(row, '|').nth(column).unwrap_or_default().split('`').skip(1).step_by(2).collect()
    };
    rows.map(|row| (names(row, 1), names(row, 2))).collect()
}

fn untested_advice(tree: &SourceTree) -> Vec<String> {
    let (kinds, rows) = (kinds(tree.text(PROBLEMS)), rows(tree.text(DESIGN)));
    let tests: Vec<_> = tree.tests().collect();
    assert!(!kinds.is_empty(), "{PROBLEMS} has no function `properties` with the names of the kinds");
    let is_listed = |kind: &&str| rows.iter().any(|(listed, names)| listed.contains(kind) && !names.is_empty());
    let unlisted = kinds.iter().filter(|kind| !is_listed(kind));
    let mut found: Vec<_> = unlisted.map(|kind| format!("{DESIGN}: no test follows the advice of {kind}")).collect();
    for (listed, names) in &rows {
        for kind in listed {
            if !kinds.contains(kind) {
                found.push(format!("{DESIGN}: {kind} is no kind of problem"));
            }
            for name in names {
                if !tests.iter().any(|test| test.name == *name && tree.text(test.path).contains(kind)) {
                    found.push(format!("{DESIGN}: {name} is missing, or its file does not mention {kind}"));
                }
            }
        }
    }
    found
}

#[test]
fn advice_of_every_health_problem_has_a_test() {
    crate::assert_workspace_passes(untested_advice);
}

#[test]
fn detects_untested_advice() {
    let problems = "fn properties() {\n Self::A => (\"disk_lost\", Degraded),\n    }\n fn other() { f(\"text\") }";
    for (table, violations) in [
        ("| `disk_lost` | `one` |", 0),
        ("", 1),
        ("| `disk_lost` | |", 1),
        ("| `disk_lost` | `absent` |", 1),
        ("| `disk_lost` | `unrelated` |", 1),
        ("| `disk_lost`, `disk` | `one` |", 1),
    ] {
        let found = untested_advice(&SourceTree::from_files(&[
            (PROBLEMS, problems),
            (DESIGN, &format!("## Advice\n{table}\n## Other\n| `disk_lost` | `one` |")),
            ("tests/a.rs", "#[test]\nfn one() { wait_for(\"disk_lost\") }"),
            ("tests/b.rs", "#[test]\nfn unrelated() {}"),
        ]));
        assert_eq!(found.len(), violations, "{table}: {found:?}");
    }
}
