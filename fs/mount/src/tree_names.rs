//! The file names of keys that are shown as paths. A *component* is the text between two slashes of a key.
//!
//! Most components are their own names. The others get a name with a reserved suffix, which no plain name has, so two
//! components never share a name.

use std::borrow::Cow;

/// The maximum length of a file name.
pub const NAME_LIMIT_BYTES: usize = 255;

/// Follows a component that is empty, `.` or `..`, or that ends in a reserved suffix.
const ESCAPED: &str = "%key";
/// Follows the name of a file whose plain name belongs to a directory.
const SHADOWED: &str = "%file";
/// Follows the start and the hash of a component that is too long.
const SHORTENED: &str = "%long";
/// The maximum length of the start of a component in its shortened name.
const START_BYTES: usize = 200;
/// The number of hexadecimal digits of the hash in a shortened name.
const HASH_DIGITS: usize = 32;

/// The meaning of a file name.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ParsedName<'a> {
    /// The component, or only its start if `is_shortened` is set.
    pub text: &'a str,
    /// Whether the component must be found by comparing the names of all components that start with `text`.
    pub is_shortened: bool,
    /// Whether the name is that of a file beside a directory with the same component.
    pub is_shadowed: bool,
}

/// Returns the name of a directory, or of a file that has no directory with the same component beside it.
pub fn name_of(component: &str) -> Cow<'_, str> {
    if needs_escape(component) {
        return fit(component, &format!("{component}{ESCAPED}"), "").into();
    }
    if component.len() > NAME_LIMIT_BYTES { shorten(component).into() } else { component.into() }
}

/// Returns the name of a file beside a directory with the same component. The empty component gives the name of a
/// directory's own marker key, which is shown inside that directory if it has data.
pub fn shadowed_name_of(component: &str) -> String {
    fit(component, &if component.is_empty() { "".into() } else { name_of(component) }, SHADOWED)
}

/// Parses a file name. Returns `None` if it has a reserved suffix but is not the name of any component.
pub fn parse(name: &str) -> Option<ParsedName<'_>> {
    let unshadowed = name.strip_suffix(SHADOWED);
    let (plain, is_shadowed) = (unshadowed.unwrap_or(name), unshadowed.is_some());
    if let Some(hashed) = plain.strip_suffix(SHORTENED) {
        let (text, hash) = hashed.rsplit_once('%')?;
        let is_valid = hash.len() == HASH_DIGITS && (START_BYTES - 3..=START_BYTES).contains(&text.len());
        return is_valid.then_some(ParsedName { text, is_shortened: true, is_shadowed });
    }
    let text = plain.strip_suffix(ESCAPED).unwrap_or(plain);
    let is_canonical = if is_shadowed { shadowed_name_of(text) == name } else { name_of(text) == name };
    is_canonical.then_some(ParsedName { text, is_shortened: false, is_shadowed })
}

fn needs_escape(component: &str) -> bool {
    matches!(component, "" | "." | "..") || [ESCAPED, SHADOWED, SHORTENED].iter().any(|end| component.ends_with(end))
}

/// Returns `name` followed by `suffix`. Uses the shortened name of `component` if the result would be too long.
fn fit(component: &str, name: &str, suffix: &str) -> String {
    if name.len() + suffix.len() > NAME_LIMIT_BYTES { shorten(component) + suffix } else { format!("{name}{suffix}") }
}

fn shorten(component: &str) -> String {
    let start = &component[..component.floor_char_boundary(START_BYTES)];
    format!("{start}%{}{SHORTENED}", &blake3::hash(component.as_bytes()).to_hex()[..HASH_DIGITS])
}

#[cfg(test)]
mod tests {
    use proptest::prelude::{prop_assert, prop_assert_eq, proptest};

    use super::{NAME_LIMIT_BYTES, name_of, parse, shadowed_name_of};

    #[test]
    fn documented_names_are_stable() {
        for (component, name) in [("a%2Fb", "a%2Fb"), ("", "%key"), ("..", "..%key"), ("a%file", "a%file%key")] {
            assert_eq!(name_of(component), name);
        }
        assert_eq!((shadowed_name_of("a"), shadowed_name_of("")), ("a%file".to_owned(), "%file".to_owned()));
        let hash = blake3::hash("k".repeat(256).as_bytes()).to_hex();
        assert_eq!(name_of(&"k".repeat(256)), format!("{}%{}%long", "k".repeat(200), &hash[..32]));
    }

    #[test]
    fn reserved_suffix_alone_does_not_make_a_name() {
        for name in ["a%key", "a%long", "a%file%file", "%key%file", "a%key%file"] {
            assert_eq!(parse(name), None, "{name}");
        }
    }

    proptest! {
        #[test]
        fn every_component_has_names_that_lead_back_to_it(
            component in "(k{240,256}|é{120,130})?(a|\\.|%|%key|%file|%long){0,3}",
        ) {
            for (name, is_shadowed) in [(name_of(&component).into_owned(), false), (shadowed_name_of(&component), true)] {
                prop_assert!(name.len() <= NAME_LIMIT_BYTES && !["", ".", ".."].contains(&name.as_str()));
                let parsed = parse(&name).unwrap();
                prop_assert_eq!(parsed.is_shadowed, is_shadowed);
                let is_same = if parsed.is_shortened { component.starts_with(parsed.text) } else { component == parsed.text };
                prop_assert!(is_same);
            }
        }
    }
}
