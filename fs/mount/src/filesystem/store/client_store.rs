//! The [`BlobStore`] implementation that is backed by a cluster client.

mod blob;
mod enclosure;
mod following;
mod key_prefix;
mod locks;
mod segment;
mod watch;

use std::any::Any;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use cairn_client::{
    Anchor, Anchoring, BlobCommit, BlobHold, Client, ClientError, CommitAttributes, CommitOptions, DirectoryChange,
    DirectoryTouch, FileChange, FollowedKey, FoundBlob, FoundName, KeyReservation, KeyView, NamePage, OpenWriteSource,
    PageDetail, Precondition, SegmentWriter, SessionFence, StampedChange, UserAttributeError,
};
use cairn_codec::Layout;
use cairn_proto::ids::BlobId;
use cairn_proto::records::{
    AttributeMask, Attributes, KEY_LIMIT_BYTES, Key, KeyEntry, StampedEntry, UploadKey, Usage, UserAttributeChange,
    UserAttributes, prefix_pattern,
};
use cairn_proto::security::Right;
use cairn_proto::wire;
use tokio::time::Instant;

use super::blob_store::{Blob, BlobStore, NewSegment, OpenWrites, StoreActivity, Watch};
use super::lock_service::LockService;
use super::values::{Capacity, DirectoryAttributes, Enclosure, REPLACE_RIGHTS, SegmentLayout};
use blob::ClientBlob;
use key_prefix::KeyPrefix;
use segment::ClientSegment;
use watch::ClientWatch;

/// The key under which the key-value service stores the directory's attributes.
const DIRECTORY_KEY: &str = "cairn/directory";
/// The key of the directory's extended attributes.
const ROOT_USER_ATTRIBUTES_KEY: &str = "cairn/directory-xattrs";

/// A store that exposes the cluster's keys under a prefix, with the prefix removed. The prefix may be empty.
#[derive(Debug, Clone)]
pub struct ClientStore {
    client: Client,
    view: KeyView,
    prefix: KeyPrefix,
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

    /// Returns the client and the prefix, unless the store shows a past state.
    pub(crate) fn present(&self) -> Option<(Client, String)> {
        self.view.index().is_none().then(|| (self.client.clone(), self.prefix.0.to_string()))
    }

    /// Returns the name of a listed key, or `None` if it is not shown.
    fn listed_name(&self, key: &Key) -> Option<Key> {
        // An ordinary file under `.s3/` leads `rm -r` into directories whose listings have the keys of uploads.
        self.prefix.strip(key).filter(|_| !UploadKey::is_hidden(key.as_str(), &self.prefix.0))
    }

    /// Strips the prefix from listed keys, and omits a key of which no name remains.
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

    fn blob_of(&self, found: FoundBlob) -> Arc<dyn Blob> {
        Arc::new(ClientBlob::new(&self.client, found))
    }

    fn segment_of(&self, writer: SegmentWriter) -> Box<dyn NewSegment> {
        Box::new(ClientSegment { writer: writer.without_quota_checks().into(), prefix: self.prefix.clone() })
    }

    /// Opens a transaction for the cluster key `key`.
    async fn begin_at(
        &self,
        key: &Key,
        precondition: Precondition,
        layout: SegmentLayout,
    ) -> Result<Box<dyn NewSegment>, ClientError> {
        self.client.check_locks("write the file")?;
        // The masters check the right to replace only at the commit, and do not see the key of a prepared transaction.
        let replaces = matches!(precondition, Precondition::Blob(_));
        self.client.check_rights(key, if replaces { REPLACE_RIGHTS } else { &[Right::Write] }).await?;
        let continued = |layout, size_bytes, may_change_layout| {
            let file = wire::ContinuedFile { size_bytes, may_change_layout };
            self.client.begin_continued(key, precondition, (layout, file))
        };
        Ok(self.segment_of(match layout {
            SegmentLayout::New(chosen) => self.client.begin(key, precondition, chosen).await?,
            SegmentLayout::Exact(own) => continued(own, 0, false).await?,
            SegmentLayout::Preferred(own, size_bytes) => continued(own, size_bytes, true).await?,
        }))
    }
}

/// Exposes all keys of the client's cluster.
impl From<Client> for ClientStore {
    fn from(client: Client) -> Self {
        Self::new(client, "")
    }
}

