//! Commits or aborts a write at the masters.

mod arguments;
mod key_reservation;
mod pages;

pub use arguments::{Anchoring, BlobCommit, CommitAttributes, CommitOptions, CommitTarget, FileChange};
pub use key_reservation::KeyReservation;

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use cairn_proto::ids::{BlobId, TransactionId};
use cairn_proto::records::{
    Attributes, ExtentPage, Key, KeyEntry, Precondition, Segment, StampedEntry, Usage, UserAttributes, VersionId,
};
use cairn_proto::security::Right;
use cairn_proto::transport::Method;
use cairn_proto::wire::metadata_client::MetadataClient;
use cairn_proto::wire::node_admin_client::NodeAdminClient;
use cairn_proto::wire::object_versions_client::ObjectVersionsClient;
use cairn_proto::{Refusal, wire};
use prost::Message;
use tokio::time::Instant;

use self::pages::{FEW_PAGES, pages_for_masters, pages_for_nodes};
use crate::client::Client;
use crate::connection::Connection;
use crate::directories::Anchor;
use crate::error::ClientError;
use crate::keys::NameChange;
use crate::master_calls::{CallError, CallKind, decode};
use crate::reading::BlobHold;
use crate::responses::{checked_entry, optional_key};
use crate::session::ClientSession;

const OPERATION: &str = "commit the blob";
/// Timeout of the first attempt to abort a transaction. A failed abort is retried after the next heartbeat.
const ABORT_DEADLINE: Duration = Duration::from_secs(3);

/// The result of a commit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[doc(hidden)]
pub struct Committed {
    pub entry: KeyEntry,
    /// `None` in a bucket without versioning.
    pub version: Option<VersionId>,
}

/// The way in which a new blob's contents came about.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Origin<'a> {
    /// The caller wrote them.
    Written,
    /// They reuse the extents of these blobs.
    Composed(&'a [BlobId]),
    /// They equal those of the blob in the precondition.
    Recoded,
}

/// The copy of a commit that nodes store with its segment, from which adoption recovers the file.
#[derive(Debug, Clone, Copy)]
pub(crate) struct CommitCopy<'a> {
    pub(crate) commit: &'a BlobCommit,
    pub(crate) options: Option<&'a CommitOptions>,
    /// Whether the segment is written only to carry this copy. It is then never inline, and the copy has all extents.
    pub(crate) is_composed: bool,
}

impl<'a> CommitCopy<'a> {
    pub(crate) fn of(commit: &'a BlobCommit) -> Self {
        Self { commit, options: None, is_composed: false }
    }

    /// Encodes the commit request with `sealed` as its segment.
    pub(crate) fn encode_with(self, sealed: &Segment) -> Bytes {
        let commit = BlobCommit { sealed: Some(sealed.clone()), ..self.commit.clone() };
        let (mut request, pages) = (commit_request(&commit, FileChange::default()), commit.pages());
        request.pages =
            if self.is_composed { pages.iter().map(Into::into).collect() } else { pages_for_nodes(&pages, sealed.id) };
        if let Some(options) = self.options {
            request.lock = options.lock;
            request.imports.clone_from(&options.imports);
            request.etag = options.etag.map(Into::into);
            request.user_attributes = options.user_attributes.as_ref().map(Into::into);
            request.required_keys = options.required_keys.iter().map(Key::to_string).collect();
        }
        request.encode_to_vec().into()
    }
}

impl Client {
    /// Makes a blob visible under its key. The transaction of `commit.sealed` ends, whether or not the commit succeeds.
    pub async fn commit(&self, commit: BlobCommit) -> Result<KeyEntry, ClientError> {
        self.commit_file(commit, FileChange::default()).await
    }

    /// Like [`Client::commit`], but also states how the blob relates to the file's previous contents.
    pub async fn commit_file(&self, commit: BlobCommit, file: FileChange) -> Result<KeyEntry, ClientError> {
        Ok(self.commit_after(&[], commit, file).await?.0)
    }

