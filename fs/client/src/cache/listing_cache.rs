//! Listings that are fetched ahead of a tree walk. The keys under a prefix are a whole subtree, so one *scan* of them
//! yields the listings of many directories. This module does no I/O.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, VecDeque};
use std::num::NonZeroUsize;
use std::ops::Bound;

use cairn_proto::records::{Key, StampedEntry, UploadKey, parent_markers};
use lru::LruCache;

/// Memory limit of the listings. One scan may use half of it.
const LISTINGS_LIMIT_BYTES: usize = 8 << 20;
/// Memory used by an entry in addition to the key's text.
const ENTRY_BYTES: usize = 256;
/// Maximum number of directories whose walk is tracked.
const WALKS_LIMIT: NonZeroUsize = NonZeroUsize::new(256).expect("not 0");
/// Maximum number of changes during a scan. With more, its result is dropped.
const RECENT_CHANGES_LIMIT: usize = 1024;

/// All entries of one directory at a log index, in key order.
#[derive(Debug, Default)]
pub(crate) struct Listing {
    pub(crate) index: u64,
    /// The files, and the directory's own marker.
    pub(crate) keys: Vec<(Key, StampedEntry)>,
    /// The subdirectories, with their markers.
    pub(crate) directories: Vec<(Key, Option<StampedEntry>)>,
    bytes: usize,
}

/// A request for the keys under `prefix`. Each subdirectory lies wholly before or after `start_after`.
#[derive(Debug)]
pub(crate) struct Scan<'a> {
    pub(crate) prefix: &'a str,
    pub(crate) start_after: &'a str,
    /// The subdirectory that the walk needs.
    wanted: &'a str,
    changes_before: u64,
}

/// The listings of the directories that a scan has covered completely.
#[derive(Debug)]
pub(crate) struct Scanned {
    listings: BTreeMap<String, Listing>,
    /// The key at which the scan was cut off.
    end: Option<Key>,
}

/// The progress of a walk below a listed directory. Its scans only move forward, so they fetch no subdirectory twice.
#[derive(Debug)]
enum Walk {
    Listed,
    /// Only this subdirectory has been listed, which is no sign of a walk yet.
    Entered(String),
    ScannedTo(Key),
    /// A scan is in flight, or another would not help.
    Ended,
}

/// The listings that a walk has not reached yet. Each is used once, and dropped by any change below its directory.
#[derive(Debug)]
pub(crate) struct ListingCache {
    listings: BTreeMap<String, Listing>,
    bytes: usize,
    walks: LruCache<String, Walk>,
    /// The keys of the latest changes, which the scans in flight may lack.
    recent_changes: VecDeque<Key>,
    changes: u64,
}

impl ListingCache {
    pub(super) fn new() -> Self {
        let walks = LruCache::new(WALKS_LIMIT);
        Self { listings: BTreeMap::new(), bytes: 0, walks, recent_changes: VecDeque::new(), changes: 0 }
    }

    /// Removes and returns the listing of `directory`.
    pub(crate) fn take(&mut self, directory: &str) -> Option<Listing> {
        self.listings.remove(directory).inspect(|listing| self.bytes -= listing.bytes)
    }

    /// Records that the masters list `directory`. A walk that starts there gets nothing older.
    pub(crate) fn start_walk(&mut self, directory: &str) {
        let from_here = self.listings.range::<str, _>((Bound::Included(directory), Bound::Unbounded));
        let below = from_here.map(|(path, _)| path).take_while(|path| path.starts_with(directory));
        for path in below.cloned().collect::<Vec<_>>() {
            self.take(&path);
        }
        self.walks.put(directory.to_owned(), Walk::Listed);
    }

