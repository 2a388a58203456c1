//! The [`BlobStore`] implementation that is backed by a cluster client.

mod following;
mod locks;

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use cairn_client::{
    Anchor, Anchoring, BlobCommit, BlobReader, Client, ClientError, CommitAttributes, CommitOptions, DirectoryChange,
    DirectoryPage, DirectoryTouch, FileChange, FoundBlob, FoundName, KeyView, KeyWatch, ListPage, NameChange, NamePage,
    PageDetail, Precondition, SegmentChain, StampedChange, StampedPage, Transfer, UserAttributeError, WatchEvent,
};
use cairn_codec::{Digest, Layout};
use cairn_proto::ids::SegmentId;
use cairn_proto::records::{
    AttributeMask, Attributes, Chunk, Extent, KEY_LIMIT_BYTES, Key, KeyChange, KeyEntry, Segment, StampedEntry,
    UploadKey, UserAttributeChange, UserAttributes, prefix_pattern,
};
use cairn_proto::security::Right;
use cairn_proto::wire;
use tokio::time::Instant;

use super::blob_store::{
    BlobStore, Capacity, DirectoryAttributes, NameStore, OpenBlob, OpenSegment, Placement, REPLACE_RIGHTS, StoreWatch,
};
use super::cluster::{ClusterAccess, KeyPrefix};
use super::compat::basic_forms;
use super::lock_service::SharedLocks;
use super::progress::StoreActivity;

/// The key under which the key-value service stores the directory's attributes.
const DIRECTORY_KEY: &str = "cairn/directory";
/// The key of the directory's extended attributes. Older mounts would drop them from the value at [`DIRECTORY_KEY`].
const ROOT_USER_ATTRIBUTES_KEY: &str = "cairn/directory-xattrs";

/// A store that exposes the cluster's keys under a prefix, with the prefix removed. The prefix may be empty.
#[derive(Debug, Clone)]
pub struct ClientStore {
    client: Client,
    view: KeyView,
    prefix: KeyPrefix,
}

/// An open blob, with a separate reader for each file handle.
pub struct ClientBlob {
    stamped: StampedEntry,
    found: Arc<FoundBlob>,
    reader: BlobReader,
}

/// A segment being written.
pub struct ClientSegment {
    writer: SegmentChain,
    store: ClientStore,
}

/// A watch of the keys under a store's prefix.
pub struct ClientWatch {
    source: WatchSource,
    store: ClientStore,
}

enum WatchSource {
    Masters(Box<KeyWatch>),
    /// A past state, which never changes. Holds its log index until the start of the watch has been reported.
    Past(Option<u64>),
}

impl ClientStore {
    /// Creates a store for the keys that begin with `prefix`.
    pub fn new(client: Client, prefix: &str) -> Self {
        client.keep_open_files();
        Self { view: client.view(), client, prefix: KeyPrefix(prefix.into()) }
    }

    /// Creates a store that reads the keys under `prefix` from `view`. Mount a view of the past read-only, because
    /// changes would apply to the present.
    pub fn of_view(view: KeyView, prefix: &str) -> Self {
        let present = Self::new(view.client().clone(), prefix);
        Self { view, ..present }
    }

    /// Strips the prefix from listed keys, and omits a key of which no name remains.
    /// Returns the name of a listed key, or `None` if it is not shown.
    fn listed_name(&self, key: &Key) -> Option<Key> {
        // An ordinary file under `.s3/` leads `rm -r` into directories whose listings have the keys of uploads.
        self.prefix.strip(key).filter(|_| !UploadKey::is_hidden(key.as_str(), &self.prefix.0))
    }

    fn without_prefix(&self, mut page: NamePage) -> NamePage {
        let rename = |key: &mut Key| self.listed_name(key).map(|name| *key = name).is_some();
        page.entries.keys.retain_mut(|(key, _)| rename(key));
        page.entries.directories.retain_mut(|(key, _)| rename(key));
        page.names.retain_mut(|name| rename(&mut name.key));
        page.entries.continue_after = page.entries.continue_after.and_then(|key| self.prefix.strip(&key));
        page
    }

