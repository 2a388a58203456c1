use std::sync::Arc;

use cairn_codec::Layout;
use cairn_proto::ids::{BlobId, SegmentId, SessionId};
use cairn_proto::records::{AttributeMask, ChangeTime, ChunkPlace, Key, Precondition, Segment, VersionId};
use cairn_proto::security::Requester;
use cairn_proto::{Refusal, wire};

use super::anchor::{Anchor, check_directory_exists, check_parent, moved_to};
use super::border;
use super::change_names::required_attributes;
use super::commit::check_requirements;
use super::commit_request::normalize_import;
use super::lifecycle::plan_advance_pass;
use super::list::{list_refused, list_unfinished};
use super::namesake::check_no_namesake;
use super::publication::{plan_commit_acl, plan_set_public};
use super::purge::{plan_purged_key, purge_versions};
use super::refused::plan_refused_version;
use super::rename::{lacks_attributes, wait_for_attributes};
use super::restore::{RestoreRequest, check_parents, plan_restore};
use super::unfinished::{plan_discard, plan_replacement, plan_save};
use super::user_attributes::{UserAttributesRequest, plan_change_user_attributes};
use super::versions::check_version_request;
use super::{
    CommitContext, CommitPermissions, CommitRequest, KeyChanges, ListRequest, LookupScope, LookupTarget, NameChange,
    RenameRequest, list, list_deleted, look_up, plan_change_names, plan_commit, plan_delete, plan_rename,
    plan_set_attributes,
};
use crate::clock::WallClock;
use crate::cluster::context::Context;
use crate::cluster::transactions::TransactionTable;
use crate::metadata::access::log_removals;
use crate::state::State;
use crate::state::blob_record::BlobRecord;
use crate::state::buckets::write_public;
use crate::state::failure::Failure;
use crate::state::format::{OPEN_FILES_FORMAT, is_usable, plan_use};
use crate::state::history::UNFINISHED_FORMAT;
use crate::state::ledger::{Reply, RequestId};
use crate::store::StoreSession;

/// Handles requests that read or change keys and blobs.
#[derive(Clone)]
pub(crate) struct Blobs {
    pub(super) context: Context,
    transactions: Arc<TransactionTable>,
    /// The identity that the audit trail attributes deletions to.
    pub(super) requester: Requester,
    /// The sender's rights, for keys that its request does not name. `None` means unrestricted access.
    pub(super) rights: Option<wire::Rights>,
}

impl Blobs {
    /// Creates the blob manager for one election.
    pub(crate) fn new(context: Context, transactions: Arc<TransactionTable>) -> Self {
        Self { context, transactions, requester: Requester::default(), rights: None }
    }

    /// Returns a copy that attributes its deletions and overwrites to `requester`.
    #[must_use]
    pub(crate) fn on_behalf_of(&self, requester: Requester) -> Self {
        Self { requester, ..self.clone() }
    }

    /// Limits the keys to which an anchor may lead to those that `rights` cover.
    #[must_use]
    pub(crate) fn with_rights(self, rights: Option<wire::Rights>) -> Self {
        Self { rights, ..self }
    }

    /// Runs `plan` exactly once for request `id`, and reports the blobs that it deletes to the audit trail.
    pub(super) async fn change_keys<R: Reply>(
        &self,
        id: RequestId,
        plan: impl Fn(&mut StoreSession, &mut KeyChanges) -> Result<R, Failure>,
    ) -> Result<R, Failure> {
        let mut removals = Vec::new();
        let retiring = |session: &mut StoreSession| {
            removals.clear();
            KeyChanges::collect(session, &self.context.clock, |session, key_changes| {
                key_changes.set_client(id.client, self.requester.origin().cloned());
                plan(session, key_changes).inspect(|_| removals.extend_from_slice(key_changes.removals()))
            })
        };
        let reply = self.context.ledger.transact_once(id, retiring).await;
        log_removals(&self.context.ledger, &self.requester, &removals, reply.is_ok());
        reply
    }

