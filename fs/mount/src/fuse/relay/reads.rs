//! The rules for the calls that read. Each response is checked against a state that includes it.
//!
//! Nothing that is hidden may show in a cursor, in the length of a page, or in the kind of an error.

use bytes::Bytes;
use cairn_client::relay::READ_LIMIT_BYTES;
use cairn_proto::records::{DELIMITER, Key, KeyEntry, VersionedPoint, parent_markers};
use cairn_proto::wire::directories_client::DirectoriesClient;
use cairn_proto::wire::history_client::HistoryClient;
use cairn_proto::wire::look_up_request::Target;
use cairn_proto::wire::metadata_client::MetadataClient;
use cairn_proto::wire::quotas_client::QuotasClient;
use cairn_proto::wire::settings_client::SettingsClient;
use cairn_proto::{Refusal, wire};

use super::connection::{Connection, denied, needs_access_key};
use super::key_history::NOW;
use super::permissions::Permissions;

/// Maximum number of keys in one page.
const PAGE_KEYS: u32 = 1000;
/// The name that stands for the hidden keys in a directory.
const HIDDEN_NAME: &str = "(hidden)";

/// The lookups of one key.
impl Connection {
    pub(super) async fn look_up(&self, request: wire::LookUpRequest) -> Result<wire::LookUpResponse, Refusal> {
        check_state(request.at_index)?;
        if request.version_id != 0 || request.with_version || !request.further_keys.is_empty() {
            return Err(needs_access_key());
        }
        let (target, at_index) = (request.target.clone(), request.at_index);
        let reads = !request.entry_only || request.with_user_attributes;
        let response = self.client.forward(MetadataClient::LOOK_UP, request).await;
        let key = if let Some(Target::Key(key)) = target {
            let (permissions, index) = self.state_of(at_index, response.as_ref().ok().map(|it| it.applied_index));
            let is_allowed = if reads && response.is_ok() {
                permissions.may_read(&key, index).await?
            } else {
                permissions.may_look_up(&key, index).await?
            };
            self.check_read(&key, is_allowed)?;
            key
        } else {
            let blob = response.as_ref().map_err(Clone::clone)?.blob.as_ref().ok_or_else(needs_access_key)?;
            self.readable_version(&blob.key, &blob.id)
                .await
                .map_err(|_| denied("this user may not read the version"))?;
            blob.key.clone()
        };
        let mut response = response?;
        response.entry.iter_mut().for_each(remove_digest);
        // A blob has the key of its commit, which may be in another directory.
        response.blob = response.blob.map(|blob| wire::Blob { key, ..blob });
        response.tokens.clear();
        Ok(response)
    }

    pub(super) async fn find_name(&self, request: wire::FindNameRequest) -> Result<wire::FindNameResponse, Refusal> {
        let (marker, at_index) = (request.marker.clone(), check_state(request.at_index)?);
        let request = wire::FindNameRequest { with_blob: false, ..request };
        let response = self.client.forward(DirectoriesClient::FIND_NAME, request).await;
        let (permissions, index) = self.state_of(at_index, response.as_ref().ok().map(|it| it.applied_index));
        self.check_read(&marker, permissions.may_look_up(&marker, index).await?)?;
        let mut response = response?;
        response.file.take_if(|_| marker == self.scope);
        response.file.iter_mut().for_each(remove_digest);
        Ok(response)
    }

    pub(super) async fn list_versions(
        &self,
        request: wire::ListVersionsRequest,
    ) -> Result<wire::ListVersionsResponse, Refusal> {
        let key = request.key.clone();
        let mut response = self.client.forward(HistoryClient::LIST_VERSIONS, request).await?;
        let permissions = self.permissions(None);
        self.check_read(&key, permissions.may_look_up(&key, NOW).await?)?;
        for mut version in std::mem::take(&mut response.versions) {
            if permissions.may_look_up(&key, last_index(&version)).await? {
                if !version.renamed_to.is_empty() && !permissions.may_list(&version.renamed_to, NOW).await? {
                    version.renamed_to.clear();
                }
                version.entry.iter_mut().for_each(remove_digest);
                response.versions.push(version);
            }
        }
        Ok(response)
    }

