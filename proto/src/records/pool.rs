//! The names of pools, and the borders that placement rules draw.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use crate::Refusal;

/// Maximum number of pools, including the default one.
pub const POOLS_LIMIT: usize = 8;
/// Maximum number of placement rules. All of them fit in one response.
pub const PLACEMENT_RULES_LIMIT: usize = 2000;
/// With a blob's id, the key under which its lost data is written again. That data follows the rule of the blob.
pub const SUPPLIED_KEY_PREFIX: &str = "supplied-";

const NAME_LIMIT_BYTES: usize = 32;
const DEFAULT_NAME: &str = "default";

/// The name of a set of nodes. The default pool sorts first.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Pool([u8; NAME_LIMIT_BYTES]);

/// The error for a text that is not the name of a pool.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0:?} is not a valid pool name; use 1 to {NAME_LIMIT_BYTES} lower-case letters, digits, - or _")]
pub struct InvalidPool(String);

impl Pool {
    /// The pool of the nodes that declare none, and of the files without a rule.
    pub const DEFAULT: Self = Self([0; NAME_LIMIT_BYTES]);

    /// Returns true for [`Self::DEFAULT`].
    #[must_use]
    pub fn is_default(self) -> bool {
        self == Self::DEFAULT
    }

    /// Parses a name, or the empty text of the default pool.
    pub fn from_wire(name: &str) -> Result<Self, InvalidPool> {
        if name.is_empty() { Ok(Self::DEFAULT) } else { name.parse() }
    }

    /// Returns the name, or an empty text for the default pool.
    #[must_use]
    pub fn to_wire(self) -> String {
        self.0.iter().take_while(|byte| **byte != 0).map(|byte| char::from(*byte)).collect()
    }
}

impl FromStr for Pool {
    type Err = InvalidPool;

    fn from_str(name: &str) -> Result<Self, InvalidPool> {
        let is_allowed = |byte: u8| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-' | b'_');
        if !(1..=NAME_LIMIT_BYTES).contains(&name.len()) || !name.bytes().all(is_allowed) {
            return Err(InvalidPool(name.to_owned()));
        }
        let mut pool = Self::DEFAULT;
        if name != DEFAULT_NAME {
            pool.0[..name.len()].copy_from_slice(name.as_bytes());
        }
        Ok(pool)
    }
}

impl TryFrom<String> for Pool {
    type Error = InvalidPool;

    fn try_from(name: String) -> Result<Self, InvalidPool> {
        name.parse()
    }
}

impl From<Pool> for String {
    fn from(pool: Pool) -> Self {
        if pool.is_default() { DEFAULT_NAME.to_owned() } else { pool.to_wire() }
    }
}

impl From<InvalidPool> for Refusal {
    fn from(error: InvalidPool) -> Self {
        Self::invalid(error.to_string())
    }
}

impl fmt::Display for Pool {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.pad(&String::from(*self))
    }
}

impl fmt::Debug for Pool {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, formatter)
    }
}

/// Returns the prefix whose border data would cross on its way between two keys, or with `is_tree` between two
/// prefixes. `only_prefixes` are those of the placement rules with `only`. A rule inside another has no border.
pub fn crossed_border<'a>(only_prefixes: &'a [String], [from, to]: [&str; 2], is_tree: bool) -> Option<&'a str> {
    let prefixes = || only_prefixes.iter().map(String::as_str);
    let around = |key: &str| prefixes().filter(|prefix| key.starts_with(prefix)).min_by_key(|prefix| prefix.len());
    match (around(from), around(to)) {
        (None, None) if is_tree && from != to => prefixes().find(|it| it.starts_with(from) || it.starts_with(to)),
        (left, entered) => left.or(entered).filter(|_| left != entered),
    }
}

#[cfg(test)]
mod tests {
    use super::{Pool, crossed_border};

    #[test]
    fn names_round_trip_and_the_default_pool_is_empty_on_the_wire() {
        for name in ["fast", "lab_2-b", "default", &"x".repeat(32)] {
            let pool: Pool = name.parse().unwrap();
            assert_eq!((pool.to_string().as_str(), Pool::from_wire(&pool.to_wire())), (name, Ok(pool)));
        }
        assert_eq!("default".parse::<Pool>().unwrap().to_wire(), "");
        for name in ["", "Fast", "a b", "a=b", "é", &"x".repeat(33)] {
            assert!(name.parse::<Pool>().is_err(), "{name}");
        }
    }

    #[test]
    fn only_the_outermost_rules_have_borders() {
        let rules = ["lab/patients/", "lab/patients/new/", "studies/"].map(String::from);
        for (from, to, is_tree, crossed) in [
            ("lab/patients/a", "lab/patients/new/a", false, None),
            ("lab/patients/a", "lab/a", false, Some("lab/patients/")),
            ("a", "lab/patients/new/a", false, Some("lab/patients/")),
            ("studies/a", "lab/patients/a", false, Some("studies/")),
            ("lab", "work", false, None),
            ("lab/", "work/", true, Some("lab/patients/")),
            ("work/", "lab/", true, Some("lab/patients/")),
            ("lab/patients/new/", "lab/patients/old/", true, None),
            ("lab/other/", "work/", true, None),
        ] {
            assert_eq!(crossed_border(&rules, [from, to], is_tree), crossed, "{from} to {to}");
        }
    }
}
