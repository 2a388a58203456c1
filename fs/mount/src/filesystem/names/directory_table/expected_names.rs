use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};

use cairn_client::FoundDirectory;
use cairn_client::cache::WeightedLru;
use cairn_proto::records::Key;

/// Memory limit of the names, enough for all files that the key cache can hold.
const NAMES_LIMIT_BYTES: u64 = 4 << 20;
/// Memory used by a name in addition to its text.
const NAME_BYTES: u64 = 96;
/// The number of groups into which paths are hashed. A change outdates the responses in flight for its whole group.
const GROUPS: usize = 256;

/// The object that has a name.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum ExpectedName {
    /// A file, or nothing, but no directory.
    Plain,
    Directory(Box<FoundDirectory>),
}

/// The names that the kernel is expected to look up. Each stays only until a directory with that name changes. `T` is
/// the type of the stamps that order responses and changes.
pub(super) struct ExpectedNames<T> {
    names: WeightedLru<Key, ExpectedName>,
    /// For each group, the latest stamp at which one of its directories may have changed.
    outdated_at: [T; GROUPS],
}

impl<T: Copy + Default> Default for ExpectedNames<T> {
    fn default() -> Self {
        Self { names: WeightedLru::default(), outdated_at: [T::default(); GROUPS] }
    }
}

impl<T: Copy + Ord> ExpectedNames<T> {
    /// Adds `name`, which has no final `/`, from the response to a request that was sent at `stamp`.
    pub(super) fn add(&mut self, name: &Key, object: ExpectedName, stamp: T) {
        if stamp < self.outdated_at[group(name.as_str())] {
            return;
        }
        let boxed_bytes = if object == ExpectedName::Plain { 0 } else { size_of::<FoundDirectory>() };
        self.names.put(name.clone(), object, NAME_BYTES + (name.as_str().len() + boxed_bytes) as u64);
        self.names.shrink_to(NAMES_LIMIT_BYTES, drop);
    }

    /// Removes `name`, and returns its object.
    pub(super) fn take(&mut self, name: &Key) -> Option<ExpectedName> {
        self.names.pop(name)
    }

    /// Records that a directory may have appeared, changed or disappeared at `path`.
    pub(super) fn outdate(&mut self, path: &str, now: T) {
        let name = path.strip_suffix('/').unwrap_or(path);
        self.outdated_at[group(name)] = now;
        if let Ok(name) = Key::try_from(name) {
            self.names.pop(&name);
        }
    }

    pub(super) fn outdate_all(&mut self, now: T) {
        self.names = WeightedLru::default();
        self.outdated_at.fill(now);
    }
}

fn group(name: &str) -> usize {
    usize::from(BuildHasherDefault::<DefaultHasher>::default().hash_one(name).to_le_bytes()[0]) % GROUPS
}

#[cfg(test)]
mod tests {
    use super::ExpectedName::Plain;
    use super::{ExpectedNames, Key};

    #[test]
    fn name_serves_once_unless_a_directory_may_have_appeared() {
        let (mut names, file) = (ExpectedNames::<u64>::default(), Key::try_from("a/b").unwrap());
        names.outdate("a/b/", 2);
        names.add(&file, Plain, 1);
        assert_eq!(names.take(&file), None, "the response was requested before the change");
        names.add(&file, Plain, 2);
        assert_eq!([names.take(&file), names.take(&file)], [Some(Plain), None]);
        names.add(&file, Plain, 2);
        names.outdate("a/b/", 3);
        assert_eq!(names.take(&file), None);
        names.add(&file, Plain, 3);
        names.outdate_all(4);
        assert_eq!(names.take(&file), None);
    }

    #[test]
    fn name_outlasts_changes_of_other_directories() {
        let (mut names, file) = (ExpectedNames::<u64>::default(), Key::try_from("a/b").unwrap());
        names.add(&file, Plain, 0);
        (1..5000).for_each(|now| names.outdate(&format!("a/{now}/"), now));
        assert_eq!(names.take(&file), Some(Plain));
    }
}
