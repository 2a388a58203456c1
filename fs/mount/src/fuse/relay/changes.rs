//! The rules for the calls that change files. Each allows what the user could do with `cp`, `rm`, `mv` or `chmod`,
//! except that a returning file keeps its owner.

use cairn_client::KeyVersion;
use cairn_proto::records::{
    AttributeMask, Attributes, CLOSED_MODE, DELIMITER, Key, KeyEntry, escape_pattern, parent_markers,
};
use cairn_proto::wire::change_query::Change;
use cairn_proto::wire::directories_client::DirectoriesClient;
use cairn_proto::wire::history_client::HistoryClient;
use cairn_proto::wire::metadata_client::MetadataClient;
use cairn_proto::wire::precondition::Condition;
use cairn_proto::{Refusal, wire};

use super::connection::{Connection, denied, needs_access_key};
use super::key_history::NOW;
use super::permissions::{Permissions, unmarked};
use super::reads::{check_state, remove_digest};
use crate::filesystem::WRITE;

impl Connection {
    pub(super) async fn restore(
        &self,
        request: wire::RestoreVersionRequest,
    ) -> Result<wire::CommitBlobResponse, Refusal> {
        let (key, index) = (request.key.as_str(), check_state(request.at_index)?);
        let permissions = self.begin_change(request.request, key).await?;
        let version = if request.unfinished {
            let saved = self.unfinished(key, index).await?.ok_or_else(|| not_found(key))?;
            let (index, saved) = (saved.uncommitted_span().end - 1, saved.entry.entry.attributes);
            self.check_read(key, permissions.may_read_saved(key, index, saved).await?)?;
            saved
        } else {
            self.check_read(key, permissions.may_read(key, index).await?)?;
            permissions.entry(key, index).await?.ok_or_else(|| not_found(key))?.attributes
        };
        self.check_arrival(permissions, key, request.precondition.as_ref(), version).await?;
        self.client.forward_change(HistoryClient::RESTORE_VERSION, request).await.map(without_digest)
    }

    /// Allows two commits: that of a refused version of the same key, and that of a closed directory of the user.
    pub(super) async fn commit(&self, sent: wire::CommitBlobRequest) -> Result<wire::CommitBlobResponse, Refusal> {
        let wire::CommitBlobRequest { request, key, precondition, blob, digest, attributes, pages, parts, .. } = sent;
        let permissions = self.begin_change(request, &key).await?;
        let mut commit = wire::CommitBlobRequest { request, key, precondition, blob, digest, ..Default::default() };
        let attributes = match parts.as_slice() {
            [source] => {
                let entry = self.readable_version(&commit.key, source).await?;
                let target = Some(wire::look_up_request::Target::Blob(source.clone()));
                let lookup = wire::LookUpRequest { target, reads_pages: true, omits_pages: true, ..Default::default() };
                let source = self.client.forward(MetadataClient::LOOK_UP, lookup).await?.blob.unwrap_or_default();
                // The masters verify the extents of a page against its id.
                if !pages.iter().map(|page| &page.id).eq(&source.pages) {
                    return Err(needs_access_key());
                }
                (commit.extents, commit.size_bytes, commit.digest) = (source.extents, source.size_bytes, source.digest);
                (commit.pages, commit.parts, commit.user_attributes) = (pages, parts, sent.user_attributes);
                entry.attributes
            }
            [] if commit.key.ends_with(DELIMITER) => {
                let closed = Attributes { mode: CLOSED_MODE, ..attributes_of(attributes)? };
                check_change(&commit.key, permissions.owns(closed))?;
                closed
            }
            _ => return Err(needs_access_key()),
        };
        self.check_arrival(permissions, &commit.key, commit.precondition.as_ref(), attributes).await?;
        commit.attributes = Some(attributes.into());
        self.client.forward_change(MetadataClient::COMMIT_BLOB, commit).await.map(without_digest)
    }

    pub(super) async fn discard_unfinished(
        &self,
        request: wire::DiscardUnfinishedRequest,
    ) -> Result<wire::DiscardUnfinishedResponse, Refusal> {
        let wire::UnfinishedId { key, number, .. } = request.version.clone().unwrap_or_default();
        let permissions = self.begin_change(request.request, &key).await?;
        let saved = self.unfinished(&key, number).await?;
        let Some(saved) = saved else { return Ok(wire::DiscardUnfinishedResponse::default()) };
        let is_visible = permissions.may_look_up(&key, saved.uncommitted_span().end - 1).await?;
        check_change(&key, is_visible && permissions.owns(saved.entry.entry.attributes))?;
        // A blob would lead the masters to another key than the one that was checked.
        let version = Some(wire::UnfinishedId { key, number, ..Default::default() });
        let request = wire::DiscardUnfinishedRequest { version, ..request };
        self.client.forward_change(HistoryClient::DISCARD_UNFINISHED, request).await
    }

