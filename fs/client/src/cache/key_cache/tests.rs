use cairn_proto::ids::BlobId;
use cairn_proto::records::{Attributes, Key, KeyChange, KeyEntry, KeyEvent, StampedEntry};

use super::{CHANGED_LIMIT, ENTRY_BYTES, KNOWN_LIMIT_BYTES, KeyCache};
use crate::name_page::PageDetail;

fn key(name: &str) -> Key {
    Key::try_from(name).unwrap()
}

fn entry() -> StampedEntry {
    let (blob, attributes) = (BlobId::generate(), Attributes::default());
    KeyEntry { blob, serial: 1, size_bytes: 1, attributes, file: 1, grown_since: 1 }.into()
}

fn change(index: u64, name: &str, event: KeyEvent) -> [KeyChange; 1] {
    [KeyChange { index, key: key(name), event }]
}

/// Returns a cache whose watch started at index 10.
fn watched_cache() -> KeyCache {
    let known = KeyCache::new();
    known.resume("", 10);
    known
}

#[test]
fn cached_key_is_valid_until_the_watch_reports_a_change() {
    let (known, first, second) = (watched_cache(), entry(), entry());
    known.insert(&key("a"), 11, first);
    known.apply("", &change(12, "b", KeyEvent::Created(second.entry)));
    assert_eq!(known.get(&key("a")), Some(first));
    assert_eq!(known.get(&key("b")), None, "keys that this client never looked up are not cached");
    known.apply("", &change(13, "a", KeyEvent::Replaced(second.entry)));
    assert_eq!(known.get(&key("a")), None);
    known.insert(&key("a"), 14, second);
    assert_eq!(known.get(&key("a")), Some(second));
    known.apply("", &change(15, "a", KeyEvent::Removed));
    assert_eq!(known.get(&key("a")), None);
}

#[test]
fn cache_is_empty_without_a_watch() {
    let (known, first) = (KeyCache::new(), entry());
    known.insert(&key("a"), 11, first);
    known.resume("", 10);
    assert_eq!(known.get(&key("a")), None);
    known.insert(&key("a"), 11, first);
    known.suspend("");
    assert_eq!(known.get(&key("a")), None);
    known.insert(&key("a"), 12, first);
    known.apply("", &[]);
    assert_eq!(known.get(&key("a")), None, "entries from before the disconnection are dropped");
    known.insert(&key("a"), 13, first);
    assert_eq!(known.get(&key("a")), Some(first));
}

#[test]
fn answers_older_than_watch_or_change_are_not_cached() {
    let (known, old, new) = (watched_cache(), entry(), entry());
    known.insert(&key("a"), 9, old);
    assert_eq!(known.get(&key("a")), None);
    known.apply("", &change(20, "a", KeyEvent::Replaced(new.entry)));
    known.insert(&key("a"), 19, old);
    assert_eq!(known.get(&key("a")), None);
    known.insert(&key("a"), 21, new);
    known.insert(&key("a"), 19, old);
    assert_eq!(known.get(&key("a")), Some(new));
    known.apply("", &change(20, "a", KeyEvent::Removed));
    assert_eq!(known.get(&key("a")), Some(new), "the cached response is newer than the change");
    known.suspend("");
    known.resume("", 15);
    known.insert(&key("a"), 21, old);
    assert_eq!(known.get(&key("a")), None, "later changes were seen and then dropped");
}

#[test]
fn own_change_is_cached_in_either_order_of_answer_and_watch() {
    let (known, first, second) = (watched_cache(), entry(), entry());
    known.insert(&key("a"), 11, first);
    known.apply("", &change(11, "a", KeyEvent::Created(first.entry)));
    assert_eq!(known.get(&key("a")), Some(first));
    known.apply("", &change(12, "a", KeyEvent::Replaced(second.entry)));
    known.insert(&key("a"), 12, second);
    assert_eq!(known.get(&key("a")), Some(second));
    known.apply("", &change(13, "a", KeyEvent::Replaced(first.entry)));
    known.insert(&key("a"), 13, second);
    assert_eq!(known.get(&key("a")), None, "the watch reported another blob at index 13");
}

#[test]
fn own_removal_outranks_older_answers_and_changes() {
    let (known, first) = (watched_cache(), entry());
    known.insert(&key("a"), 11, first);
    known.mark_changed(&key("a"), 12);
    known.apply("", &change(11, "a", KeyEvent::Created(first.entry)));
    known.insert(&key("a"), 11, first);
    assert_eq!(known.get(&key("a")), None);
}