    /// Like [`Client::commit_file`], but first applies `changes` in the same command, and returns the result of each.
    /// If the commit fails, no change is applied.
    pub async fn commit_after(
        &self,
        changes: &[NameChange],
        commit: BlobCommit,
        file: FileChange,
    ) -> Result<(KeyEntry, Vec<Result<(), ClientError>>), ClientError> {
        let options = CommitOptions { before: changes.to_vec(), ..CommitOptions::default() };
        self.commit_with(commit, file, &options).await
    }

    /// Like [`Client::commit_file`], and replaces the file's extended attributes in the same command.
    pub async fn commit_with_user_attributes(
        &self,
        commit: BlobCommit,
        file: FileChange,
        user_attributes: &UserAttributes,
    ) -> Result<KeyEntry, ClientError> {
        let options = CommitOptions { user_attributes: Some(user_attributes.clone()), ..CommitOptions::default() };
        Ok(self.commit_with(commit, file, &options).await?.0)
    }

    /// Makes a blob visible under its key. Returns its entry, and the result of each change in `options.before`.
    #[doc(hidden)]
    pub async fn commit_with(
        &self,
        commit: BlobCommit,
        file: FileChange,
        options: &CommitOptions,
    ) -> Result<(KeyEntry, Vec<Result<(), ClientError>>), ClientError> {
        let (committed, results) = self.connection.commit(commit, file, Origin::Written, options).await?;
        Ok((committed.entry, results))
    }

    /// Keeps a blob that this client has just committed available to [`Client::look_up_blob`]. Sends no
    /// request, because the heartbeats report it.
    #[doc(hidden)]
    pub fn hold_committed(&self, commit: &BlobCommit) -> BlobHold {
        let open = &self.connection.open_segments;
        let hold = BlobHold::new(open, commit.blob, &commit.extents, commit.is_paged());
        open.set_committed_pages(commit.blob, commit.pages().iter().map(ExtentPage::id).collect());
        hold
    }

    /// Aborts a sealed segment that will not be committed, so that its chunks are deleted.
    pub async fn discard(&self, sealed: &Segment) {
        self.connection.discard(sealed.transaction).await;
    }

    /// Stores a commit that lost a conflict as a refused version, and returns the version's number. Its transaction
    /// must still be open. `source` is the blob whose extents it reuses.
    #[doc(hidden)]
    pub async fn keep_refused(
        &self,
        commit: BlobCommit,
        source: Option<BlobId>,
        anchor: Option<Anchor>,
    ) -> Result<u64, ClientError> {
        // This precondition never holds, so the request cannot change the key.
        let commit = BlobCommit { precondition: Precondition::Blob(commit.blob), ..commit };
        let file = FileChange { source, ..FileChange::default() };
        let request = wire::CommitBlobRequest {
            pages: self.connection.pages_to_send(&commit, file).await?,
            anchor: anchor.map(Into::into),
            keeps_refused: true,
            was_accepted: true,
            ..commit_request(&commit, file)
        };
        Ok(self.connection.send_commit(&commit, request).await?.applied_index)
    }

    /// Stores the contents of an open file as an unfinished version, in place of the one in `attributes`. The
    /// precondition of `commit` must name its own blob. After a refusal, its transaction is still open. Also returns the
    /// usage that quotas count for the version.
    #[doc(hidden)]
    pub async fn save_unfinished(
        &self,
        commit: BlobCommit,
        source: Option<BlobId>,
        anchor: Option<Anchor>,
        attributes: CommitAttributes,
    ) -> Result<(wire::UnfinishedId, StampedEntry, Usage), ClientError> {
        let file = FileChange { source, ..FileChange::default() };
        let request = wire::CommitBlobRequest {
            pages: self.connection.pages_to_send(&commit, file).await?,
            anchor: anchor.map(Into::into),
            user_attributes: attributes.user_attributes.as_ref().map(Into::into),
            saves_unfinished: true,
            was_accepted: true,
            replaces_unfinished: attributes.replaces_unfinished,
            ..commit_request(&commit, file)
        };
        let response = self.connection.send_commit(&commit, request).await?;
        self.connection.open_segments.observe_index(response.applied_index);
        let key = optional_key(response.moved_to)?.unwrap_or(commit.key);
        let entry = checked_entry(key.as_str(), response.entry)?.1;
        let charged = response.charged.map_or(Usage::of(Some(&entry)), |it| Usage { bytes: it.bytes, keys: it.keys });
        let (number, blob) = (response.applied_index, commit.blob.to_wire());
        Ok((wire::UnfinishedId { key: key.to_string(), number, blob }, entry, charged))
    }

