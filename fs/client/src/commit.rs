//! Commits or aborts a write at the masters.

use std::collections::HashSet;
use std::time::Duration;

use bytes::Bytes;
use cairn_codec::Digest;
use cairn_proto::ids::{BlobId, TransactionId};
use cairn_proto::records::{Attributes, Extent, ExtentPage, Key, KeyEntry, Precondition, Segment, UserAttributes};
use cairn_proto::wire::metadata_client::MetadataClient;
use cairn_proto::{Refusal, wire};
use prost::Message;
use tokio::time::Instant;

use super::commit_pages::{FEW_PAGES, pages_for_masters, pages_for_nodes};
use super::commit_target::{Anchoring, CommitAttributes, CommitOptions};
use crate::client_session::ClientSession;
use crate::error::ClientError;
use crate::keys::{NameChange, checked_cursor};
use crate::master::{Call, CallError, CallKind};
use crate::shared::{Client, Connection};

/// Timeout of the first attempt to abort a transaction. A failed abort is retried after the next heartbeat.
const ABORT_DEADLINE: Duration = Duration::from_secs(3);

/// Relation between a commit and the file that mounts show under its key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct FileChange {
    /// File number to use if the key is new, from [`crate::SegmentWriter::new_file`]. With 0, the masters
    /// assign one.
    pub number: u64,
    /// Whether the new blob starts with all bytes of the blob in the precondition.
    pub appends: bool,
    /// The blob whose extents are reused, if it is not the key's current blob.
    pub source: Option<BlobId>,
}

/// The way in which a new blob's contents came about.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Origin<'a> {
    /// The caller wrote them.
    Written,
    /// They reuse the extents of these blobs.
    Composed(&'a [BlobId]),
    /// They equal those of the blob in the precondition.
    Recoded,
}

/// Arguments of [`Client::commit`], which makes a blob visible under a key.
#[derive(Debug, Clone)]
pub struct BlobCommit {
    /// The key that will point to the blob.
    pub key: Key,
    /// Condition on the key's current state; the commit fails if it does not hold.
    pub precondition: Precondition,
    /// Id of the new blob. Use a fresh [`BlobId::generate`] for every commit with new contents.
    pub blob: BlobId,
    /// The blob's extents in order; empty if the blob is empty or is one hole. All extents share one layout, every row
    /// except the blob's last is full, and no two holes are neighbours. Holes and more than 64 extents need
    /// [`Client::allows_extent_pages`].
    pub extents: Vec<Extent>,
    /// The newly sealed segment; `None` if all extents belong to committed segments.
    pub sealed: Option<Segment>,
    /// Size of the blob, which must equal the total length of the extents.
    pub size_bytes: u64,
    /// Sum of [`cairn_codec::row_digest`] over the blob's rows that are not holes.
    pub digest: Digest,
    /// The file's mode, owner and modification time.
    pub attributes: Attributes,
    /// Signal that killed the writer before it closed the file, or 0.
    pub writer_killed_by_signal: u32,
}

impl BlobCommit {
    /// Returns the commit of an empty blob under a key that must not exist.
    #[doc(hidden)]
    pub fn of_new_empty_key(key: Key, attributes: Attributes) -> Self {
        Self {
            key,
            precondition: Precondition::Absent,
            blob: BlobId::generate(),
            extents: Vec::new(),
            sealed: None,
            size_bytes: 0,
            digest: Digest::ZERO,
            attributes,
            writer_killed_by_signal: 0,
        }
    }

    /// Returns the blob's extent pages, or none if its record can hold the extents.
    fn pages(&self) -> Vec<ExtentPage> {
        if ExtentPage::are_needed_for(&self.extents) { ExtentPage::split(&self.extents) } else { Vec::new() }
    }
}

/// The copy of a commit that nodes store with its segment, from which adoption recovers the file.
#[derive(Debug, Clone, Copy)]
pub(super) struct CommitCopy<'a> {
    pub(super) commit: &'a BlobCommit,
    pub(super) options: Option<&'a CommitOptions>,
    /// Whether the segment is written only to carry this copy. It is then never inline, and the copy has all extents.
    pub(super) is_composed: bool,
}

impl<'a> CommitCopy<'a> {
    pub(super) fn of(commit: &'a BlobCommit) -> Self {
        Self { commit, options: None, is_composed: false }
    }

