//! Forbids import cycles between sibling modules at every depth of the crates outside `tests/`.

use std::collections::{BTreeMap, BTreeSet};

use crate::SourceTree;
use crate::source_tree::SourceFile;

/// The imports that are allowed to close a cycle: the parent, its importing child, and the imported children. Remove
/// entries, but add none.
const EXCEPTIONS: [(&str, &str, &[&str]); 13] = [
    ("master/src/cluster.rs", "nodes", &["transactions"]),
    ("master/src/metadata/blobs.rs", "user_attributes", &["key_changes"]),
    ("master/src/metadata/blobs.rs", "versions", &["commit", "commit_request", "manager"]),
    ("master/src/state.rs", "blob_record", &["reader"]),
    ("master/src/state.rs", "cluster_clock", &["history", "ledger"]),
    ("master/src/state.rs", "objects", &["totals"]),
    ("master/src/state/history.rs", "horizon", &["snapshots"]),
    ("master/src/state/totals.rs", "index", &["version_index"]),
    ("node/src/store.rs", "database", &["space", "tables"]),
    ("node/src/store.rs", "error", &["format"]),
    ("node/src/store.rs", "space", &["writing"]),
    ("node/src/store.rs", "tables", &["space"]),
    ("proto/src/lib.rs", "security", &["records"]),
];

/// For each file, the path of its module and the paths that it uses.
type Modules<'a> = BTreeMap<&'a str, (Vec<&'a str>, Vec<Vec<String>>)>;

/// For each pair of an importing and an imported module, one file that has the import.
type Imports<'a> = BTreeMap<(&'a str, &'a str), &'a str>;

/// Returns the path of a file's module within its crate.
fn module_of(file: &SourceFile) -> Vec<&str> {
    let (_, inner) = file.path.split_once("/src/").unwrap();
    inner.trim_end_matches(".rs").split('/').filter(|_| inner != "lib.rs").collect()
}

/// Unit tests and their fakes may use any module.
fn is_test_code(file: &SourceFile) -> bool {
    module_of(file).iter().any(|name| ["tests", "testing"].contains(name) || name.starts_with("fake"))
}

/// Returns the paths in a file outside its inline tests, with `a::{b, c}` expanded, as if each began in the same crate.
fn absolute_paths(file: &SourceFile) -> Vec<Vec<String>> {
    let is_delimiter = |character: char| !character.is_alphanumeric() && !"_:".contains(character);
    let lines = file.code_lines().map(|(_, line)| line).take_while(|line| *line != "mod tests {");
    let (mut paths, mut groups) = (Vec::new(), Vec::<String>::new());
    for piece in lines.flat_map(|line| line.split_inclusive(is_delimiter)) {
        let word = piece.trim_end_matches(is_delimiter);
        let path = groups.last().cloned().unwrap_or_default() + word;
        if piece.ends_with('{') {
            groups.push(if word.ends_with("::") { path } else { String::new() });
        } else if !word.is_empty() && path.contains("::") {
            paths.push(resolve(module_of(file), &path));
        }
        if piece.ends_with('}') {
            groups.pop();
        }
    }
    paths
}

fn resolve<'a>(mut module: Vec<&'a str>, path: &'a str) -> Vec<String> {
    for name in path.split("::") {
        match name {
            "crate" => module.clear(),
            "super" => module.truncate(module.len().saturating_sub(1)),
            "self" => {}
            _ => module.push(name),
        }
    }
    module.into_iter().map(str::to_owned).collect()
}

fn modules_of(tree: &SourceTree) -> Modules<'_> {
    let is_checked =
        |file: &&SourceFile| file.path.contains("/src/") && !file.path.starts_with("tests/") && !is_test_code(file);
    tree.rust_files()
        .filter(is_checked)
        .map(|file| (file.path.as_str(), (module_of(file), absolute_paths(file))))
        .collect()
}

/// Returns the imports between the children of `parent`. A name that the parent imports from a child counts as that
/// child.
fn imports_below<'a>(modules: &Modules<'a>, parent: &str) -> Imports<'a> {
    let Some((prefix, parent_paths)) = modules.get(parent) else { return Imports::new() };
    let directory = format!("{}/", parent.trim_end_matches(".rs").trim_end_matches("/lib"));
    let below = modules.iter().filter(|(file, _)| file.starts_with(&directory) && **file != parent);
    let files: Vec<_> = below.collect();
    let depth = prefix.len();
    let is_inside = |path: &&Vec<String>| path.len() > depth && path[..depth] == prefix[..];
    let children: BTreeSet<&str> = files.iter().map(|(_, (module, _))| module[depth]).collect();
    let child_of = |path: &Vec<String>| children.get(path[depth].as_str()).copied();
    let reexports: Vec<_> = parent_paths.iter().filter(is_inside).collect();
    let mut imports = Imports::new();
    for (file, (module, paths)) in files {
        let from = module[depth];
        for path in paths.iter().filter(is_inside) {
            let origin =
                || reexports.iter().copied().filter(|known| known.last() == path.get(depth)).find_map(child_of);
            if let Some(to) = child_of(path).or_else(origin).filter(|to| *to != from) {
                imports.insert((from, to), *file);
            }
        }
    }
    imports
}

