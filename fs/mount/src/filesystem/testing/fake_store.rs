//! An in-memory store for tests. It enforces the same rules as a cluster and supports fault injection.

mod blob;
mod directories;
mod requests;
mod segment;

use std::collections::{BTreeMap, HashMap};
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use cairn_client::{Anchor, BlobCommit, ClientError, FileChange, NameChange, NameChangeKind, Precondition, WatchEvent};
use cairn_codec::{Digest, Layout, row_digest};
use cairn_proto::ids::{BlobId, SegmentId};
use cairn_proto::records::{AttributeMask, Attributes, Extent, Key, KeyEntry, PAGED_EXTENTS_LIMIT};
use parking_lot::Mutex;
use tokio::sync::watch;

use super::fake_watch::FakeWatches;
use crate::filesystem::store::DirectoryAttributes;

/// A store call that tests can count, pause or fail.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(crate) enum Call {
    Entry,
    Open,
    List,
    Begin,
    Commit,
    Save,
    Delete,
    Rename,
    SetAttributes,
    ChangeNames,
    MakeRoom,
    WriteRow,
    ReadRow,
    Seal,
    Read,
}

/// An in-memory store. Clones share their state, like several mounts of one cluster.
#[derive(Clone)]
pub(crate) struct FakeStore(Arc<Mutex<FakeStoreState>>);

struct FakeStoreState {
    layout: Layout,
    keys: BTreeMap<Key, (KeyEntry, Arc<StoredBlob>)>,
    segments: HashMap<SegmentId, (Layout, Vec<Bytes>)>,
    /// The blobs of all saves, and the key and the blob of each unfinished version by its number.
    saved_blobs: HashMap<BlobId, Arc<StoredBlob>>,
    unfinished: BTreeMap<u64, (Key, BlobId)>,
    next_serial: u64,
    next_sequence: u64,
    faults: Vec<(Call, ClientError)>,
    /// Errors to return from commits that are applied anyway.
    lost_responses: Vec<ClientError>,
    calls: BTreeMap<Call, usize>,
    open_segments: usize,
    write_once: bool,
    allows_deferred_changes: bool,
    watches: FakeWatches,
    known: BTreeMap<Key, KeyEntry>,
    caches_opened_entries: bool,
    calls_before_pause: Option<usize>,
    /// The first call that is paused.
    halted: watch::Sender<Option<Call>>,
    directory: DirectoryAttributes,
}

/// A committed blob.
struct StoredBlob {
    layout: Layout,
    extents: Vec<Extent>,
    digest: Digest,
    bytes: Bytes,
    killed_by: u32,
}

impl fmt::Debug for FakeStore {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("FakeStore")
    }
}