#[test]
fn invalidated_key_needs_a_newer_answer() {
    let (known, first) = (watched_cache(), entry());
    known.insert(&key("a"), 11, first);
    known.invalidate(&key("a"));
    known.invalidate(&key("b"));
    assert_eq!(known.get(&key("a")), None);
    known.insert(&key("a"), 11, first);
    known.insert(&key("b"), 11, first);
    assert_eq!((known.get(&key("a")), known.get(&key("b"))), (None, Some(first)));
}

#[test]
fn cache_is_bounded_and_eviction_admits_no_stale_answer() {
    let (known, first) = (watched_cache(), entry());
    let fitting = KNOWN_LIMIT_BYTES / (ENTRY_BYTES + 8);
    for number in 0..=fitting {
        known.insert(&key(&format!("{number:08}")), 11 + number, first);
    }
    assert_eq!(known.get(&key("00000000")), None);
    assert_eq!(known.get(&key("00000001")), Some(first));
    known.insert(&key("other"), 11, first);
    assert_eq!(known.get(&key("other")), None);
    let limit = CHANGED_LIMIT as u64;
    for number in 0..=limit {
        known.mark_changed(&key(&format!("changed {number}")), 1_000_000 + number);
    }
    known.insert(&key("changed 0"), 1_000_000, first);
    assert_eq!(known.get(&key("changed 0")), None);
    known.insert(&key("changed 0"), 1_000_001 + limit, first);
    assert_eq!(known.get(&key("changed 0")), Some(first));
}

#[test]
fn listing_does_not_evict_cached_keys() {
    let (known, used) = (watched_cache(), entry());
    known.insert(&key("used"), 11, used);
    let names = KNOWN_LIMIT_BYTES / (ENTRY_BYTES + 5);
    let listed: Vec<_> = (0..=names).map(|number| (key(&format!("{number:05}")), entry())).collect();
    known.insert_listed(12, &listed, PageDetail::Entries);
    let [first, last] = [&listed[0], listed.last().unwrap()];
    assert_eq!((known.get(&first.0), known.get(&last.0)), (Some(first.1), None));
    assert_eq!(known.get(&key("used")), Some(used));
}

#[test]
fn needed_entries_evict_others_but_admit_no_older_state() {
    let known = watched_cache();
    let names = 2 * KNOWN_LIMIT_BYTES / (ENTRY_BYTES + 5);
    let listed: Vec<_> = (0..names).map(|number| (key(&format!("{number:05}")), entry())).collect();
    known.insert_listed(12, &listed, PageDetail::NeededEntries);
    let [first, last] = [&listed[0], listed.last().unwrap()];
    assert_eq!((known.get(&first.0), known.get(&last.0)), (None, Some(last.1)));
    known.insert_listed(11, &listed[..1], PageDetail::NeededEntries);
    assert_eq!(known.get(&first.0), None);
    known.apply("", &change(13, "00001", KeyEvent::Removed));
    known.insert_listed(12, &listed[..2], PageDetail::NeededEntries);
    assert_eq!((known.get(&first.0), known.get(&listed[1].0)), (Some(first.1), None));
}

#[test]
fn change_of_a_prefix_drops_its_keys_and_rejects_older_responses() {
    for index in [Some(13), None] {
        let (known, first) = (watched_cache(), entry());
        for name in ["a", "a/", "a/x"] {
            known.insert(&key(name), 12, first);
        }
        known.mark_prefixes_changed(&["a/"], index);
        known.insert(&key("a/late"), 12, first);
        assert_eq!(["a", "a/", "a/x", "a/late"].map(|name| known.get(&key(name))), [Some(first), None, None, None]);
        known.insert(&key("a/x"), 13, first);
        assert_eq!(known.get(&key("a/x")), Some(first));
    }
}

#[test]
fn watch_of_a_prefix_caches_only_its_keys() {
    let (known, first) = (KeyCache::new(), entry());
    known.resume("a/", 10);
    known.insert_listed(10, &[(key("a/x"), first), (key("b/x"), first)], PageDetail::Entries);
    assert_eq!((known.get(&key("a/x")), known.get(&key("b/x"))), (Some(first), None));
}
