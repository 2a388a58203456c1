//! Checks that the links in Markdown files resolve, and that the documents and functions which files name exist.

use std::collections::BTreeSet;
use std::path::Path;

use crate::SourceTree;
use crate::source_tree::SourceFile;

/// The directory of these rules, whose tests name missing files on purpose.
const RULES: &str = "tests/tests/house/";
/// The text before the target of a link or image, and the character after it.
const LINK_DELIMITERS: [(&str, char); 3] = [("](", ')'), ("src=\"", '"'), ("href=\"", '"')];

fn is_markdown(path: &str) -> bool {
    Path::new(path).extension().is_some_and(|extension| extension == "md")
}

/// Returns the lines outside code blocks, with their numbers.
fn prose_lines(file: &SourceFile) -> impl Iterator<Item = (usize, &str)> {
    let mut is_code = false;
    (1..).zip(file.text.lines()).filter(move |(_, line)| {
        let is_fence = line.trim_start().starts_with("```");
        is_code ^= is_fence;
        !is_code && !is_fence
    })
}

/// Returns the texts in `line` between each `opening` and the next `closing`.
fn enclosed<'a>(line: &'a str, opening: &'a str, closing: char) -> impl Iterator<Item = &'a str> {
    line.split(opening).skip(1).filter_map(move |rest| Some(rest.split_once(closing)?.0))
}

/// Returns the targets of the relative links, images and link definitions in `line`.
fn link_targets(line: &str) -> impl Iterator<Item = &str> {
    let inline = LINK_DELIMITERS.into_iter().flat_map(move |(opening, closing)| enclosed(line, opening, closing));
    let definition = line.strip_prefix('[').and_then(|rest| rest.split_once("]: ")).map(|(_, target)| target);
    inline.chain(definition).filter_map(|target| target.split(' ').next()).filter(|target| !target.contains(':'))
}

/// Returns the explicit anchors of a page, and those that GitHub derives from its headings.
fn anchors(page: &SourceFile) -> BTreeSet<String> {
    let mut anchors = BTreeSet::new();
    for (_, line) in prose_lines(page) {
        anchors.extend(enclosed(line, "<a id=\"", '"').map(str::to_owned));
        if line.starts_with('#') {
            let mut name = line.trim_start_matches('#').trim().to_lowercase().replace(' ', "-");
            name.retain(|letter| letter.is_alphanumeric() || "-_".contains(letter));
            let (mut anchor, mut repeats) = (name.clone(), 0);
            while !anchors.insert(anchor) {
                repeats += 1;
                anchor = format!("{name}-{repeats}");
            }
        }
    }
    anchors
}

/// Returns the workspace path of `relative` in `directory`, or `None` if it leaves the workspace.
fn resolve(directory: &Path, relative: &str) -> Option<String> {
    let mut parts = Vec::new();
    for part in directory.to_str()?.split('/').chain(relative.split('/')) {
        if part == ".." {
            parts.pop()?;
        } else if !matches!(part, "" | ".") {
            parts.push(part);
        }
    }
    Some(parts.join("/"))
}

/// Returns true if `target`, a path with an optional `#anchor`, exists in `directory`.
fn exists(tree: &SourceTree, directory: &Path, target: &str) -> bool {
    match target.split_once('#') {
        None => resolve(directory, target).is_some_and(|path| tree.contains(&path)),
        Some((page, anchor)) => resolve(directory, page)
            .is_some_and(|path| tree.files().any(|file| file.path == path && anchors(file).contains(anchor))),
    }
}

fn broken_links(tree: &SourceTree) -> Vec<String> {
    let mut found = Vec::new();
    for page in tree.files().filter(|file| is_markdown(&file.path)) {
        let (directory, own_anchors) = (Path::new(&page.path).parent().unwrap(), anchors(page));
        for (number, line) in prose_lines(page) {
            let broken = link_targets(line).filter(|target| match target.strip_prefix('#') {
                Some(anchor) => !own_anchors.contains(anchor),
                None => !exists(tree, directory, target),
            });
            found.extend(broken.map(|target| format!("{}:{number}: the link to {target} is broken", page.path)));
        }
    }
    found
}

/// Returns the documents that `line` names: Markdown files with a relative directory or a name in capitals. Other names
/// belong to files that programs write or install.
fn named_documents(line: &str) -> impl Iterator<Item = &str> {
    let words = line.split(|letter: char| !letter.is_alphanumeric() && !"/._-#$~".contains(letter));
    words.map(|word| word.trim_end_matches('.')).filter(|word| {
        is_markdown(word.split_once('#').map_or(*word, |(path, _)| path))
            && !["/", "$", "~", "share/"].iter().any(|prefix| word.starts_with(prefix))
            && (word.contains('/') || word.starts_with(char::is_uppercase))
    })
}

