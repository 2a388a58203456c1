//! Checks that the table of promises in `tests/DESIGN.md` is complete, and that each name in it means one test of CI.
//! After the suites, the script `tests/promises` checks that those tests have run.

use crate::source_tree::SourceTree;

const DESIGN: &str = "tests/DESIGN.md";
const PROMISES: usize = 18;

/// Returns the names in the last column of the row of promise `number`.
fn named_tests(design: &str, number: usize) -> Vec<&str> {
    let section = design.lines().skip_while(|line| *line != "## Promises").skip(1);
    let row =
        section.take_while(|line| !line.starts_with("## ")).find(|line| line.starts_with(&format!("| {number} |")));
    row.and_then(|row| row.rsplit('|').nth(1)).unwrap_or_default().split('`').skip(1).step_by(2).collect()
}

fn unguarded_promises(tree: &SourceTree, promises: usize) -> Vec<String> {
    let (tests, mut found): (Vec<_>, _) = (tree.tests().collect(), Vec::new());
    for number in 1..=promises {
        let names = named_tests(tree.text(DESIGN), number);
        if names.is_empty() {
            found.push(format!("{DESIGN}: promise {number} has no test"));
        }
        for name in names {
            let fault = match tests.iter().filter(|test| test.name == name).collect::<Vec<_>>()[..] {
                [test] if test.runs_in_ci() => continue,
                [_] => "is ignored",
                [] => "is missing",
                _ => "is the name of several tests",
            };
            found.push(format!("{DESIGN}: promise {number}: {name} {fault}"));
        }
    }
    found
}

#[test]
fn every_promise_has_tests_in_ci() {
    crate::assert_workspace_passes(|tree| unguarded_promises(tree, PROMISES));
}

#[test]
fn detects_unguarded_promise() {
    let design = "## Promises\n| 1 | `put` works. | `one`, `two` |\n## Other\n| 2 | a | `one` |";
    let violations = |code: &str, promises| {
        let files = [(DESIGN, design), ("fs/src/a.rs", "#[test]\nfn one() {}"), ("fs/src/b.rs", code)];
        unguarded_promises(&SourceTree::from_files(&files), promises)
    };
    assert_eq!(violations("#[test]\nfn two() {}", 2), [format!("{DESIGN}: promise 2 has no test")]);
    for (code, fault) in [
        ("fn two() {}", "is missing"),
        ("#[test]\n#[ignore = \"extends one\"]\nfn two() {}", "is ignored"),
        ("#[test]\nfn two() {}\n#[test]\nfn two() {}", "is the name of several tests"),
    ] {
        assert_eq!(violations(code, 1), [format!("{DESIGN}: promise 1: two {fault}")]);
    }
}
