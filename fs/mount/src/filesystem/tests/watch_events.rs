//! Tests of cache invalidation for changes that the watch reports.

use std::ffi::OsStr;
use std::future::ready;
use std::sync::Arc;
use std::time::Duration;

use cairn_client::{ClientError, WatchEvent};
use cairn_proto::records::{Key, KeyChange, KeyEntry, KeyEvent};
use futures_util::future::BoxFuture;
use futures_util::{FutureExt, poll};
use parking_lot::Mutex;
use tokio::sync::mpsc::{Receiver, Sender, channel};
use tokio::time::timeout;
use tokio_util::task::AbortOnDropHandle;

use super::kernel::{APPEND, CALLER, Kernel, READ, WRITE};
use crate::filesystem::testing::{Call, FakeNameCache};
use crate::filesystem::{BlobStore, Inode, Invalidation, OpenedDirectory};

/// A serial number that no test file uses.
const MARKER_SERIAL: u64 = 1 << 40;
const TIMEOUT: Duration = Duration::from_secs(20);

/// A fake kernel cache that records the invalidations it receives.
struct RecordingCache(Sender<Invalidation>, DroppedPages);

/// The inode and start offset of each page invalidation.
type DroppedPages = Arc<Mutex<Vec<(Inode, u64)>>>;

impl FakeNameCache for RecordingCache {
    fn forget_name(&self, _name: &str) {}

    fn forget(&self, what: Invalidation) -> BoxFuture<'_, ()> {
        self.0.send(what).map(|sent| sent.expect("the test holds the receiver")).boxed()
    }

    fn drop_pages(&self, inode: Inode, from: u64) -> BoxFuture<'_, ()> {
        self.1.lock().push((inode, from));
        ready(()).boxed()
    }
}

struct WatchingMount {
    kernel: Kernel,
    forgotten: Receiver<Invalidation>,
    dropped_pages: DroppedPages,
    index: u64,
    _following: AbortOnDropHandle<()>,
}

impl WatchingMount {
    /// Creates a mount whose watch is connected.
    async fn new() -> Self {
        let mut mount = Self::disconnected().await;
        mount.send_event(WatchEvent::Begun { applied_index: 0 });
        mount.settle().await;
        mount
    }

    async fn disconnected() -> Self {
        let kernel = Kernel::new();
        let (reported, forgotten) = channel(1000);
        let dropped_pages = DroppedPages::default();
        kernel.files.set_name_cache(Arc::new(RecordingCache(reported, dropped_pages.clone())));
        let files = kernel.files.clone();
        let following = AbortOnDropHandle::new(tokio::spawn(async move { files.watch_changes().await }));
        while !kernel.store.is_watched() {
            tokio::task::yield_now().await;
        }
        Self { kernel, forgotten, dropped_pages, index: 0, _following: following }
    }

    fn send_event(&self, event: WatchEvent) {
        self.kernel.store.send_event(&Ok(event));
    }

    /// Sends a change event to the watch, and returns its log index.
    fn change(&mut self, name: &str, event: KeyEvent) -> u64 {
        self.index += 1;
        let changes = vec![KeyChange { index: self.index, key: Key::try_from(name).unwrap(), event }];
        self.send_event(WatchEvent::Changes { changes, applied_index: self.index });
        self.index
    }

    /// Returns the invalidations caused by the events sent so far.
    async fn settle(&mut self) -> Vec<Invalidation> {
        let marker = Invalidation::Attributes(Inode::of_file(MARKER_SERIAL).unwrap());
        // Invalidations keep the order of their events, so the marker arrives last.
        let entry = KeyEntry { serial: MARKER_SERIAL, file: MARKER_SERIAL, ..self.entry("marker").await };
        let key = Key::try_from("marker").unwrap();
        let changes = vec![KeyChange { index: u64::MAX, key, event: KeyEvent::Attributes(entry) }];
        self.send_event(WatchEvent::Changes { changes, applied_index: self.index });
        let mut all = Vec::new();
        loop {
            let next =
                timeout(TIMEOUT, self.forgotten.recv()).await.expect("timed out waiting for an invalidation").unwrap();
            if next == marker {
                return all;
            }
            all.push(next);
        }
    }

    async fn entry(&self, name: &str) -> KeyEntry {
        self.kernel.store.put(name, b"x");
        self.kernel.store.stamped_entry(&Key::try_from(name).unwrap()).await.unwrap().unwrap().entry
    }

