//! The Markdown pages of the workspace and their code blocks.

use std::fs;
use std::path::Path;

use cairn_tests::binary::workspace_root;

/// A fenced code block.
#[derive(Debug)]
pub(super) struct Block {
    /// The heading of the block's section. It is empty directly below the page's title.
    pub(super) heading: String,
    pub(super) language: String,
    pub(super) text: String,
}

/// Reads a file of the workspace.
pub(super) fn read(path: &str) -> String {
    fs::read_to_string(workspace_root().join(path)).unwrap_or_else(|error| panic!("cannot read {path}: {error}"))
}

/// Returns the paths of the pages in a directory of the workspace.
pub(super) fn list(directory: &str) -> Vec<String> {
    let names = fs::read_dir(workspace_root().join(directory)).unwrap().map(|entry| entry.unwrap().file_name());
    let paths = names.map(|name| Path::new(directory).join(name));
    let pages = paths.filter(|path| path.extension().is_some_and(|extension| extension == "md"));
    pages.map(|path| path.display().to_string()).collect()
}

/// Returns the code blocks of a page. Blocks in list items lose their indentation.
pub(super) fn blocks(page: &str) -> Vec<Block> {
    let (mut blocks, mut heading) = (Vec::new(), "");
    let mut lines = page.lines();
    while let Some(line) = lines.next() {
        if line.starts_with("##") {
            heading = line.trim_start_matches(['#', ' ']);
        } else if let Some((indent, language)) = line.split_once("```").filter(|(indent, _)| indent.trim().is_empty()) {
            let code = lines.by_ref().take_while(|line| line.trim() != "```");
            let text = code.flat_map(|line| [line.strip_prefix(indent).unwrap_or(line), "\n"]).collect();
            blocks.push(Block { heading: heading.to_owned(), language: language.to_owned(), text });
        }
    }
    blocks
}

#[test]
fn blocks_are_parsed_with_heading_and_language() {
    let found = blocks("# Title\n```sh\n## comment\nls\n```\n## Next\n1. Item\n   ```toml\n   id = 1\n   ```\n");
    let fields: Vec<[&str; 3]> = found.iter().map(|block| [&*block.heading, &*block.language, &*block.text]).collect();
    assert_eq!(fields, [["", "sh", "## comment\nls\n"], ["Next", "toml", "id = 1\n"]]);
}
