//! Checks the direction of dependencies between workspace members.

use crate::SourceTree;

/// Each workspace member with the workspace crates that it may depend on. Only `fs/cli` may use all product crates,
/// because it starts the daemons.
const ALLOWED_DEPENDENCIES: [(&str, &[&str]); 11] = [
    ("proto", &["cairn-codec", "cairn-disk"]),
    ("proto/disk", &[]),
    ("codec", &[]),
    ("master", &["cairn-proto", "cairn-disk", "cairn-codec"]),
    ("node", &["cairn-proto", "cairn-disk", "cairn-codec"]),
    ("fs/client", &["cairn-proto", "cairn-codec"]),
    ("fs/mount", &["cairn-proto", "cairn-codec", "cairn-client"]),
    ("fs/s3", &["cairn-proto", "cairn-disk", "cairn-codec", "cairn-client"]),
    ("fs/backup", &["cairn-proto", "cairn-disk", "cairn-codec", "cairn-client"]),
    ("fs", &["cairn-client", "cairn-mount", "cairn-cli"]),
    ("tests", &["cairn-proto", "cairn-disk", "cairn-codec", "cairn-master", "cairn-node", "cairn-fs"]),
];

const SECTIONS: [&str; 3] = ["dependencies", "dev-dependencies", "build-dependencies"];

fn forbidden_dependencies(tree: &SourceTree) -> Vec<String> {
    let mut found = Vec::new();
    for (member, allowed) in ALLOWED_DEPENDENCIES {
        let path = format!("{member}/Cargo.toml");
        let Some(file) = tree.files().find(|file| file.path == path) else { continue };
        let manifest: toml::Table = file.text.parse().unwrap_or_else(|error| panic!("{path}: {error}"));
        let tables = SECTIONS.iter().filter_map(|section| manifest.get(*section)?.as_table());
        let ours = tables.flat_map(|table| table.keys()).filter(|name| name.starts_with("cairn-"));
        let wrong = ours.filter(|name| !allowed.contains(&name.as_str()));
        found.extend(wrong.map(|name| format!("{path}: {member} must not depend on {name}")));
    }
    found
}

#[test]
fn members_have_only_allowed_dependencies() {
    crate::assert_workspace_passes(forbidden_dependencies);
}

#[test]
fn detects_forbidden_dependency() {
    crate::assert_violation(
        forbidden_dependencies,
        "node/Cargo.toml",
        "[dependencies]\ncairn-master.workspace = true\n",
    );
    crate::assert_violation(
        forbidden_dependencies,
        "codec/Cargo.toml",
        "[dev-dependencies]\ncairn-proto = { path = \"../proto\" }\n",
    );
    crate::assert_allowed(forbidden_dependencies, "fs/Cargo.toml", "[dependencies]\ncairn-cli.workspace = true\n");
}