    pub(super) async fn read_version(&self, range: wire::VersionRange) -> Result<Bytes, Refusal> {
        let entry = self.readable_version(&range.key, &range.blob).await?;
        let length = range.length.min(READ_LIMIT_BYTES);
        Ok(self.client.read_version((&Key::try_from(range.key)?, entry), range.offset, length).await?)
    }

    /// Returns the entry of the current, former, refused or unfinished version of `key` that has `blob`. Fails unless
    /// the user may read it.
    pub(super) async fn readable_version(&self, key: &str, blob: &Bytes) -> Result<KeyEntry, Refusal> {
        let permissions = self.permissions(None);
        self.check_read(key, permissions.may_look_up(key, NOW).await?)?;
        let history = permissions.history(key).await?.unwrap_or_default();
        if let Some(version) = history.versions.iter().find(|version| version.entry.blob.to_wire() == blob) {
            return self.check_read(key, permissions.may_read(key, version.last).await?).map(|()| version.entry);
        }
        let saved = self.client.uncommitted_versions(&Key::try_from(key)?).await?;
        let saved = saved.into_iter().find(|version| version.entry.entry.blob.to_wire() == blob);
        let saved = saved.ok_or_else(|| self.unreadable(key))?;
        let (index, entry) = (saved.uncommitted_span().end - 1, saved.entry.entry);
        self.check_read(key, self.permissions(None).may_read_saved(key, index, entry.attributes).await?).map(|()| entry)
    }

    /// Returns the decisions for a response, and the log index of the state that it shows.
    fn state_of(&self, at_index: u64, applied_index: Option<u64>) -> (Permissions<'_>, u64) {
        let latest = applied_index.unwrap_or(NOW);
        (self.permissions(applied_index), if at_index == 0 { latest } else { at_index.min(latest) })
    }

    pub(super) fn check_read(&self, key: &str, is_allowed: bool) -> Result<(), Refusal> {
        if is_allowed { Ok(()) } else { Err(self.unreadable(key)) }
    }

    fn unreadable(&self, key: &str) -> Refusal {
        if !self.is_in_scope(key) {
            return self.outside();
        }
        denied(format!("this user may not read {key:?}, now or at that time; ask its owner or root"))
    }
}

/// The listings.
impl Connection {
    pub(super) async fn list(&self, request: wire::ListRequest) -> Result<wire::ListResponse, Refusal> {
        let (mut listing, mut applied_index) = (self.listing(Some(request))?, 0);
        while let Some(request) = listing.next_request() {
            let at_index = request.at_index;
            let page = self.client.forward(MetadataClient::LIST, request).await?;
            let (permissions, index) = self.state_of(at_index, Some(page.applied_index));
            for mut listed in page.keys {
                listed.entry.iter_mut().for_each(remove_digest);
                listing.add_if_visible(permissions, listed.key.clone(), index, listed).await?;
            }
            listing.continue_after(page.continue_after);
            applied_index = page.applied_index;
        }
        let (keys, continue_after) = listing.finish();
        Ok(wire::ListResponse { keys, continue_after, applied_index, ..Default::default() })
    }

    pub(super) async fn list_deleted(
        &self,
        selection: wire::ListDeletedRequest,
    ) -> Result<wire::ListDeletedResponse, Refusal> {
        // That listing has the extended attributes.
        if selection.selection() == wire::UnfinishedSelection::Held {
            return Err(needs_access_key());
        }
        let mut listing = self.listing(selection.list.clone())?;
        while let Some(list) = listing.next_request() {
            let request = wire::ListDeletedRequest { list: Some(list), ..selection.clone() };
            let page = self.client.forward(HistoryClient::LIST_DELETED, request).await?;
            let permissions = self.permissions(None);
            for mut version in page.versions {
                version.entry.iter_mut().for_each(remove_digest);
                version.unfinished.iter_mut().flat_map(|details| &mut details.file).for_each(remove_digest);
                version.renamed_to.clear();
                listing.add_if_visible(permissions, version.key.clone(), last_index(&version), version).await?;
            }
            listing.continue_after(page.continue_after);
        }
        let (versions, continue_after) = listing.finish();
        Ok(wire::ListDeletedResponse { versions, continue_after })
    }