    /// Commits a blob for a sender with all permissions.
    #[cfg(test)]
    pub(crate) async fn commit(&self, request: wire::CommitBlobRequest) -> Result<wire::CommitBlobResponse, Failure> {
        self.commit_from(CommitPermissions::default(), request).await
    }

    /// Commits a blob under its key, within the sender's permissions. On success, the commit is durable on a majority
    /// of the masters.
    pub(crate) async fn commit_from(
        &self,
        origin: CommitPermissions,
        mut request: wire::CommitBlobRequest,
    ) -> Result<wire::CommitBlobResponse, Failure> {
        let id = RequestId::try_from(request.request)?;
        let before = NameChange::parse_all(std::mem::take(&mut request.before))?;
        let anchor = Anchor::new(request.anchor, self.rights.as_ref());
        let marks_existing_directory = request.marks_existing_directory;
        let excludes_namesake = request.excludes_namesake;
        let (keeps_refused, publishes) = (request.keeps_refused, request.publishes);
        let (was_accepted, stays_open) = (request.was_accepted, request.stays_open);
        let writer = (!normalize_import(&mut request)).then_some(id.client);
        let (saves_unfinished, replaced) = (request.saves_unfinished, request.replaces_unfinished.take());
        if (keeps_refused || saves_unfinished) && !before.is_empty() {
            return Err(Refusal::invalid("cannot combine a refused or unfinished version with other changes").into());
        }
        let request = CommitRequest::try_from(request)?;
        let places_of =
            |(sealed, _): &(Segment, Layout)| std::iter::repeat(sealed.id).zip(self.assigned_places(sealed));
        let assigned_places = request.all_sealed().flat_map(places_of).collect();
        let mut context = self.commit_context(id, origin, assigned_places).await?;
        if request.recodes {
            // A recoding stores nothing new, so nothing is gained by accepting a missing chunk.
            context.allowed_holes = |_| 0;
        }
        let plan = |session: &mut StoreSession, key_changes: &mut KeyChanges| {
            self.context.ledger.check_free_space()?;
            check_requirements(&State(session), &request, context.now_ms)?;
            let made = plan_change_names(session, &before, &Ok(()), ChangeTime::at(context.now_ms), key_changes)?;
            let (mut current, context) = anchor.redirect(&State(session), &request, &context)?;
            border::check_commit(session, &current, |sealed| {
                let open = self.transactions.get(sealed.transaction).filter(|open| open.segment == sealed.id);
                open.map_or(0, |open| open.rules_index).max(id.client.0)
            })?;
            if was_accepted {
                key_changes.allow_overdraft();
            }
            if saves_unfinished && key_changes.track_unfinished(session, &self.context.ledger.member_formats())? {
                key_changes.ignore_quota_limits();
            }
            plan_replacement(session, replaced.as_ref(), (id.client, self.rights.as_ref()), key_changes)?;
            if saves_unfinished {
                plan_use(session, UNFINISHED_FORMAT, &self.context.ledger.member_formats(), "saving an open file")?;
                let reply = plan_save(session, &current, &context, writer, key_changes)?;
                return Ok(wire::CommitBlobResponse { moved_to: moved_to(&request, &current), ..reply });
            }
            if keeps_refused {
                return plan_refused_version(session, &current, &context, self.context.clock.unix_ms(), key_changes);
            }
            if excludes_namesake || !current.attributes.is_regular() {
                self.check_not_locked(id.client, &current.key)?;
            }
            if excludes_namesake {
                check_no_namesake(&State(session), &current.key)?;
            }
            if marks_existing_directory {
                check_directory_exists(session, &current.key)?;
            }
            check_version_request(session, &mut current, self.rights.as_ref(), key_changes)?;
            let is_public = plan_commit_acl(session, &current, publishes, self.rights.as_ref())?;
            let mut reply = plan_commit(session, &current, &context, key_changes)?;
            if is_public {
                write_public(session, &current.key, true);
            }
            reply.is_held = stays_open && self.hold_in_queues(session, &current, id.client, key_changes)?;
            reply.moved_to = moved_to(&request, &current);
            Ok(wire::CommitBlobResponse { before: (!before.is_empty()).then_some(made), ..reply })
        };
        let committed = self.change_keys(id, plan).await;
        // A commit that timed out may have applied too.
        for (sealed, _) in request.all_sealed() {
            self.context.nodes.check_spread(sealed);
        }
        match committed {
            Ok(reply) => {
                self.close_transactions(id.client, &request);
                Ok(reply)
            }
            // The stored response is deleted with its session, but the blob record still proves that the commit ran.
            Err(Failure::Refused(refusal @ (Refusal::OutcomeUnknown { .. } | Refusal::SessionExpired { .. }))) => {
                let view = self.context.ledger.view()?;
                anchor.find_commit(&State(view.as_ref()), &request, id.client)?.ok_or_else(|| refusal.into())
            }
            Err(failure) => Err(failure),
        }
    }