    fn directory_key(&self) -> Key {
        let key = format!("{}{DIRECTORY_KEY}", self.prefix.0);
        // With a very long prefix the key would exceed the length limit, so the prefix itself is used.
        Key::try_from(key)
            .unwrap_or_else(|_| Key::try_from(&*self.prefix.0).expect("the prefix is validated before mounting"))
    }

    fn root_user_attributes_key(&self) -> Result<Key, ClientError> {
        self.prefix.prepend(&ROOT_USER_ATTRIBUTES_KEY.try_into()?)
    }

    fn blob_of(&self, found: FoundBlob) -> ClientBlob {
        let found = Arc::new(found);
        ClientBlob { stamped: found.stamped_entry(), reader: self.client.reader(found.clone()), found }
    }

    /// Opens a transaction for the cluster key `key`.
    async fn begin_at(
        &self,
        key: &Key,
        precondition: Precondition,
        layout: Option<Layout>,
    ) -> Result<ClientSegment, ClientError> {
        self.client.check_locks("write the file")?;
        // The masters check the right to replace only at the commit, and do not see the key of a prepared transaction.
        let replaces = matches!(precondition, Precondition::Blob(_));
        self.client.check_rights(key, if replaces { REPLACE_RIGHTS } else { &[Right::Write] }).await?;
        let writer = self.client.begin(key, precondition, layout).await?.without_quota_checks().into();
        Ok(ClientSegment { writer, store: self.clone() })
    }

    fn prefixed_changes(&self, changes: &[NameChange]) -> Result<Vec<NameChange>, ClientError> {
        changes.iter().map(|change| change.with_keys(|name| self.prefix.prepend(name))).collect()
    }
}

impl BlobStore for ClientStore {
    type Segment = ClientSegment;
    type Blob = ClientBlob;
    type Watch = ClientWatch;

    basic_forms!();

