use std::time::Instant;

use super::{KernelCache, LISTING_TTL, ListingCachePolicy, ListingStats, is_worth_keeping};
use crate::filesystem::posix::Inode;

const LIMIT: usize = 1000;

fn watched_cache() -> KernelCache {
    let cache = KernelCache::new(LIMIT);
    cache.set_watched(true);
    cache
}

fn ls_l(entries: u64) -> ListingStats {
    ListingStats { entries, with_attributes: entries.div_ceil(10), without_attributes: 0 }
}

fn plain_ls(entries: u64) -> ListingStats {
    ListingStats { entries, with_attributes: 1, without_attributes: entries.div_ceil(10) }
}

fn list(cache: &KernelCache, now: Instant, read: ListingStats) -> ListingCachePolicy {
    let listing = cache.begin_listing(Inode::ROOT, now, false);
    if !listing.keeps {
        cache.listing_read(listing, read);
    }
    cache.end_listing(listing);
    listing
}

#[test]
fn listing_is_cached_until_a_name_changes() {
    let (cache, now) = (watched_cache(), Instant::now());
    assert!(!list(&cache, now, ls_l(5)).keeps);
    assert!(list(&cache, now, ls_l(5)).keeps);
    cache.entry_changed();
    assert!(list(&cache, now, ls_l(5)).keeps, "the set of names has not changed");
    cache.names_changed();
    let after = list(&cache, now, ls_l(5));
    assert!(after.caches && !after.keeps);
    assert!(list(&cache, now, ls_l(5)).keeps);
}

#[test]
fn listings_are_not_cached_without_a_watch() {
    let (cache, now) = (KernelCache::new(LIMIT), Instant::now());
    assert!(!list(&cache, now, ls_l(5)).caches);
    cache.set_watched(true);
    list(&cache, now, ls_l(5));
    cache.set_watched(false);
    assert!(!list(&cache, now, ls_l(5)).caches);
    cache.set_watched(true);
    assert!(!list(&cache, now, ls_l(5)).keeps, "changes may have been missed");
}

#[test]
fn partial_listing_is_not_reused() {
    let (cache, now) = (watched_cache(), Instant::now());
    let listing = cache.begin_listing(Inode::ROOT, now, false);
    cache.end_listing(listing);
    assert!(!cache.begin_listing(Inode::ROOT, now, false).keeps);
}

#[test]
fn listing_read_during_a_name_change_is_not_cached() {
    let (cache, now) = (watched_cache(), Instant::now());
    let old = cache.begin_listing(Inode::ROOT, now, false);
    cache.names_changed();
    let new = cache.begin_listing(Inode::ROOT, now, false);
    assert!(!new.caches, "the older handle may still fill the kernel's cache");
    cache.listing_read(new, ls_l(5));
    cache.end_listing(new);
    cache.listing_read(old, ls_l(5));
    assert!(!cache.open_listings().is_empty());
    cache.end_listing(old);
    assert!(cache.open_listings().is_empty());
    let third = cache.begin_listing(Inode::ROOT, now, false);
    assert!(third.caches && !third.keeps);
}

#[test]
fn concurrent_readers_share_cached_listing() {
    let (cache, now) = (watched_cache(), Instant::now());
    let first = cache.begin_listing(Inode::ROOT, now, false);
    cache.listing_read(first, ls_l(5));
    assert!(cache.begin_listing(Inode::ROOT, now, false).keeps);
}

#[test]
fn listings_are_not_cached_while_files_are_written() {
    let (cache, now) = (watched_cache(), Instant::now());
    list(&cache, now, ls_l(5));
    assert!(!cache.begin_listing(Inode::ROOT, now, true).caches);
}

#[test]
fn cached_listing_expires_after_its_ttl() {
    let (cache, now) = (watched_cache(), Instant::now());
    list(&cache, now, ls_l(5));
    let later = now + LISTING_TTL;
    assert!(list(&cache, now + LISTING_TTL / 2, ls_l(5)).keeps);
    assert!(!list(&cache, later, ls_l(5)).keeps);
    assert!(list(&cache, later, ls_l(5)).keeps, "the listing was read again");
}

#[test]
fn listing_is_cached_only_if_it_saves_lookups() {
    let limit = LIMIT as u64;
    assert!(is_worth_keeping(ls_l(limit), LIMIT));
    assert!(!is_worth_keeping(plain_ls(limit), LIMIT), "ls -l would look up each name");
    assert!(is_worth_keeping(plain_ls(limit + 1), LIMIT));
    assert!(!is_worth_keeping(ls_l(limit + 1), LIMIT), "the kernel has already evicted the first inodes");
    assert!(is_worth_keeping(ListingStats { entries: 5, with_attributes: 1, without_attributes: 0 }, LIMIT));
}

#[test]
fn short_listing_without_attributes_is_cached_once_it_is_repeated() {
    let (cache, now) = (watched_cache(), Instant::now());
    assert_eq!([(); 3].map(|()| list(&cache, now, plain_ls(100)).keeps), [false, false, true]);
}

#[test]
fn long_ttl_requires_no_change_since_request() {
    let cache = KernelCache::new(LIMIT);
    let stamp = cache.stamp();
    assert!(!cache.is_unchanged_since(stamp));
    cache.set_watched(true);
    assert!(!cache.is_unchanged_since(stamp), "the response may predate the start of the watch");
    let change: [fn(&KernelCache); 3] =
        [KernelCache::entry_changed, KernelCache::names_changed, |cache| cache.set_watched(true)];
    for change in change {
        let stamp = cache.stamp();
        assert!(cache.is_unchanged_since(stamp));
        change(&cache);
        assert!(!cache.is_unchanged_since(stamp));
    }
}