impl FakeStore {
    /// The time until the deadline of a request.
    pub(crate) const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);

    pub(crate) fn new(layout: Layout) -> Self {
        Self(Arc::new(Mutex::new(FakeStoreState {
            layout,
            keys: BTreeMap::new(),
            segments: HashMap::new(),
            saved_blobs: HashMap::new(),
            unfinished: BTreeMap::new(),
            next_serial: 1,
            next_sequence: 1,
            faults: Vec::new(),
            lost_responses: Vec::new(),
            calls: BTreeMap::new(),
            open_segments: 0,
            write_once: false,
            allows_deferred_changes: false,
            watches: FakeWatches::default(),
            known: BTreeMap::new(),
            caches_opened_entries: false,
            calls_before_pause: None,
            halted: watch::Sender::default(),
            directory: DirectoryAttributes::default(),
        })))
    }

    /// Forbids overwriting existing keys from now on.
    pub(crate) fn write_once(&self) {
        self.0.lock().write_once = true;
    }

    /// Allows attribute changes to be deferred from now on.
    pub(crate) fn allow_deferred_changes(&self) {
        self.0.lock().allows_deferred_changes = true;
    }

    /// Sends `event` to all watches.
    pub(crate) fn send_event(&self, event: &Result<WatchEvent, ClientError>) {
        self.0.lock().watches.send_event(event);
    }

    /// Returns true if a watch is open.
    pub(crate) fn is_watched(&self) -> bool {
        !self.0.lock().watches.is_empty()
    }

    /// Marks the command at `index` as sent through this store.
    pub(crate) fn mark_own_change(&self, index: u64) {
        self.0.lock().watches.own_changes.push(index);
    }

    /// Adds the current entry of `key` to the entry cache, or removes it.
    pub(crate) fn set_cached(&self, key: &str, is_known: bool) {
        let (mut state, key) = (self.0.lock(), key_of(key));
        state.known.remove(&key);
        if is_known {
            let (entry, _) = state.keys[&key];
            state.known.insert(key, entry);
        }
    }

    /// Makes every later open add its entry to the entry cache.
    pub(crate) fn cache_opened_entries(&self) {
        self.0.lock().caches_opened_entries = true;
    }

    /// Makes the next `call` fail with `error`.
    pub(crate) fn fail_next(&self, call: Call, error: ClientError) {
        self.0.lock().faults.push((call, error));
    }

    /// Makes the next commit apply but return `error`, as if its response was lost.
    pub(crate) fn lose_next_commit_response(&self, error: ClientError) {
        self.0.lock().lost_responses.push(error);
    }

    /// Returns true if every injected fault has been triggered.
    pub(crate) fn all_faults_triggered(&self) -> bool {
        let state = self.0.lock();
        state.faults.is_empty() && state.lost_responses.is_empty()
    }

    /// Returns how many times `call` has been made.
    pub(crate) fn calls(&self, call: Call) -> usize {
        self.0.lock().calls.get(&call).copied().unwrap_or(0)
    }

    /// Returns the number of segments that are neither sealed nor aborted.
    pub(crate) fn open_segments(&self) -> usize {
        self.0.lock().open_segments
    }

    /// Returns the committed data under `key`.
    pub(crate) fn bytes(&self, key: &str) -> Option<Bytes> {
        self.0.lock().keys.get(&key_of(key)).map(|(_, stored)| stored.bytes.clone())
    }

    /// Returns the data of each unfinished version of `key`.
    pub(crate) fn unfinished(&self, key: &str) -> Vec<Bytes> {
        let state = self.0.lock();
        let own = state.unfinished.values().filter(|(saved, _)| saved.as_str() == key);
        own.map(|(_, blob)| state.saved_blobs[blob].bytes.clone()).collect()
    }

    pub(crate) fn attributes(&self, key: &str) -> Option<Attributes> {
        self.0.lock().keys.get(&key_of(key)).map(|(entry, _)| entry.attributes)
    }

    pub(crate) fn extents(&self, key: &str) -> Vec<Extent> {
        self.0.lock().keys.get(&key_of(key)).map_or_default(|(_, stored)| stored.extents.clone())
    }

    pub(crate) fn killed_by(&self, key: &str) -> Option<u32> {
        self.0.lock().keys.get(&key_of(key)).map(|(_, stored)| stored.killed_by)
    }

    /// Commits a whole file, as another mount would.
    pub(crate) fn put(&self, key: &str, bytes: &[u8]) {
        let mut state = self.0.lock();
        let layout = state.layout;
        let id = SegmentId::generate();
        let rows: Vec<Bytes> = bytes.chunks(layout.row_size_bytes()).map(Bytes::copy_from_slice).collect();
        let mut digest = Digest::ZERO;
        rows.iter().enumerate().for_each(|(row, bytes)| digest.add(&row_digest(row as u64, bytes)));
        let extent = Extent { segment: id, first_row: 0, rows: rows.len() as u64, length_bytes: bytes.len() as u64 };
        let extents = if bytes.is_empty() { Vec::new() } else { vec![extent] };
        state.segments.insert(id, (layout, rows));
        let stored = StoredBlob { layout, extents, digest, bytes: Bytes::copy_from_slice(bytes), killed_by: 0 };
        let attributes = Attributes { mode: 0o644, ..Attributes::default() };
        state.publish(key_of(key), BlobId::generate(), stored, attributes, FileChange::default());
    }

    pub(crate) fn remove(&self, key: &str) {
        self.0.lock().keys.remove(&key_of(key));
    }

    pub(crate) fn keys(&self) -> Vec<String> {
        self.0.lock().keys.keys().map(ToString::to_string).collect()
    }

    /// Lets `calls` more calls complete, and pauses later calls until [`FakeStore::resume`].
    pub(crate) fn pause_after(&self, calls: usize) {
        self.0.lock().calls_before_pause = Some(calls);
    }

    /// Returns the first call that [`FakeStore::pause_after`] has paused.
    pub(crate) fn paused_call(&self) -> Option<Call> {
        *self.0.lock().halted.borrow()
    }

    pub(crate) fn resume(&self) {
        let mut state = self.0.lock();
        state.calls_before_pause = None;
        state.halted.send_replace(None);
    }

    async fn call(&self, call: Call) -> Result<(), ClientError> {
        let mut halted = {
            let state = &mut *self.0.lock();
            match &mut state.calls_before_pause {
                Some(0) if state.halted.borrow().is_none() => drop(state.halted.send_replace(Some(call))),
                Some(0) | None => {}
                Some(left) => *left -= 1,
            }
            state.halted.subscribe()
        };
        halted.wait_for(Option::is_none).await.expect("the store owns the sender");
        self.take_fault(call)
    }

    /// Counts a call that no pause halts, and returns the fault that was injected for it.
    fn take_fault(&self, call: Call) -> Result<(), ClientError> {
        let mut state = self.0.lock();
        *state.calls.entry(call).or_default() += 1;
        match state.faults.iter().position(|(at, _)| *at == call) {
            Some(fault) => Err(state.faults.remove(fault).1),
            None => Ok(()),
        }
    }
}