    fn cluster(&self) -> ClusterAccess<'_> {
        ClusterAccess::new(&self.view, &self.prefix)
    }

    async fn open(&self, key: &Key) -> Result<Option<ClientBlob>, ClientError> {
        Ok(self.view.look_up(&self.prefix.prepend(key)?).await?.map(|found| self.blob_of(found)))
    }

    async fn open_after(&self, key: &Key, earlier: &ClientBlob) -> Result<Option<ClientBlob>, ClientError> {
        if self.view.index().is_some() {
            return self.open(key).await;
        }
        Ok(self
            .client
            .look_up_after(&self.prefix.prepend(key)?, &earlier.reader)
            .await?
            .map(|found| self.blob_of(found)))
    }

    async fn open_ahead(&self, keys: &[Key]) -> Result<Vec<Option<ClientBlob>>, ClientError> {
        let keys = keys.iter().map(|key| self.prefix.prepend(key)).collect::<Result<Vec<_>, _>>()?;
        let found = self.view.look_up_many(&keys).await?;
        Ok(found.into_iter().map(|found| found.map(|found| self.blob_of(found))).collect())
    }

    async fn open_former(&self, entry: KeyEntry) -> Result<Option<ClientBlob>, ClientError> {
        Ok(self.client.look_up_blob(entry).await?.map(|found| self.blob_of(found)))
    }

    fn allows_extent_pages(&self) -> bool {
        self.client.allows_extent_pages()
    }

    async fn is_write_once(&self) -> Result<bool, ClientError> {
        self.client.is_write_once().await
    }

    async fn check_rights(&self, key: &Key, rights: &[Right]) -> Result<(), ClientError> {
        self.client.check_rights(&self.prefix.prepend(key)?, rights).await
    }

    async fn list_stamped(&self, start_after: Option<&Key>, limit: u32) -> Result<StampedPage, ClientError> {
        let page = self.list_names(None, start_after, limit, PageDetail::Entries).await?.entries;
        Ok(StampedPage { keys: page.keys, continue_after: page.continue_after })
    }

    async fn discard(&self, sealed: &Segment) {
        self.client.discard(sealed).await;
    }

    async fn delete(&self, key: &Key) -> Result<(), ClientError> {
        self.client.delete(&self.prefix.prepend(key)?, Precondition::None).await
    }

    async fn capacity(&self) -> Result<Capacity, ClientError> {
        let status = self.client.status_for(wire::StatusScope::Capacity).await?;
        Ok(Capacity { total_bytes: status.total_bytes, free_bytes: status.free_bytes, keys: status.keys })
    }

    async fn quotas(&self) -> Result<Vec<wire::Quota>, ClientError> {
        match self.client.quotas_over(&self.prefix.0).await {
            Err(ClientError::AccessDenied { .. }) => Ok(Vec::new()),
            quotas => quotas,
        }
    }

    async fn directory(&self) -> Result<DirectoryAttributes, ClientError> {
        let key = self.directory_key();
        let Some(kept) = self.client.get_value(&key).await? else { return Ok(DirectoryAttributes::default()) };
        Ok(serde_json::from_slice(&kept).unwrap_or_else(|error| {
            tracing::warn!(%key, %error, "cannot parse the stored directory attributes; using the mount's defaults");
            DirectoryAttributes::default()
        }))
    }

    async fn set_directory(&self, attributes: DirectoryAttributes) -> Result<(), ClientError> {
        let text = serde_json::to_vec(&attributes).expect("integers always serialize to JSON");
        self.client.put_value(&self.directory_key(), text.into()).await
    }

    fn watch(&self) -> ClientWatch {
        let source = match self.view.index() {
            None => WatchSource::Masters(Box::new(self.client.watch_prefix(&self.prefix.0))),
            index => WatchSource::Past(index),
        };
        ClientWatch { source, store: self.clone() }
    }

    fn shared_locks(&self) -> Option<SharedLocks> {
        self.view.index().is_none().then(|| SharedLocks(Arc::new(self.clone())))
    }

    fn made_change(&self, index: u64) -> bool {
        self.client.made_change(index)
    }

    fn activity(&self) -> Option<Arc<dyn StoreActivity>> {
        Some(Arc::new(self.clone()))
    }

    fn known_stamped_entry(&self, key: &Key) -> Option<StampedEntry> {
        self.view.known_entry(&self.prefix.prepend(key).ok()?)
    }

    async fn stamped_entry(&self, key: &Key) -> Result<Option<StampedEntry>, ClientError> {
        self.view.entry(&self.prefix.prepend(key)?).await
    }

    async fn set_masked_attributes(
        &self,
        key: &Key,
        current: &StampedEntry,
        attributes: Attributes,
        mask: AttributeMask,
    ) -> Result<StampedEntry, ClientError> {
        self.client.set_masked_attributes(&self.prefix.prepend(key)?, current.entry.blob, attributes, mask).await
    }

    async fn open_anchored(&self, key: &Key, anchor: Anchor) -> Result<Option<Self::Blob>, ClientError> {
        self.open_following(self.prefix.prepend(key)?, anchor).await
    }

    async fn begin_anchored(
        &self,
        key: &Key,
        anchor: Option<Anchor>,
        precondition: Precondition,
        layout: Option<Layout>,
    ) -> Result<Self::Segment, ClientError> {
        let key = self.prefix.prepend(key)?;
        match anchor {
            Some(anchor) => Box::pin(self.begin_following(key, anchor, precondition, layout)).await,
            None => self.begin_at(&key, precondition, layout).await,
        }
    }

    async fn begin_prepared(&self, key: &Key, layout: Layout) -> Result<Option<ClientSegment>, ClientError> {
        let key = self.prefix.prepend(key)?;
        self.client.check_locks("write the file")?;
        self.client.check_rights(&key, REPLACE_RIGHTS).await?;
        let writer = self.client.begin_prepared(&key, layout).await?;
        Ok(writer.map(|writer| ClientSegment { writer: writer.without_quota_checks().into(), store: self.clone() }))
    }

    async fn commit_anchored(
        &self,
        commit: BlobCommit,
        file: FileChange,
        attributes: Option<&CommitAttributes>,
        anchoring: Anchoring,
    ) -> Result<KeyEntry, ClientError> {
        let CommitAttributes { user_attributes, merge: attribute_merge, .. } = attributes.cloned().unwrap_or_default();
        let options = CommitOptions { user_attributes, attribute_merge, anchoring, ..CommitOptions::default() };
        Ok(self.client.commit_with(self.prefix.prepend_to_commit(&commit)?, file, &options).await?.0)
    }

    async fn rename_into(
        &self,
        from: &Key,
        to: &Key,
        no_replace: bool,
        parent_file: Option<u64>,
    ) -> Result<(), ClientError> {
        self.client.rename_into(&self.prefix.prepend(from)?, &self.prefix.prepend(to)?, no_replace, parent_file).await
    }

    fn key_limit_bytes(&self) -> usize {
        KEY_LIMIT_BYTES.saturating_sub(self.prefix.0.len())
    }

    async fn check_directories(&self) -> Result<(), ClientError> {
        self.client.check_directories().await
    }

    async fn find_name(&self, marker: &Key) -> Result<FoundName, ClientError> {
        self.view.find_name(&self.prefix.prepend(marker)?).await
    }

    async fn find_name_with_blob(&self, marker: &Key) -> Result<(FoundName, Option<ClientBlob>), ClientError> {
        let (found, blob) = self.view.find_name_with_blob(&self.prefix.prepend(marker)?).await?;
        Ok((found, blob.map(|blob| self.blob_of(blob))))
    }

    async fn list_directory(
        &self,
        prefix: &str,
        start_after: Option<&Key>,
        limit: u32,
    ) -> Result<DirectoryPage, ClientError> {
        Ok(self.list_names(Some(prefix), start_after, limit, PageDetail::Entries).await?.entries)
    }

    async fn list_names(
        &self,
        directory: Option<&str>,
        start_after: Option<&Key>,
        limit: u32,
        detail: PageDetail,
    ) -> Result<NamePage, ClientError> {
        let after = start_after.map(|name| self.prefix.prepend(name)).transpose()?;
        let Some(directory) = directory else {
            let page = self.view.list_names(&prefix_pattern(&self.prefix.0), after.as_ref(), limit, detail).await?;
            return Ok(if self.prefix.0.is_empty() { page } else { self.without_prefix(page) });
        };
        let prefix = format!("{}{directory}", self.prefix.0);
        let page = if after.is_none() && detail != PageDetail::NeededEntries {
            self.view.walk_directory(&prefix, limit, detail).await?
        } else {
            self.view.list_directory_names(&prefix, after.as_ref(), limit, detail).await?
        };
        Ok(self.without_prefix(page))
    }

    async fn remove_directory(&self, marker: &Key) -> Result<DirectoryChange, ClientError> {
        self.client.remove_directory(&self.prefix.prepend(marker)?).await
    }

    async fn rename_directory(
        &self,
        from: &Key,
        to: &Key,
        no_replace: bool,
        parent_file: Option<u64>,
    ) -> Result<DirectoryChange, ClientError> {
        self.client
            .rename_directory_into(&self.prefix.prepend(from)?, &self.prefix.prepend(to)?, no_replace, parent_file)
            .await
    }

    async fn touch_directories(&self, touches: &[DirectoryTouch]) -> Result<(), ClientError> {
        let full = |touch: &DirectoryTouch| {
            Ok(DirectoryTouch { marker: self.prefix.prepend(&touch.marker)?, file: touch.file, time: touch.time })
        };
        self.client.touch_directories(&touches.iter().map(full).collect::<Result<Vec<_>, ClientError>>()?).await
    }

    async fn allows_links_and_user_attributes(&self) -> Result<bool, ClientError> {
        self.client.allows_links_and_user_attributes().await
    }

    async fn user_attributes(&self, key: &Key) -> Result<Option<(StampedEntry, UserAttributes)>, ClientError> {
        self.view.user_attributes(&self.prefix.prepend(key)?).await
    }

    async fn change_user_attributes(
        &self,
        key: &Key,
        file: u64,
        change: &UserAttributeChange,
    ) -> Result<StampedEntry, UserAttributeError> {
        self.client.change_user_attributes(&self.prefix.prepend(key)?, file, change).await
    }

    async fn root_user_attributes(&self) -> Result<UserAttributes, ClientError> {
        // A prefix that is too long for the key cannot have stored any.
        let Ok(key) = self.root_user_attributes_key() else { return Ok(UserAttributes::default()) };
        let stored = self.client.get_value(&key).await?.unwrap_or_default();
        UserAttributes::decode(&stored).map_err(|_| ClientError::Refused {
            what: "read the directory's extended attributes",
            why: format!("the value of {:?} is damaged; empty it with cairn kv put", key.as_str()),
        })
    }

    async fn set_root_user_attributes(&self, user_attributes: &UserAttributes) -> Result<(), ClientError> {
        self.client.put_value(&self.root_user_attributes_key()?, user_attributes.encode()).await
    }
}

