//! An in-memory store for tests. It enforces the same rules as a cluster and supports fault injection.

mod directories;

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use cairn_client::{
    BlobCommit, ClientError, DirectoryChange, DirectoryPage, DirectoryTouch, FileChange, FoundName, ListPage,
    NameChange, NameChangeKind, Precondition, WatchEvent,
};
use cairn_codec::{Digest, Layout, row_digest};
use cairn_proto::ids::{BlobId, SegmentId, SessionId, TransactionId};
use cairn_proto::records::{Attributes, Chunk, Extent, ExtentPage, Key, KeyEntry, PAGED_EXTENTS_LIMIT, Segment};
use cairn_proto::wire;
use parking_lot::Mutex;
use tokio::sync::watch;

use super::fake_watch::{FakeWatch, FakeWatches};
use crate::filesystem::store::{BlobStore, Capacity, DirectoryAttributes, NameStore, OpenBlob, OpenSegment, Placement};

/// A store call that tests can count, pause or fail.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(crate) enum Call {
    Entry,
    Open,
    List,
    Begin,
    Commit,
    Delete,
    Rename,
    SetAttributes,
    ChangeNames,
    WriteRow,
    ReadRow,
    Seal,
    Read,
}

/// An in-memory store. Clones share their state, like several mounts of one cluster.
#[derive(Clone)]
pub(crate) struct FakeStore(Arc<Mutex<FakeStoreState>>);