fn key_of(key: &str) -> Key {
    Key::try_from(key).unwrap()
}

impl FakeStoreState {
    /// Returns the current form of `key`, or `None` if the anchor is deleted.
    fn follow(&self, key: &Key, anchor: Anchor) -> Option<Key> {
        let key_of_file = |file| self.keys.iter().find(|(_, (entry, _))| entry.file == file).map(|(key, _)| key);
        match anchor {
            Anchor::File(file) => key_of_file(file).cloned(),
            Anchor::Directory(marker) => {
                let name_start = key.as_str().trim_end_matches('/').rfind('/').map_or(0, |slash| slash + 1);
                Some(key_of(&format!("{}{}", key_of_file(marker)?, &key.as_str()[name_start..])))
            }
            other => panic!("unexpected anchor: {other:?}"),
        }
    }

    fn current_key(&self, key: &Key, anchor: Option<Anchor>) -> Key {
        anchor.and_then(|anchor| self.follow(key, anchor)).unwrap_or_else(|| key.clone())
    }

    fn check(&self, key: &Key, precondition: Precondition) -> Result<(), ClientError> {
        let now = self.keys.get(key).map(|(entry, _)| entry.blob);
        let name = key.to_string();
        match precondition {
            Precondition::Absent | Precondition::None if self.write_once && now.is_some() => {
                Err(ClientError::KeyExists { key: name })
            }
            Precondition::Absent if now.is_some() => Err(ClientError::KeyExists { key: name }),
            Precondition::Blob(_) if now.is_none() => Err(ClientError::KeyNotFound { key: name }),
            Precondition::Blob(blob) if now != Some(blob) => Err(ClientError::KeyChanged { key: name }),
            _ => Ok(()),
        }
    }

    /// Returns the layout that all segments of a commit must have.
    fn layout_of(&self, commit: &BlobCommit) -> Layout {
        let layouts: Vec<_> = Extent::segments_of(&commit.extents).iter().map(|id| self.segments[id].0).collect();
        assert!(layouts.windows(2).all(|pair| pair[0] == pair[1]), "all extents must have one layout");
        layouts.first().copied().unwrap_or(self.layout)
    }