impl StoreActivity for ClientStore {
    fn last_transfer(&self) -> Option<Instant> {
        self.client.last_transfer()
    }

    fn outage_since(&self) -> Option<Instant> {
        self.client.outage_since()
    }
}

impl NameStore for ClientStore {
    fn with_attributes(mut blob: ClientBlob, attributes: Attributes) -> ClientBlob {
        blob.stamped.entry.attributes = attributes;
        blob
    }

    fn with_stamped_entry(mut blob: ClientBlob, stamped: StampedEntry) -> ClientBlob {
        blob.stamped.changed = stamped.changed;
        Self::with_attributes(blob, stamped.entry.attributes)
    }

    async fn commit_after(
        &self,
        changes: &[NameChange],
        commit: BlobCommit,
        file: FileChange,
    ) -> Result<(KeyEntry, Vec<Result<(), ClientError>>), ClientError> {
        let options = CommitOptions { before: self.prefixed_changes(changes)?, ..CommitOptions::default() };
        self.client.commit_with(self.prefix.prepend_to_commit(&commit)?, file, &options).await
    }

    async fn owns(&self, keys: &[&Key]) -> bool {
        match keys.iter().map(|key| self.prefix.prepend(key)).collect::<Result<Vec<_>, _>>() {
            // After the loss of a lock, the change must fail while its caller waits.
            Ok(_) if self.client.check_locks("defer the change").is_err() => false,
            Ok(keys) => self.client.owns(&keys.iter().collect::<Vec<_>>()).await,
            Err(_) => false,
        }
    }