    /// Encodes the commit request with `sealed` as its segment.
    pub(super) fn encode_with(self, sealed: &Segment) -> Bytes {
        let (mut request, pages) = (commit_request(self.commit, FileChange::default()), self.commit.pages());
        request.sealed = Some(sealed.into());
        request.pages =
            if self.is_composed { pages.iter().map(Into::into).collect() } else { pages_for_nodes(&pages, sealed.id) };
        if let Some(options) = self.options {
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
        self.connection.commit(commit, file, Origin::Written, &options).await
    }

    /// Like [`Client::commit_file`], and replaces the file's extended attributes in the same command.
    pub async fn commit_with_user_attributes(
        &self,
        commit: BlobCommit,
        file: FileChange,
        user_attributes: &UserAttributes,
    ) -> Result<KeyEntry, ClientError> {
        let options = CommitOptions { user_attributes: Some(user_attributes.clone()), ..CommitOptions::default() };
        Ok(self.connection.commit(commit, file, Origin::Written, &options).await?.0)
    }

    /// Like [`Client::commit_file`], for a key that may have been renamed.
    pub async fn commit_anchored(
        &self,
        commit: BlobCommit,
        file: FileChange,
        attributes: Option<&CommitAttributes>,
        anchoring: Anchoring,
    ) -> Result<KeyEntry, ClientError> {
        let CommitAttributes { user_attributes, merge: attribute_merge } = attributes.cloned().unwrap_or_default();
        let options = CommitOptions { user_attributes, attribute_merge, anchoring, ..CommitOptions::default() };
        Ok(self.connection.commit(commit, file, Origin::Written, &options).await?.0)
    }

    /// Returns whether all masters support FIFOs and sockets.
    pub async fn allows_special_files(&self) -> Result<bool, ClientError> {
        self.connection.allows_file_identity().await
    }

    /// Aborts a sealed segment that will not be committed, so that its chunks are deleted.
    pub async fn discard(&self, sealed: &Segment) {
        self.connection.discard(sealed.transaction).await;
    }
}

impl Connection {
    /// Commits a blob. Returns its entry and the result of each change in `options`.
    pub(super) async fn commit(
        &self,
        commit: BlobCommit,
        file: FileChange,
        origin: Origin<'_>,
        options: &CommitOptions,
    ) -> Result<(KeyEntry, Vec<Result<(), ClientError>>), ClientError> {
        let (changes, user_attributes) = (&options.before, options.user_attributes.as_ref());
        self.check_support(&commit, user_attributes).await?;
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
            anchor: options.anchoring.anchor.map(Into::into),
            excludes_namesake: options.anchoring.excludes_namesake,
            marks_existing_directory: options.anchoring.marks_existing_directory,
            ..commit_request(&commit, file)
        };
        let response = self.send_commit(&commit, request).await;
        if matches!(&response, Err(error @ ClientError::NoSpace { .. }) if !error.is_quota_exceeded()) {
            self.sessions.limits().mark_masters_full();
        }
        let response = self.invalidate_on_error(&[&commit.key], response)?;
        let moved_to = checked_cursor(response.moved_to)?;
        if moved_to.is_some() || options.anchoring.is_displaced {
            debug_assert!(changes.is_empty(), "an anchored commit has no other changes");
            self.key_cache.invalidate(&commit.key);
            self.open_segments.observe_index(response.applied_index);
            let key = moved_to.unwrap_or(commit.key);
            return Ok((self.cache_entry(&key, response.applied_index, response.entry)?.entry, Vec::new()));
        }
        let results = self.changed_names(changes, response.before, response.applied_index);
        Ok((self.changed_to(&commit.key, response.applied_index, response.entry)?, results))
    }

    /// Fails if a master would drop the file type or the extended attributes. After an error, the commit's
    /// transaction has ended.
    async fn check_support(
        &self,
        commit: &BlobCommit,
        user_attributes: Option<&UserAttributes>,
    ) -> Result<(), ClientError> {
        const OPERATION: &str = "commit the blob";
        let supported = match user_attributes {
            _ if commit.attributes.kind().is_special() => self.allows_file_identity().await.and_then(|is_allowed| {
                let why = "FIFOs and sockets need support from all masters; start and upgrade them";
                if is_allowed { Ok(()) } else { Err(ClientError::Refused { what: OPERATION, why: why.to_owned() }) }
            }),
            _ if commit.attributes.is_symlink() => self.require_support_for(OPERATION, "symbolic links").await,
            Some(attributes) if !attributes.is_empty() => {
                self.require_support_for(OPERATION, "extended attributes").await
            }
            _ => return Ok(()),
        };
        if let (Err(_), Some(sealed)) = (&supported, &commit.sealed) {
            self.discard(sealed.transaction).await;
        }
        supported
    }