    /// Lists the directory like `ls -l`, and returns the caching flags of the handle.
    async fn ls_l(&self) -> OpenedDirectory {
        let files = &self.kernel.files;
        let opened = files.open_directory();
        let mut position = 0;
        loop {
            let entries = files.read_entries(opened.handle, position, true).await.unwrap();
            let Some(last) = entries.last() else { break };
            position = last.next_position;
        }
        files.release_directory(opened.handle).unwrap();
        opened
    }

    async fn has_long_ttl(&self, name: &str) -> bool {
        self.kernel.files.lookup(OsStr::new(name), CALLER).await.unwrap().is_watched
    }
}

fn name(name: &str) -> Invalidation {
    Invalidation::Name(Inode::ROOT, name.to_owned())
}

#[tokio::test]
async fn s50_long_ttl_requires_connected_watch() {
    let mut here = WatchingMount::disconnected().await;
    here.entry("f").await;
    assert!(!here.has_long_ttl("f").await);
    let files = here.kernel.files.clone();
    let mut connected = files.wait_for_watch().boxed();
    assert!(poll!(connected.as_mut()).is_pending());
    here.send_event(WatchEvent::Begun { applied_index: 0 });
    timeout(TIMEOUT, connected).await.unwrap();
    here.settle().await;
    assert!(here.has_long_ttl("f").await);
    let inode = here.kernel.stat("f").await.unwrap().inode;
    here.kernel.files.lookup(OsStr::new("f"), CALLER).await.unwrap();
    assert!(here.kernel.files.attributes(inode, CALLER).await.unwrap().is_watched);
    here.send_event(WatchEvent::CutOff);
    // The next event reconnects the watch, so wait until all names are invalidated.
    assert_eq!(timeout(TIMEOUT, here.forgotten.recv()).await.unwrap(), Some(name("f")));
    assert!(!here.has_long_ttl("f").await);
    here.settle().await;
    assert!(here.has_long_ttl("f").await);
}

#[tokio::test]
async fn s50_remote_change_invalidates_name_and_attributes() {
    let mut here = WatchingMount::new().await;
    let (entry, other) = (here.entry("f").await, here.entry("g").await);
    let inode = here.kernel.files.lookup(OsStr::new("f"), CALLER).await.unwrap().inode;
    here.change("f", KeyEvent::Replaced(other));
    assert_eq!(here.settle().await, [name("f"), Invalidation::Attributes(inode)], "another file replaced it");
    here.change("f", KeyEvent::Replaced(KeyEntry { serial: 1 << 30, grown_since: 1 << 30, ..entry }));
    assert_eq!(here.settle().await, [Invalidation::Attributes(inode)], "the file was overwritten");
    here.change("g", KeyEvent::Removed);
    assert_eq!(here.settle().await, [name("g")], "the file was never looked up");
    here.change("g", KeyEvent::Attributes(other));
    assert_eq!(here.settle().await, [Invalidation::Attributes(Inode::of_file(other.file).unwrap())]);
}

#[tokio::test]
async fn s50_new_key_invalidates_only_a_name_that_it_hides() {
    let mut here = WatchingMount::new().await;
    let entry = here.entry("f").await;
    here.change("f", KeyEvent::Created(entry));
    assert_eq!(here.settle().await, []);
    here.change("a%2Fb", KeyEvent::Created(entry));
    assert_eq!(here.settle().await, [name("a%2Fb")]);
    here.change("a/b", KeyEvent::Removed);
    assert_eq!(here.settle().await, [name("a%2Fb")]);
}

#[tokio::test]
async fn s50_own_changes_cause_no_invalidation() {
    let mut here = WatchingMount::new().await;
    let entry = here.entry("f").await;
    here.kernel.store.mark_own_change(here.index + 1);
    here.change("f", KeyEvent::Replaced(entry));
    assert_eq!(here.settle().await, []);
    let handle = here.kernel.open("g", WRITE).await.unwrap();
    here.change("g", KeyEvent::Replaced(entry));
    assert_eq!(here.settle().await[0], name("g"), "the name may have been cached before the session started");
    here.kernel.close(handle).await.unwrap();
}

#[tokio::test]
async fn s50_response_older_than_watch_event_gets_short_ttl() {
    let mut here = WatchingMount::new().await;
    let entry = here.entry("f").await;
    let opened = here.kernel.files.open_directory();
    let entries = here.kernel.files.read_entries(opened.handle, 0, true).await.unwrap();
    let listed = entries.iter().find(|entry| entry.name == "f").unwrap();
    assert!(here.kernel.files.count_listed_entry(listed).unwrap().is_watched);
    here.change("f", KeyEvent::Replaced(entry));
    here.settle().await;
    assert!(!here.kernel.files.count_listed_entry(listed).unwrap().is_watched);
}