fn reaches(imports: &Imports<'_>, start: &str, goal: &str) -> bool {
    let (mut seen, mut pending) = (BTreeSet::new(), vec![start]);
    while let Some(module) = pending.pop() {
        if seen.insert(module) {
            pending.extend(imports.keys().filter(|(from, _)| *from == module).map(|(_, to)| *to));
        }
    }
    seen.contains(goal)
}

fn is_exception(parent: &str, from: &str, to: &str) -> bool {
    EXCEPTIONS.iter().any(|exception| (exception.0, exception.1) == (parent, from) && exception.2.contains(&to))
}

fn imports_on_cycles(modules: &Modules<'_>) -> Vec<String> {
    let mut found = Vec::new();
    for parent in modules.keys() {
        let mut imports = imports_below(modules, parent);
        imports.retain(|(from, to), _| !is_exception(parent, from, to));
        for ((from, to), path) in imports.iter().filter(|((from, to), _)| reaches(&imports, to, from)) {
            found.push(format!("{path}: {from} imports {to}, which depends on {from}; move the shared item down"));
        }
    }
    found
}

fn obsolete_exceptions(modules: &Modules<'_>) -> Vec<String> {
    let mut found = Vec::new();
    for (path, from, imported) in EXCEPTIONS {
        let imports = imports_below(modules, path);
        for to in imported.iter().filter(|to| !imports.contains_key(&(from, to)) || !reaches(&imports, to, from)) {
            found.push(format!("{path}: {from} and {to} form no cycle; remove the exception"));
        }
    }
    found
}

#[test]
fn sibling_modules_have_no_import_cycles() {
    crate::assert_workspace_passes(|tree| {
        let modules = modules_of(tree);
        [imports_on_cycles(&modules), obsolete_exceptions(&modules)].concat()
    });
}

#[test]
fn exception_allows_only_its_own_cycle() {
    let (parent, horizon, snapshots) =
        ("master/src/state/history.rs", "master/src/state/history/horizon.rs", "master/src/state/history/snapshots.rs");
    let check = |horizon_text: &str| {
        let other = ("master/src/state/history/other.rs", "use super::horizon;");
        let files = [(parent, ""), (horizon, horizon_text), (snapshots, "use super::horizon;"), other];
        let tree = SourceTree::from_files(&files);
        let modules = modules_of(&tree);
        (imports_on_cycles(&modules).len(), obsolete_exceptions(&modules).iter().any(|line| line.starts_with(parent)))
    };
    assert_eq!(check("use super::snapshots;"), (0, false));
    assert_eq!(check("use super::{other, snapshots};"), (2, false));
    assert_eq!(check(""), (0, true));
}

#[test]
fn detects_import_cycles() {
    for (parent, directory, prefix) in [
        ("fs/client/src/lib.rs", "fs/client/src", "crate"),
        ("node/src/store/writing.rs", "node/src/store/writing", "crate::store::writing"),
    ] {
        let violations = |file: &str, text: &str| {
            let [a, b, last] = ["a.rs", "b.rs", file].map(|name| format!("{directory}/{name}"));
            let files = [(parent, "pub use a::A;"), (&a, "use super::b::B;"), (&b, "use super::c;"), (&last, text)];
            imports_on_cycles(&modules_of(&SourceTree::from_files(&files))).len()
        };
        assert_eq!(violations("c.rs", &format!("use {prefix}::{{\n    other::{{X, Y}},\n    a::A,\n}};")), 3);
        assert_eq!(violations("c.rs", &format!("use {prefix}::A;")), 3);
        assert_eq!(violations("c/inner.rs", "fn f() { super::super::b::g() }"), 2);
        assert_eq!(violations("c/inner.rs", "use super::a::A;"), 0);
        assert_eq!(violations("c/tests.rs", &format!("use {prefix}::A;")), 0);
        assert_eq!(violations("c.rs", &format!("/// [`{prefix}::A`]\nmod tests {{\n    use {prefix}::A;\n}}")), 0);
    }
}