    /// Has the masters verify the data of `commit` and give its extents to `blob`. After an error, the transactions of
    /// its segments are still open. Without a commit, only checks that this client may supply the blob.
    pub(crate) async fn send_supply(&self, blob: BlobId, commit: Option<&BlobCommit>) -> Result<(), ClientError> {
        let sealed = commit.and_then(|commit| commit.sealed.as_ref());
        let session = match sealed {
            Some(sealed) => self.connection.sessions.of(sealed.transaction).await?,
            None => self.connection.session().await?,
        };
        let also_sealed = sealed.map_or_default(|sealed| session.also_sealed(sealed.transaction));
        let data = commit.map(|commit| wire::CommitBlobRequest {
            pages: commit.pages().iter().map(Into::into).collect(),
            also_sealed: also_sealed.iter().map(Into::into).collect(),
            ..commit_request(commit, FileChange::default())
        });
        let request = wire::SupplyBlobRequest { session: session.id.0, blob: blob.to_wire(), data };
        self.await_plan("supply the lost data", NodeAdminClient::SUPPLY_BLOB, request).await?;
        for segment in sealed.into_iter().chain(&also_sealed) {
            session.remove(segment.transaction);
        }
        Ok(())
    }

    /// Returns the attributes that the masters are expected to give to a commit with `attributes`. The nodes' copy of
    /// the commit needs them, so that adoption does not open a private file. Sends a request only if the commit keeps
    /// attributes of a file that the client has not seen.
    pub(crate) async fn expected_attributes(
        &self,
        (key, precondition): (&Key, Precondition),
        attributes: Attributes,
        options: &CommitOptions,
    ) -> Result<Attributes, ClientError> {
        let Some(merge) = options.attribute_merge.as_ref().filter(|_| precondition != Precondition::Absent) else {
            return Ok(attributes);
        };
        // A request that is refused would appear in the audit log.
        if !self.connection.session().await?.may(Right::List, key) {
            return Ok(attributes);
        }
        match self.entry(key).await {
            Ok(Some(old)) if merge.applies_to(old.file) && old.attributes.is_regular() => {
                Ok(merge.apply(old.attributes, attributes))
            }
            Ok(_) | Err(ClientError::AccessDenied { .. }) => Ok(attributes),
            Err(error) => Err(error),
        }
    }
}

