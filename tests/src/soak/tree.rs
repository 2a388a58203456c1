//! The model of a directory tree, and the events that record its changes and observations.
//!
//! Each tree is a top-level directory that only one worker changes. Paths are relative to the mounts, and those of
//! directories end with `/`, so a path is also the entry's key below [`TREE_PREFIX`]. No name is used twice.

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};

use super::clock::Span;
use super::content::Content;
use super::event::{Observation, Outcome, Place};

/// The prefix of the mounts with directories.
pub(super) const TREE_PREFIX: &str = "trees/";

/// An attempt to take a step in a tree.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct TreeChange {
    pub(super) root: String,
    pub(super) place: Place,
    pub(super) span: Span,
    pub(super) step: Step,
    pub(super) outcome: Outcome,
}

impl fmt::Display for TreeChange {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { place, span, step, outcome, .. } = self;
        write!(formatter, "{step} [on {place} at {span}: {outcome:?}]")
    }
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) enum Step {
    MakeDirectory(String),
    RemoveDirectory(String),
    /// `rmdir` returned `ENOTEMPTY`.
    RefuseRemoval(String),
    Rename {
        from: String,
        to: String,
    },
    /// Writes and closes a file. If its directory is renamed meanwhile, `paths` has the old and the new path.
    Write {
        paths: Vec<String>,
        content: Content,
    },
    /// Writes to a file that stays open. A rename of its directory may commit the data.
    Buffer {
        path: String,
        content: Content,
    },
    /// A handle that was opened before a rename returned `content`. The path is that after the rename.
    Read {
        path: String,
        content: Content,
    },
    /// Deletes a file.
    Unlink(String),
    /// Calls `fsync` on a directory.
    Sync,
}

impl fmt::Display for Step {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::MakeDirectory(path) => write!(formatter, "mkdir {path}"),
            Self::RemoveDirectory(path) => write!(formatter, "rmdir {path}"),
            Self::RefuseRemoval(path) => write!(formatter, "rmdir {path} refused with ENOTEMPTY"),
            Self::Rename { from, to } => write!(formatter, "rename {from} to {to}"),
            Self::Write { paths, content } => write!(formatter, "write {content} to {}", paths.join(", later ")),
            Self::Buffer { path, content } => write!(formatter, "write {content} to {path} without a commit"),
            Self::Read { path, content } => write!(formatter, "read {content} from {path}"),
            Self::Unlink(path) => write!(formatter, "unlink {path}"),
            Self::Sync => formatter.write_str("fsync of a directory"),
        }
    }
}

/// The entries whose paths start with `prefix`, from a walk of a mount or from one `cairn ls`.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct TreeObservation {
    /// The root of one tree, or an empty string for all trees.
    pub(super) prefix: String,
    pub(super) place: Place,
    pub(super) span: Span,
    pub(super) entries: BTreeMap<String, Observation>,
}

/// The contents of a tree by path. Directories have empty contents, and `None` stands for any contents.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct TreeState(pub(super) BTreeMap<String, Option<Content>>);

impl TreeState {
    /// Returns the state after `step`, or `None` if the step cannot succeed in this state.
    pub(super) fn after(&self, step: &Step) -> Option<Self> {
        match step {
            Step::MakeDirectory(path) if self.contains(path) => None,
            Step::MakeDirectory(path) => self.with(path, Some(Content::default())),
            Step::RemoveDirectory(path) if self.has_children(path) => None,
            Step::RemoveDirectory(path) | Step::Unlink(path) => {
                let mut next = self.clone();
                next.0.remove(path).map(|_| next)
            }
            Step::RefuseRemoval(path) => self.has_children(path).then(|| self.clone()),
            Step::Rename { from, to } => {
                let moved = self.0.iter().map(|(path, content)| (renamed(path, from, to), content.clone()));
                (self.contains(from) && self.has_parent(to) && !self.has_children(to)).then(|| Self(moved.collect()))
            }
            Step::Write { paths, content } => paths.iter().find_map(|path| self.with(path, Some(content.clone()))),
            Step::Buffer { path, content } => self.with(path, Some(content.clone())),
            Step::Read { path, content } => (self.0.get(path)?.as_ref() == Some(content)).then(|| self.clone()),
            Step::Sync => Some(self.clone()),
        }
    }

    /// Returns the state with an entry at `path`, or `None` if the entry's directory does not exist.
    pub(super) fn with(&self, path: &str, content: Option<Content>) -> Option<Self> {
        let mut next = self.clone();
        next.0.insert(path.to_owned(), content);
        self.has_parent(path).then_some(next)
    }

    pub(super) fn contains(&self, path: &str) -> bool {
        self.0.contains_key(path)
    }

    pub(super) fn has_children(&self, directory: &str) -> bool {
        self.paths_below(directory).next().is_some()
    }

    /// Returns the paths of all entries below `directory`, each directory before its entries.
    pub(super) fn paths_below(&self, directory: &str) -> impl Iterator<Item = &String> {
        self.0.keys().filter(move |path| path.starts_with(directory) && *path != directory)
    }

    fn has_parent(&self, path: &str) -> bool {
        let (parent, _) = split(path);
        parent.is_empty() || self.contains(parent)
    }
}

pub(super) fn is_directory(path: &str) -> bool {
    path.ends_with('/')
}

/// Splits a path into its directory and its last component.
pub(super) fn split(path: &str) -> (&str, &str) {
    path.split_at(path.trim_end_matches('/').rfind('/').map_or(0, |slash| slash + 1))
}

/// Returns the path of an entry after the directory `from` was renamed to `to`.
pub(super) fn renamed(path: &str, from: &str, to: &str) -> String {
    path.strip_prefix(from).map_or_else(|| path.to_owned(), |rest| format!("{to}{rest}"))
}