#[tokio::test]
async fn s49_listing_is_cached_until_local_or_remote_name_change() {
    let mut here = WatchingMount::new().await;
    let entry = here.entry("f").await;
    assert!(here.ls_l().await.caches);
    assert!(here.ls_l().await.keeps);
    here.change("f", KeyEvent::Attributes(entry));
    here.settle().await;
    assert!(here.ls_l().await.keeps, "the names are the same");
    here.change("g", KeyEvent::Created(entry));
    here.settle().await;
    assert!(!here.ls_l().await.keeps);
    assert!(here.ls_l().await.keeps);
    here.kernel.put("own", b"x").await.unwrap();
    assert!(!here.ls_l().await.keeps);
    assert!(here.ls_l().await.keeps);
    here.kernel.rename("own", "renamed").await.unwrap();
    assert!(!here.ls_l().await.keeps);
    assert!(here.ls_l().await.keeps);
    here.kernel.unlink("renamed").await.unwrap();
    assert!(!here.ls_l().await.keeps);
}

#[tokio::test]
async fn s49_listing_is_not_cached_during_write_session() {
    let here = WatchingMount::new().await;
    here.entry("f").await;
    here.ls_l().await;
    let handle = here.kernel.open("new", WRITE).await.unwrap();
    let opened = here.ls_l().await;
    assert!(!opened.caches && !opened.keeps);
    here.kernel.close(handle).await.unwrap();
    assert!(!here.ls_l().await.keeps);
    assert!(here.ls_l().await.keeps);
}

#[tokio::test]
async fn s49_watch_event_invalidates_listing_only_while_directory_is_open() {
    let mut here = WatchingMount::new().await;
    let entry = here.entry("f").await;
    let opened = here.kernel.files.open_directory();
    assert!(opened.caches);
    here.change("g", KeyEvent::Created(entry));
    assert_eq!(here.settle().await[0], Invalidation::Listing(Inode::ROOT));
    here.kernel.files.release_directory(opened.handle).unwrap();
    here.change("g", KeyEvent::Removed);
    assert_eq!(here.settle().await, [name("g")]);
}

#[tokio::test]
async fn s50_lost_history_invalidates_all_names() {
    let mut here = WatchingMount::new().await;
    let mut expected = vec![name("a"), name("b")];
    for file in ["a", "b"] {
        here.entry(file).await;
        expected
            .push(Invalidation::Attributes(here.kernel.files.lookup(OsStr::new(file), CALLER).await.unwrap().inode));
    }
    here.ls_l().await;
    assert!(here.ls_l().await.keeps);
    here.send_event(WatchEvent::HistoryLost { applied_index: 50 });
    assert_eq!(here.settle().await, expected);
    assert!(!here.ls_l().await.keeps);
    assert!(here.has_long_ttl("a").await, "the watch is connected again");
}

#[tokio::test(start_paused = true)]
async fn s50_refused_watch_shortens_ttl_until_retry_succeeds() {
    let mut here = WatchingMount::new().await;
    here.entry("f").await;
    assert!(here.has_long_ttl("f").await);
    let why = "too many watchers".to_owned();
    here.kernel.store.send_event(&Err(ClientError::Refused { what: "watch keys", why }));
    assert_eq!(timeout(TIMEOUT, here.forgotten.recv()).await.unwrap(), Some(name("f")));
    assert!(!here.has_long_ttl("f").await);
    here.settle().await;
    assert!(here.has_long_ttl("f").await);
}

/// Reads `name` and returns the number of entry requests and open requests that this caused.
async fn requests_for_read(here: &WatchingMount, name: &str) -> (usize, usize) {
    let asked = || (here.kernel.store.calls(Call::Entry), here.kernel.store.calls(Call::Open));
    let before = asked();
    here.kernel.cat(name).await.unwrap();
    let after = asked();
    (after.0 - before.0, after.1 - before.1)
}