    /// Returns the scan to send if the request for `directory` shows that its parent is being walked.
    pub(crate) fn plan_scan<'a>(&mut self, directory: &'a str) -> Option<Scan<'a>> {
        let name = directory.strip_suffix('/')?;
        let prefix = parent_markers(directory).last().unwrap_or_default();
        let walk = self.walks.get_mut(prefix)?;
        let start_after = match &*walk {
            Walk::Listed => {
                *walk = Walk::Entered(directory.to_owned());
                return None;
            }
            Walk::Entered(first) if first != directory => "",
            Walk::ScannedTo(end) if end.as_str() < directory => name,
            _ => return None,
        };
        *walk = Walk::Ended;
        Some(Scan { prefix, start_after, wanted: directory, changes_before: self.changes })
    }

    /// Adds the listings of a scan, except those that have changed since it was planned.
    pub(crate) fn insert(&mut self, scan: &Scan<'_>, Scanned { mut listings, end }: Scanned) {
        let missed = usize::try_from(self.changes - scan.changes_before).unwrap_or(usize::MAX);
        let Some(first_missed) = self.recent_changes.len().checked_sub(missed) else { return };
        for directory in self.recent_changes.range(first_missed..).flat_map(directories_of) {
            listings.remove(directory);
        }
        if let Some(end) = end.filter(|_| scan.start_after.is_empty() || listings.contains_key(scan.wanted)) {
            self.walks.put(scan.prefix.to_owned(), Walk::ScannedTo(end));
        }
        if self.bytes + listings.values().map(|listing| listing.bytes).sum::<usize>() > LISTINGS_LIMIT_BYTES {
            (self.listings, self.bytes) = (BTreeMap::new(), 0);
        }
        for (directory, listing) in listings {
            self.take(&directory);
            self.bytes += listing.bytes;
            self.listings.insert(directory, listing);
        }
    }

    /// Drops the listings that may show an older state of `key`. A key also makes all directories above it exist.
    pub(super) fn outdate(&mut self, key: &Key) {
        for directory in directories_of(key) {
            self.take(directory);
        }
        if self.recent_changes.len() == RECENT_CHANGES_LIMIT {
            self.recent_changes.pop_front();
        }
        self.recent_changes.push_back(key.clone());
        self.changes += 1;
    }

    /// Drops all listings, including those of the scans in flight.
    pub(super) fn outdate_all(&mut self) {
        (self.listings, self.bytes) = (BTreeMap::new(), 0);
        self.recent_changes.clear();
        self.changes += 1;
    }
}

impl Scan<'_> {
    /// Splits the response at log index `index` into listings. `end` is its cursor for further keys.
    pub(crate) fn split(&self, index: u64, keys: &[(Key, StampedEntry)], mut end: Option<Key>) -> Scanned {
        let (mut listings, mut bytes) = (BTreeMap::new(), 0);
        // The keys of uploads are hidden from scans and watches that start above them.
        for (key, entry) in keys.iter().filter(|(key, _)| !key.as_str().starts_with(UploadKey::ROOT)) {
            if bytes > LISTINGS_LIMIT_BYTES / 2 {
                end = Some(key.clone());
                break;
            }
            let entry_bytes = ENTRY_BYTES + 2 * key.as_str().len();
            let mut below: Option<&str> = None;
            // From the key's own directory upward, until one is already known to its parent.
            for directory in directories_of(key).rev().take_while(|directory| directory.len() > self.prefix.len()) {
                let listing: &mut Listing = listings.entry(directory.to_owned()).or_default();
                match below.and_then(|below| Key::try_from(below).ok()) {
                    Some(below) if below == *key => listing.directories.push((below, Some(*entry))),
                    Some(below) => listing.directories.push((below, None)),
                    None => listing.keys.push((key.clone(), *entry)),
                }
                let was_known = listing.bytes > 0;
                listing.index = index;
                listing.bytes += entry_bytes;
                bytes += entry_bytes;
                if was_known {
                    break;
                }
                below = Some(directory);
            }
        }
        for incomplete in end.iter().flat_map(directories_of) {
            listings.remove(incomplete);
        }
        Scanned { listings, end }
    }
}

/// Returns the directories that `key` lies in or is the marker of, outermost first.
fn directories_of(key: &Key) -> impl DoubleEndedIterator<Item = &str> {
    let key = key.as_str();
    key.match_indices('/').map(move |(slash, _)| &key[..=slash])
}
