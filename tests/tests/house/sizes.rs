//! Limits the length of source files.

use crate::SourceTree;
use cairn_tests::fuse::notice;

/// Maximum length of a Rust file.
const HARD_LIMIT_LINES: usize = 700;
/// Files longer than this are listed in a notice.
const SOFT_LIMIT_LINES: usize = 300;

fn longer_than(tree: &SourceTree, limit: usize) -> Vec<String> {
    let lengths = tree.rust_files().map(|file| (file.text.lines().count(), &file.path));
    let mut long: Vec<_> = lengths.filter(|(lines, _)| *lines > limit).collect();
    long.sort_unstable_by(|one, other| other.cmp(one));
    long.into_iter().map(|(lines, path)| format!("{path}: {lines} lines")).collect()
}

#[test]
fn no_file_exceeds_the_line_limit() {
    for file in longer_than(&SourceTree::of_workspace(), SOFT_LIMIT_LINES) {
        notice(&format!("consider splitting {file}"));
    }
    crate::assert_workspace_passes(|tree| longer_than(tree, HARD_LIMIT_LINES));
}

#[test]
fn detects_long_file() {
    let rule = |tree: &SourceTree| longer_than(tree, HARD_LIMIT_LINES);
    crate::assert_violation(rule, "node/src/store.rs", &"\n".repeat(HARD_LIMIT_LINES + 1));
    crate::assert_allowed(rule, "node/src/store.rs", &"\n".repeat(HARD_LIMIT_LINES));
}
