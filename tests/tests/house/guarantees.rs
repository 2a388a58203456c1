//! Checks that every numbered guarantee in `fs/docs/reference/semantics.md` has a test with that number in its name.

use std::collections::BTreeSet;

use crate::source_tree::{SourceTree, TestFunction};

const SEMANTICS: &str = "fs/docs/reference/semantics.md";

/// Returns the numbers at the start of a test's name: 7 and 12 for `s07_s12_appends`.
fn numbers_in(name: &str) -> impl Iterator<Item = u32> {
    name.split('_').map_while(|word| word.strip_prefix('s')?.parse().ok())
}

fn untested_guarantees(tree: &SourceTree) -> Vec<String> {
    let number = |rest: &str| rest.split_once("**")?.0.parse().ok();
    let promised: BTreeSet<u32> = tree.text(SEMANTICS).split("**S").skip(1).filter_map(number).collect();
    assert!(!promised.is_empty(), "{SEMANTICS} has no numbered guarantee");
    let tested = tree.tests().filter(TestFunction::runs_in_ci).flat_map(|test| numbers_in(test.name)).collect();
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