#[async_trait]
impl BlobStore for ClientStore {
    async fn open(&self, key: &Key) -> Result<Option<Arc<dyn Blob>>, ClientError> {
        Ok(self.view.look_up(&self.prefix.prepend(key)?).await?.map(|found| self.blob_of(found)))
    }

    async fn open_leased(&self, key: &Key) -> Result<Option<Arc<dyn Blob>>, ClientError> {
        if self.view.index().is_some() {
            return Ok(None);
        }
        Ok(self.client.look_up_leased(&self.prefix.prepend(key)?).await?.map(|found| self.blob_of(found)))
    }

    async fn is_known_missing(&self, key: &Key) -> bool {
        let Ok(key) = self.prefix.prepend(key) else { return false };
        self.view.index().is_none() && self.client.is_known_missing(&key).await
    }

    async fn open_after(&self, key: &Key, earlier: &dyn Blob) -> Result<Option<Arc<dyn Blob>>, ClientError> {
        if self.view.index().is_some() {
            return self.open(key).await;
        }
        let earlier: &ClientBlob = (earlier as &dyn Any).downcast_ref().expect("all blobs come from one store");
        Ok(self
            .client
            .look_up_after(&self.prefix.prepend(key)?, &earlier.reader)
            .await?
            .map(|found| self.blob_of(found)))
    }

    async fn open_ahead(&self, keys: &[Key]) -> Result<Vec<Option<Arc<dyn Blob>>>, ClientError> {
        let keys = keys.iter().map(|key| self.prefix.prepend(key)).collect::<Result<Vec<_>, _>>()?;
        let found = self.view.look_up_many(&keys).await?;
        Ok(found.into_iter().map(|found| found.map(|found| self.blob_of(found))).collect())
    }

    async fn open_former(&self, entry: KeyEntry) -> Result<Option<Arc<dyn Blob>>, ClientError> {
        Ok(self.client.look_up_blob(entry).await?.map(|found| self.blob_of(found)))
    }

    async fn is_write_once(&self) -> Result<bool, ClientError> {
        self.client.is_write_once().await
    }

    async fn check_rights(&self, key: &Key, rights: &[Right]) -> Result<(), ClientError> {
        self.client.check_rights(&self.prefix.prepend(key)?, rights).await
    }

    async fn delete(&self, key: &Key) -> Result<(), ClientError> {
        self.client.delete(&self.prefix.prepend(key)?, Precondition::None).await
    }