    pub(super) async fn list_gaps(&self, request: wire::ListGapsRequest) -> Result<wire::ListGapsResponse, Refusal> {
        let index = check_state(request.list.as_ref().map_or(0, |list| list.at_index))?;
        if !request.key.is_empty() {
            let key = request.key.clone();
            let response = self.client.forward(HistoryClient::LIST_GAPS, request).await?;
            return self.check_read(&key, self.permissions(None).may_look_up(&key, index).await?).map(|()| response);
        }
        let mut listing = self.listing(request.list)?;
        while let Some(list) = listing.next_request() {
            let request = wire::ListGapsRequest { list: Some(list), key: String::new() };
            let page = self.client.forward(HistoryClient::LIST_GAPS, request).await?;
            let permissions = self.permissions(None);
            for gap in page.gaps {
                listing.add_if_visible(permissions, gap.key.clone(), index, gap).await?;
            }
            listing.continue_after(page.continue_after);
        }
        let (gaps, continue_after) = listing.finish();
        Ok(wire::ListGapsResponse { gaps, continue_after })
    }

    pub(super) async fn list_key_changes(
        &self,
        mut request: wire::ListKeyChangesRequest,
    ) -> Result<wire::ListKeyChangesResponse, Refusal> {
        let (prefix, permissions) = (request.prefix.clone(), self.permissions(None));
        self.check_read(&prefix, permissions.may_look_up(&format!("{prefix}."), NOW).await?)?;
        // The ends of the pages would show whether a hidden name begins with the prefix.
        if !permissions.may_open_directory(&prefix[..prefix.rfind(DELIMITER).map_or(0, |slash| slash + 1)]).await? {
            request.prefix.clone_from(&self.scope);
        }
        if !request.start_key.is_empty() {
            let key = self.cursors.lock().get(&request.start_key).cloned();
            request.start_key = key.ok_or_else(|| Refusal::invalid("the position in the listing has expired"))?;
        }
        let mut page = self.client.forward(HistoryClient::LIST_KEY_CHANGES, request).await?;
        let permissions = self.permissions(None);
        for change in std::mem::take(&mut page.changes) {
            let is_selected = |change: &wire::ChangedKey| {
                change
                    .moved_from
                    .iter()
                    .chain(&change.moved_to)
                    .chain([&change.key])
                    .any(|key| key.starts_with(&prefix))
            };
            let shown = match visible_part(permissions, change.clone()).await? {
                None => self.own_hidden_change(permissions, change).await?,
                visible => visible,
            };
            page.changes.extend(shown.filter(is_selected));
        }
        if !page.continue_key.is_empty() {
            let key = std::mem::replace(&mut page.continue_key, rand::random::<u64>().to_string());
            self.cursors.lock().put(page.continue_key.clone(), key);
        }
        Ok(page)
    }

    /// Returns the user's own change of a hidden key without its name and states, so that an undo knows that it is
    /// incomplete. The rename of a directory also moves keys that its user has never known.
    async fn own_hidden_change(
        &self,
        permissions: Permissions<'_>,
        change: wire::ChangedKey,
    ) -> Result<Option<wire::ChangedKey>, Refusal> {
        let is_own = change.origin.as_ref().is_some_and(|origin| origin.user == self.caller.origin.fields().user);
        if !is_own || self.caller.user.is_root() || change.moved_from.is_some() || change.moved_to.is_some() {
            return Ok(None);
        }
        let mut key = format!("{}{HIDDEN_NAME}", self.scope);
        for directory in parent_markers(&change.key).filter(|marker| marker.len() > self.scope.len()) {
            let inside = format!("{directory}{HIDDEN_NAME}");
            if !permissions.may_list(directory, NOW).await? || !permissions.may_look_up(&inside, NOW).await? {
                break;
            }
            key = inside;
        }
        let is_shown = self.is_in_scope(&change.key) && Key::try_from(key.as_str()).is_ok();
        let thinned = wire::ThinnedChange::Destructive.into();
        Ok(is_shown.then_some(wire::ChangedKey { key, before: None, after: None, thinned, ..change }))
    }

