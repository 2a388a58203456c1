//! Checks the direction of dependencies between workspace members.

use crate::SourceTree;
use crate::source_tree::SourceFile;

/// Each workspace member with the workspace crates that it may depend on. [`COMMAND_LINE`] is not listed: it
/// starts the daemons, and so may use all product crates.
const ALLOWED_DEPENDENCIES: [(&str, &[&str]); 19] = [
    ("proto", &["cairn-codec", "cairn-disk"]),
    ("proto/disk", &[]),
    ("codec", &[]),
    ("master", &["cairn-proto", "cairn-disk", "cairn-codec"]),
    ("node", &["cairn-proto", "cairn-disk", "cairn-codec"]),
    ("fs/client", &["cairn-proto", "cairn-codec"]),
    ("fs/mount", &["cairn-proto", "cairn-codec", "cairn-client"]),
    ("fs/http", &["cairn-proto"]),
    ("fs/s3", &["cairn-proto", "cairn-disk", "cairn-codec", "cairn-client", "cairn-http"]),
    ("fs/backup", &["cairn-proto", "cairn-disk", "cairn-codec", "cairn-client", "cairn-report", "cairn-http"]),
    ("fs/report", &["cairn-proto", "cairn-codec", "cairn-client"]),
    ("fs/health", &["cairn-proto", "cairn-client", "cairn-report"]),
    ("fs/undo", &["cairn-proto", "cairn-client", "cairn-backup", "cairn-report", "cairn-health"]),
    ("fs/daemon", &["cairn-proto", "cairn-codec", "cairn-master", "cairn-node", "cairn-s3", "cairn-report"]),
    (
        "fs/monitoring",
        &[
            "cairn-proto",
            "cairn-master",
            "cairn-node",
            "cairn-client",
            "cairn-s3",
            "cairn-report",
            "cairn-health",
            "cairn-daemon",
        ],
    ),
    (
        "fs/server",
        &[
            "cairn-proto",
            "cairn-disk",
            "cairn-master",
            "cairn-node",
            "cairn-client",
            "cairn-mount",
            "cairn-backup",
            "cairn-report",
            "cairn-health",
            "cairn-daemon",
        ],
    ),
    (
        "fs/console",
        &["cairn-proto", "cairn-client", "cairn-s3", "cairn-report", "cairn-health", "cairn-undo", "cairn-monitoring"],
    ),
    ("fs", &["cairn-client", "cairn-mount", "cairn-cli"]),
    ("tests", &["cairn-proto", "cairn-disk", "cairn-codec", "cairn-master", "cairn-node", "cairn-fs"]),
];

const COMMAND_LINE: &str = "fs/cli";
/// The command line, and the crates with which it parses arguments and draws on a terminal.
const COMMAND_LINE_CRATES: [&str; 6] =
    ["cairn-cli", "clap", "clap_complete", "clap_mangen", "comfy-table", "indicatif"];

const SECTIONS: [&str; 3] = ["dependencies", "dev-dependencies", "build-dependencies"];

/// Returns the names of the crates that a manifest depends on.
fn dependencies(file: &SourceFile) -> Vec<String> {
    let manifest: toml::Table = file.text.parse().unwrap_or_else(|error| panic!("{}: {error}", file.path));
    let tables = SECTIONS.iter().filter_map(|section| manifest.get(*section)?.as_table());
    tables.flat_map(|table| table.keys().cloned()).collect()
}

/// Returns the directory and the manifest of each crate below `fs/`, except the command line.
fn crates_below_fs(tree: &SourceTree) -> impl Iterator<Item = (&str, &SourceFile)> {
    let crates = tree.files().filter_map(|file| Some((file.path.strip_suffix("/Cargo.toml")?, file)));
    crates.filter(|(member, _)| member.starts_with("fs/") && *member != COMMAND_LINE)
}

fn forbidden_dependencies(tree: &SourceTree) -> Vec<String> {
    let mut found = Vec::new();
    for (member, allowed) in ALLOWED_DEPENDENCIES {
        let path = format!("{member}/Cargo.toml");
        let Some(file) = tree.files().find(|file| file.path == path) else { continue };
        let ours = dependencies(file).into_iter().filter(|name| name.starts_with("cairn-"));
        let wrong = ours.filter(|name| !allowed.contains(&name.as_str()));
        found.extend(wrong.map(|name| format!("{path}: {member} must not depend on {name}")));
    }
    found
}

fn unlisted_crates(tree: &SourceTree) -> Vec<String> {
    crates_below_fs(tree)
        .filter(|(member, _)| ALLOWED_DEPENDENCIES.iter().all(|(listed, _)| listed != member))
        .map(|(member, file)| format!("{}: add {member} to ALLOWED_DEPENDENCIES", file.path))
        .collect()
}

fn command_line_dependencies(tree: &SourceTree) -> Vec<String> {
    let mut found = Vec::new();
    for (_, file) in crates_below_fs(tree) {
        let wrong = dependencies(file).into_iter().filter(|name| COMMAND_LINE_CRATES.contains(&name.as_str()));
        found.extend(
            wrong.map(|name| {
                format!("{}: {name} belongs in {COMMAND_LINE}; return values or take a callback", file.path)
            }),
        );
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

#[test]
fn every_crate_below_fs_is_listed() {
    crate::assert_workspace_passes(unlisted_crates);
}

#[test]
fn detects_unlisted_crate() {
    crate::assert_violation(unlisted_crates, "fs/unlisted/Cargo.toml", "");
    crate::assert_allowed(unlisted_crates, "fs/undo/Cargo.toml", "");
    crate::assert_allowed(unlisted_crates, "fs/cli/Cargo.toml", "");
}

#[test]
fn libraries_do_not_depend_on_the_command_line() {
    crate::assert_workspace_passes(command_line_dependencies);
}

#[test]
fn detects_command_line_dependency() {
    for name in COMMAND_LINE_CRATES {
        for section in SECTIONS {
            let manifest = format!("[{section}]\n{name}.workspace = true\n");
            crate::assert_violation(command_line_dependencies, "fs/server/Cargo.toml", &manifest);
            crate::assert_allowed(command_line_dependencies, "fs/cli/Cargo.toml", &manifest);
        }
    }
    crate::assert_allowed(command_line_dependencies, "fs/undo/Cargo.toml", "[dependencies]\nserde.workspace = true\n");
}