    pub(super) async fn delete(&self, request: wire::DeleteRequest) -> Result<wire::DeleteResponse, Refusal> {
        let key = request.key.as_str();
        let permissions = self.begin_change(request.request, key).await?;
        let file = present(permissions, key).await?.attributes;
        check_change(key, permissions.may_change_name(key, Some(file)).await?)?;
        // Without its marker, a directory that has files would have another mode and owner.
        if key.ends_with(DELIMITER) && !self.caller.user.is_root() {
            let contents = self.client.list(&format!("{}?*", escape_pattern(key)), None, 1).await?;
            check_change(key, contents.keys.is_empty())?;
        }
        self.client.forward_change(MetadataClient::DELETE, request).await
    }

    pub(super) async fn remove_directory(
        &self,
        request: wire::RemoveDirectoryRequest,
    ) -> Result<wire::DirectoryChangeResponse, Refusal> {
        let key = request.marker.as_str();
        let permissions = self.begin_change(request.request, key).await?;
        let directory = permissions.entry(key, NOW).await?.map_or_else(unmarked, |marker| marker.attributes);
        check_change(key, permissions.may_change_name(key, Some(directory)).await?)?;
        self.client.forward_change(DirectoriesClient::REMOVE_DIRECTORY, request).await
    }

    pub(super) async fn rename(&self, request: wire::RenameRequest) -> Result<wire::RenameResponse, Refusal> {
        let wire::RenameRequest { from, to, .. } = &request;
        if !request.no_replace || from.ends_with(DELIMITER) || to.ends_with(DELIMITER) {
            return Err(needs_access_key());
        }
        let permissions = self.begin_change(request.request, from).await?;
        self.check_move(permissions, from, to, present(permissions, from).await?.attributes).await?;
        let mut response = self.client.forward_change(MetadataClient::RENAME, request).await?;
        response.entry.iter_mut().for_each(remove_digest);
        Ok(response)
    }

    pub(super) async fn rename_directory(
        &self,
        request: wire::RenameDirectoryRequest,
    ) -> Result<wire::DirectoryChangeResponse, Refusal> {
        let wire::RenameDirectoryRequest { from, to, .. } = &request;
        if !request.no_replace {
            return Err(needs_access_key());
        }
        let permissions = self.begin_change(request.request, from).await?;
        let directory = permissions.entry(from, NOW).await?.map_or_else(unmarked, |marker| marker.attributes);
        self.check_move(permissions, from, to, directory).await?;
        // As on a local disk, a directory's own entry `..` changes with its parent.
        let parent = |marker: &'_ str| parent_markers(marker).last().map(str::to_owned);
        check_change(from, parent(from) == parent(to) || permissions.permits(WRITE, directory))?;
        self.client.forward_change(DirectoriesClient::RENAME_DIRECTORY, request).await
    }

    pub(super) async fn set_attributes(
        &self,
        request: wire::SetAttributesRequest,
    ) -> Result<wire::SetAttributesResponse, Refusal> {
        let checked = self.check_attributes(request.request, &request).await?;
        if checked.blob.to_wire() != request.blob {
            return Err(Refusal::KeyChanged { key: request.key });
        }
        let mut response = self.client.forward_change(MetadataClient::SET_ATTRIBUTES, request).await?;
        response.entry.iter_mut().for_each(remove_digest);
        Ok(response)
    }

    /// Allows a batch that only sets attributes.
    pub(super) async fn change_attributes(
        &self,
        mut request: wire::ChangeNamesRequest,
    ) -> Result<wire::ChangeNamesResponse, Refusal> {
        // A second change would apply to another state than the one that was checked.
        let [wire::NameChange { change: Some(wire::name_change::Change::Attributes(change)), file, origin, .. }] =
            request.changes.as_mut_slice()
        else {
            return Err(needs_access_key());
        };
        if self.check_attributes(request.request, change).await?.file != *file {
            return Err(Refusal::KeyChanged { key: change.key.clone() });
        }
        *origin = None;
        self.client.forward_change(MetadataClient::CHANGE_NAMES, request).await
    }

    /// Applies the rules of the other calls to a change that the command plans.
    pub(super) async fn check_query(
        &self,
        wire::ChangeQuery { key, change }: wire::ChangeQuery,
    ) -> Result<(), Refusal> {
        let user = self.permissions(None);
        self.check_read(&key, user.may_look_up(&key, NOW).await?)?;
        let attributes_at =
            async |key: &str, index| Ok::<_, Refusal>(user.entry(key, index).await?.map(|it| it.attributes));
        let may_add = async |file| match parent_markers(&key).last().filter(|parent| parent.len() > self.scope.len()) {
            Some(parent) if user.entry(parent, NOW).await?.is_none() => Ok(true),
            _ => user.may_change_name(&key, file).await,
        };
        let is_allowed = match (change, attributes_at(&key, NOW).await?) {
            (Some(Change::RestoredIndex(index)), current) => {
                self.check_read(&key, user.may_read(&key, check_state(index)?).await?)?;
                match (current, attributes_at(&key, index).await?) {
                    (Some(old), Some(new)) => user.may_replace(&key, old, new).await?,
                    (_, new) => may_add(new).await?,
                }
            }
            (Some(Change::MovedFrom(from)), _) => {
                self.check_read(&from, user.may_look_up(&from, NOW).await?)?;
                check_change(&from, user.may_change_name(&from, attributes_at(&from, NOW).await?).await?)?;
                may_add(None).await?
            }
            (Some(Change::Attributes(change)), Some(old)) => user.may_change_attributes(old, changed(old, &change)?),
            (None, Some(old)) => user.may_change_name(&key, Some(old)).await?,
            (_, None) => true,
        };
        check_change(&key, is_allowed)
    }