impl Connection {
    /// Commits a blob. Returns its entry and the result of each change in `options`.
    pub(crate) async fn commit(
        &self,
        commit: BlobCommit,
        file: FileChange,
        origin: Origin<'_>,
        options: &CommitOptions,
    ) -> Result<(Committed, Vec<Result<(), ClientError>>), ClientError> {
        let (changes, user_attributes) = (&options.before, options.user_attributes.as_ref());
        let before = changes.iter().map(NameChange::to_wire).collect();
        let pages = self.pages_to_send(&commit, file).await?;
        let parts = if let Origin::Composed(parts) = origin { parts } else { &[] };
        let (parts, recodes) = (parts.iter().map(|id| id.to_wire()).collect(), origin == Origin::Recoded);
        let request = wire::CommitBlobRequest {
            before,
            pages,
            parts,
            recodes,
            user_attributes: user_attributes.map(Into::into),
            attribute_merge: options.attribute_merge.as_ref().map(Into::into),
            etag: options.etag.map(Into::into),
            required_keys: options.required_keys.iter().map(Key::to_string).collect(),
            on_behalf_of: options.on_behalf_of.clone(),
            publishes: options.publishes,
            lock: options.lock,
            imports: options.imports.clone(),
            replaces_unfinished: options.replaces_unfinished.clone(),
            was_accepted: options.was_accepted,
            stays_open: options.stays_open,
            anchor: options.anchoring.anchor.map(Into::into),
            excludes_namesake: options.anchoring.excludes_namesake,
            keeps_recoding: options.anchoring.keeps_recoding,
            marks_existing_directory: options.anchoring.marks_existing_directory,
            ..commit_request(&commit, file)
        };
        let response = self.send_commit(&commit, request).await;
        if matches!(&response, Err(error @ ClientError::NoSpace { .. }) if !error.is_quota_exceeded()) {
            self.sessions.limits.mark_masters_full();
        }
        let response = self.invalidate_on_error(&[&commit.key], response)?;
        if options.was_accepted {
            let file = checked_entry(commit.key.as_str(), response.entry.clone())?.1.entry.file;
            self.sessions.set_held(file, response.is_held);
        }
        let version = VersionId::from_wire(response.version_id);
        if options.imports.is_some() {
            // An imported version need not be the current one, so its entry is not cached.
            self.changed_keys(&[&commit.key], response.applied_index);
            let entry = checked_entry(commit.key.as_str(), response.entry)?.1.entry;
            return Ok((Committed { entry, version }, Vec::new()));
        }
        let moved_to = optional_key(response.moved_to)?;
        if moved_to.is_some() || options.anchoring.is_displaced {
            debug_assert!(changes.is_empty(), "an anchored commit has no other changes");
            self.key_cache.invalidate(&commit.key);
            self.open_segments.observe_index(response.applied_index);
            let key = moved_to.unwrap_or(commit.key);
            let entry = self.cache_entry(&key, response.applied_index, response.entry)?.entry;
            return Ok((Committed { entry, version }, Vec::new()));
        }
        let results = self.changed_names(changes, response.before, response.applied_index);
        let entry = self.changed_to(&commit.key, response.applied_index, response.entry)?.entry;
        Ok((Committed { entry, version }, results))
    }

    /// Returns `result`. If it is an error, first aborts the transaction of `commit`.
    async fn discard_on_error<T>(&self, commit: &BlobCommit, result: Result<T, ClientError>) -> Result<T, ClientError> {
        if let (Err(_), Some(sealed)) = (&result, &commit.sealed) {
            self.discard(sealed.transaction).await;
        }
        result
    }

    /// Returns the commit's pages, without the extents of those that the blob it is based on already has. After an
    /// error, the commit's transaction has ended.
    async fn pages_to_send(&self, commit: &BlobCommit, file: FileChange) -> Result<Vec<wire::ExtentPage>, ClientError> {
        let pages = commit.pages();
        let base = match commit.precondition {
            Precondition::Blob(blob) => file.source.or(Some(blob)),
            Precondition::Absent | Precondition::None => file.source,
        };
        let stored = match base.filter(|_| pages.len() > FEW_PAGES) {
            Some(base) => match self.open_segments.committed_pages(base) {
                Some(stored) => stored,
                None => self.discard_on_error(commit, self.page_ids(base).await).await?,
            },
            None => HashSet::new(),
        };
        Ok(pages_for_masters(&pages, &stored))
    }

    async fn send_commit(
        &self,
        commit: &BlobCommit,
        mut request: wire::CommitBlobRequest,
    ) -> Result<wire::CommitBlobResponse, ClientError> {
        let sealed = commit.sealed.as_ref().map(|segment| segment.transaction);
        let Some(transaction) = sealed else {
            let with_id = |id| wire::CommitBlobRequest { request: Some(id), ..request.clone() };
            return self.mutate(OPERATION, method_for(&request), with_id).await;
        };
        let session = self.sessions.of(transaction).await?;
        let also_sealed = session.also_sealed(transaction);
        request.also_sealed = also_sealed.iter().map(Into::into).collect();
        let mut unsettled = AbortIfUnsettled { session: &session, transaction: Some(transaction) };
        // Contents that the history does not accept can still be committed later, or under another key.
        let keeps_rows = request.keeps_refused || request.saves_unfinished;
        match self.commit_in(&session, request).await {
            Err(error @ ClientError::OutcomeUnknown { .. }) => Err(error),
            Err(error) if (keeps_rows || is_conflict(&error)) && session.survives_conflict(transaction) => {
                unsettled.transaction = None;
                Err(error)
            }
            Err(error) => {
                self.abort_transaction(&session, transaction).await;
                Err(error)
            }
            Ok(response) => {
                for segment in commit.sealed.iter().chain(&also_sealed) {
                    session.remove(segment.transaction);
                }
                Ok(response)
            }
        }
    }

