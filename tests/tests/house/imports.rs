//! Checks the rules for imports.

use crate::SourceTree;
use crate::source_tree::SourceFile;

/// External crates, each with the only paths that may use it.
const RESTRICTED_CRATES: [(&str, &[&str]); 2] =
    [("fuser", &["fs/mount/src/fuse"]), ("openraft", &["master/src/store/raft"])];

/// Source directories, each with its path in imports and its modules from the lowest layer to the highest. A module must
/// not import a later one.
const LAYERS: [(&str, &str, &[&str]); 4] = [
    (
        "fs/cli/src",
        "crate",
        &[
            "mount_description",
            "output",
            "logging",
            "invocation",
            "connection",
            "names",
            "keys",
            "arguments",
            "commands",
            "parser",
        ],
    ),
    ("master/src", "crate", &["store", "state", "cluster", "metadata", "maintenance", "server"]),
    ("fs/mount/src", "crate", &["filesystem", "fuse"]),
    (
        "fs/mount/src/filesystem",
        "crate::filesystem",
        &["posix", "options", "store", "kernel", "writing", "inodes", "names", "open_files", "locks", "operations"],
    ),
];

/// Returns each `use` statement with its first line number. Multi-line statements are joined.
fn use_statements(file: &SourceFile) -> Vec<(usize, String)> {
    let mut statements = Vec::new();
    let mut open: Option<(usize, String)> = None;
    for (number, line) in file.code_lines() {
        if open.is_none() && is_use(line) {
            open = Some((number, String::new()));
        }
        if let Some((_, text)) = &mut open {
            text.push_str(line);
        }
        if line.ends_with(';') {
            statements.extend(open.take());
        }
    }
    statements
}

fn is_use(line: &str) -> bool {
    let visible = line.strip_prefix("pub").map(str::trim_start);
    let rest = match visible {
        Some(rest) if rest.starts_with('(') => rest.split_once(')').map_or("", |(_, rest)| rest.trim_start()),
        Some(rest) => rest,
        None => line,
    };
    rest.starts_with("use ")
}

fn glob_imports(tree: &SourceTree) -> Vec<String> {
    let statements = tree
        .rust_files()
        .flat_map(|file| use_statements(file).into_iter().map(move |(number, text)| (&file.path, number, text)));
    statements
        .filter(|(_, _, text)| text.contains('*'))
        .map(|(path, number, text)| format!("{path}:{number}: glob import `{text}`; import each name explicitly"))
        .collect()
}

fn mentions_crate(line: &str, name: &str) -> bool {
    let path = format!("{name}::");
    let starts_a_path = |position: usize| {
        !line[..position].ends_with(|before: char| before.is_alphanumeric() || before == '_' || before == ':')
    };
    line.match_indices(&path).any(|(position, _)| starts_a_path(position)) || line == format!("use {name};")
}

fn restricted_crate_uses(tree: &SourceTree) -> Vec<String> {
    let mut found = Vec::new();
    for (name, allowed_paths) in RESTRICTED_CRATES {
        let is_restricted = |file: &&SourceFile| allowed_paths.iter().all(|home| !file.path.starts_with(home));
        for file in tree.rust_files().filter(is_restricted) {
            let lines = file.code_lines().filter(|(_, line)| mentions_crate(line, name));
            let allowed_paths = allowed_paths.join("*, ");
            found.extend(
                lines.map(|(number, _)| format!("{}:{number}: {name} may only be used in {allowed_paths}*", file.path)),
            );
        }
    }
    found
}

fn is_in(path: &str, directory: &str) -> bool {
    path.strip_prefix(directory).is_some_and(|rest| rest.starts_with('/') || rest == ".rs")
}

fn layering_violations(tree: &SourceTree) -> Vec<String> {
    let mut found = Vec::new();
    let layers = LAYERS.into_iter().flat_map(|(root, parent, layers)| {
        layers.iter().enumerate().map(move |(at, layer)| (format!("{root}/{layer}"), parent, &layers[at + 1..]))
    });
    for (directory, parent, higher) in layers {
        // Unit tests may set up their subject with any layer.
        for file in tree.rust_files().filter(|file| is_in(&file.path, &directory) && !file.path.contains("/tests")) {
            for module in higher {
                let path = format!("{parent}::{module}::");
                let lines = file.code_lines().filter(|(_, line)| line.contains(&path));
                found.extend(
                    lines.map(|(number, _)| format!("{}:{number}: {directory} must not import {module}", file.path)),
                );
            }
        }
    }
    found
}

#[test]
fn workspace_has_no_glob_imports() {
    crate::assert_workspace_passes(glob_imports);
}

#[test]
fn detects_glob_imports() {
    crate::assert_violation(glob_imports, "node/src/store.rs", "use std::fmt::*;");
    crate::assert_violation(glob_imports, "node/src/store.rs", "pub(crate) use self::{\n    one,\n    two::*,\n};");
    crate::assert_violation(glob_imports, "node/src/store.rs", "mod tests {\n    use super::*;\n}");
    crate::assert_allowed(glob_imports, "node/src/store.rs", "let product = use_count * 2;\nuse std::fmt;");
}

#[test]
fn fuser_and_openraft_stay_in_their_modules() {
    crate::assert_workspace_passes(restricted_crate_uses);
}

#[test]
fn detects_restricted_crate_use() {
    // Built at run time, so that this file does not violate the rule.
    let [file_attr, log_id] = RESTRICTED_CRATES.map(|(name, _)| format!("use {name}::Thing;"));
    crate::assert_violation(restricted_crate_uses, "fs/mount/src/filesystem.rs", &file_attr);
    crate::assert_violation(restricted_crate_uses, "master/src/lease.rs", &log_id);
    crate::assert_violation(
        restricted_crate_uses,
        "master/src/lease.rs",
        &format!("fn f() -> {}::LogId {{}}", RESTRICTED_CRATES[1].0),
    );
    crate::assert_allowed(restricted_crate_uses, "fs/mount/src/fuse.rs", &file_attr);
    crate::assert_allowed(restricted_crate_uses, "master/src/store/raft/log.rs", &log_id);
    crate::assert_allowed(
        restricted_crate_uses,
        "fs/mount/src/filesystem.rs",
        &format!("// {file_attr}\nuse crate::not_{};", &file_attr[4..]),
    );
}

#[test]
fn imports_respect_layering() {
    crate::assert_workspace_passes(layering_violations);
}

#[test]
fn detects_layering_violation() {
    let import = "use crate::filesystem::names::Namespace;";
    crate::assert_violation(layering_violations, "fs/mount/src/filesystem/writing.rs", import);
    crate::assert_allowed(layering_violations, "fs/mount/src/filesystem/open_files.rs", import);
    crate::assert_violation(layering_violations, "fs/mount/src/filesystem.rs", "use crate::fuse::Adapter;");
    crate::assert_allowed(layering_violations, "fs/mount/src/filesystem.rs", "use crate::tree_names::parse;");
}
