use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};

use cairn_client::cache::WeightedLru;
use cairn_proto::records::Key;

/// Memory limit of the names, enough for all that the key cache can hold.
const NAMES_LIMIT_BYTES: u64 = 4 << 20;
/// Memory used by a name in addition to its text.
const NAME_BYTES: u64 = 96;
/// The number of groups into which paths are hashed. A change outdates its whole group.
const GROUPS: usize = 256;

/// The names that no directory had at a stamp `T`, and that the kernel is expected to look up.
pub(super) struct PlainNames<T> {
    names: WeightedLru<Key, T>,
    /// For each group, the latest stamp at which one of its directories may have appeared.
    outdated_at: [T; GROUPS],
}

impl<T: Copy + Default> Default for PlainNames<T> {
    fn default() -> Self {
        Self { names: WeightedLru::default(), outdated_at: [T::default(); GROUPS] }
    }
}

impl<T: Copy + Ord> PlainNames<T> {
    pub(super) fn add(&mut self, file: &Key, stamp: T) {
        self.names.put(file.clone(), stamp, NAME_BYTES + file.as_str().len() as u64);
        self.names.shrink_to(NAMES_LIMIT_BYTES, drop);
    }

    /// Removes `file`. Returns true if it was there and is not outdated.
    pub(super) fn take(&mut self, file: &Key) -> bool {
        self.names.pop(file).is_some_and(|stamp| stamp >= self.outdated_at[group(file.as_str())])
    }

    /// Records that a directory may have appeared at `path`.
    pub(super) fn outdate(&mut self, path: &str, now: T) {
        self.outdated_at[group(path.strip_suffix('/').unwrap_or(path))] = now;
    }

    pub(super) fn outdate_all(&mut self, now: T) {
        self.outdated_at.fill(now);
    }
}

fn group(name: &str) -> usize {
    usize::from(BuildHasherDefault::<DefaultHasher>::default().hash_one(name).to_le_bytes()[0]) % GROUPS
}

#[cfg(test)]
mod tests {
    use super::{Key, PlainNames};

    #[test]
    fn name_serves_once_unless_a_directory_may_have_appeared() {
        let (mut names, file) = (PlainNames::<u64>::default(), Key::try_from("a/b").unwrap());
        names.outdate("a/b/", 2);
        names.add(&file, 1);
        assert!(!names.take(&file), "the response was requested before the change");
        names.add(&file, 2);
        assert_eq!([names.take(&file), names.take(&file)], [true, false]);
        names.add(&file, 2);
        names.outdate_all(3);
        assert!(!names.take(&file));
    }
}
