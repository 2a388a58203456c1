//! The in-memory [`BlobStore`]. It has no history, quotas, leases, extended attributes or outages.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use cairn_client::{
    Anchor, Anchoring, BlobCommit, BlobHold, ClientError, CommitAttributes, DirectoryChange, DirectoryTouch,
    FileChange, FollowedKey, FoundName, KeyReservation, NamePage, OpenWriteSource, PageDetail, Precondition,
    SessionFence, StampedChange, UserAttributeError,
};
use cairn_codec::Layout;
use cairn_proto::ids::{BlobId, SegmentId, SessionId, TransactionId};
use cairn_proto::records::{
    AttributeMask, Attributes, KEY_LIMIT_BYTES, Key, KeyEntry, StampedEntry, Usage, UserAttributeChange, UserAttributes,
};
use cairn_proto::security::Right;
use cairn_proto::wire;
use futures_util::future::try_join_all;
use tokio::time::Instant;

use super::blob::FakeBlob;
use super::segment::FakeSegment;
use super::{Call, FakeStore, StoredBlob};
use crate::filesystem::store::{
    Blob, BlobStore, Capacity, DirectoryAttributes, Enclosure, LockService, NewSegment, OpenWrites, SegmentLayout,
    StoreActivity, Watch,
};

type Result<T, E = ClientError> = std::result::Result<T, E>;

fn unsupported(what: &'static str) -> ClientError {
    ClientError::Refused { what, why: "the fake store does not support that".to_owned() }
}

impl FakeStore {
    async fn open_blob(&self, key: &Key) -> Result<Option<FakeBlob>> {
        self.call(Call::Open).await?;
        let mut state = self.0.lock();
        let found = state.keys.get(key).cloned();
        if let Some((entry, _)) = found.as_ref().filter(|_| state.caches_opened_entries) {
            state.known.insert(key.clone(), *entry);
        }
        Ok(found.map(|(entry, stored)| FakeBlob { store: self.clone(), entry, stored }))
    }
}

impl StoreActivity for FakeStore {
    fn last_transfer(&self) -> Option<Instant> {
        None
    }

    fn outage_since(&self) -> Option<Instant> {
        None
    }
}

#[async_trait]
impl BlobStore for FakeStore {
    fn known_stamped_entry(&self, key: &Key) -> Option<StampedEntry> {
        self.0.lock().known.get(key).map(|entry| (*entry).into())
    }

    fn seen_version(&self, _key: &Key) -> Option<(u64, BlobId)> {
        None
    }

    fn caches_entries(&self) -> bool {
        false
    }

    async fn stamped_entry(&self, key: &Key) -> Result<Option<StampedEntry>> {
        self.call(Call::Entry).await?;
        Ok(self.0.lock().keys.get(key).map(|(entry, _)| (*entry).into()))
    }

    async fn follow_key(&self, key: &Key, anchor: Anchor) -> Result<FollowedKey> {
        let current = self.0.lock().follow(key, anchor);
        let exists = current.is_some();
        Ok(FollowedKey::new(current.or_else(|| Some(key.clone())), exists))
    }

    async fn open(&self, key: &Key) -> Result<Option<Arc<dyn Blob>>> {
        Ok(self.open_blob(key).await?.map(|blob| Arc::new(blob) as _))
    }

    async fn open_showing(&self, key: &Key, shown: StampedEntry) -> Result<Option<Arc<dyn Blob>>> {
        let Some(mut blob) = self.open_blob(key).await? else { return Ok(None) };
        blob.entry.attributes = shown.entry.attributes;
        Ok(Some(Arc::new(blob)))
    }

    async fn open_after(&self, key: &Key, _earlier: &dyn Blob) -> Result<Option<Arc<dyn Blob>>> {
        self.open(key).await
    }

    async fn open_anchored(&self, key: &Key, anchor: Anchor) -> Result<Option<Arc<dyn Blob>>> {
        let key = self.0.lock().current_key(key, Some(anchor));
        self.open(&key).await
    }

    async fn open_ahead(&self, keys: &[Key]) -> Result<Vec<Option<Arc<dyn Blob>>>> {
        try_join_all(keys.iter().map(|key| self.open(key))).await
    }