    /// Returns the commit's pages, without the extents of those that the blob it is based on already has. After an
    /// error, the commit's transaction has ended.
    pub(super) async fn pages_to_send(
        &self,
        commit: &BlobCommit,
        file: FileChange,
    ) -> Result<Vec<wire::ExtentPage>, ClientError> {
        let pages = commit.pages();
        let base = match commit.precondition {
            Precondition::Blob(blob) => file.source.or(Some(blob)),
            Precondition::Absent | Precondition::None => file.source,
        };
        let stored = match base.filter(|_| pages.len() > FEW_PAGES) {
            Some(base) => self.page_ids(base).await,
            None => Ok(HashSet::new()),
        };
        if let (Err(_), Some(sealed)) = (&stored, &commit.sealed) {
            self.discard(sealed.transaction).await;
        }
        Ok(pages_for_masters(&pages, &stored?))
    }

    pub(super) async fn send_commit(
        &self,
        commit: &BlobCommit,
        request: wire::CommitBlobRequest,
    ) -> Result<wire::CommitBlobResponse, ClientError> {
        let sealed = commit.sealed.as_ref().map(|segment| segment.transaction);
        let Some(transaction) = sealed else {
            let response = self.mutate("commit the blob", MetadataClient::COMMIT_BLOB, |id| wire::CommitBlobRequest {
                request: Some(id),
                ..request.clone()
            });
            return response.await;
        };
        let session = self.sessions.of(transaction).await?;
        let mut unsettled = AbortIfUnsettled { session: &session, transaction: Some(transaction) };
        match self.commit_in(&session, request).await {
            Err(error @ ClientError::OutcomeUnknown { .. }) => Err(error),
            Err(
                error @ (ClientError::KeyChanged { .. }
                | ClientError::AccessDenied { .. }
                | ClientError::KeyExists { .. }
                | ClientError::KeyNotFound { .. }),
            ) if session.survives_conflict(transaction) => {
                unsettled.transaction = None;
                Err(error)
            }
            Err(error) => {
                self.abort_transaction(&session, transaction).await;
                Err(error)
            }
            Ok(response) => {
                session.remove(transaction);
                Ok(response)
            }
        }
    }

    async fn commit_in(
        &self,
        session: &ClientSession,
        request: wire::CommitBlobRequest,
    ) -> Result<wire::CommitBlobResponse, ClientError> {
        const OPERATION: &str = "commit the blob";
        let call = Call { what: OPERATION, deadline: self.deadline(), kind: CallKind::Mutation };
        self.sessions.lock_fence().check(OPERATION)?;
        let slot = session.requests().take_before(call.deadline, OPERATION).await?;
        let request = wire::CommitBlobRequest { request: Some(slot.id()), ..request };
        let response = self.masters.call(call, MetadataClient::COMMIT_BLOB, request).await;
        if let Err(CallError::Refused { refusal: Refusal::SessionExpired { .. }, .. }) = &response {
            session.mark_expired();
        }
        response.map_err(|error| error.into_client_error(OPERATION))
    }

    /// Aborts a transaction. No request is needed if its session has expired.
    pub(crate) async fn abort_transaction(&self, session: &ClientSession, id: TransactionId) {
        let Some(open) = session.remove(id).filter(|_| !session.is_expired()) else { return };
        session.aborts().send(&self.masters, open.abort_request(), Instant::now() + ABORT_DEADLINE).await;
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
            self.session.aborts().enqueue(open.abort_request());
        }
    }
}

/// Builds the request for `commit`, without its pages.
pub(super) fn commit_request(commit: &BlobCommit, file: FileChange) -> wire::CommitBlobRequest {
    let extents = if ExtentPage::are_needed_for(&commit.extents) { &[] } else { commit.extents.as_slice() };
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
        source: file.source.map(BlobId::to_wire).unwrap_or_default(),
        ..wire::CommitBlobRequest::default()
    }
}