    /// Fails unless the connection may change anything, and its user may enter the directory of `key`.
    async fn begin_change(&self, id: Option<wire::RequestId>, key: &str) -> Result<Permissions<'_>, Refusal> {
        self.check_request(id)?;
        if !self.allows_changes() {
            return Err(denied("the mount is read-only here; use a writable one"));
        }
        let permissions = self.permissions(None);
        self.check_read(key, permissions.may_look_up(key, NOW).await?).map(|()| permissions)
    }

    /// Fails unless the user may give `key` a file with the attributes `new`.
    async fn check_arrival(
        &self,
        permissions: Permissions<'_>,
        key: &str,
        precondition: Option<&wire::Precondition>,
        new: Attributes,
    ) -> Result<(), Refusal> {
        let current = permissions.entry(key, NOW).await?.map(|current| current.attributes);
        let is_allowed = match (precondition.and_then(|it| it.condition.as_ref()), current) {
            (None, _) => return Err(needs_access_key()),
            (Some(Condition::Absent(_)), Some(_)) => return Err(Refusal::KeyExists { key: key.to_owned() }),
            (Some(Condition::Blob(_)), None) => return Err(Refusal::KeyChanged { key: key.to_owned() }),
            (Some(Condition::Absent(_)), None) => {
                permissions.may_change_name(key, Some(new)).await? && self.is_name_free(permissions, key).await?
            }
            (Some(Condition::Blob(_)), Some(old)) => permissions.may_replace(key, old, new).await?,
        };
        check_change(key, is_allowed)
    }

    async fn check_move(&self, user: Permissions<'_>, from: &str, to: &str, file: Attributes) -> Result<(), Refusal> {
        check_change(from, user.may_change_name(from, Some(file)).await?)?;
        check_change(to, user.may_change_name(to, None).await? && self.is_name_free(user, to).await?)
    }

    /// Returns false if the missing `key` would hide another user's entry, or give them a directory without a marker.
    async fn is_name_free(&self, permissions: Permissions<'_>, key: &str) -> Result<bool, Refusal> {
        // A key of the maximum length has no namesake.
        let Ok(marker) = Key::try_from(format!("{}{DELIMITER}", key.strip_suffix(DELIMITER).unwrap_or(key))) else {
            return Ok(true);
        };
        let found = self.client.view().find_name(&marker).await?;
        let directory = found.directory.map(|it| it.marker.map_or_else(unmarked, |marker| marker.entry.attributes));
        Ok(directory.into_iter().chain(found.file.map(|file| file.entry.attributes)).all(|it| permissions.owns(it)))
    }

    /// Fails unless the user may set the attributes in `change`. Returns the entry that was checked.
    async fn check_attributes(
        &self,
        id: Option<wire::RequestId>,
        change: &wire::SetAttributesRequest,
    ) -> Result<KeyEntry, Refusal> {
        let permissions = self.begin_change(id, &change.key).await?;
        let current = present(permissions, &change.key).await?;
        let new = changed(current.attributes, change)?;
        check_change(&change.key, permissions.may_change_attributes(current.attributes, new)).map(|()| current)
    }

    async fn unfinished(&self, key: &str, number: u64) -> Result<Option<KeyVersion>, Refusal> {
        let saved = self.client.uncommitted_versions(&Key::try_from(key)?).await?;
        Ok(saved.into_iter().find(|saved| saved.since_index == number && saved.end == wire::VersionEnd::Unfinished))
    }
}

async fn present(permissions: Permissions<'_>, key: &str) -> Result<KeyEntry, Refusal> {
    permissions.entry(key, NOW).await?.ok_or_else(|| not_found(key))
}

fn changed(old: Attributes, change: &wire::SetAttributesRequest) -> Result<Attributes, Refusal> {
    Ok(AttributeMask::from_wire(change.mask)?.apply(old, attributes_of(change.attributes)?))
}

fn attributes_of(sent: Option<wire::Attributes>) -> Result<Attributes, Refusal> {
    sent.ok_or_else(|| Refusal::invalid("the attributes are missing"))?.try_into()
}

fn check_change(key: &str, is_allowed: bool) -> Result<(), Refusal> {
    if is_allowed { Ok(()) } else { Err(denied(format!("this user may not change {key:?}; ask its owner or root"))) }
}

fn not_found(key: &str) -> Refusal {
    Refusal::KeyNotFound { key: key.to_owned() }
}

fn without_digest(mut response: wire::CommitBlobResponse) -> wire::CommitBlobResponse {
    response.entry.iter_mut().for_each(remove_digest);
    response
}