    async fn open_former(&self, entry: KeyEntry) -> Result<Option<Arc<dyn Blob>>> {
        let stored = self.0.lock().saved_blobs.get(&entry.blob).cloned();
        Ok(stored.map(|stored| Arc::new(FakeBlob { store: self.clone(), entry, stored }) as _))
    }

    fn watch(&self) -> Box<dyn Watch> {
        Box::new(self.0.lock().watches.watch())
    }

    fn made_change(&self, index: u64) -> bool {
        self.0.lock().watches.own_changes.contains(&index)
    }

    fn is_past(&self) -> bool {
        false
    }

    fn observed_index(&self) -> u64 {
        0
    }

    async fn reserve(&self, key: &Key, _anchoring: Anchoring) -> Result<Option<KeyReservation>> {
        self.0.lock().check(key, Precondition::Absent).map(|()| None)
    }

    async fn create_blob(
        &self,
        key: &Key,
        anchor: Option<Anchor>,
        precondition: Precondition,
        layout: SegmentLayout,
    ) -> Result<Box<dyn NewSegment>> {
        self.call(Call::Begin).await?;
        // Yield to other tasks, as a real request to a master would.
        tokio::task::yield_now().await;
        let mut state = self.0.lock();
        state.check(&state.current_key(key, anchor), precondition)?;
        state.next_sequence += 1;
        state.open_segments += 1;
        let new_file = state.next_serial();
        Ok(Box::new(FakeSegment {
            new_file,
            store: self.clone(),
            id: SegmentId::generate(),
            layout: match layout {
                SegmentLayout::New(chosen) => chosen.unwrap_or(state.layout),
                SegmentLayout::Preferred(own, _) if own.chunks() > state.layout.chunks() => state.layout,
                SegmentLayout::Exact(own) | SegmentLayout::Preferred(own, _) => own,
            },
            first_writable_row: 0,
            is_sealed: false,
            transaction: TransactionId { session: SessionId(1), sequence: state.next_sequence },
            rows: BTreeMap::new(),
        }))
    }

    async fn take_prepared(&self, _key: &Key, _layout: Layout) -> Result<Option<Box<dyn NewSegment>>> {
        Ok(None)
    }

    async fn commit_blob(
        &self,
        commit: BlobCommit,
        file: FileChange,
        attributes: Option<&CommitAttributes>,
        anchoring: Anchoring,
    ) -> Result<KeyEntry> {
        if attributes.is_some_and(|attributes| attributes.user_attributes.is_some()) {
            return Err(unsupported("store extended attributes"));
        }
        self.call(Call::Commit).await?;
        tokio::task::yield_now().await;
        let mut state = self.0.lock();
        let key = state.current_key(&commit.key, anchoring.anchor);
        state.check(&key, commit.precondition)?;
        let bytes = state.gather(&commit);
        let stored = StoredBlob {
            layout: state.layout_of(&commit),
            extents: commit.extents,
            digest: commit.digest,
            bytes,
            killed_by: commit.writer_killed_by_signal,
        };
        let entry = state.publish(key, commit.blob, stored, commit.attributes, file);
        if let Some(replaced) = attributes.and_then(|attributes| attributes.replaces_unfinished.as_ref()) {
            state.unfinished.remove(&replaced.number);
        }
        state.lost_responses.pop().map_or(Ok(entry), Err)
    }

    fn hold(&self, commit: &BlobCommit) -> Option<BlobHold> {
        let mut state = self.0.lock();
        let stored = state.keys.values().find(|(entry, _)| entry.blob == commit.blob).map(|(_, it)| Arc::clone(it));
        state.saved_blobs.extend(stored.map(|stored| (commit.blob, stored)));
        None
    }

    async fn keep_refused(&self, _commit: BlobCommit, _source: Option<BlobId>, _anchor: Option<Anchor>) -> Result<u64> {
        Err(unsupported("keep the contents"))
    }