    /// Makes the committed file wait in its queues until `writer` closes it. Returns whether it does.
    fn hold_in_queues(
        &self,
        session: &mut StoreSession,
        commit: &CommitRequest,
        writer: SessionId,
        key_changes: &mut KeyChanges,
    ) -> Result<bool, Failure> {
        let formats = self.context.ledger.member_formats();
        let is_held = is_usable(State(session.view()), OPEN_FILES_FORMAT, &formats)?
            && key_changes.hold_in_queues(session, (&commit.key, commit.blob), writer)?;
        if is_held {
            plan_use(session, OPEN_FILES_FORMAT, &formats, "queueing an open file")?;
        }
        Ok(is_held)
    }

    /// Makes the creator of a name wait for a transaction that locks the key, as mounts without reservations open them.
    pub(super) fn check_not_locked(&self, client: SessionId, key: &Key) -> Result<(), Refusal> {
        let holder = self.transactions.holder(key).filter(|holder| holder.session != client);
        holder.map_or(Ok(()), |_| Err(Refusal::key_reserved(key.as_str())))
    }

    pub(super) async fn commit_context(
        &self,
        id: RequestId,
        origin: CommitPermissions,
        assigned_places: Vec<(SegmentId, ChunkPlace)>,
    ) -> Result<CommitContext, Failure> {
        let (serial, now_ms) = (self.context.serials.next().await?, self.context.clock.unix_ms());
        Ok(CommitContext {
            client: id.client,
            serial,
            now_ms,
            assigned_places,
            allowed_holes: Layout::most_holes,
            origin,
        })
    }

    /// Returns the locations that were assigned to the sealed segment's transaction.
    pub(super) fn assigned_places(&self, sealed: &Segment) -> Vec<ChunkPlace> {
        // A segment with inline data sent nothing to its assigned nodes.
        if sealed.contents.is_some() {
            return Vec::new();
        }
        let open = self.transactions.get(sealed.transaction).filter(|open| open.segment == sealed.id);
        open.map_or_default(|open| open.written_places(sealed))
    }

    pub(super) fn close_transactions(&self, client: SessionId, request: &CommitRequest) {
        for (sealed, _) in request.all_sealed() {
            self.transactions.remove(sealed.transaction);
        }
        if request.sealed.is_none()
            && let Some(holder) = self.transactions.holder(&request.key).filter(|id| id.session == client)
        {
            self.transactions.remove(holder);
        }
    }

    /// Deletes a key.
    pub(crate) async fn delete(&self, request: wire::DeleteRequest) -> Result<wire::DeleteResponse, Failure> {
        let id = RequestId::try_from(request.request)?;
        let key = Key::try_from(request.key).map_err(Refusal::from)?;
        let precondition = Precondition::try_from(request.precondition)?;
        self.change_keys(id, |session, key_changes| plan_delete(session, &key, precondition, key_changes)).await
    }

