//! Forbids generic file and directory names.

use crate::SourceTree;

/// Names that do not describe a module's content.
const GENERIC_NAMES: [&str; 8] = ["utils", "util", "common", "misc", "helpers", "helper", "types", "mod"];

fn generic_names(tree: &SourceTree) -> Vec<String> {
    let is_generic = |path: &str| path.trim_end_matches(".rs").split('/').any(|part| GENERIC_NAMES.contains(&part));
    tree.rust_files()
        .filter(|file| is_generic(&file.path))
        .map(|file| format!("{}: the name is too generic; name the module after its content", file.path))
        .collect()
}

#[test]
fn no_module_has_a_generic_name() {
    crate::assert_workspace_passes(generic_names);
}

#[test]
fn detects_generic_name() {
    crate::assert_violation(generic_names, "node/src/utils.rs", "");
    crate::assert_violation(generic_names, "node/src/common/thing.rs", "");
    crate::assert_violation(generic_names, "node/src/store/mod.rs", "");
    crate::assert_allowed(generic_names, "node/src/commonality.rs", "");
}