/// The boolean fields are independent switches, so they are not an enum.
#[allow(clippy::struct_excessive_bools)]
struct FakeStoreState {
    layout: Layout,
    keys: BTreeMap<Key, (KeyEntry, Arc<StoredBlob>)>,
    segments: HashMap<SegmentId, (Layout, Vec<Bytes>)>,
    next_serial: u64,
    next_sequence: u64,
    faults: Vec<(Call, ClientError)>,
    /// Errors to return from commits that are applied anyway.
    lost_responses: Vec<ClientError>,
    calls: BTreeMap<Call, usize>,
    open_segments: usize,
    write_once: bool,
    allows_extent_pages: bool,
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

pub(crate) struct FakeSegment {
    store: FakeStore,
    id: SegmentId,
    layout: Layout,
    transaction: TransactionId,
    rows: BTreeMap<u64, Bytes>,
    new_file: u64,
}

pub(crate) struct FakeBlob {
    store: FakeStore,
    entry: KeyEntry,
    stored: Arc<StoredBlob>,
}

impl FakeStore {
    pub(crate) fn new(layout: Layout) -> Self {
        Self(Arc::new(Mutex::new(FakeStoreState {
            layout,
            keys: BTreeMap::new(),
            segments: HashMap::new(),
            next_serial: 1,
            next_sequence: 1,
            faults: Vec::new(),
            lost_responses: Vec::new(),
            calls: BTreeMap::new(),
            open_segments: 0,
            write_once: false,
            allows_extent_pages: true,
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

    /// Refuses holes and more than 64 extents from now on, as a cluster with an older master does.
    pub(crate) fn forbid_extent_pages(&self) {
        self.0.lock().allows_extent_pages = false;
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

    pub(crate) fn attributes(&self, key: &str) -> Option<Attributes> {
        self.0.lock().keys.get(&key_of(key)).map(|(entry, _)| entry.attributes)
    }

    pub(crate) fn extents(&self, key: &str) -> Vec<Extent> {
        self.0.lock().keys.get(&key_of(key)).map(|(_, stored)| stored.extents.clone()).unwrap_or_default()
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
        assert!(self.allows_extent_pages || !(is_one_hole || ExtentPage::are_needed_for(&commit.extents)));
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

    fn change_name(&mut self, change: &NameChange) -> Result<(), ClientError> {
        let missing = |key: &Key| ClientError::KeyNotFound { key: key.to_string() };
        let Some(key) = change.keys().next() else { return Ok(()) };
        let (entry, _) = self.keys.get_mut(key).ok_or_else(|| missing(key))?;
        let is_written_over = change.serial != 0 && entry.grown_since > change.serial;
        if change.file != 0 && (change.file != entry.file || is_written_over) {
            return Err(ClientError::KeyChanged { key: key.to_string() });
        }
        match &change.kind {
            NameChangeKind::Attributes(_, attributes) => entry.attributes = *attributes,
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

impl BlobStore for FakeStore {
    type Segment = FakeSegment;
    type Blob = FakeBlob;
    type Watch = FakeWatch;

    fn known_entry(&self, key: &Key) -> Option<KeyEntry> {
        self.0.lock().known.get(key).copied()
    }

    async fn entry(&self, key: &Key) -> Result<Option<KeyEntry>, ClientError> {
        self.call(Call::Entry).await?;
        Ok(self.0.lock().keys.get(key).map(|(entry, _)| *entry))
    }

    async fn open(&self, key: &Key) -> Result<Option<FakeBlob>, ClientError> {
        self.call(Call::Open).await?;
        let mut state = self.0.lock();
        let found = state.keys.get(key).cloned();
        if let Some((entry, _)) = found.as_ref().filter(|_| state.caches_opened_entries) {
            state.known.insert(key.clone(), *entry);
        }
        Ok(found.map(|(entry, stored)| FakeBlob { store: self.clone(), entry, stored }))
    }

    fn allows_extent_pages(&self) -> bool {
        self.0.lock().allows_extent_pages
    }

    async fn is_write_once(&self) -> Result<bool, ClientError> {
        Ok(self.0.lock().write_once)
    }

    async fn list(&self, start_after: Option<&Key>, limit: u32) -> Result<ListPage, ClientError> {
        self.call(Call::List).await?;
        let state = self.0.lock();
        let behind = |key: &Key| start_after.is_none_or(|after| key > after);
        let mut keys: Vec<_> = state.keys.iter().filter(|(key, _)| behind(key)).collect();
        let more = keys.len() > limit as usize;
        keys.truncate(limit as usize);
        let continue_after = if more { keys.last().map(|(key, _)| (*key).clone()) } else { None };
        Ok(ListPage { keys: keys.into_iter().map(|(key, (entry, _))| (key.clone(), *entry)).collect(), continue_after })
    }

    async fn begin(
        &self,
        key: &Key,
        precondition: Precondition,
        layout: Option<Layout>,
    ) -> Result<FakeSegment, ClientError> {
        self.call(Call::Begin).await?;
        // Yield to other tasks, as a real request to a master would.
        tokio::task::yield_now().await;
        let mut state = self.0.lock();
        state.check(key, precondition)?;
        state.next_sequence += 1;
        state.open_segments += 1;
        let new_file = state.next_serial();
        Ok(FakeSegment {
            new_file,
            store: self.clone(),
            id: SegmentId::generate(),
            layout: layout.unwrap_or(state.layout),
            transaction: TransactionId { session: SessionId(1), sequence: state.next_sequence },
            rows: BTreeMap::new(),
        })
    }

    async fn commit(&self, commit: BlobCommit, file: FileChange) -> Result<KeyEntry, ClientError> {
        Ok(self.commit_after(&[], commit, file).await?.0)
    }

    async fn discard(&self, sealed: &Segment) {
        self.0.lock().segments.remove(&sealed.id);
    }

    async fn delete(&self, key: &Key) -> Result<(), ClientError> {
        self.call(Call::Delete).await?;
        let removed = self.0.lock().keys.remove(key);
        removed.map(drop).ok_or_else(|| ClientError::KeyNotFound { key: key.to_string() })
    }

    async fn rename(&self, from: &Key, to: &Key, no_replace: bool) -> Result<(), ClientError> {
        self.call(Call::Rename).await?;
        let mut state = self.0.lock();
        if !state.keys.contains_key(from) {
            return Err(ClientError::KeyNotFound { key: from.to_string() });
        }
        if no_replace || state.write_once {
            state.check(to, Precondition::Absent)?;
        }
        let moved = state.keys.remove(from).unwrap();
        state.keys.insert(to.clone(), moved);
        Ok(())
    }

    async fn set_attributes(
        &self,
        key: &Key,
        entry: &KeyEntry,
        attributes: Attributes,
    ) -> Result<KeyEntry, ClientError> {
        self.call(Call::SetAttributes).await?;
        let mut state = self.0.lock();
        state.check(key, Precondition::Blob(entry.blob))?;
        let (entry, _) = state.keys.get_mut(key).unwrap();
        entry.attributes = attributes;
        Ok(*entry)
    }

    async fn capacity(&self) -> Result<Capacity, ClientError> {
        let state = self.0.lock();
        let used: u64 = state.keys.values().map(|(entry, _)| entry.size_bytes).sum();
        Ok(Capacity { total_bytes: 1 << 30, free_bytes: (1 << 30) - used, keys: state.keys.len() as u64 })
    }

    async fn directory(&self) -> Result<DirectoryAttributes, ClientError> {
        Ok(self.0.lock().directory)
    }

    async fn set_directory(&self, attributes: DirectoryAttributes) -> Result<(), ClientError> {
        self.0.lock().directory = attributes;
        Ok(())
    }

    fn watch(&self) -> FakeWatch {
        self.0.lock().watches.watch()
    }

    fn made_change(&self, index: u64) -> bool {
        self.0.lock().watches.own_changes.contains(&index)
    }

    async fn find_name(&self, marker: &Key) -> Result<FoundName, ClientError> {
        self.call(Call::Entry).await.map(|()| self.0.lock().find_name(marker))
    }

    async fn list_directory(
        &self,
        prefix: &str,
        after: Option<&Key>,
        limit: u32,
    ) -> Result<DirectoryPage, ClientError> {
        self.call(Call::List).await.map(|()| self.0.lock().list_directory(prefix, after, limit))
    }

    async fn remove_directory(&self, marker: &Key) -> Result<DirectoryChange, ClientError> {
        self.call(Call::Delete).await.and_then(|()| self.0.lock().remove_directory(marker))
    }

    async fn rename_directory(
        &self,
        from: &Key,
        to: &Key,
        no_replace: bool,
        _parent_file: Option<u64>,
    ) -> Result<DirectoryChange, ClientError> {
        self.call(Call::Rename).await.and_then(|()| self.0.lock().rename_directory(from, to, no_replace))
    }

    async fn touch_directories(&self, touches: &[DirectoryTouch]) -> Result<(), ClientError> {
        self.call(Call::SetAttributes).await.map(|()| self.0.lock().touch_directories(touches))
    }
}

impl NameStore for FakeStore {
    fn with_attributes(mut blob: FakeBlob, attributes: Attributes) -> FakeBlob {
        blob.entry.attributes = attributes;
        blob
    }

    async fn commit_after(
        &self,
        changes: &[NameChange],
        commit: BlobCommit,
        file: FileChange,
    ) -> Result<(KeyEntry, Vec<Result<(), ClientError>>), ClientError> {
        self.call(Call::Commit).await?;
        tokio::task::yield_now().await;
        let mut state = self.0.lock();
        let before = state.keys.clone();
        let answers = changes.iter().map(|change| state.change_name(change)).collect();
        if let Err(refused) = state.check(&commit.key, commit.precondition) {
            state.keys = before;
            return Err(refused);
        }
        let bytes = state.gather(&commit);
        let stored = StoredBlob {
            layout: state.layout_of(&commit),
            extents: commit.extents,
            digest: commit.digest,
            bytes,
            killed_by: commit.writer_killed_by_signal,
        };
        let entry = state.publish(commit.key, commit.blob, stored, commit.attributes, file);
        state.lost_responses.pop().map_or(Ok((entry, answers)), Err)
    }

    async fn owns(&self, _keys: &[&Key]) -> bool {
        self.0.lock().allows_deferred_changes
    }

    async fn change_names(&self, changes: &[NameChange]) -> Vec<Result<(), ClientError>> {
        if let Err(error) = self.call(Call::ChangeNames).await {
            return vec![Err(error); changes.len()];
        }
        let mut state = self.0.lock();
        changes.iter().map(|change| state.change_name(change)).collect()
    }
}

impl OpenSegment for FakeSegment {
    fn layout(&self) -> Layout {
        self.layout
    }

    fn id(&self) -> SegmentId {
        self.id
    }

    fn new_file(&self) -> u64 {
        self.new_file
    }

    async fn write_row(&mut self, row: u64, data: Bytes) -> Result<(), ClientError> {
        self.store.call(Call::WriteRow).await?;
        tokio::task::yield_now().await;
        assert!(!data.is_empty() && data.len() <= self.layout.row_size_bytes());
        let mut kept = BytesMut::from(&data[..]);
        if let Some(old) = self.rows.get(&row).filter(|old| old.len() > data.len()) {
            kept.resize(old.len(), 0);
        }
        self.rows.insert(row, kept.freeze());
        Ok(())
    }

    async fn read_row(&mut self, row: u64, length: usize) -> Result<Bytes, ClientError> {
        self.store.call(Call::ReadRow).await?;
        tokio::task::yield_now().await;
        Ok(self.rows.get(&row).expect("the row was sent").slice(..length))
    }

    async fn seal(mut self, commit: &BlobCommit) -> Result<Segment, ClientError> {
        Ok(self.seal_readable(commit).await?.expect("this store keeps sealed rows readable"))
    }

    async fn seal_readable(&mut self, _commit: &BlobCommit) -> Result<Option<Segment>, ClientError> {
        self.store.call(Call::Seal).await?;
        let rows = self.rows.clone();
        let count = rows.len() as u64;
        assert_eq!(rows.keys().copied().collect::<Vec<_>>(), (0..count).collect::<Vec<_>>(), "rows must have no gaps");
        let full = self.layout.row_size_bytes();
        assert!(
            rows.iter().all(|(row, bytes)| *row + 1 == count || bytes.len() == full),
            "only the last row may be partial"
        );
        let length_bytes = rows.values().map(|bytes| bytes.len() as u64).sum();
        self.store.0.lock().segments.insert(self.id, (self.layout, rows.into_values().collect()));
        Ok(Some(Segment {
            id: self.id,
            layout: wire::Layout {
                data: u32::try_from(self.layout.data()).unwrap(),
                code: u32::try_from(self.layout.code()).unwrap(),
                cell_size_bytes: u32::try_from(self.layout.cell_size_bytes()).unwrap(),
                stripe_size_bytes: self.layout.stripe_size_bytes(),
            },
            length_bytes,
            chunks: vec![Chunk::default(); self.layout.chunks()],
            contents: None,
            uses: 0,
            version: 0,
            transaction: self.transaction,
        }))
    }

    async fn abort(self) {}
}

impl Drop for FakeSegment {
    fn drop(&mut self) {
        self.store.0.lock().open_segments -= 1;
    }
}

impl OpenBlob for FakeBlob {
    fn entry(&self) -> KeyEntry {
        self.entry
    }

    fn extents(&self) -> Vec<Extent> {
        self.stored.extents.clone()
    }

    fn layout(&self) -> Option<Layout> {
        (!self.stored.extents.is_empty()).then_some(self.stored.layout)
    }

    fn placement(&self) -> Placement {
        let chunks = self.layout().map_or(0, |layout| layout.chunks());
        Placement { nodes: (1..=chunks).map(|node| format!("node-{node}")).collect(), chunks, unreadable: 0 }
    }

    fn digest(&self) -> Digest {
        self.stored.digest
    }

    async fn read(&self, offset: u64, length: usize) -> Result<Bytes, ClientError> {
        self.store.call(Call::Read).await?;
        tokio::task::yield_now().await;
        let size = self.stored.bytes.len();
        let start = usize::try_from(offset).unwrap().min(size);
        Ok(self.stored.bytes.slice(start..(start + length).min(size)))
    }
}
