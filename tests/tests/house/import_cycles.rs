//! Forbids import cycles between sibling modules of the crates in `fs/`.

use std::collections::{BTreeMap, BTreeSet};

use crate::SourceTree;
use crate::source_tree::SourceFile;

/// The modules whose children are checked, in addition to the root of each crate.
const INNER_PARENTS: [&str; 1] = ["fs/mount/src/filesystem.rs"];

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

/// Returns the imports between the children of `parent`. A name that the parent imports from a child counts as that
/// child.
fn imports_below<'a>(tree: &'a SourceTree, parent: &SourceFile) -> Imports<'a> {
    let directory = format!("{}/", parent.path.trim_end_matches(".rs").trim_end_matches("/lib"));
    let is_below = |file: &&SourceFile| file.path.starts_with(&directory) && file.path != parent.path;
    let files: Vec<_> = tree.rust_files().filter(is_below).filter(|file| !is_test_code(file)).collect();
    let prefix = module_of(parent);
    let depth = prefix.len();
    let is_inside = |path: &Vec<String>| path.len() > depth && path[..depth] == prefix[..];
    let children: BTreeSet<&str> = files.iter().map(|file| module_of(file)[depth]).collect();
    let child_of = |path: &Vec<String>| children.get(path[depth].as_str()).copied();
    let reexports: Vec<_> = absolute_paths(parent).into_iter().filter(is_inside).collect();
    let mut imports = Imports::new();
    for file in files {
        let from = module_of(file)[depth];
        for path in absolute_paths(file).into_iter().filter(is_inside) {
            let origin = || reexports.iter().filter(|known| known.last() == path.get(depth)).find_map(child_of);
            if let Some(to) = child_of(&path).or_else(origin).filter(|to| *to != from) {
                imports.insert((from, to), file.path.as_str());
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

fn imports_on_cycles(tree: &SourceTree) -> Vec<String> {
    let is_parent =
        |path: &str| (path.starts_with("fs/") && path.ends_with("/src/lib.rs")) || INNER_PARENTS.contains(&path);
    let mut found = Vec::new();
    for parent in tree.rust_files().filter(|file| is_parent(&file.path)) {
        let imports = imports_below(tree, parent);
        for ((from, to), path) in imports.iter().filter(|((from, to), _)| reaches(&imports, to, from)) {
            found.push(format!("{path}: {from} imports {to}, which depends on {from}; move the shared item down"));
        }
    }
    found
}

#[test]
fn sibling_modules_have_no_import_cycles() {
    crate::assert_workspace_passes(imports_on_cycles);
}

#[test]
fn detects_import_cycles() {
    for (parent, directory, prefix) in [
        ("fs/client/src/lib.rs", "fs/client/src", "crate"),
        (INNER_PARENTS[0], "fs/mount/src/filesystem", "crate::filesystem"),
    ] {
        let violations = |file: &str, text: &str| {
            let [a, b, last] = ["a.rs", "b.rs", file].map(|name| format!("{directory}/{name}"));
            let files = [(parent, "pub use a::A;"), (&a, "use super::b::B;"), (&b, "use super::c;"), (&last, text)];
            imports_on_cycles(&SourceTree::from_files(&files)).len()
        };
        assert_eq!(violations("c.rs", &format!("use {prefix}::{{\n    other::{{X, Y}},\n    a::A,\n}};")), 3);
        assert_eq!(violations("c.rs", &format!("use {prefix}::A;")), 3);
        assert_eq!(violations("c/inner.rs", "fn f() { super::super::b::g() }"), 2);
        assert_eq!(violations("c/inner.rs", "use super::a::A;"), 0);
        assert_eq!(violations("c/tests.rs", &format!("use {prefix}::A;")), 0);
        assert_eq!(violations("c.rs", &format!("/// [`{prefix}::A`]\nmod tests {{\n    use {prefix}::A;\n}}")), 0);
    }
}