    async fn save_unfinished(
        &self,
        commit: BlobCommit,
        _source: Option<BlobId>,
        _anchor: Option<Anchor>,
        attributes: CommitAttributes,
    ) -> Result<(wire::UnfinishedId, StampedEntry, Usage)> {
        self.call(Call::Save).await?;
        let mut state = self.0.lock();
        let (layout, bytes, serial) = (state.layout_of(&commit), state.gather(&commit), state.next_serial());
        if let Some(replaced) = attributes.replaces_unfinished {
            state.unfinished.remove(&replaced.number);
        }
        let BlobCommit { key, blob, extents, digest, size_bytes, attributes, .. } = commit;
        state.saved_blobs.insert(blob, Arc::new(StoredBlob { layout, extents, digest, bytes, killed_by: 0 }));
        state.unfinished.insert(serial, (key.clone(), blob));
        let entry = KeyEntry { blob, serial, size_bytes, attributes, file: serial, grown_since: serial };
        Ok((
            wire::UnfinishedId { key: key.to_string(), number: serial, ..Default::default() },
            entry.into(),
            Usage::default(),
        ))
    }

    async fn release_unfinished(&self, version: wire::UnfinishedId, only_abandons: bool) -> Result<()> {
        if !only_abandons {
            self.0.lock().unfinished.remove(&version.number);
        }
        Ok(())
    }

    async fn end_write(&self, _file: u64, _is_incomplete: bool) -> Result<()> {
        Ok(())
    }

    async fn has_timed_out(&self, _fence: &SessionFence) -> Result<bool> {
        Ok(false)
    }

    fn check_locks(&self) -> Result<()> {
        Ok(())
    }

    async fn delete(&self, key: &Key) -> Result<()> {
        self.call(Call::Delete).await?;
        let removed = self.0.lock().keys.remove(key);
        removed.map(drop).ok_or_else(|| ClientError::KeyNotFound { key: key.to_string() })
    }