    /// Renames a key.
    pub(crate) async fn rename(&self, request: wire::RenameRequest) -> Result<wire::RenameResponse, Failure> {
        let id = RequestId::try_from(request.request)?;
        let (parent_file, awaited, request) = (request.parent_file, request.awaited, RenameRequest::try_from(request)?);
        if let Some(awaited) = &awaited {
            wait_for_attributes(&self.context.ledger, &request.from, awaited).await?;
        }
        let now_ms = self.context.clock.unix_ms();
        let plan = |session: &mut StoreSession, key_changes: &mut KeyChanges| {
            if request.grows(session, key_changes)? {
                self.context.ledger.check_free_space()?;
            }
            if let Some(awaited) = &awaited
                && lacks_attributes(&State(session), &request.from, awaited)?
            {
                return Err(Failure::from(Refusal::KeyChanged { key: request.from.to_string() }));
            }
            check_parent(&State(session), &request.to, parent_file)?;
            plan_rename(session, &request, ChangeTime::at(now_ms), key_changes)
        };
        self.change_keys(id, plan).await
    }

    /// Applies a batch of deletions, renames and attribute changes in one command. On success, every change that was
    /// not refused is durable on a majority of masters.
    pub(crate) async fn change_names(
        &self,
        request: wire::ChangeNamesRequest,
    ) -> Result<wire::ChangeNamesResponse, Failure> {
        let id = RequestId::try_from(request.request)?;
        let changes = NameChange::parse_all(request.changes)?;
        let now_ms = self.context.clock.unix_ms();
        let plan = |session: &mut StoreSession, key_changes: &mut KeyChanges| {
            let free_space = self.context.ledger.check_free_space();
            let now = ChangeTime::at(now_ms);
            plan_change_names(session, &changes, &free_space, now, key_changes)
        };
        self.change_keys(id, plan).await
    }

    /// Changes the attributes of a key.
    pub(crate) async fn set_attributes(
        &self,
        request: wire::SetAttributesRequest,
    ) -> Result<wire::SetAttributesResponse, Failure> {
        let id = RequestId::try_from(request.request)?;
        let key = Key::try_from(request.key).map_err(Refusal::from)?;
        let blob = Precondition::Blob(BlobId::from_wire(&request.blob).map_err(Refusal::from)?);
        let attributes = (required_attributes(request.attributes)?, AttributeMask::from_wire(request.mask)?);
        let now = ChangeTime::at(self.context.clock.unix_ms());
        self.change_keys(id, |session, key_changes| {
            plan_set_attributes(session, &key, blob, attributes, now, key_changes)
        })
        .await
    }

    /// Changes the extended attributes of a key.
    pub(crate) async fn change_user_attributes(
        &self,
        request: wire::ChangeUserAttributesRequest,
    ) -> Result<wire::ChangeUserAttributesResponse, Failure> {
        let id = RequestId::try_from(request.request)?;
        let request = UserAttributesRequest::try_from(request)?;
        let now = ChangeTime::at(self.context.clock.unix_ms());
        self.change_keys(id, |session, key_changes| {
            plan_change_user_attributes(session, &request, self.context.ledger.check_free_space(), now, key_changes)
        })
        .await
    }

    /// Makes an object public or private.
    pub(crate) async fn set_public(
        &self,
        request: &wire::SetPublicRequest,
    ) -> Result<wire::BucketChangeResponse, Failure> {
        let plan = |session: &mut StoreSession, key_changes: &mut KeyChanges| {
            if request.is_public {
                self.context.ledger.check_free_space()?;
            }
            plan_set_public(session, request, self.rights.as_ref(), self.context.clock.unix_ms(), key_changes)
        };
        self.change_keys(RequestId::try_from(request.request)?, plan).await
    }

