use std::ops::Range;

use cairn_client::FoundDirectory;
use cairn_proto::ids::BlobId;
use cairn_proto::records::{Attributes, ChangeTime, Key, KeyEntry, StampedEntry};

use super::DirectoryTable;
use super::record::DirectoryState;
use crate::filesystem::names::directory_path::DirectoryPath;
use crate::filesystem::posix::{FsError, Inode};

const NOW: ChangeTime = ChangeTime(0);

fn path(text: &str) -> DirectoryPath {
    DirectoryPath::of_marker(&Key::try_from(text).unwrap())
}

fn marker(file: u64) -> StampedEntry {
    let (blob, attributes) = (BlobId::generate(), Attributes::default());
    StampedEntry::from(KeyEntry { blob, serial: file, size_bytes: 0, attributes, file, grown_since: file })
}

fn marked(file: u64) -> FoundDirectory {
    FoundDirectory { marker: Some(marker(file)) }
}

#[test]
fn late_response_does_not_detach_a_directory_that_this_mount_created() {
    let table = DirectoryTable::new(10);
    let early = table.stamp();
    let (created, _) = table.count_created(&path("a/"), marker(2), table.stamp());
    assert_eq!(table.count_found(&path("a/"), marked(1), early, NOW).0, created);
    let (replacement, _) = table.count_found(&path("a/"), marked(1), table.stamp(), NOW);
    assert_ne!(replacement, created);
    assert_eq!(table.path(created), Err(FsError::LookAgain));
}

#[test]
fn directory_that_lost_its_marker_is_detached_although_its_path_has_keys() {
    let table = DirectoryTable::new(10);
    let (inode, _) = table.count_found(&path("a/"), marked(1), table.stamp(), NOW);
    table.apply(&path("a/"), Some(FoundDirectory::default()), table.stamp());
    assert_eq!(table.path(inode), Err(FsError::LookAgain));
}

#[test]
fn response_from_before_a_reported_change_is_not_verified() {
    let table = DirectoryTable::new(10);
    let early = table.stamp();
    assert_eq!(table.outdate("a/", |_| true), None);
    assert!(!table.count_found(&path("a/"), marked(1), early, NOW).1.is_verified());
    assert!(table.count_found(&path("a/"), marked(1), table.stamp(), NOW).1.is_verified());
}

#[test]
fn directory_without_a_marker_stays_usable_when_it_is_emptied() {
    let table = DirectoryTable::new(10);
    let (inode, _) = table.count_found(&path("a/"), FoundDirectory::default(), table.stamp(), NOW);
    table.apply(&path("a/"), None, table.stamp());
    assert_eq!((table.get(inode).unwrap().state, table.path(inode)), (DirectoryState::Emptied, Ok(path("a/"))));
}

#[test]
fn forgotten_directory_stays_until_its_modification_time_is_taken() {
    let table = DirectoryTable::new(10);
    let (inode, _) = table.count_found(&path("a/"), marked(1), table.stamp(), NOW);
    assert!(table.touch(inode, ChangeTime::at(5_000), 1));
    table.forget(inode, 1);
    table.rename(&path("a/"), &path("b/"));
    let touches = table.take_touches(10);
    assert_eq!(touches.iter().map(|touch| touch.marker.as_str()).collect::<Vec<_>>(), ["b/"]);
    assert_eq!(table.count(), 0);
}

#[test]
fn stored_time_stands_for_more_changes_while_they_continue() {
    let table = DirectoryTable::new(10);
    let (inode, record) = table.count_found(&path("a/"), marked(1), table.stamp(), NOW);
    let after = |ms: u64| ChangeTime(record.changed().0 + ms * 1_000_000);
    let stored_of = |changes: Range<u64>, command| -> Vec<u64> {
        changes.step_by(10).filter(|ms| table.touch(inode, after(*ms), command)).collect()
    };
    let sent = || table.take_touches(10).iter().map(|touch| touch.time).collect::<Vec<_>>();
    assert_eq!(stored_of(5_000..9_000, 1), [5_000, 5_050, 5_150, 5_350, 5_750, 6_550, 7_550, 8_550]);
    assert_eq!((sent(), table.get(inode).unwrap().changed()), (vec![after(8_550)], after(8_990)));
    table.publish_time(inode);
    assert_eq!(sent(), [after(8_990)]);

    assert_eq!(stored_of(10_000..10_100, 1), [10_000, 10_050]);
    table.publish_time(Inode::ROOT);
    assert_eq!(sent(), [after(10_090)]);
    table.set_creator(inode, 2);
    assert_eq!(stored_of(20_000..21_500, 2), [20_000, 21_000]);

    let is_due = [5_000, 5_999, 6_000].map(|unix_ms| table.touch(inode, ChangeTime::at(unix_ms), 2));
    assert_eq!(is_due, [true, false, true], "a clock that is behind the marker's stores no further times");
}

#[test]
fn only_a_change_that_a_listing_lacks_is_noticed() {
    let table = DirectoryTable::new(10);
    let (inode, record) = table.count_found(&path("a/"), marked(1), table.stamp(), NOW);
    let now = ChangeTime(record.changed().0 + 5);
    let notice = |index| table.notice(inode, index, now);
    assert!(!notice(3));
    table.record_listing(inode, 7);
    assert_eq!([7, 8, 9].map(notice), [false, true, false]);
    assert_eq!((table.get(inode).unwrap().changed(), table.take_touches(10).len()), (now, 0));
}

#[test]
fn only_directories_without_known_subdirectories_are_evicted() {
    let table = DirectoryTable::new(3);
    for (file, text) in [(1, "a/"), (2, "a/b/")] {
        table.count_found(&path(text), marked(file), table.stamp(), NOW);
    }
    assert_eq!(table.excess(), 0);
    table.count_found(&path("c/"), marked(3), table.stamp(), NOW);
    assert_eq!(table.excess(), 1);
    assert_eq!([table.eviction_candidate(), table.eviction_candidate()], [Some(path("a/b/")), Some(path("c/"))]);
}
