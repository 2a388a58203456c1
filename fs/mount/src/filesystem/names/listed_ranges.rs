//! Fetches the attributes of a listed page once the program looks its names up, in whatever order.
//!
//! A range only decides what is fetched. The entries go to the store's cache, which the watch keeps current.

use std::collections::{BTreeMap, HashSet};
use std::ops::Bound;
use std::sync::Arc;

use cairn_client::cache::WeightedLru;
use cairn_client::{ClientError, DirectoryPage, PageDetail};
use cairn_proto::records::Key;
use parking_lot::Mutex;
use tokio::sync::OnceCell;

use super::Namespace;
use super::directory_path::split_key;
use super::directory_table::{DirectoryStamp, ExpectedName};
use crate::filesystem::posix::Inode;

/// Memory limit of the ranges, enough for about ten million short names.
const RANGES_LIMIT_BYTES: u64 = 1 << 20;
/// Memory used by a range in addition to the text of its bounds.
const RANGE_BYTES: u64 = 192;
/// The number of lookups after a listing that send their own requests, so that `ls; cat file` fetches no page.
const SINGLE_LOOKUPS: u32 = 1;
/// The number of further entries that the request for a range allows for, because names may have been added.
const SPARE_ENTRIES: u32 = 32;
/// The maximum number of requests for one range.
const REQUESTS_LIMIT: usize = 4;

/// The keys of a page that the kernel got without attributes. Its bounds lack the path of the directory.
#[derive(Debug)]
pub(super) struct ListedRange {
    /// The range starts after this, or with the directory if it is empty.
    after: String,
    /// The last key, or `None` at the end of the directory.
    last: Option<String>,
    entries: u32,
    /// A range is fetched once per listing. Otherwise random lookups among more names than the cache holds would
    /// fetch a page each.
    fetched: OnceCell<()>,
}

impl ListedRange {
    pub(super) fn new(after: String, last: Option<String>, entries: usize) -> Self {
        Self { after, last, entries: u32::try_from(entries).unwrap_or(u32::MAX), fetched: OnceCell::new() }
    }

    fn ends_before(&self, name: &str) -> bool {
        self.last.as_deref().is_some_and(|last| last < name)
    }

    fn bytes(&self) -> u64 {
        RANGE_BYTES + (2 * self.after.len() + self.last.as_ref().map_or(0, String::len)) as u64
    }
}

#[derive(Default)]
struct DirectoryRanges {
    by_start: BTreeMap<String, Arc<ListedRange>>,
    bytes: u64,
    /// The lookups that no cache could serve since the latest listing began.
    misses: u32,
}

/// The ranges of the recently listed directories.
#[derive(Default)]
pub(super) struct ListedRanges(Mutex<WeightedLru<Inode, DirectoryRanges>>);

impl ListedRanges {
    /// Adds `range`, which replaces those that start within it.
    pub(super) fn add(&self, directory: Inode, range: ListedRange) {
        let mut directories = self.0.lock();
        let mut ranges = directories.pop(&directory).unwrap_or_default();
        let is_covered = |start: &String, _: &mut _| range.last.as_ref().is_none_or(|last| start < last);
        for (_, replaced) in ranges.by_start.extract_if(range.after.clone().., is_covered) {
            ranges.bytes -= replaced.bytes();
        }
        if range.after.is_empty() {
            ranges.misses = 0;
        }
        let bytes = ranges.bytes + range.bytes();
        ranges.by_start.insert(range.after.clone(), Arc::new(range));
        directories.put(directory, DirectoryRanges { bytes, ..ranges }, bytes);
        directories.shrink_to(RANGES_LIMIT_BYTES, drop);
    }

    /// Records a lookup of `name` that no cache could serve. Returns the range to fetch for it.
    fn record_miss(&self, directory: Inode, name: &str) -> Option<Arc<ListedRange>> {
        let mut directories = self.0.lock();
        let mut ranges = directories.pop(&directory)?;
        ranges.misses = ranges.misses.saturating_add(1);
        let before = ranges.by_start.range::<str, _>((Bound::Unbounded, Bound::Excluded(name))).next_back();
        let range = before.map(|(_, range)| Arc::clone(range)).filter(|_| ranges.misses > SINGLE_LOOKUPS);
        let bytes = ranges.bytes;
        directories.put(directory, ranges, bytes);
        range.filter(|range| !range.ends_before(name))
    }
}

impl Namespace {
    /// Returns true if lookups can use attributes that are fetched after the listing.
    pub(super) fn can_defer_attributes(&self) -> bool {
        self.kernel.is_watched() && self.store.caches_entries()
    }

