//! Forbids markers of unfinished work, thread sleeps and compile-time paths. The patterns are split so that this file
//! does not match them.

use crate::SourceTree;

const MARKERS: [&str; 5] = [
    concat!("to", "do!"),
    concat!("unimple", "mented!"),
    // Only the form without a reason is forbidden. `suites.rs` checks the reasons.
    concat!("#[ign", "ore]"),
    concat!("FIX", "ME"),
    concat!("XX", "X"),
];
/// A forbidden call: servers must not block threads, and tests must wait for observable conditions.
const THREAD_SLEEP: &str = concat!("thread::", "sleep");
/// The only file that may sleep.
const SLEEP_ALLOWED_IN: &str = "tests/src/wait.rs";
/// This path may belong to another clone that shares the target directory.
const COMPILE_TIME_PATH: &str = concat!("env!(\"CARGO_", "MANIFEST_DIR\")");
/// The files that use that path only if cargo sets none at run time.
const PATH_ALLOWED_IN: [&str; 2] = ["tests/src/binary.rs", "tests/tests/house/source_tree.rs"];

fn markers(tree: &SourceTree) -> Vec<String> {
    let mut found = Vec::new();
    for file in tree.files() {
        for (index, line) in file.text.lines().enumerate() {
            let markers = MARKERS.iter().filter(|marker| line.contains(**marker));
            found.extend(markers.map(|marker| format!("{}:{}: {marker}", file.path, index + 1)));
        }
    }
    found
}

fn sleeps(tree: &SourceTree) -> Vec<String> {
    let files = tree.rust_files().filter(|file| file.path != SLEEP_ALLOWED_IN);
    files
        .flat_map(|file| file.code_lines().map(move |(number, line)| (&file.path, number, line)))
        .filter(|(_, _, line)| line.contains(THREAD_SLEEP))
        .map(|(path, number, _)| format!("{path}:{number}: sleeps; wait for an event instead"))
        .collect()
}

fn compile_time_paths(tree: &SourceTree) -> Vec<String> {
    tree.rust_files()
        .filter(|file| file.text.contains(COMPILE_TIME_PATH) && !PATH_ALLOWED_IN.contains(&file.path.as_str()))
        .map(|file| format!("{}: uses the path of the compiled clone; call `workspace_root` instead", file.path))
        .collect()
}

#[test]
fn tests_read_the_clone_that_runs_them() {
    crate::assert_violation(compile_time_paths, "tests/src/wait.rs", COMPILE_TIME_PATH);
    crate::assert_workspace_passes(compile_time_paths);
}

#[test]
fn workspace_has_no_unfinished_work_markers() {
    crate::assert_workspace_passes(markers);
}

#[test]
fn detects_each_marker() {
    for marker in MARKERS {
        crate::assert_violation(markers, "node/src/store.rs", &format!("fn f() {{}} // {marker}"));
    }
    crate::assert_violation(markers, "README.md", MARKERS[3]);
}

#[test]
fn no_thread_sleeps() {
    crate::assert_workspace_passes(sleeps);
}

#[test]
fn detects_thread_sleep() {
    let line = format!("std::{THREAD_SLEEP}(moment);");
    crate::assert_violation(sleeps, "node/src/store.rs", &line);
    crate::assert_allowed(sleeps, SLEEP_ALLOWED_IN, &line);
}