    async fn change_names(&self, changes: &[NameChange]) -> Vec<Result<(), ClientError>> {
        match self.prefixed_changes(changes) {
            Ok(changes) => self.client.change_names(&changes).await,
            Err(error) => vec![Err(error); changes.len()],
        }
    }

    async fn change_names_once(&self, changes: &[StampedChange]) -> Vec<Result<(), ClientError>> {
        let masked: Vec<_> = changes.iter().map(|stamped| (stamped.clone(), AttributeMask::ALL)).collect();
        self.change_names_masked(&masked).await
    }

    async fn change_names_masked(&self, changes: &[(StampedChange, AttributeMask)]) -> Vec<Result<(), ClientError>> {
        let full = |(stamped, mask): &(StampedChange, AttributeMask)| {
            Ok((
                StampedChange { change: stamped.change.with_keys(|name| self.prefix.prepend(name))?, ..*stamped },
                *mask,
            ))
        };
        match changes.iter().map(full).collect::<Result<Vec<_>, ClientError>>() {
            Ok(changes) => self.change_names_following(&changes).await,
            Err(error) => vec![Err(error); changes.len()],
        }
    }
}

impl StoreWatch for ClientWatch {
    async fn next(&mut self) -> Result<WatchEvent, ClientError> {
        let event = match &mut self.source {
            WatchSource::Masters(watch) => watch.next().await?,
            WatchSource::Past(unreported) => match unreported.take() {
                Some(applied_index) => WatchEvent::Begun { applied_index },
                None => std::future::pending().await,
            },
        };
        let WatchEvent::Changes { changes, applied_index } = event else { return Ok(event) };
        let named = |change: KeyChange| Some(KeyChange { key: self.store.prefix.strip(&change.key)?, ..change });
        Ok(WatchEvent::Changes { changes: changes.into_iter().filter_map(named).collect(), applied_index })
    }
}

impl OpenSegment for ClientSegment {
    fn layout(&self) -> Layout {
        *self.writer.first().layout()
    }

