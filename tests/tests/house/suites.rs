//! Checks that a routine run includes every ignored test, and that the lists in nextest's configuration are exact.

use std::collections::BTreeSet;

use crate::source_tree::{SourceTree, TestFunction};

const SUITES: &str = ".config/nextest.toml";
const FULL_SIZE: &str = "full size";
const OTHER_RELEASE: &str = "needs another release";
/// `make compat` selects the tests with these words in their names, and `make test-extended` omits them.
const COMPAT_FILTER: &str = "upgrade_and_downgrade";

/// Returns the paths of the tests that the filters in [`SUITES`] add (`|`) or subtract (`-`).
fn listed(tree: &SourceTree, operator: char) -> impl Iterator<Item = &str> {
    let lines = tree.text(SUITES).lines();
    lines.filter_map(move |line| line.strip_prefix(operator)?.strip_prefix(" test(=")?.strip_suffix(')'))
}

fn misplaced_tests(tree: &SourceTree) -> Vec<String> {
    let in_ci: BTreeSet<_> = tree.tests().filter(TestFunction::runs_in_ci).map(|test| test.name).collect();
    let mut omitted: BTreeSet<_> = listed(tree, '-').filter_map(|path| path.rsplit("::").next()).collect();
    let mut found = Vec::new();
    for TestFunction { path, name, ignore_reason } in tree.tests() {
        let Some(reason) = ignore_reason else { continue };
        let fault = match (reason, reason.strip_prefix("extends ")) {
            _ if name.contains(COMPAT_FILTER) != (reason == OTHER_RELEASE) => {
                format!("the reason `{OTHER_RELEASE}` and a name with `{COMPAT_FILTER}` belong together")
            }
            (OTHER_RELEASE, _) => continue,
            (FULL_SIZE, _) if omitted.remove(name) => continue,
            (FULL_SIZE, _) => format!("give it a quick size, or omit it from the profile `extended` in {SUITES}"),
            (_, Some(extended)) if in_ci.contains(extended) => continue,
            (_, Some(extended)) => format!("CI runs no test named {extended}"),
            (_, None) => format!("the reason must be `extends NAME`, `{OTHER_RELEASE}` or `{FULL_SIZE}`"),
        };
        found.push(format!("{path}: {name}: {fault}"));
    }
    found.extend(omitted.iter().map(|name| format!("{SUITES}: {name} is omitted, but is no test of `{FULL_SIZE}`")));
    found
}

#[test]
fn every_ignored_test_belongs_to_a_suite() {
    crate::assert_workspace_passes(misplaced_tests);
}

#[test]
fn detects_misplaced_test() {
    let omission = "- test(=a::two)";
    for (name, reason, suites, violations) in [
        ("two", "extends one", "", 0),
        ("two", "extends two", "", 1),
        ("two", "extends one", omission, 1),
        ("two", FULL_SIZE, omission, 0),
        ("two", FULL_SIZE, "", 1),
        ("two", "flaky", "", 1),
        ("two", OTHER_RELEASE, "", 1),
        (COMPAT_FILTER, OTHER_RELEASE, "", 0),
        (COMPAT_FILTER, "extends one", "", 1),
    ] {
        let code = format!("#[test]\nfn one() {{}}\n#[test]\n#[ignore = \"{reason}\"]\nfn {name}() {{}}");
        let found = misplaced_tests(&SourceTree::from_files(&[(SUITES, suites), ("fs/src/a.rs", &code)]));
        assert_eq!(found.len(), violations, "{code}\n{suites}\n{found:?}");
    }
}

/// nextest accepts a name that matches no test, so a renamed or moved test would silently leave `make test`.
fn missing_quick_tests(tree: &SourceTree) -> Vec<String> {
    let in_ci: BTreeSet<_> = tree.tests().filter(TestFunction::runs_in_ci).map(|test| (test.path, test.name)).collect();
    let exists = |path: &str| {
        let (module, name) = path.rsplit_once("::").unwrap();
        let source = format!("tests/tests/cluster/{}.rs", module.replace("::", "/"));
        in_ci.contains(&(source.as_str(), name))
    };
    listed(tree, '|')
        .filter(|path| !exists(path))
        .map(|path| format!("{SUITES}: {path} is missing or ignored"))
        .collect()
}

#[test]
fn quick_suite_lists_only_existing_tests() {
    crate::assert_workspace_passes(missing_quick_tests);
}

#[test]
fn detects_missing_quick_test() {
    let files =
        [(SUITES, "| test(=a::b::one)\n| test(=a::b::two)"), ("tests/tests/cluster/a/b.rs", "#[test]\nfn one()")];
    assert_eq!(
        missing_quick_tests(&SourceTree::from_files(&files)),
        [format!("{SUITES}: a::b::two is missing or ignored")]
    );
}
