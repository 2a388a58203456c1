//! Checks that every numbered guarantee in `fs/docs/reference/semantics.md` has a test with that number in its name,
//! that CI runs each test that an ignored one extends, and that the tests of `make test` exist.

use std::collections::BTreeSet;

use crate::SourceTree;

const SEMANTICS: &str = "fs/docs/reference/semantics.md";
const SUITES: &str = ".config/nextest.toml";

/// Returns the numbers at the start of a test's name: 7 and 12 for `s07_s12_appends`.
fn numbers_in(name: &str) -> impl Iterator<Item = u32> {
    name.split('_').map_while(|word| word.strip_prefix('s')?.parse().ok())
}

/// Returns the names of the tests that CI runs.
fn enabled_tests(tree: &SourceTree) -> BTreeSet<&str> {
    let mut names = BTreeSet::new();
    for file in tree.rust_files() {
        let (mut is_test, mut is_ignored) = (false, false);
        for (_, line) in file.code_lines() {
            is_test |= line.starts_with("#[test") || line.starts_with("#[tokio::test");
            is_ignored |= line.starts_with("#[ignore");
            if let Some(name) = line.trim_start_matches("async ").strip_prefix("fn ") {
                names.extend(name.split('(').next().filter(|_| is_test && !is_ignored));
                (is_test, is_ignored) = (false, false);
            }
        }
    }
    names
}

fn untested_guarantees(tree: &SourceTree) -> Vec<String> {
    let semantics =
        tree.files().find(|file| file.path == SEMANTICS).expect("fs/docs/reference/semantics.md is missing");
    let number = |rest: &str| rest.split_once("**")?.0.parse().ok();
    let promised: BTreeSet<u32> = semantics.text.split("**S").skip(1).filter_map(number).collect();
    assert!(!promised.is_empty(), "{SEMANTICS} has no numbered guarantee");
    let tested = enabled_tests(tree).into_iter().flat_map(numbers_in).collect();
    promised.difference(&tested).map(|number| format!("{SEMANTICS}: no test is named s{number:02}_...")).collect()
}

#[test]
fn every_guarantee_has_a_test() {
    crate::assert_workspace_passes(untested_guarantees);
}

#[test]
fn detects_untested_guarantee() {
    let promises = "- **S7** One.\n- **S12** Two, unlike S13.";
    let missing =
        |code: &str| untested_guarantees(&SourceTree::from_files(&[(SEMANTICS, promises), ("fs/src/tests.rs", code)]));
    assert_eq!(missing("#[tokio::test]\nasync fn s07_s12_appends() {}"), Vec::<String>::new());
    for code in [
        "#[test]\nfn s07_joins_unlike_s12_() {}",
        "#[test]\nfn s07_joins() {}\nfn s12_helper() {}",
        "#[test]\nfn s07_joins() {}\n#[test]\n#[ignore = \"full size\"]\nfn s12_appends() {}",
    ] {
        assert_eq!(missing(code), [format!("{SEMANTICS}: no test is named s12_...")], "{code}");
    }
}

fn missing_extended_tests(tree: &SourceTree) -> Vec<String> {
    let (enabled, mut missing) = (enabled_tests(tree), Vec::new());
    for file in tree.rust_files() {
        let names =
            file.code_lines().filter_map(|(_, line)| line.strip_prefix("#[ignore = \"extends ")?.strip_suffix("\"]"));
        let absent = names.filter(|name| !enabled.contains(name));
        missing.extend(absent.map(|name| format!("{}: CI runs no test named {name}", file.path)));
    }
    missing
}

#[test]
fn extended_tests_are_not_ignored() {
    crate::assert_workspace_passes(missing_extended_tests);
}

#[test]
fn detects_ignored_extended_test() {
    let code = "#[test]\n#[ignore = \"extends one\"]\nfn one() {}";
    assert_eq!(missing_extended_tests(&SourceTree::from_files(&[("fs/src/tests.rs", code)])).len(), 1);
}

/// nextest accepts a name that matches no test, so a renamed or moved test would silently leave `make test`.
fn missing_quick_tests(tree: &SourceTree) -> Vec<String> {
    let suites = tree.files().find(|file| file.path == SUITES).expect("the configuration of nextest is missing");
    let exists = |path: &str| {
        let (module, name) = path.rsplit_once("::").unwrap();
        let source = format!("tests/tests/cluster/{}.rs", module.replace("::", "/"));
        tree.files().any(|file| file.path == source && file.text.contains(&format!("#[test]\nfn {name}()")))
    };
    let listed = suites.text.lines().filter_map(|line| line.strip_prefix("| test(=")?.strip_suffix(')'));
    listed.filter(|path| !exists(path)).map(|path| format!("{SUITES}: {path} is missing or ignored")).collect()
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