    /// Lists the settings without their documents. No user restores them through a mount, so the command names them.
    pub(super) async fn list_lost_settings(
        &self,
        request: wire::ListLostSettingsRequest,
    ) -> Result<wire::ListLostSettingsResponse, Refusal> {
        let mut page = self.client.forward(HistoryClient::LIST_LOST_SETTINGS, request).await?;
        let permissions = self.permissions(None);
        for mut lost in std::mem::take(&mut page.lost) {
            if permissions.may_look_up(&lost.key, lost.at_index).await? {
                lost.current.iter_mut().for_each(remove_digest);
                lost.bucket_settings.iter_mut().for_each(|setting| setting.document.clear());
                page.lost.push(lost);
            }
        }
        Ok(page)
    }

    fn listing<T>(&self, request: Option<wire::ListRequest>) -> Result<Listing<T>, Refusal> {
        let wire::ListRequest { pattern, start_after, limit, min_applied_index, at_index, .. } =
            request.unwrap_or_default();
        self.check_pattern(&pattern)?;
        check_state(at_index)?;
        let next = wire::ListRequest { pattern, start_after, min_applied_index, at_index, ..Default::default() };
        let limit = if limit == 0 { PAGE_KEYS } else { limit.min(PAGE_KEYS) } as usize;
        let next = Some(wire::ListRequest { limit: PAGE_KEYS, ..next });
        Ok(Listing { next, limit, visible: Vec::new(), last_key: String::new() })
    }
}

/// The facts about the cluster that the commands need.
impl Connection {
    pub(super) async fn resolve_point(
        &self,
        request: wire::ResolvePointRequest,
    ) -> Result<wire::ResolvePointResponse, Refusal> {
        if !request.versions_under.is_empty() {
            return Ok(wire::ResolvePointResponse::default());
        }
        self.client.forward(HistoryClient::RESOLVE_POINT, request).await
    }

    pub(super) async fn settings(
        &self,
        request: wire::GetSettingsRequest,
    ) -> Result<wire::GetSettingsResponse, Refusal> {
        self.client.forward(SettingsClient::GET_SETTINGS, request).await
    }

    /// Returns only the free space, and the lost writes of visible files.
    pub(super) async fn status(&self, request: wire::GetStatusRequest) -> Result<wire::GetStatusResponse, Refusal> {
        let scope = if request.scope() == wire::StatusScope::ConfirmedHealth { 0 } else { request.scope };
        let all = self.client.forward(MetadataClient::GET_STATUS, wire::GetStatusRequest { scope, wakes_disks: false });
        let wire::GetStatusResponse { cluster, free_bytes, total_bytes, history, masters, lost_writes, .. } =
            all.await?;
        let only_room = |master: wire::MasterStatus| {
            let room = master.room.map(|room| wire::DiskRoom { dir: String::new(), ..room });
            wire::MasterStatus { room, ..Default::default() }
        };
        let masters = masters.into_iter().map(only_room).collect();
        let mut status =
            wire::GetStatusResponse { cluster, free_bytes, total_bytes, history, masters, ..Default::default() };
        let permissions = self.permissions(None);
        for wire::MountLosses { key, cause, at_ms, .. } in lost_writes {
            if Key::try_from(key.as_str()).is_ok() && permissions.may_list(&key, NOW).await? {
                status.lost_writes.push(wire::MountLosses { key, cause, at_ms, ..Default::default() });
            }
        }
        Ok(status)
    }

    pub(super) async fn list_snapshots(
        &self,
        request: wire::ListSnapshotsRequest,
    ) -> Result<wire::ListSnapshotsResponse, Refusal> {
        let mut listed = self.client.forward(HistoryClient::LIST_SNAPSHOTS, request).await?;
        let permissions = self.permissions(None);
        for snapshot in std::mem::take(&mut listed.snapshots) {
            if !snapshot.name.is_empty() && self.shows_rule(permissions, &snapshot.prefix).await? {
                listed.snapshots.push(snapshot);
            }
        }
        Ok(listed)
    }

    pub(super) async fn list_quotas(
        &self,
        request: wire::ListQuotasRequest,
    ) -> Result<wire::ListQuotasResponse, Refusal> {
        let quotas = self.client.forward(QuotasClient::LIST_QUOTAS, request).await?.quotas;
        Ok(wire::ListQuotasResponse { quotas: self.visible_quotas(quotas).await?, known_to_mounts_index: None })
    }

