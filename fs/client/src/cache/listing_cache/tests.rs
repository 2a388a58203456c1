use cairn_proto::ids::BlobId;
use cairn_proto::records::{Attributes, Key, KeyEntry, StampedEntry};

use super::{LISTINGS_LIMIT_BYTES, ListingCache, RECENT_CHANGES_LIMIT, Scan};

const TREE: [&str; 8] = ["t/", "t/a/x", "t/b/", "t/b//y", "t/b/c", "t/b/c/", "t/b/c/z", "t/d/e/x"];

fn key(name: &str) -> Key {
    Key::try_from(name).unwrap()
}

/// Returns a cache in which a walk of `t/` has reached its second subdirectory.
fn walking() -> (ListingCache, Scan<'static>) {
    let mut cache = ListingCache::new();
    cache.start_walk("t/");
    assert!(cache.plan_scan("t/a/").is_none());
    assert!(cache.plan_scan("t/a/").is_none(), "one subdirectory is no walk");
    let scan = cache.plan_scan("t/b/").unwrap();
    (cache, scan)
}

fn respond(cache: &mut ListingCache, scan: &Scan<'_>, names: &[impl AsRef<str>], end: Option<&str>) {
    let (blob, attributes) = (BlobId::generate(), Attributes::default());
    let entry = StampedEntry::from(KeyEntry { blob, serial: 1, size_bytes: 1, attributes, file: 1, grown_since: 1 });
    let keys: Vec<_> = names.iter().map(|name| (key(name.as_ref()), entry)).collect();
    cache.insert(scan, scan.split(1, &keys, end.map(key)));
}

fn cached(cache: &ListingCache) -> Vec<&str> {
    cache.listings.keys().map(String::as_str).collect()
}

#[test]
fn scan_yields_each_complete_directory_once() {
    let (mut cache, scan) = walking();
    respond(&mut cache, &scan, &TREE, Some("t/d/e/x"));
    let listing = cache.take("t/b/").unwrap();
    assert_eq!(listing.keys.iter().map(|(key, _)| key.as_str()).collect::<Vec<_>>(), ["t/b/", "t/b/c"]);
    let directories: Vec<_> = listing.directories.iter().map(|(key, found)| (key.as_str(), found.is_some())).collect();
    assert_eq!(directories, [("t/b//", false), ("t/b/c/", true)]);
    assert_eq!(cached(&cache), ["t/a/", "t/b//", "t/b/c/"]);
    assert!(cache.plan_scan("t/d/").is_none(), "scans only move forward");
    assert_eq!(cache.plan_scan("t/f/").unwrap().start_after, "t/f");
    cache.start_walk("t/");
    assert_eq!((cached(&cache).len(), cache.bytes), (0, 0));
}

#[test]
fn change_during_or_after_a_scan_drops_the_directories_above_it() {
    let (mut cache, scan) = walking();
    cache.outdate(&key("t/b/c/new"));
    respond(&mut cache, &scan, &TREE, None);
    cache.outdate(&key("t/d/e/"));
    assert_eq!(cached(&cache), ["t/a/", "t/b//"]);
}

#[test]
fn scan_is_dropped_if_the_changes_during_it_are_unknown() {
    for overflows in [false, true] {
        let (mut cache, scan) = walking();
        if overflows {
            (0..RECENT_CHANGES_LIMIT).for_each(|_| cache.outdate(&key("other")));
        } else {
            cache.outdate_all();
        }
        cache.outdate(&key("other"));
        respond(&mut cache, &scan, &TREE, None);
        assert!(cached(&cache).is_empty());
    }
}

#[test]
fn deep_keys_stay_within_the_memory_limit() {
    let (mut cache, scan) = walking();
    for round in 0..3 {
        let deep: Vec<_> = (10..99).map(|number| format!("t/{round}{number}{}", "/x".repeat(400))).collect();
        respond(&mut cache, &scan, &deep, None);
        assert!((1..=LISTINGS_LIMIT_BYTES).contains(&cache.bytes));
    }
}
