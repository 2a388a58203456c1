//! Limits the length of source files.

use crate::SourceTree;

/// Maximum length of a Rust file.
const LIMIT_LINES: usize = 700;

fn long_files(tree: &SourceTree) -> Vec<String> {
    let lengths = tree.rust_files().map(|file| (file.text.lines().count(), &file.path));
    let mut long: Vec<_> = lengths.filter(|(lines, _)| *lines > LIMIT_LINES).collect();
    long.sort_unstable_by(|one, other| other.cmp(one));
    long.into_iter().map(|(lines, path)| format!("{path}: {lines} lines")).collect()
}

#[test]
fn no_file_exceeds_the_line_limit() {
    crate::assert_workspace_passes(long_files);
}

#[test]
fn detects_long_file() {
    crate::assert_violation(long_files, "node/src/store.rs", &"\n".repeat(LIMIT_LINES + 1));
    crate::assert_allowed(long_files, "node/src/store.rs", &"\n".repeat(LIMIT_LINES));
}
