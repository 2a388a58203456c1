//! The text files of the workspace.

use std::fs;
use std::path::{Path, PathBuf};

/// A text file with its path relative to the workspace root.
#[derive(Debug)]
pub(crate) struct SourceFile {
    pub(crate) path: String,
    pub(crate) text: String,
}

/// A function with a test attribute.
#[derive(Debug)]
pub(crate) struct TestFunction<'a> {
    pub(crate) path: &'a str,
    pub(crate) name: &'a str,
    pub(crate) ignore_reason: Option<&'a str>,
}

impl TestFunction<'_> {
    pub(crate) fn runs_in_ci(&self) -> bool {
        self.ignore_reason.is_none()
    }
}

/// All text files of the workspace, except those in git-ignored top-level entries.
#[derive(Debug)]
pub(crate) struct SourceTree {
    files: Vec<SourceFile>,
    /// Paths of the files that are not UTF-8, such as images.
    binary_paths: Vec<String>,
}

impl SourceTree {
    /// Reads the workspace under test.
    pub(crate) fn of_workspace() -> Self {
        let root = workspace_root();
        let ignored = ignored_entries(&root);
        let mut tree = Self::from_files(&[]);
        collect(&root, &root, &ignored, &mut tree);
        assert!(tree.contains("Cargo.toml"), "{} is not the workspace root", root.display());
        tree
    }

    /// Builds a synthetic tree from (path, content) pairs.
    pub(crate) fn from_files(files: &[(&str, &str)]) -> Self {
        let file = |(path, text): &(&str, &str)| SourceFile { path: (*path).to_owned(), text: (*text).to_owned() };
        Self { files: files.iter().map(file).collect(), binary_paths: Vec::new() }
    }

    /// Returns true if `path` is a text file, a binary file or a directory.
    pub(crate) fn contains(&self, path: &str) -> bool {
        self.files().map(|file| &file.path).chain(&self.binary_paths).any(|file| Path::new(file).starts_with(path))
    }

    pub(crate) fn files(&self) -> impl Iterator<Item = &SourceFile> {
        self.files.iter()
    }

    pub(crate) fn rust_files(&self) -> impl Iterator<Item = &SourceFile> {
        self.files().filter(|file| Path::new(&file.path).extension().is_some_and(|extension| extension == "rs"))
    }

    pub(crate) fn tests(&self) -> impl Iterator<Item = TestFunction<'_>> {
        self.rust_files().flat_map(SourceFile::tests)
    }

    /// Returns the text of the file at `path`, which must exist.
    pub(crate) fn text(&self, path: &str) -> &str {
        &self.files().find(|file| file.path == path).unwrap_or_else(|| panic!("{path} is missing")).text
    }
}

impl SourceFile {
    /// Returns the trimmed lines with their numbers, skipping comment-only lines.
    pub(crate) fn code_lines(&self) -> impl Iterator<Item = (usize, &str)> {
        let lines = self.text.lines().enumerate().map(|(index, line)| (index + 1, line.trim()));
        lines.filter(|(_, line)| !line.starts_with("//"))
    }

    fn tests(&self) -> Vec<TestFunction<'_>> {
        let (mut tests, mut is_test, mut ignore_reason) = (Vec::new(), false, None);
        for (_, line) in self.code_lines() {
            is_test |= line.starts_with("#[test") || line.starts_with("#[tokio::test");
            if let Some(rest) = line.strip_prefix("#[ignore") {
                ignore_reason = Some(rest.split('"').nth(1).unwrap_or(rest));
            }
            if let Some(signature) = line.trim_start_matches("async ").strip_prefix("fn ") {
                let name = signature.split('(').next().filter(|_| is_test);
                tests.extend(name.map(|name| TestFunction { path: &self.path, name, ignore_reason }));
                (is_test, ignore_reason) = (false, None);
            }
        }
        tests
    }
}

/// Returns the root of the workspace under test. Prefers the path that cargo sets at run time, because the compile-time
/// path may belong to another clone that shares the target directory.
pub(crate) fn workspace_root() -> PathBuf {
    let runtime_dir = std::env::var_os("CARGO_MANIFEST_DIR").map(PathBuf::from);
    let manifest = runtime_dir.unwrap_or_else(|| PathBuf::from(env!("CARGO_MANIFEST_DIR")));
    manifest.parent().expect("the package directory has no parent").to_path_buf()
}

/// Returns `.git` and the top-level entries that `.gitignore` lists as `/name`.
fn ignored_entries(root: &Path) -> Vec<PathBuf> {
    let text = fs::read_to_string(root.join(".gitignore")).unwrap();
    let names = text.lines().filter_map(|line| line.trim().strip_prefix('/'));
    names.chain([".git"]).map(|name| root.join(name.trim_end_matches('/'))).collect()
}

fn collect(root: &Path, directory: &Path, ignored: &[PathBuf], tree: &mut SourceTree) {
    for entry in fs::read_dir(directory).unwrap() {
        let entry = entry.unwrap();
        let (path, kind) = (entry.path(), entry.file_type().unwrap());
        if ignored.contains(&path) {
            continue;
        }
        if kind.is_dir() {
            collect(root, &path, ignored, tree);
        } else if kind.is_file() {
            let contents = fs::read(&path).unwrap();
            let path = path.strip_prefix(root).unwrap().to_str().expect("the file name is not UTF-8").to_owned();
            match String::from_utf8(contents) {
                Ok(text) => tree.files.push(SourceFile { path, text }),
                Err(_) => tree.binary_paths.push(path),
            }
        }
    }
}
