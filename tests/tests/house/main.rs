//! Repository rules that the compiler cannot check. Each rule is tested on the workspace and on a synthetic violation.

#![allow(clippy::unwrap_used, reason = "this whole binary is test code, including its helper functions")]

mod advice;
mod clocks;
mod dependencies;
mod forbidden_patterns;
mod guarantees;
mod import_cycles;
mod imports;
mod links;
mod local_paths;
mod names;
mod promises;
mod sizes;
mod source_tree;
mod suites;
mod top_level;

use source_tree::SourceTree;

/// Asserts that `rule` finds no violation in the workspace.
#[track_caller]
fn assert_workspace_passes(rule: impl Fn(&SourceTree) -> Vec<String>) {
    let violations = rule(&SourceTree::of_workspace());
    assert!(violations.is_empty(), "{} violations:\n{}", violations.len(), violations.join("\n"));
}

/// Asserts that `rule` finds exactly one violation in a tree that contains only the given file.
#[track_caller]
fn assert_violation(rule: impl Fn(&SourceTree) -> Vec<String>, path: &str, text: &str) {
    let violations = rule(&SourceTree::from_files(&[(path, text)]));
    assert_eq!(violations.len(), 1, "expected one violation in {path} with content {text:?}, found {violations:?}");
    assert!(violations[0].contains(path), "the violation does not name the file: {}", violations[0]);
}

/// Asserts that `rule` finds no violation in a tree that contains only the given file.
#[track_caller]
fn assert_allowed(rule: impl Fn(&SourceTree) -> Vec<String>, path: &str, text: &str) {
    let violations = rule(&SourceTree::from_files(&[(path, text)]));
    assert_eq!(violations, Vec::<String>::new(), "{path}: {text:?}");
}