    /// Deletes expired keys, and records the progress of their lifecycle pass.
    pub(crate) async fn advance_pass(
        &self,
        request: &wire::AdvanceLifecyclePassRequest,
    ) -> Result<wire::BucketChangeResponse, Failure> {
        let id = RequestId::try_from(request.request)?;
        self.change_keys(id, |session, key_changes| plan_advance_pass(session, request, key_changes)).await
    }

    /// Makes a former version of a key current again, within the sender's permissions.
    pub(crate) async fn restore(
        &self,
        origin: CommitPermissions,
        rights: Option<&wire::Rights>,
        request: wire::RestoreVersionRequest,
    ) -> Result<wire::CommitBlobResponse, Failure> {
        let id = RequestId::try_from(request.request)?;
        let request = RestoreRequest::try_from(request)?;
        let context = self.commit_context(id, origin, Vec::new()).await?;
        self.change_keys(id, |session, key_changes| self.plan_restore(session, &request, &context, rights, key_changes))
            .await
    }

    pub(super) fn plan_restore(
        &self,
        session: &mut StoreSession,
        request: &RestoreRequest,
        context: &CommitContext,
        rights: Option<&wire::Rights>,
        key_changes: &mut KeyChanges,
    ) -> Result<wire::CommitBlobResponse, Failure> {
        self.context.ledger.check_free_space()?;
        // The checks read a view, so that repairs and the times of directories do not conflict with the command.
        let view = self.context.ledger.view()?;
        check_parents(&State(session.view()), request, rights)?;
        let is_lost = |blob: &_| self.context.nodes.has_lost_data(&State(view.as_ref()), blob);
        plan_restore(session, request, context, is_lost, key_changes)
    }

    /// Drops an unfinished version, or records that its writer has abandoned it.
    pub(crate) async fn discard_unfinished(
        &self,
        rights: Option<wire::Rights>,
        request: wire::DiscardUnfinishedRequest,
    ) -> Result<wire::DiscardUnfinishedResponse, Failure> {
        let id = RequestId::try_from(request.request)?;
        let plan = |session: &mut StoreSession, key_changes: &mut KeyChanges| {
            let existed = plan_discard(session, &request, (id.client, rights.as_ref()), key_changes)?;
            Ok(wire::DiscardUnfinishedResponse { existed, applied_index: 0 })
        };
        self.change_keys(id, plan).await
    }

    /// Deletes a key if it exists, and drops its history and its unlocked versions.
    pub(crate) async fn purge(&self, request: wire::PurgeRequest) -> Result<wire::PurgeResponse, Failure> {
        let id = RequestId::try_from(request.request)?;
        let key = Key::try_from(request.key).map_err(Refusal::from)?;
        let file = self.file_of(&key)?;
        let mut purged =
            self.change_keys(id, |session, key_changes| plan_purged_key(session, &key, key_changes)).await?;
        purge_versions(&self.context, &self.requester, vec![(key, file)], vec![&mut purged]).await?;
        Ok(purged)
    }

    /// Returns the number of the file that has `key` now.
    pub(super) fn file_of(&self, key: &Key) -> Result<Option<u64>, Failure> {
        Ok(State(self.context.ledger.view()?.as_ref()).entry(key)?.map(|found| found.record.file))
    }

    /// Looks up a key or a blob, with the segments, nodes and tokens needed to read it.
    pub(crate) async fn look_up(&self, request: wire::LookUpRequest) -> Result<wire::LookUpResponse, Failure> {
        let scope = LookupScope::try_from(&request)?;
        let view = self.context.ledger.view_at(request.min_applied_index).await?;
        self.context.ledger.read_keys(view, |state| self.look_up_in(*state, request, scope))
    }