    async fn capacity(&self) -> Result<Capacity, ClientError> {
        let status = self.client.status_for(wire::StatusScope::Capacity).await?;
        let prefix = &self.prefix.0;
        let rules = if status.pools.is_empty() { Vec::new() } else { self.client.placement_rules_for(prefix).await? };
        Ok(Capacity::of(&status, &rules, prefix))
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

    async fn enclosure(&self) -> Result<Enclosure, ClientError> {
        enclosure::fetch(&self.view, &self.prefix.0).await
    }

    async fn set_root_marker(&self, attributes: Attributes, mask: AttributeMask) -> Result<(), ClientError> {
        enclosure::set_marker(&self.client, &self.prefix.0, attributes, mask).await
    }

    fn made_change(&self, index: u64) -> bool {
        self.client.made_change(index)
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

    async fn open_anchored(&self, key: &Key, anchor: Anchor) -> Result<Option<Arc<dyn Blob>>, ClientError> {
        self.open_following(self.prefix.prepend(key)?, anchor).await
    }

    async fn create_blob(
        &self,
        key: &Key,
        anchor: Option<Anchor>,
        precondition: Precondition,
        layout: SegmentLayout,
    ) -> Result<Box<dyn NewSegment>, ClientError> {
        let key = self.prefix.prepend(key)?;
        match anchor {
            Some(anchor) => Box::pin(self.begin_following(key, anchor, precondition, layout)).await,
            None => self.begin_at(&key, precondition, layout).await,
        }
    }

    async fn take_prepared(&self, key: &Key, layout: Layout) -> Result<Option<Box<dyn NewSegment>>, ClientError> {
        let key = self.prefix.prepend(key)?;
        self.client.check_locks("write the file")?;
        self.client.check_rights(&key, REPLACE_RIGHTS).await?;
        let writer = self.client.begin_prepared(&key, layout).await?;
        Ok(writer.map(|writer| self.segment_of(writer)))
    }

    async fn commit_blob(
        &self,
        commit: BlobCommit,
        file: FileChange,
        attributes: Option<&CommitAttributes>,
        anchoring: Anchoring,
    ) -> Result<KeyEntry, ClientError> {
        let CommitAttributes {
            user_attributes,
            merge: attribute_merge,
            replaces_unfinished,
            was_accepted,
            stays_open,
            ..
        } = attributes.cloned().unwrap_or_default();
        let options = CommitOptions {
            user_attributes,
            attribute_merge,
            anchoring,
            replaces_unfinished,
            was_accepted,
            stays_open,
            ..CommitOptions::default()
        };
        Ok(self.client.commit_with(self.prefix.prepend_to_commit(commit)?, file, &options).await?.0)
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

    async fn find_name(&self, marker: &Key) -> Result<FoundName, ClientError> {
        self.view.find_name(&self.prefix.prepend(marker)?).await
    }

    async fn find_name_with_blob(&self, marker: &Key) -> Result<(FoundName, Option<Arc<dyn Blob>>), ClientError> {
        let (found, blob) = self.view.find_name_with_blob(&self.prefix.prepend(marker)?).await?;
        Ok((found, blob.map(|blob| self.blob_of(blob))))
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

    fn watch(&self) -> Box<dyn Watch> {
        Box::new(ClientWatch::new(&self.view, self.prefix.clone()))
    }

    fn shared_locks(&self) -> Option<Arc<dyn LockService>> {
        self.view.index().is_none().then(|| Arc::new(self.clone()) as _)
    }

    async fn open_showing(&self, key: &Key, shown: StampedEntry) -> Result<Option<Arc<dyn Blob>>, ClientError> {
        let Some(found) = self.view.look_up(&self.prefix.prepend(key)?).await? else { return Ok(None) };
        let mut blob = ClientBlob::new(&self.client, found);
        (blob.stamped.entry.attributes, blob.stamped.changed) = (shown.entry.attributes, shown.changed);
        Ok(Some(Arc::new(blob)))
    }

    async fn may_batch(&self, key: &Key) -> bool {
        let Ok(key) = self.prefix.prepend(key) else { return false };
        // After the loss of a lock, the change must fail while its caller waits.
        self.client.check_locks("defer the change").is_ok() && self.client.owns(&[&key]).await
    }

    async fn change_names(&self, changes: &[(StampedChange, AttributeMask)]) -> Vec<Result<(), ClientError>> {
        let full = |(stamped, mask): &(StampedChange, AttributeMask)| {
            let change = stamped.change.with_keys(|name| self.prefix.prepend(name))?;
            Ok((StampedChange { change, ..*stamped }, *mask))
        };
        match changes.iter().map(full).collect::<Result<Vec<_>, ClientError>>() {
            Ok(changes) => self.change_names_following(&changes).await,
            Err(error) => vec![Err(error); changes.len()],
        }
    }

    async fn rename_after(
        &self,
        (from, to): (&Key, &Key),
        no_replace: bool,
        parent_file: Option<u64>,
        awaited: &StampedEntry,
    ) -> Result<bool, ClientError> {
        let (from, to) = (self.prefix.prepend(from)?, self.prefix.prepend(to)?);
        self.client.rename_after((&from, &to), no_replace, parent_file, awaited).await
    }

    async fn follow_key(&self, key: &Key, anchor: Anchor) -> Result<FollowedKey, ClientError> {
        // A past state never changes.
        if self.view.index().is_some() {
            return Ok(FollowedKey::new(Some(key.clone()), true));
        }
        let followed = self.follow_cluster_key(&self.prefix.prepend(key)?, anchor).await?;
        Ok(FollowedKey::new(followed.key.and_then(|key| self.prefix.strip(&key)), followed.exists))
    }

    async fn reserve(&self, key: &Key, anchoring: Anchoring) -> Result<Option<KeyReservation>, ClientError> {
        self.client.reserve_key(&self.prefix.prepend(key)?, anchoring).await
    }

    async fn prepare_directory(&self, marker: &Key, layout: Option<Layout>) -> Result<(), ClientError> {
        let marker = self.prefix.prepend(marker)?;
        self.client.expect_writes(&marker, layout).await?;
        self.client.lease_tree(&marker).await;
        Ok(())
    }

    async fn renew_lease(&self, key: &Key) -> Result<(), ClientError> {
        self.client.lease_tree(&self.prefix.prepend(key)?).await;
        Ok(())
    }

    async fn is_hidden_by_lease(&self, key: &Key) -> Result<bool, ClientError> {
        self.client.is_hidden_by_lease(&self.prefix.prepend(key)?).await
    }

    fn limits_generation(&self, key: &Key) -> Option<u64> {
        self.client.limits_generation(&self.prefix.0, key)
    }

    fn may_share(&self, from: &Key, to: &Key) -> Result<bool, ClientError> {
        Ok(self.client.may_share(&self.prefix.prepend(from)?, &self.prefix.prepend(to)?))
    }

    async fn limits_of(&self, key: &Key, anchor: Option<Anchor>) -> Result<wire::GetQuotasResponse, ClientError> {
        let key = self.prefix.prepend(key)?;
        let current = match anchor {
            Some(anchor) => self.follow_cluster_key(&key, anchor).await?.key,
            None => None,
        };
        self.client.limits_of(&current.unwrap_or(key)).await
    }

    fn hold(&self, commit: &BlobCommit) -> Option<BlobHold> {
        Some(self.client.hold_committed(commit))
    }

    async fn keep_refused(
        &self,
        commit: BlobCommit,
        source: Option<BlobId>,
        anchor: Option<Anchor>,
    ) -> Result<u64, ClientError> {
        self.client.keep_refused(self.prefix.prepend_to_commit(commit)?, source, anchor).await
    }

    async fn save_unfinished(
        &self,
        commit: BlobCommit,
        source: Option<BlobId>,
        anchor: Option<Anchor>,
        attributes: CommitAttributes,
    ) -> Result<(wire::UnfinishedId, StampedEntry, Usage), ClientError> {
        self.client.save_unfinished(self.prefix.prepend_to_commit(commit)?, source, anchor, attributes).await
    }

    async fn release_unfinished(&self, version: wire::UnfinishedId, only_abandons: bool) -> Result<(), ClientError> {
        self.client.release_unfinished(version, only_abandons).await.map(drop)
    }

    async fn end_write(&self, file: u64, is_incomplete: bool) -> Result<(), ClientError> {
        self.client.end_write(file, is_incomplete).await
    }

    async fn keeps_history(&self) -> Result<bool, ClientError> {
        Ok(self.client.cluster_settings().await?.history_ms() > 0)
    }

    fn is_low_on_space(&self) -> bool {
        self.client.has_low_nodes()
    }

    fn caches_entries(&self) -> bool {
        self.view.index().is_none()
    }

    fn seen_version(&self, key: &Key) -> Option<(u64, BlobId)> {
        self.client.seen_version(&self.prefix.prepend(key).ok()?)
    }

    fn is_past(&self) -> bool {
        self.view.index().is_some()
    }

    fn observed_index(&self) -> u64 {
        self.client.observed_index()
    }

    fn session_fence(&self) -> SessionFence {
        self.client.session_fence()
    }

    async fn has_timed_out(&self, fence: &SessionFence) -> Result<bool, ClientError> {
        self.client.has_timed_out(fence).await
    }

    fn check_locks(&self) -> Result<(), ClientError> {
        self.client.check_locks("store the file")
    }

    fn set_write_timeout(&self, timeout: Option<Duration>) {
        self.client.set_write_timeout(timeout);
    }

    fn request_deadline(&self) -> Instant {
        self.client.request_deadline()
    }

    fn had_outage_since(&self, start: Instant) -> bool {
        self.client.had_outage_since(start)
    }

    fn has_waiting_writes(&self) -> bool {
        self.client.has_waiting_writes()
    }

    fn report_open_writes(&self, list: OpenWrites) -> Arc<OpenWriteSource> {
        let prefix = Arc::clone(&self.prefix.0);
        let source: Arc<OpenWriteSource> =
            Arc::new(move || list().iter().map(|key| format!("{prefix}{key}")).collect());
        self.client.report_open_writes(&source);
        source
    }

    fn report_lost_write(&self, key: &Key, cause: String) {
        self.client.report_lost_write(format!("{}{key}", self.prefix.0), cause);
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