    fn id(&self) -> SegmentId {
        self.writer.first().segment()
    }

    fn new_file(&self) -> u64 {
        self.writer.first().new_file()
    }

    async fn make_room(&mut self, length: usize) -> Result<(), ClientError> {
        let _transfer = Transfer::begin();
        self.writer.make_room(length).await
    }

    fn first_writable_row(&self) -> u64 {
        self.writer.first_writable_row()
    }

    fn locate(&self, extents: Vec<Extent>) -> Vec<Extent> {
        self.writer.locate(extents)
    }

    async fn write_row(&mut self, row: u64, data: Bytes) -> Result<(), ClientError> {
        let _transfer = Transfer::begin();
        self.writer.write_row(row, data).await
    }

    async fn read_row(&mut self, row: u64, length: usize) -> Result<Bytes, ClientError> {
        self.read_range(row, 0..length).await
    }

    async fn read_range(&mut self, row: u64, range: Range<usize>) -> Result<Bytes, ClientError> {
        let _transfer = Transfer::begin();
        self.writer.read_range(row, range).await
    }

    async fn may_lack_space(&mut self, row_length: usize) -> bool {
        self.writer.last().may_lack_space(row_length).await
    }

    async fn confirm_rows(&mut self) -> Result<(), ClientError> {
        let _transfer = Transfer::begin();
        self.writer.last().flush().await
    }

    async fn seal(self, commit: &BlobCommit) -> Result<Segment, ClientError> {
        let commit = self.store.prefix.prepend_to_commit(commit)?;
        let _transfer = Transfer::begin();
        self.writer.seal_for(&commit).await
    }

    async fn seal_readable(&mut self, commit: &BlobCommit) -> Result<Option<Segment>, ClientError> {
        let commit = self.store.prefix.prepend_to_commit(commit)?;
        let _transfer = Transfer::begin();
        self.writer.seal_readable(&commit).await.map(Some)
    }

    async fn abort(self) {
        self.writer.abort().await;
    }
}

impl OpenBlob for ClientBlob {
    fn entry(&self) -> KeyEntry {
        self.stamped.entry
    }

    fn stamped_entry(&self) -> StampedEntry {
        self.stamped
    }

    fn extents(&self) -> Vec<Extent> {
        self.found.blob().extents.clone()
    }

    fn next_data(&self, offset: u64) -> Option<Range<u64>> {
        self.found.next_data(offset)
    }

    fn layout(&self) -> Option<Layout> {
        self.found.layout().copied()
    }

    fn placement(&self) -> Placement {
        let on_nodes = self.found.segments().iter().filter(|segment| segment.contents.is_none());
        let chunks: Vec<&Chunk> = on_nodes.flat_map(|segment| &segment.chunks).collect();
        let places = chunks.iter().filter_map(|chunk| self.found.node(chunk.place?.node));
        let nodes: BTreeSet<String> = places.map(|node| node.name.clone()).collect();
        let unreadable = chunks.iter().filter(|chunk| !self.found.chunk_state(chunk).can_be_read()).count();
        Placement { nodes: nodes.into_iter().collect(), chunks: chunks.len(), unreadable }
    }

    fn digest(&self) -> Digest {
        Digest::from_bytes(self.found.blob().digest)
    }

    async fn read(&self, offset: u64, length: usize) -> Result<Bytes, ClientError> {
        let _transfer = Transfer::begin();
        self.reader.read(offset, length).await
    }

    async fn read_pieces(&self, offset: u64, length: usize) -> Result<Vec<Bytes>, ClientError> {
        let _transfer = Transfer::begin();
        self.reader.read_pieces(offset, length).await
    }

    async fn peek(&self, offset: u64, length: usize) -> Result<Bytes, ClientError> {
        let _transfer = Transfer::begin();
        self.reader.peek(offset, length).await
    }

    fn prefetch(&self, length: u64) {
        self.reader.prefetch(length);
    }

    fn reopen(&self) -> Option<Self> {
        Some(Self { stamped: self.stamped, found: Arc::clone(&self.found), reader: self.reader.reopen() })
    }
}