    pub(super) async fn quotas_over(
        &self,
        request: wire::GetQuotasRequest,
    ) -> Result<wire::GetQuotasResponse, Refusal> {
        let quotas = self.client.forward(QuotasClient::GET_QUOTAS, request).await?.quotas;
        Ok(wire::GetQuotasResponse { quotas: self.visible_quotas(quotas).await?, ..Default::default() })
    }

    async fn visible_quotas(&self, quotas: Vec<wire::Quota>) -> Result<Vec<wire::Quota>, Refusal> {
        let (permissions, mut visible) = (self.permissions(None), Vec::new());
        for quota in quotas {
            let is_open = self.scope.starts_with(&quota.prefix) || permissions.may_read(&quota.prefix, NOW).await?;
            if is_open && self.shows_rule(permissions, &quota.prefix).await? {
                visible.push(quota);
            }
        }
        Ok(visible)
    }

    /// Returns whether the user may learn of a snapshot or quota for `prefix`.
    async fn shows_rule(&self, permissions: Permissions<'_>, prefix: &str) -> Result<bool, Refusal> {
        Ok(self.scope.starts_with(prefix) || permissions.may_list(prefix, NOW).await?)
    }
}

/// One page of visible keys, which may span many pages of the masters. It is full unless it is the last.
struct Listing<T> {
    /// `None` at the end of the keys.
    next: Option<wire::ListRequest>,
    limit: usize,
    visible: Vec<T>,
    last_key: String,
}

impl<T> Listing<T> {
    fn next_request(&self) -> Option<wire::ListRequest> {
        self.next.clone().filter(|_| self.visible.len() < self.limit)
    }

    async fn add_if_visible(&mut self, user: Permissions<'_>, key: String, index: u64, item: T) -> Result<(), Refusal> {
        if self.visible.len() < self.limit && user.may_list(&key, index).await? {
            self.visible.push(item);
            self.last_key = key;
        }
        Ok(())
    }

    fn continue_after(&mut self, start_after: String) {
        let next = self.next.take().filter(|_| !start_after.is_empty());
        self.next = next.map(|next| wire::ListRequest { start_after, ..next });
    }

    /// Returns the items and the cursor.
    fn finish(self) -> (Vec<T>, String) {
        let cursor = if self.visible.len() == self.limit { self.last_key } else { String::new() };
        (self.visible, cursor)
    }
}

/// Returns `change` without the hidden ends of its renames, unless its own key is hidden.
async fn visible_part(
    permissions: Permissions<'_>,
    mut change: wire::ChangedKey,
) -> Result<Option<wire::ChangedKey>, Refusal> {
    let (before, after) = (change.index.saturating_sub(1), change.index);
    // The directories of a key may not exist in the state that lacks the key.
    let states = [change.before.is_some().then_some(before), change.after.is_some().then_some(after)];
    for index in states.into_iter().flatten().chain((states == [None, None]).then_some(after)) {
        if !permissions.may_list(&change.key, index).await? {
            return Ok(None);
        }
    }
    for (end, index) in [(&mut change.moved_from, before), (&mut change.moved_to, after)] {
        if let Some(key) = end.as_mut().filter(|key| !key.is_empty())
            && !permissions.may_list(key, index).await?
        {
            key.clear();
        }
    }
    change.before.iter_mut().chain(&mut change.after).for_each(remove_digest);
    Ok(Some(change))
}

/// Fails for a state of object versions, whose directories have no known modes.
pub(super) fn check_state(index: u64) -> Result<u64, Refusal> {
    if VersionedPoint::of_index(index).is_some() || index > NOW { Err(needs_access_key()) } else { Ok(index) }
}

/// Returns the last log index at which `version` was current, or at which it was saved or renamed.
fn last_index(version: &wire::KeyVersion) -> u64 {
    match version.end() {
        wire::VersionEnd::Current => NOW,
        wire::VersionEnd::Refused | wire::VersionEnd::Unfinished => {
            let named = version.unfinished.as_ref().map_or(version.since_index, |details| details.named_index);
            named.max(version.until_index.saturating_sub(1))
        }
        _ => version.until_index.saturating_sub(1),
    }
}

/// Removes the ETag, with which a user could confirm a guess of unreadable contents.
pub(super) fn remove_digest(entry: &mut wire::KeyEntry) {
    entry.etag = None;
}