#[tokio::test]
async fn stat_of_a_cached_name_sends_no_entry_request() {
    let here = WatchingMount::new().await;
    let entry = here.entry("f").await;
    here.kernel.store.set_cached("f", true);
    let asked = here.kernel.store.calls(Call::Entry);
    let file = here.kernel.stat("f").await.unwrap();
    assert_eq!((file.inode, file.is_watched), (Inode::of_file(entry.file).unwrap(), true));
    let kept = here.kernel.files.lookup(OsStr::new("f"), CALLER).await.unwrap();
    assert!(here.kernel.files.attributes(kept.inode, CALLER).await.unwrap().is_watched);
    assert_eq!(here.kernel.store.calls(Call::Entry), asked);
    here.kernel.store.set_cached("f", false);
    here.kernel.stat("f").await.unwrap();
    assert_eq!(here.kernel.store.calls(Call::Entry), asked + 1);
}

#[tokio::test]
async fn predicted_open_shares_one_request_with_lookup() {
    let here = WatchingMount::new().await;
    for file in 0..10 {
        here.entry(&file.to_string()).await;
    }
    for file in 0..4 {
        assert_eq!(requests_for_read(&here, &file.to_string()).await, (1, 1));
    }
    here.kernel.store.cache_opened_entries();
    for file in 4..9 {
        assert_eq!(requests_for_read(&here, &file.to_string()).await, (0, 1));
    }
    assert_eq!(requests_for_read(&here, "8").await, (0, 1), "an open without a fresh lookup needs its own request");
    here.send_event(WatchEvent::CutOff);
    while here.kernel.files.lookup(OsStr::new("8"), CALLER).await.unwrap().is_watched {
        tokio::task::yield_now().await;
    }
    here.kernel.store.set_cached("8", false);
    assert_eq!(requests_for_read(&here, "8").await, (1, 1));
}

#[tokio::test]
async fn s50_blob_from_lookup_is_not_reused_after_remote_change() {
    let here = WatchingMount::new().await;
    here.kernel.store.cache_opened_entries();
    for file in ["a", "b", "c", "d", "f"] {
        here.entry(file).await;
        here.kernel.store.set_cached(file, false);
    }
    for file in ["a", "b", "c", "d"] {
        here.kernel.cat(file).await.unwrap();
        here.kernel.store.set_cached(file, false);
    }
    let found = here.kernel.files.lookup(OsStr::new("f"), CALLER).await.unwrap();
    here.kernel.store.put("f", b"theirs");
    here.kernel.store.set_cached("f", false);
    let opened = here.kernel.files.open(found.inode, READ).await.unwrap();
    assert_eq!(here.kernel.read(opened.handle).await.unwrap(), b"theirs");
}

#[tokio::test]
async fn s09_last_page_is_dropped_before_new_size_is_reported() {
    let mut here = WatchingMount::new().await;
    here.entry("f").await;
    let inode = here.kernel.files.lookup(OsStr::new("f"), CALLER).await.unwrap().inode;
    here.kernel.files.open(inode, READ).await.unwrap();
    let there = here.kernel.other_mount();
    let appender = there.open("f", APPEND).await.unwrap();
    there.write(appender, 0, b"more").await.unwrap();
    there.close(appender).await.unwrap();
    let entry = here.kernel.store.stamped_entry(&Key::try_from("f").unwrap()).await.unwrap().unwrap().entry;
    here.change("f", KeyEvent::Replaced(entry));
    assert_eq!(here.settle().await, [Invalidation::Attributes(inode)]);
    assert_eq!(here.kernel.files.attributes(inode, CALLER).await.unwrap().size_bytes, 5);
    assert_eq!(*here.dropped_pages.lock(), [(inode, 1)]);
}

#[tokio::test]
async fn s09_open_before_watch_event_drops_stale_pages() {
    let here = WatchingMount::new().await;
    here.entry("f").await;
    let inode = here.kernel.files.lookup(OsStr::new("f"), CALLER).await.unwrap().inode;
    for (mode, bytes) in [(READ, "longer"), (WRITE, "still longer")] {
        here.dropped_pages.lock().clear();
        here.kernel.store.put("f", bytes.as_bytes());
        let opened = here.kernel.files.open(inode, mode).await.unwrap();
        assert_eq!(*here.dropped_pages.lock(), [(inode, 0)], "{mode:?}");
        here.kernel.files.release(opened.handle).await.unwrap();
    }
}

#[tokio::test]
async fn s50_remote_delete_invalidates_name_of_open_file() {
    let mut here = WatchingMount::new().await;
    here.entry("f").await;
    let inode = here.kernel.files.lookup(OsStr::new("f"), CALLER).await.unwrap().inode;
    here.kernel.open("f", APPEND).await.unwrap();
    here.change("f", KeyEvent::Removed);
    assert_eq!(here.settle().await, [name("f"), Invalidation::Attributes(inode)]);
}
