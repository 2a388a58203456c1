//! Forbids absolute paths of a developer's machine in the repository.

use crate::SourceTree;
use crate::source_tree::workspace_root;

/// Prefixes of machine-specific paths, split so that this file does not match them.
const LOCAL_PREFIXES: [&str; 4] =
    [concat!("/ro", "ot/"), concat!("/ho", "me/"), concat!("/Us", "ers/"), concat!("/wo", "rk/")];

fn local_paths(tree: &SourceTree, checkout: &str) -> Vec<String> {
    let mut found = Vec::new();
    let inside = format!("{checkout}/");
    for file in tree.files() {
        for (index, line) in file.text.lines().enumerate() {
            let place = LOCAL_PREFIXES.iter().find(|place| starts_a_path(line, place)).copied();
            let place = place.or_else(|| starts_a_path(line, &inside).then_some(checkout));
            found.extend(
                place.map(|place| format!("{}:{}: contains the machine-specific path {place}", file.path, index + 1)),
            );
        }
    }
    found
}

/// Returns true if `place` starts an absolute path in `line`. Nested paths such as `a/place/` and `$X/place/` do not
/// match.
fn starts_a_path(line: &str, place: &str) -> bool {
    line.match_indices(place).any(|(position, _)| {
        !line[..position]
            .ends_with(|before: char| before.is_alphanumeric() || matches!(before, '.' | '_' | '-' | '}' | ')' | '~'))
    })
}

#[test]
fn no_file_contains_a_local_path() {
    let root = workspace_root();
    crate::assert_workspace_passes(|tree| local_paths(tree, root.to_str().unwrap()));
}

#[test]
fn detects_local_path() {
    let rule = |tree: &SourceTree| local_paths(tree, "/srv/checkout");
    for place in LOCAL_PREFIXES {
        crate::assert_violation(rule, "README.md", &format!("cd {place}someone"));
    }
    crate::assert_violation(rule, "Makefile", "cp /srv/checkout/target/cairn .");
    crate::assert_allowed(rule, "Makefile", &format!("ls target{}x $(HOME)/.cache", LOCAL_PREFIXES[3]));
}
