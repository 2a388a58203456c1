//! Checks that every numbered guarantee of the mount has a test with that number in its name.

use std::collections::BTreeSet;

use crate::source_tree::{SourceTree, TestFunction};

/// The rules for users, and the further ones beside the mount's design.
const PAGES: [&str; 2] = ["fs/docs/reference/semantics.md", "fs/mount/RULES.md"];

/// Returns the numbers at the start of a test's name: 7 and 12 for `s07_s12_appends`.
fn numbers_in(name: &str) -> impl Iterator<Item = u32> {
    name.split('_').map_while(|word| word.strip_prefix('s')?.parse().ok())
}

fn untested_guarantees(tree: &SourceTree) -> Vec<String> {
    let number = |rest: &str| rest.split_once("**")?.0.parse().ok();
    let tested = tree.tests().filter(TestFunction::runs_in_ci).flat_map(|test| numbers_in(test.name)).collect();
    let mut found = Vec::new();
    for page in PAGES {
        let promised: BTreeSet<u32> = tree.text(page).split("**S").skip(1).filter_map(number).collect();
        assert!(!promised.is_empty(), "{page} has no numbered guarantee");
        found.extend(promised.difference(&tested).map(|number| format!("{page}: no test is named s{number:02}_...")));
    }
    found
}

#[test]
fn every_guarantee_has_a_test() {
    crate::assert_workspace_passes(untested_guarantees);
}

#[test]
fn detects_untested_guarantee() {
    let [manual, further] = PAGES;
    let missing = |code: &str| {
        let files = [(manual, "- **S7** One."), (further, "- **S12** Two, unlike S13."), ("fs/src/tests.rs", code)];
        untested_guarantees(&SourceTree::from_files(&files))
    };
    assert_eq!(missing("#[test]\nfn s12_appends() {}"), [format!("{manual}: no test is named s07_...")]);
    assert_eq!(missing("#[tokio::test]\nasync fn s07_s12_appends() {}"), Vec::<String>::new());
    for code in [
        "#[test]\nfn s07_joins_unlike_s12_() {}",
        "#[test]\nfn s07_joins() {}\nfn s12_helper() {}",
        "#[test]\nfn s07_joins() {}\n#[test]\n#[ignore = \"full size\"]\nfn s12_appends() {}",
    ] {
        assert_eq!(missing(code), [format!("{further}: no test is named s12_...")], "{code}");
    }
}
