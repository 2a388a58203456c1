//! The paths of directories, as prefixes of keys.

use std::fmt;
use std::sync::Arc;

use cairn_proto::records::Key;

/// The prefix that all keys below a directory share. It is empty for the root, and otherwise ends in `/`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Default)]
pub(crate) struct DirectoryPath(Arc<str>);

impl DirectoryPath {
    /// Returns the path of the directory whose marker is `marker`.
    pub(crate) fn of_marker(marker: &Key) -> Self {
        Self(marker.as_str().into())
    }

    pub(crate) fn as_str(&self) -> &str {
        &self.0
    }

    /// Returns the key of the directory's marker, or `None` for the root.
    pub(crate) fn marker(&self) -> Option<Key> {
        Key::try_from(self.as_str()).ok()
    }

    /// Returns the path of the parent and this directory's component, or `None` for the root.
    pub(crate) fn split(&self) -> Option<(&str, &str)> {
        self.0.strip_suffix('/').map(split_key)
    }

    /// Returns `text`, which is a key or a path at or below this directory, as it reads after a move to `to`.
    pub(crate) fn moved(&self, text: &str, to: &Self) -> String {
        format!("{to}{}", text.strip_prefix(self.as_str()).unwrap_or(text))
    }

    /// Returns the path of the subdirectory `below` after this directory has moved to `to`.
    pub(super) fn moved_path(&self, below: &Self, to: &Self) -> Self {
        Self(self.moved(below.as_str(), to).into())
    }
}

impl std::borrow::Borrow<str> for DirectoryPath {
    fn borrow(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for DirectoryPath {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(formatter)
    }
}

/// Splits a key into the path of its directory and its last component. The component of a marker is empty.
pub(crate) fn split_key(key: &str) -> (&str, &str) {
    key.split_at(key.rfind('/').map_or(0, |slash| slash + 1))
}

/// Returns the paths of the subdirectories that `key` lies in or is the marker of, outermost first.
pub(super) fn paths_above(key: &str) -> impl Iterator<Item = &str> {
    key.match_indices('/').map(|(slash, _)| &key[..=slash])
}

#[cfg(test)]
mod tests {
    use super::{DirectoryPath, paths_above, split_key};

    #[test]
    fn empty_components_are_kept() {
        assert_eq!([split_key("a"), split_key("a//b"), split_key("a/")], [("", "a"), ("a//", "b"), ("a/", "")]);
        assert_eq!(paths_above("/a//b").collect::<Vec<_>>(), ["/", "/a/", "/a//"]);
        assert_eq!(DirectoryPath("a//".into()).split(), Some(("a/", "")));
        assert_eq!(DirectoryPath::default().split(), None);
    }
}