    fn look_up_in(
        &self,
        state: State<'_>,
        request: wire::LookUpRequest,
        scope: LookupScope,
    ) -> Result<wire::LookUpResponse, Failure> {
        let entry_only = request.entry_only;
        // Both kinds of lookup need the read right.
        let reads_user_attributes = !entry_only || request.with_user_attributes;
        let trim_of = request.trim_of.clone();
        let (wanted, with_version) = (VersionId::from_wire(request.version_id), request.with_version);
        let (mut target, mut version) = (LookupTarget::try_from(request)?, None);
        if let Some(found) = target.object_version(&state, wanted, with_version)? {
            version = found.to_wire(&self.context.clock.read(&state)?).version;
            if found.entry.is_none() && with_version {
                return Ok(wire::LookUpResponse {
                    version,
                    applied_index: state.0.applied_index(),
                    ..Default::default()
                });
            }
            target = LookupTarget::Version(Box::new(found));
        }
        let found = look_up(&state, &target, entry_only, scope)?;
        let entry = match found.entry {
            Some(entry) if entry.has_user_attributes && reads_user_attributes => {
                Some(target.user_attributes(&state)?.attach_to(entry.into()))
            }
            entry => entry.map(wire::KeyEntry::from),
        };
        Ok(wire::LookUpResponse {
            is_public: !entry_only && target.is_public(&state)?,
            version,
            entry,
            blob: found.blob.as_ref().map(BlobRecord::to_response),
            pages: found.pages.iter().map(wire::ExtentPage::from).collect(),
            segments: found.segments.iter().map(wire::Segment::from).collect(),
            nodes: found.nodes().into_iter().filter_map(|node| self.context.nodes.info(node)).collect(),
            applied_index: state.0.applied_index(),
            tokens: self.context.nodes.commands().tokens().of(&found.segments),
            trim: found.trim_of(&state, &trim_of)?.as_ref().map(wire::Trim::from),
            further: Vec::new(),
        })
    }

    /// Finds the key that a commit with the request's anchor would use.
    pub(crate) async fn follow_key(&self, request: wire::FollowKeyRequest) -> Result<wire::FollowKeyResponse, Failure> {
        let key = Key::try_from(request.key).map_err(Refusal::from)?;
        let view = self.context.ledger.view_at(request.min_applied_index).await?;
        self.context.ledger.read_keys(view, |state| {
            let (key, exists) = Anchor::new(request.anchor, self.rights.as_ref()).follow(state, &key)?;
            Ok(wire::FollowKeyResponse { key, exists, applied_index: state.0.applied_index() })
        })
    }

    /// Lists keys.
    pub(crate) async fn list(&self, request: wire::ListRequest) -> Result<wire::ListResponse, Failure> {
        let checked = ListRequest::try_from(&request)?;
        self.context.ledger.scan_keys(request.min_applied_index, move |state| list(state, &checked)).await
    }

    /// Lists deleted keys. `is_silent` is true of a session that has ended, or whose heartbeats are overdue.
    pub(crate) async fn list_deleted(
        &self,
        request: wire::ListDeletedRequest,
        is_silent: impl Fn(SessionId) -> bool + Send + 'static,
    ) -> Result<wire::ListDeletedResponse, Failure> {
        let selection = request.selection();
        let wire::ListDeletedRequest { list, after_index, all_keys, refused, unfinished, .. } = request;
        let list = list.unwrap_or_default();
        let checked = ListRequest::try_from(&list)?;
        if refused {
            let read = move |state: &State<'_>| {
                let unfinished =
                    unfinished.then(|| list_unfinished(state, &checked, selection, after_index, is_silent));
                Ok(unfinished.unwrap_or_else(|| list_refused(state, &checked))?)
            };
            return self.context.ledger.scan_keys(list.min_applied_index, read).await;
        }
        self.context
            .ledger
            .scan_keys(list.min_applied_index, move |state| Ok(list_deleted(state, &checked, after_index, all_keys)?))
            .await
    }
}