    /// Caches the entries around `key`, whose own entry is not cached, if its name was listed without attributes.
    /// Concurrent lookups wait for one request.
    pub(crate) async fn fetch_listed(&self, key: &Key) {
        let (path, name) = if self.is_tree { split_key(key.as_str()) } else { ("", key.as_str()) };
        let directory = self.directories.inode_at(path).filter(|_| self.can_defer_attributes());
        let Some(range) = directory.and_then(|directory| self.listed.record_miss(directory, name)) else { return };
        let fetch = async || {
            if let Err(error) = Box::pin(self.fetch_range(path, &range)).await {
                // Each lookup sends its own request, and gets its own error.
                tracing::debug!(path, %error, "cannot fetch the attributes of listed names");
            }
        };
        range.fetched.get_or_init(fetch).await;
    }

    async fn fetch_range(&self, path: &str, range: &ListedRange) -> Result<(), ClientError> {
        let start = (!range.after.is_empty()).then(|| Key::try_from(format!("{path}{}", range.after)));
        let (mut after, limit) = (start.transpose()?, range.entries.saturating_add(SPARE_ENTRIES));
        for _ in 0..REQUESTS_LIMIT {
            let (directory, stamp) = (self.is_tree.then_some(path), self.directories.stamp());
            let page =
                self.store.list_names(directory, after.as_ref(), limit, PageDetail::NeededEntries).await?.entries;
            if self.is_tree {
                self.expect_lookups(&page, stamp);
            }
            after = page.continue_after;
            if after.as_ref().is_none_or(|last| range.ends_before(&last.as_str()[path.len()..])) {
                break;
            }
        }
        Ok(())
    }

    /// Records which names of `page` belong to directories, which the store's cache does not show.
    fn expect_lookups(&self, page: &DirectoryPage, stamp: DirectoryStamp) {
        let directories = directory_names(page.directories.iter().map(|(marker, _)| marker));
        for (key, _) in &page.keys {
            if !directories.contains(key.as_str()) && !may_follow(key, page.continue_after.as_ref()) {
                self.directories.expect_lookup(key, ExpectedName::Plain, stamp);
            }
        }
        for (marker, found) in &page.directories {
            if let Some(Ok(name)) = marker.as_str().strip_suffix('/').map(Key::try_from) {
                self.directories.expect_lookup(&name, ExpectedName::Directory(Box::new(*found)), stamp);
            }
        }
    }
}

/// Returns those of `keys` that end in `/`, without it.
pub(super) fn directory_names<'a>(keys: impl Iterator<Item = &'a Key>) -> HashSet<&'a str> {
    keys.filter_map(|key| key.as_str().strip_suffix('/')).collect()
}

/// Returns true if a directory with the name of the listed `file` would come after a page that ends with `last`.
pub(super) fn may_follow(file: &Key, last: Option<&Key>) -> bool {
    last.and_then(|last| last.as_str().strip_prefix(file.as_str())).is_some_and(|rest| rest < "/")
}

#[cfg(test)]
mod tests {
    use super::{Inode, Key, ListedRange, ListedRanges, RANGE_BYTES, RANGES_LIMIT_BYTES, may_follow};

    fn range(after: &str, last: Option<&str>) -> ListedRange {
        ListedRange::new(after.to_owned(), last.map(str::to_owned), 1)
    }

    #[test]
    fn second_miss_gets_the_latest_range_with_its_name() {
        let ranges = ListedRanges::default();
        let start_of = |name| ranges.record_miss(Inode::ROOT, name).map(|range| range.after.clone());
        ranges.add(Inode::ROOT, range("", Some("f")));
        ranges.add(Inode::ROOT, range("f", Some("m")));
        assert_eq!(start_of("a"), None);
        assert_eq!(
            ["f", "g", "m", "n"].map(start_of),
            [Some(""), Some("f"), Some("f"), None].map(|it| it.map(String::from))
        );
        ranges.add(Inode::ROOT, range("", None));
        assert_eq!([start_of("g"), start_of("g")], [None, Some(String::new())]);
        assert_eq!(ranges.0.lock().pop(&Inode::ROOT).unwrap().bytes, RANGE_BYTES);
    }

    #[test]
    fn ranges_are_bounded() {
        let (ranges, fitting) = (ListedRanges::default(), RANGES_LIMIT_BYTES / RANGE_BYTES);
        (0..=fitting).for_each(|number| ranges.add(Inode::of_marker(number), range("", None)));
        assert_eq!([0, 1].map(|number| ranges.0.lock().pop(&Inode::of_marker(number)).is_some()), [false, true]);
    }

    #[test]
    fn directory_may_follow_only_if_its_marker_sorts_after_the_page() {
        let file = Key::try_from("a").unwrap();
        for last in ["a", "a.txt", "a/", "a0", "b"] {
            assert_eq!(may_follow(&file, Some(&last.try_into().unwrap())), last < "a/", "{last}");
        }
        assert!(!may_follow(&file, None));
    }
}
