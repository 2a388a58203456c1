//! Key selection for backup and restore.

use std::fmt;

use cairn_proto::records::{escape_pattern, prefix_pattern};
use serde::{Deserialize, Serialize};

/// A set of keys: all keys, a prefix or a single key. It applies to both files and key-value entries.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Scope {
    #[default]
    All,
    Prefix(String),
    Key(String),
}

impl Scope {
    pub(crate) fn contains(&self, key: &str) -> bool {
        match self {
            Self::Key(only) => key == only,
            Self::All | Self::Prefix(_) => key.starts_with(self.start()),
        }
    }

    /// Returns true if this scope contains every key of `other`.
    pub(crate) fn covers(&self, other: &Self) -> bool {
        match self {
            Self::Key(_) => self == other,
            Self::All | Self::Prefix(_) => self.contains(other.start()),
        }
    }

    /// Returns true if some key is in both scopes.
    pub(crate) fn overlaps(&self, other: &Self) -> bool {
        self.covers(other) || other.covers(self)
    }

    /// Returns the common prefix of all keys in the scope.
    pub(crate) fn start(&self) -> &str {
        match self {
            Self::All => "",
            Self::Prefix(text) | Self::Key(text) => text,
        }
    }

    /// Returns the glob pattern for listing and watching the scope.
    pub(crate) fn pattern(&self) -> String {
        if let Self::Key(key) = self { escape_pattern(key) } else { prefix_pattern(self.start()) }
    }
}

impl fmt::Display for Scope {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::All => formatter.write_str("all keys"),
            Self::Prefix(prefix) => write!(formatter, "prefix {prefix:?}"),
            Self::Key(key) => write!(formatter, "key {key:?}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Scope;

    #[test]
    fn covers_and_overlaps_agree_with_contains() {
        let keys = ["a", "ab", "abc", "ac", "b", "bc", "c"];
        let narrow = ["a", "ab", "b"].map(|text| [Scope::Prefix(text.into()), Scope::Key(text.into())]);
        let scopes: Vec<Scope> = narrow.into_iter().flatten().chain([Scope::All]).collect();
        for one in &scopes {
            for other in &scopes {
                let covers = keys.iter().all(|key| !other.contains(key) || one.contains(key));
                let overlaps = keys.iter().any(|key| other.contains(key) && one.contains(key));
                assert_eq!((one.covers(other), one.overlaps(other)), (covers, overlaps), "{one} and {other}");
            }
        }
    }

    #[test]
    fn patterns_match_special_characters_literally() {
        assert_eq!(Scope::All.pattern(), "");
        assert_eq!(Scope::Prefix("a[1]/".into()).pattern(), r"a\[1\]/*");
        assert_eq!(Scope::Key("*".into()).pattern(), r"\*");
    }
}