/// Returns true if `name` is the name of any file, or a path from a directory that contains `source`.
fn is_document(tree: &SourceTree, source: &SourceFile, name: &str) -> bool {
    Path::new(&source.path).ancestors().skip(1).any(|directory| exists(tree, directory, name))
        || tree.files().any(|file| file.path.rsplit('/').next() == Some(name))
}

fn missing_documents(tree: &SourceTree) -> Vec<String> {
    let mut found = Vec::new();
    for file in tree.files().filter(|file| !is_markdown(&file.path) && !file.path.starts_with(RULES)) {
        for (index, line) in file.text.lines().enumerate().filter(|(_, line)| line.contains(".md")) {
            let missing = named_documents(line).filter(|name| !is_document(tree, file, name));
            found.extend(missing.map(|name| format!("{}:{}: {name} does not exist", file.path, index + 1)));
        }
    }
    found
}

/// Returns the linked file and the functions in a row such as ``| 1 | [file](file.rs) | `open`, `read` | job |``.
fn step_of_path(line: &str) -> Option<(&str, impl Iterator<Item = &str>)> {
    let mut cells = line.strip_prefix('|')?.split('|');
    cells.next()?.trim().parse::<u32>().ok()?;
    let file = link_targets(cells.next()?).next()?;
    Some((file, cells.next()?.split('`').skip(1).step_by(2)))
}

fn missing_functions(tree: &SourceTree) -> Vec<String> {
    let mut found = Vec::new();
    for page in tree.files().filter(|file| file.path.ends_with("DESIGN.md")) {
        for (number, line) in prose_lines(page) {
            let Some((target, functions)) = step_of_path(line) else { continue };
            let path = resolve(Path::new(&page.path).parent().unwrap(), target);
            let source = tree.files().find(|file| Some(&file.path) == path.as_ref()).map_or("", |file| &file.text);
            let missing =
                functions.filter(|name| !['(', '<'].iter().any(|next| source.contains(&format!("fn {name}{next}"))));
            found.extend(missing.map(|name| format!("{}:{number}: {target} has no function `{name}`", page.path)));
        }
    }
    found
}

#[test]
fn request_paths_name_functions_of_their_files() {
    crate::assert_workspace_passes(missing_functions);
}

#[test]
fn detects_function_that_has_left_its_file() {
    let row = "| 1 | [file](src/file.rs) | `open`, `read`, `seal` | sends `SealBlob` |";
    let source = "fn open() {} fn read<T>() {} fn seal_all() { seal() }";
    let tree = SourceTree::from_files(&[("fs/DESIGN.md", row), ("fs/src/file.rs", source)]);
    assert_eq!(missing_functions(&tree), ["fs/DESIGN.md:1: src/file.rs has no function `seal`"]);
}

#[test]
fn links_anchors_and_images_resolve() {
    crate::assert_workspace_passes(broken_links);
}

#[test]
fn detects_broken_link() {
    let page = |link: &str| format!("# The `rm -r` case\n## Use\n## Use\n```sh\n# Comment [a](b)\n```\n{link}");
    for target in ["#the-rm--r-case", "#use-1", "undo.md#use", "../docs/undo.md", "../docs/", "https://example.com/a"] {
        crate::assert_allowed(broken_links, "fs/docs/undo.md", &page(&format!("[text]({target})")));
    }
    for target in ["#use-2", "#comment-ab", "undo.md#other", "../undo.md", "../doc", "../../../fs/docs/undo.md"] {
        crate::assert_violation(broken_links, "fs/docs/undo.md", &page(&format!("[text]({target})")));
    }
    for link in ["![chart](chart.svg)", "<img src=\"chart.svg\">", "[label]: other.md"] {
        crate::assert_violation(broken_links, "fs/docs/undo.md", &page(link));
    }
}

#[test]
fn documents_named_in_source_files_exist() {
    crate::assert_workspace_passes(missing_documents);
}

#[test]
fn detects_missing_document() {
    for comment in ["// See `fs/docs/gone.md`.", "// See GONE.md."] {
        crate::assert_violation(missing_documents, "node/src/lib.rs", comment);
    }
    let comment = "// See `DESIGN.md` and node/DESIGN.md#keys. Writes bench.md and $out/bench.md.";
    let tree = SourceTree::from_files(&[("node/src/lib.rs", comment), ("node/DESIGN.md", "# Keys")]);
    assert_eq!(missing_documents(&tree), Vec::<String>::new());
}