    async fn rename_into(&self, from: &Key, to: &Key, no_replace: bool, _parent_file: Option<u64>) -> Result<()> {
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

    async fn rename_after(&self, _: (&Key, &Key), _: bool, _: Option<u64>, _: &StampedEntry) -> Result<bool> {
        Ok(false)
    }

    async fn set_masked_attributes(
        &self,
        key: &Key,
        current: &StampedEntry,
        attributes: Attributes,
        mask: AttributeMask,
    ) -> Result<StampedEntry> {
        self.call(Call::SetAttributes).await?;
        let mut state = self.0.lock();
        state.check(key, Precondition::Blob(current.entry.blob))?;
        let (entry, _) = state.keys.get_mut(key).unwrap();
        entry.attributes = mask.apply(entry.attributes, attributes);
        Ok((*entry).into())
    }

    async fn may_batch(&self, _key: &Key) -> bool {
        self.0.lock().allows_deferred_changes
    }

    async fn change_names(&self, changes: &[(StampedChange, AttributeMask)]) -> Vec<Result<()>> {
        if let Err(error) = self.call(Call::ChangeNames).await {
            return vec![Err(error); changes.len()];
        }
        let mut state = self.0.lock();
        changes.iter().map(|(stamped, mask)| state.change_name(&stamped.change, *mask)).collect()
    }

    async fn user_attributes(&self, key: &Key) -> Result<Option<(StampedEntry, UserAttributes)>> {
        Ok(self.stamped_entry(key).await?.map(|entry| (entry, UserAttributes::default())))
    }

    async fn change_user_attributes(
        &self,
        _key: &Key,
        _file: u64,
        _change: &UserAttributeChange,
    ) -> Result<StampedEntry, UserAttributeError> {
        Err(unsupported("store extended attributes").into())
    }

    async fn directory(&self) -> Result<DirectoryAttributes> {
        Ok(self.0.lock().directory)
    }

    async fn enclosure(&self) -> Result<Enclosure> {
        Ok(Enclosure::default())
    }

    async fn set_root_marker(&self, _: Attributes, _: AttributeMask) -> Result<()> {
        Ok(())
    }

    async fn set_directory(&self, attributes: DirectoryAttributes) -> Result<()> {
        self.0.lock().directory = attributes;
        Ok(())
    }

    async fn root_user_attributes(&self) -> Result<UserAttributes> {
        Ok(UserAttributes::default())
    }

    async fn set_root_user_attributes(&self, _user_attributes: &UserAttributes) -> Result<()> {
        Err(unsupported("store extended attributes"))
    }

    async fn find_name(&self, marker: &Key) -> Result<FoundName> {
        self.call(Call::Entry).await.map(|()| self.0.lock().find_name(marker))
    }

    async fn find_name_with_blob(&self, marker: &Key) -> Result<(FoundName, Option<Arc<dyn Blob>>)> {
        Ok((self.find_name(marker).await?, None))
    }

    async fn list_names(
        &self,
        directory: Option<&str>,
        start_after: Option<&Key>,
        limit: u32,
        _detail: PageDetail,
    ) -> Result<NamePage> {
        self.call(Call::List).await?;
        let state = self.0.lock();
        Ok(match directory {
            Some(prefix) => state.list_directory(prefix, start_after, limit).into(),
            None => state.list_keys(start_after, limit).into(),
        })
    }

    async fn remove_directory(&self, marker: &Key) -> Result<DirectoryChange> {
        self.call(Call::Delete).await.and_then(|()| self.0.lock().remove_directory(marker))
    }

    async fn rename_directory(
        &self,
        from: &Key,
        to: &Key,
        no_replace: bool,
        _parent_file: Option<u64>,
    ) -> Result<DirectoryChange> {
        self.call(Call::Rename).await.and_then(|()| self.0.lock().rename_directory(from, to, no_replace))
    }

    async fn touch_directories(&self, touches: &[DirectoryTouch]) -> Result<()> {
        self.call(Call::SetAttributes).await.map(|()| self.0.lock().touch_directories(touches))
    }

    async fn prepare_directory(&self, _marker: &Key, _layout: Option<Layout>) -> Result<()> {
        Ok(())
    }

    async fn renew_lease(&self, _key: &Key) -> Result<()> {
        Ok(())
    }

    async fn open_leased(&self, _key: &Key) -> Result<Option<Arc<dyn Blob>>> {
        Ok(None)
    }

    async fn is_known_missing(&self, _key: &Key) -> bool {
        false
    }

    async fn is_hidden_by_lease(&self, _key: &Key) -> Result<bool> {
        Ok(false)
    }

    async fn is_write_once(&self) -> Result<bool> {
        Ok(self.0.lock().write_once)
    }

    async fn keeps_history(&self) -> Result<bool> {
        Ok(false)
    }

    async fn check_rights(&self, _key: &Key, _rights: &[Right]) -> Result<()> {
        Ok(())
    }

    fn key_limit_bytes(&self) -> usize {
        KEY_LIMIT_BYTES
    }

    async fn capacity(&self) -> Result<Capacity> {
        let state = self.0.lock();
        let used: u64 = state.keys.values().map(|(entry, _)| entry.size_bytes).sum();
        Ok(Capacity { total_bytes: 1 << 30, free_bytes: (1 << 30) - used, keys: state.keys.len() as u64 })
    }

    fn is_low_on_space(&self) -> bool {
        false
    }

    async fn quotas(&self) -> Result<Vec<wire::Quota>> {
        Ok(Vec::new())
    }

    fn limits_generation(&self, _key: &Key) -> Option<u64> {
        None
    }

    fn may_share(&self, _from: &Key, _to: &Key) -> Result<bool> {
        Ok(true)
    }

    async fn limits_of(&self, _key: &Key, _anchor: Option<Anchor>) -> Result<wire::GetQuotasResponse> {
        Ok(wire::GetQuotasResponse { allows_unfinished: true, ..Default::default() })
    }

    fn shared_locks(&self) -> Option<Arc<dyn LockService>> {
        None
    }

    fn session_fence(&self) -> SessionFence {
        SessionFence::default()
    }

    fn set_write_timeout(&self, _timeout: Option<Duration>) {}

    fn request_deadline(&self) -> Instant {
        Instant::now() + Self::REQUEST_TIMEOUT
    }

    fn had_outage_since(&self, _start: Instant) -> bool {
        false
    }

    fn has_waiting_writes(&self) -> bool {
        false
    }

    fn report_open_writes(&self, _list: OpenWrites) -> Arc<OpenWriteSource> {
        Arc::new(Vec::new)
    }

    fn report_lost_write(&self, _key: &Key, _cause: String) {}
}
