//! The names that do not exist as of the last change that the watch has reported or this client has made. A name that
//! ends in `/` is absent if no key begins with it. Does no I/O.

use std::collections::HashSet;
use std::hash::{BuildHasher, RandomState};
use std::num::NonZeroUsize;

use cairn_proto::records::DELIMITER;
use lru::LruCache;

use super::read_leases::directory_within;

/// Maximum number of names that lookups have not found.
const SINGLE_NAMES_LIMIT: usize = 8192;
/// Maximum number of existing names in all listed directories, which take about 4 MiB.
const LISTED_NAMES_LIMIT: usize = 200_000;
/// Maximum number of listed directories, and of the listed ranges in each.
const DIRECTORIES_LIMIT: usize = 2048;
const RANGES_LIMIT: usize = 32;
/// The number of groups into which names are hashed. A change outdates the older responses for its whole group.
const GROUPS: NonZeroUsize = NonZeroUsize::new(2048).expect("not 0");

#[derive(Debug)]
pub(super) struct AbsentNames {
    /// The prefix of the watch.
    root: String,
    /// Each name with a log index at or after which it was absent.
    single: LruCache<String, u64>,
    listed: LruCache<String, ListedDirectory>,
    listed_names: usize,
    /// The log index of the last change in each group.
    changed_at: Vec<u64>,
    /// Changes up to this log index may be unknown.
    known_after: u64,
    hasher: RandomState,
}

#[derive(Debug)]
struct ListedDirectory {
    /// `names` has every name that has been created after this log index.
    since: u64,
    /// The bounds of each page: exclusive, and inclusive or open.
    ranges: Vec<(String, Option<String>)>,
    /// The hashes of the names that may exist. A collision only costs a lookup.
    names: HashSet<u64>,
}

/// A page of the listing of `directory`, after `after` and up to `last` or the end.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ListedBounds<'a> {
    pub(crate) directory: &'a str,
    pub(crate) after: &'a str,
    pub(crate) last: Option<&'a str>,
}

impl AbsentNames {
    pub(super) fn new() -> Self {
        Self {
            root: String::new(),
            single: LruCache::unbounded(),
            listed: LruCache::unbounded(),
            listed_names: 0,
            changed_at: vec![0; GROUPS.get()],
            known_after: 0,
            hasher: RandomState::new(),
        }
    }

    pub(super) fn contains(&mut self, name: &str) -> bool {
        let is_in = |(after, last): &(String, Option<String>)| {
            after.as_str() < name && last.as_deref().is_none_or(|last| name <= last)
        };
        self.single.get(name).is_some()
            || self.listed.get(directory_within(&self.root, name)).is_some_and(|listed| {
                listed.ranges.iter().any(is_in) && !listed.names.contains(&self.hasher.hash_one(name))
            })
    }

    /// Records that `name` was absent at `index` or later.
    pub(super) fn insert(&mut self, name: &str, index: u64) {
        if self.is_unchanged_after(name, index) {
            self.single.put(name.to_owned(), index);
            if self.single.len() > SINGLE_NAMES_LIMIT {
                self.single.pop_lru();
            }
        }
    }

