//! Decides when to fetch a page of a directory whose names a program looks up one by one. Does no I/O. A wrong decision
//! only costs time. Times count from the start of the host.

use std::num::NonZeroUsize;
use std::time::Duration;

use cairn_proto::records::Key;
use lru::LruCache;

/// Maximum number of directories whose lookups are counted.
const DIRECTORIES_LIMIT: NonZeroUsize = NonZeroUsize::new(256).expect("not 0");
/// Idle time that resets a directory's lookup count, and ends the examination of a tree.
const IDLE_LIMIT: Duration = Duration::from_secs(2);
/// The lookups before the first page. Within a tree that is being examined, one is enough.
const FIRST_LOOKUPS: u32 = 3;
const FIRST_PAGE_ENTRIES: u32 = 256;
/// The lookups before each further page, which costs the masters about as much as they do.
const FURTHER_LOOKUPS: u32 = 16;
const PAGE_ENTRIES: u32 = 1000;
/// The maximum number of pages for lookups in random order. More would not fit in the key cache.
const RANDOM_PAGES_LIMIT: u32 = 24;

#[derive(Debug)]
pub(crate) struct ExaminedDirectories {
    directories: LruCache<String, Directory>,
    fetched_at: Option<Duration>,
}

#[derive(Debug, Default)]
struct Directory {
    /// The lookups since the last page.
    lookups: u32,
    looked_up_at: Duration,
    last_name: Option<Key>,
    /// The number of latest lookups that have found their names, in ascending order.
    ascending: u32,
    pages: u32,
    /// The key after which the pages from the start of the directory continue.
    frontier: Option<Key>,
}

/// A page to fetch.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct WantedPage {
    pub(crate) after: Option<Key>,
    pub(crate) entries: u32,
    /// Whether it continues the pages from the start of the directory.
    is_contiguous: bool,
}

impl Default for ExaminedDirectories {
    fn default() -> Self {
        Self { directories: LruCache::new(DIRECTORIES_LIMIT), fetched_at: None }
    }
}

impl ExaminedDirectories {
    /// Records a lookup of `name` in `directory` that a page would have saved.
    pub(crate) fn record_lookup(&mut self, directory: &str, name: &Key, is_found: bool, now: Duration) {
        let state = self.directories.get_or_insert_mut_ref(directory, Directory::default);
        if state.looked_up_at + IDLE_LIMIT < now {
            *state = Directory::default();
        }
        let is_ascending = is_found && state.last_name.as_ref().is_none_or(|last| last < name);
        state.ascending = if is_ascending { state.ascending.saturating_add(1) } else { 0 };
        (state.lookups, state.looked_up_at) = (state.lookups.saturating_add(1), now);
        state.last_name = Some(name.clone());
    }

    /// Returns the page that is due in `directory`. The one directory of a flat mount has all keys, so it needs more
    /// lookups.
    pub(crate) fn due(&self, directory: &str, is_flat: bool, now: Duration) -> Option<WantedPage> {
        let state = self.directories.peek(directory).filter(|state| now <= state.looked_up_at + IDLE_LIMIT)?;
        let is_examining = self.fetched_at.is_some_and(|fetched_at| now <= fetched_at + IDLE_LIMIT);
        let needed = match state.pages {
            0 if !is_flat && is_examining => 1,
            0 if !is_flat => FIRST_LOOKUPS,
            _ => FURTHER_LOOKUPS,
        };
        if state.lookups < needed {
            None
        } else if state.pages == 0 {
            Some(WantedPage { after: None, entries: FIRST_PAGE_ENTRIES, is_contiguous: true })
        } else if state.ascending >= FURTHER_LOOKUPS {
            Some(WantedPage { after: state.last_name.clone(), entries: PAGE_ENTRIES, is_contiguous: false })
        } else {
            let after = state.frontier.clone().filter(|_| state.pages < RANDOM_PAGES_LIMIT)?;
            Some(WantedPage { after: Some(after), entries: PAGE_ENTRIES, is_contiguous: true })
        }
    }

    /// Records that the due page of `directory` is requested.
    pub(crate) fn begin_page(&mut self, directory: &str, now: Duration) {
        if let Some(state) = self.directories.peek_mut(directory) {
            (state.lookups, state.ascending, state.pages) = (0, 0, state.pages.saturating_add(1));
        }
        self.fetched_at = Some(now);
    }

    /// Records that `page` has arrived, and is continued after `last`.
    pub(crate) fn end_page(&mut self, directory: &str, page: &WantedPage, last: Option<Key>) {
        if let Some(state) = self.directories.peek_mut(directory).filter(|_| page.is_contiguous) {
            state.frontier = last;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::HashSet;

    use super::{Duration, ExaminedDirectories, Key, RANDOM_PAGES_LIMIT};

    /// Looks up the files `order` of a directory with `size` files. Returns the numbers of lookups and of pages.
    fn requests(size: u32, order: impl Iterator<Item = u32>) -> (u32, u32) {
        let (mut examined, now) = (ExaminedDirectories::default(), Duration::ZERO);
        let key = |number: u32| Key::try_from(format!("{number:07}")).unwrap();
        let (mut cached, mut lookups, mut pages) = (HashSet::new(), 0, 0);
        for number in order {
            if let Some(page) = examined.due("", false, now).filter(|_| !cached.contains(&number)) {
                examined.begin_page("", now);
                let start = page.after.as_ref().map_or(0, |after| after.as_str().parse::<u32>().unwrap() + 1);
                let end = size.min(start + page.entries);
                cached.extend(start..end);
                examined.end_page("", &page, (end < size).then(|| key(end - 1)));
                pages += 1;
            }
            if cached.insert(number) {
                examined.record_lookup("", &key(number), true, now);
                lookups += 1;
            }
        }
        (lookups, pages)
    }

    #[test]
    fn pages_serve_lookups_in_any_order_and_their_waste_is_bounded() {
        let scattered = |size: u32| (0..5000).map(move |step| step * 7919 % size * 613 % size);
        assert_eq!(requests(100, 0..3), (3, 0));
        assert_eq!(requests(100, 0..100), (3, 1));
        for (lookups, pages) in [requests(1_000_000, 500_000..505_000), requests(5000, scattered(5000))] {
            assert!(lookups + pages < 100, "{lookups} lookups and {pages} pages");
        }
        assert_eq!(requests(1_000_000, scattered(1_000_000)).1, RANDOM_PAGES_LIMIT);
    }
}