    async fn commit_in(
        &self,
        session: &ClientSession,
        request: wire::CommitBlobRequest,
    ) -> Result<wire::CommitBlobResponse, ClientError> {
        let (call, path) = (self.call(CallKind::Mutation, OPERATION), method_for(&request).path());
        let response = loop {
            self.sessions.lock_fence.check(OPERATION)?;
            let request = |id| Arc::new(wire::CommitBlobRequest { request: Some(id), ..request.clone() }) as _;
            match self.send_in_slot(session, call, path, &request).await {
                Err(error) if error.awaits_reserved_key(call) => {}
                response => break response.and_then(|response| decode(response).map_err(CallError::GaveUp)),
            }
        };
        if let Err(CallError::Refused { refusal: Refusal::SessionExpired { .. }, .. }) = &response {
            session.mark_expired();
        }
        response.map_err(|error| error.into_client_error(OPERATION))
    }

    /// Aborts a transaction. No request is needed if its session has expired.
    pub(crate) async fn abort_transaction(&self, session: &ClientSession, id: TransactionId) {
        let Some(open) = session.remove(id).filter(|_| !session.is_expired()) else { return };
        session.aborts.send(&self.masters, open.abort_request(), Instant::now() + ABORT_DEADLINE).await;
    }

    /// Aborts the transaction of a sealed segment that will not be committed.
    async fn discard(&self, transaction: TransactionId) {
        if let Ok(session) = self.sessions.of(transaction).await {
            self.abort_transaction(&session, transaction).await;
        }
    }
}

/// Queues an abort if a commit ends without a known outcome, because it timed out or was cancelled. The masters apply
/// either the commit or the abort, never both, so this deletes the chunks only if no blob uses them.
struct AbortIfUnsettled<'a> {
    session: &'a ClientSession,
    transaction: Option<TransactionId>,
}

impl Drop for AbortIfUnsettled<'_> {
    fn drop(&mut self) {
        if let Some(open) = self.transaction.and_then(|transaction| self.session.remove(transaction)) {
            self.session.aborts.enqueue(open.abort_request());
        }
    }
}

/// Returns true if another client's change of the key, or its use of the space, can have caused `error`.
const fn is_conflict(error: &ClientError) -> bool {
    use ClientError::{AccessDenied, KeyChanged, KeyExists, KeyNotFound, NoSpace};
    matches!(error, KeyChanged { .. } | AccessDenied { .. } | KeyExists { .. } | KeyNotFound { .. } | NoSpace { .. })
}

/// Builds the request for `commit`, without its pages.
fn commit_request(commit: &BlobCommit, file: FileChange) -> wire::CommitBlobRequest {
    let extents = if commit.is_paged() { &[] } else { commit.extents.as_slice() };
    wire::CommitBlobRequest {
        key: commit.key.as_str().to_owned(),
        precondition: commit.precondition.to_wire(),
        blob: commit.blob.to_wire(),
        extents: extents.iter().map(wire::Extent::from).collect(),
        sealed: commit.sealed.as_ref().map(wire::Segment::from),
        size_bytes: commit.size_bytes,
        digest: Bytes::copy_from_slice(commit.digest.as_bytes()),
        attributes: Some(commit.attributes.into()),
        writer_killed_by_signal: commit.writer_killed_by_signal,
        file: file.number,
        appends: file.appends,
        source: file.source.map_or_default(BlobId::to_wire),
        ..wire::CommitBlobRequest::default()
    }
}

/// Returns the call for `request`.
fn method_for(request: &wire::CommitBlobRequest) -> Method<wire::CommitBlobRequest, wire::CommitBlobResponse> {
    if request.lock.is_some_and(|lock| lock != wire::ObjectLock::default()) || request.imports.is_some() {
        ObjectVersionsClient::COMMIT_VERSION
    } else {
        MetadataClient::COMMIT_BLOB
    }
}