    /// Records that a page at `index` had only `names`.
    pub(super) fn insert_page<'a>(&mut self, page: ListedBounds<'_>, names: impl Iterator<Item = &'a str>, index: u64) {
        let earlier = self.listed.pop(page.directory).inspect(|listed| self.listed_names -= listed.names.len());
        let mut listed = match earlier.filter(|listed| listed.since <= index && listed.ranges.len() < RANGES_LIMIT) {
            Some(listed) => listed,
            None if self.is_unchanged_after(page.directory, index) => {
                ListedDirectory { since: index, ranges: Vec::new(), names: HashSet::new() }
            }
            None => return,
        };
        listed.ranges.push((page.after.to_owned(), page.last.map(str::to_owned)));
        listed.names.extend(names.map(|name| self.hasher.hash_one(name)));
        self.listed_names += listed.names.len();
        self.listed.put(page.directory.to_owned(), listed);
        self.shrink();
    }

    /// Records that `key`, and with it each directory above it, may exist at `index`.
    pub(super) fn note(&mut self, key: &str, index: u64) {
        let directories = key.match_indices(DELIMITER).map(|(at, _)| &key[..=at]);
        for name in directories.chain([key]) {
            let directory = directory_within(&self.root, name);
            for group in [self.group(name), self.group(directory)] {
                self.changed_at[group] = self.changed_at[group].max(index);
            }
            if self.single.peek(name).is_some_and(|absent_at| *absent_at < index) {
                self.single.pop(name);
            }
            if let Some(listed) = self.listed.peek_mut(directory) {
                self.listed_names += usize::from(listed.names.insert(self.hasher.hash_one(name)));
            }
        }
        self.shrink();
    }

    /// Drops all names, because any key may have changed up to `index`.
    pub(super) fn clear(&mut self, index: u64) {
        self.single.clear();
        self.listed.clear();
        (self.listed_names, self.known_after) = (0, self.known_after.max(index));
    }

    /// Starts again for a watch that reports the changes under `root` after `index`.
    pub(super) fn restart(&mut self, root: &str, index: u64) {
        self.clear(index);
        root.clone_into(&mut self.root);
    }

    fn is_unchanged_after(&self, name: &str, index: u64) -> bool {
        self.known_after.max(self.changed_at[self.group(name)]) <= index
    }

    fn group(&self, name: &str) -> usize {
        let [low, high, ..] = self.hasher.hash_one(name).to_le_bytes();
        usize::from(u16::from_le_bytes([low, high])) % GROUPS
    }

    fn shrink(&mut self) {
        while (self.listed_names > LISTED_NAMES_LIMIT || self.listed.len() > DIRECTORIES_LIMIT)
            && let Some((_, oldest)) = self.listed.pop_lru()
        {
            self.listed_names -= oldest.names.len();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{AbsentNames, LISTED_NAMES_LIMIT, ListedBounds};

    const WHOLE: ListedBounds<'_> = ListedBounds { directory: "d/", after: "", last: None };

    #[test]
    fn name_is_absent_until_a_later_change_in_any_order_of_arrival() {
        let mut names = AbsentNames::new();
        names.insert("a/", 5);
        names.note("a/b/c", 4);
        assert!(names.contains("a/"));
        names.note("a/b/c", 6);
        names.insert("a/", 5);
        assert!(!names.contains("a/"));
        names.clear(9);
        names.insert("x", 8);
        assert!(!names.contains("x"));
    }

    #[test]
    fn page_shows_the_absence_of_the_other_names_in_its_range() {
        let mut names = AbsentNames::new();
        names.insert_page(ListedBounds { last: Some("d/m"), ..WHOLE }, ["d/a", "d/m"].into_iter(), 5);
        names.note("d/b/new", 6);
        names.note("d/y", 7);
        let asked = ["d/a", "d/a/", "d/b", "d/b/", "d/b/x", "d/x", "d/y"];
        assert_eq!(asked.map(|name| names.contains(name)), [false, true, true, false, false, false, false]);
        names.insert_page(ListedBounds { after: "d/m", ..WHOLE }, [].into_iter(), 6);
        assert_eq!(["d/x", "d/y"].map(|name| names.contains(name)), [true, false]);
    }

    #[test]
    fn page_from_before_a_change_is_ignored_also_under_a_partial_name() {
        let mut names = AbsentNames::new();
        names.restart("d/p-", 0);
        names.note("d/p-new", 6);
        for index in [5, 6] {
            names.insert_page(ListedBounds { directory: "d/p-", ..WHOLE }, [].into_iter(), index);
            assert_eq!(names.contains("d/p-x"), index == 6);
        }
        names.note("d/p-x", 7);
        assert!(!names.contains("d/p-x"));
    }

    #[test]
    fn directory_that_outgrows_the_limit_is_dropped() {
        let mut names = AbsentNames::new();
        let listed: Vec<String> = (0..LISTED_NAMES_LIMIT).map(|number| format!("d/{number}")).collect();
        names.insert_page(WHOLE, listed.iter().map(String::as_str), 1);
        assert!(names.contains("d/x"));
        names.note("d/y", 2);
        assert!(!names.contains("d/x") && names.listed_names == 0);
    }
}