    /// Assembles a commit's data from its extents, and asserts the rules that a cluster enforces.
    fn gather(&self, commit: &BlobCommit) -> Bytes {
        let row_size = self.layout_of(commit).row_size_bytes();
        assert!(commit.extents.len() <= PAGED_EXTENTS_LIMIT, "too many extents");
        assert!(commit.extents.windows(2).all(|pair| !pair.iter().all(Extent::is_hole)), "neighbouring holes");
        let is_one_hole = commit.extents.is_empty() && commit.size_bytes > 0;
        let mut bytes = BytesMut::zeroed(if is_one_hole { usize::try_from(commit.size_bytes).unwrap() } else { 0 });
        let mut digest = Digest::ZERO;
        for (index, extent) in commit.extents.iter().enumerate() {
            let mut left = usize::try_from(extent.length_bytes).unwrap();
            if index + 1 < commit.extents.len() {
                assert_eq!(left, row_size * usize::try_from(extent.rows).unwrap(), "only the last row may be partial");
            }
            assert_eq!(left.div_ceil(row_size) as u64, extent.rows, "the row count must match the extent's length");
            if extent.is_hole() {
                bytes.resize(bytes.len() + left, 0);
                continue;
            }
            let (_, segment) = &self.segments[&extent.segment];
            for row in extent.first_row..extent.first_row + extent.rows {
                let length = left.min(row_size);
                let stored = segment[usize::try_from(row).unwrap()].slice(..length);
                digest.add(&row_digest((bytes.len() / row_size) as u64, &stored));
                bytes.extend_from_slice(&stored);
                left -= length;
            }
        }
        assert_eq!(bytes.len() as u64, commit.size_bytes, "the size must be the sum of the extent lengths");
        assert_eq!(digest, commit.digest, "the digest must be the sum of the row digests");
        bytes.freeze()
    }

    fn change_name(&mut self, change: &NameChange, mask: AttributeMask) -> Result<(), ClientError> {
        let missing = |key: &Key| ClientError::KeyNotFound { key: key.to_string() };
        let Some(key) = change.keys().next() else { return Ok(()) };
        let (entry, _) = self.keys.get_mut(key).ok_or_else(|| missing(key))?;
        let is_written_over = change.serial != 0 && entry.grown_since > change.serial;
        if change.file != 0 && (change.file != entry.file || is_written_over) {
            return Err(ClientError::KeyChanged { key: key.to_string() });
        }
        match &change.kind {
            NameChangeKind::Attributes(_, attributes) => entry.attributes = mask.apply(entry.attributes, *attributes),
            NameChangeKind::Delete(_) => drop(self.keys.remove(key)),
            NameChangeKind::Rename(_, to) => {
                let moved = self.keys.remove(key).expect("the key was found above");
                self.keys.insert(to.clone(), moved);
            }
        }
        Ok(())
    }

    fn next_serial(&mut self) -> u64 {
        self.next_serial += 1;
        self.next_serial
    }

    fn publish(
        &mut self,
        key: Key,
        blob: BlobId,
        stored: StoredBlob,
        attributes: Attributes,
        change: FileChange,
    ) -> KeyEntry {
        let (size_bytes, serial) = (stored.bytes.len() as u64, self.next_serial());
        let (file, grown_since) = match self.keys.get(&key) {
            Some((old, before)) if change.appends => {
                assert!(stored.bytes.starts_with(&before.bytes), "an append must preserve the previous data");
                (old.file, old.grown_since)
            }
            Some((old, _)) => (old.file, serial),
            None => (if change.number == 0 { serial } else { change.number }, serial),
        };
        let entry = KeyEntry { blob, serial, size_bytes, attributes, file, grown_since };
        self.keys.insert(key, (entry, Arc::new(stored)));
        entry
    }
}
