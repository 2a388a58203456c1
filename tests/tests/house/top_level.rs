//! Checks the top-level entries of the repository, and that every member has a `DESIGN.md`.

use std::collections::BTreeSet;

use crate::SourceTree;

const MEMBERS: [&str; 6] = ["codec", "fs", "master", "node", "proto", "tests"];
const FILES: [&str; 5] = ["Cargo.lock", "Cargo.toml", "LICENSE", "Makefile", "README.md"];

fn entries(tree: &SourceTree) -> BTreeSet<&str> {
    tree.files().map(|file| file.path.split('/').next().unwrap_or_default()).collect()
}

fn unknown_entries(tree: &SourceTree) -> Vec<String> {
    let known = |entry: &str| entry.starts_with('.') || MEMBERS.contains(&entry) || FILES.contains(&entry);
    entries(tree)
        .into_iter()
        .filter(|entry| !known(entry))
        .map(|entry| format!("{entry} is not allowed at the top level"))
        .collect()
}

fn missing_design_documents(tree: &SourceTree) -> Vec<String> {
    let has = |path: &str| tree.files().any(|file| file.path == path && !file.text.trim().is_empty());
    let present = entries(tree);
    let designs = MEMBERS.iter().filter(|member| present.contains(*member)).map(|member| format!("{member}/DESIGN.md"));
    designs.filter(|path| !has(path)).map(|path| format!("{path} is missing or empty")).collect()
}

#[test]
fn top_level_has_only_known_entries() {
    crate::assert_workspace_passes(unknown_entries);
}

#[test]
fn detects_unknown_top_level_entry() {
    crate::assert_violation(unknown_entries, "notes.txt", "");
    crate::assert_allowed(unknown_entries, ".rustfmt.toml", "");
}

#[test]
fn every_member_has_a_design_document() {
    crate::assert_workspace_passes(missing_design_documents);
    let tree = SourceTree::of_workspace();
    assert!(MEMBERS.iter().all(|member| entries(&tree).contains(member)), "a workspace member is missing");
}

#[test]
fn detects_missing_design_document() {
    let violations =
        missing_design_documents(&SourceTree::from_files(&[("node/src/lib.rs", ""), ("codec/DESIGN.md", "text")]));
    assert_eq!(violations, ["node/DESIGN.md is missing or empty"]);
    crate::assert_violation(missing_design_documents, "node/DESIGN.md", " \n");
}
