//! The end of a write at the masters: commit or abort.

use std::time::Duration;

use bytes::Bytes;
use cairn_codec::Digest;
use cairn_proto::ids::{BlobId, TransactionId};
use cairn_proto::records::{Attributes, Extent, Key, KeyEntry, Precondition, Segment};
use cairn_proto::wire::metadata_client::MetadataClient;
use cairn_proto::{Refusal, wire};
use prost::Message;
use tokio::time::Instant;

use crate::client::client_session::ClientSession;
use crate::client::error::ClientError;
use crate::client::keys::NameChange;
use crate::client::master::{Call, CallError, CallKind};
use crate::client::shared::{Client, Connection};

/// How long the masters are asked to forget a transaction at first; they are asked again after a later heartbeat.
const ABORT_DEADLINE: Duration = Duration::from_secs(3);

/// How a commit changes the file that mounts show under its key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct FileChange {
    /// Number of the file if the key is not there yet: one of [`crate::client::SegmentWriter::new_file`]; 0: any that
    /// is free.
    pub number: u64,
    /// The blob begins with all bytes of the one that the precondition names.
    pub appends: bool,
    /// The blob that the extents of earlier commits are taken from, unless that is the one under the key.
    pub source: Option<BlobId>,
}

/// All that makes a blob visible under a key.
#[derive(Debug, Clone)]
pub struct BlobCommit {
    /// The key to point at the blob.
    pub key: Key,
    /// What the key must be now.
    pub precondition: Precondition,
    /// [`BlobId::generate`]; a new one for every commit with new bytes.
    pub blob: BlobId,
    /// Where the bytes are, in order; none for an empty blob. All extents share one layout, and
    /// every row but the blob's last is full.
    pub extents: Vec<Extent>,
    /// The segment that this commit is the first to use; `None` when all extents were committed before.
    pub sealed: Option<Segment>,
    /// Length: the sum over the extents.
    pub size_bytes: u64,
    /// Sum of [`cairn_codec::row_digest`] over the blob's rows.
    pub digest: Digest,
    /// Of the file.
    pub attributes: Attributes,
    /// Signal that killed the writer before it closed the file; 0 when none did.
    pub writer_killed_by_signal: u32,
}

impl BlobCommit {
    /// The request that is to follow once `sealed` has its places, for nodes to keep.
    pub(super) fn encode_with(&self, sealed: Segment) -> Bytes {
        let commit = Self { sealed: Some(sealed), ..self.clone() };
        commit_request(&commit, FileChange::default()).encode_to_vec().into()
    }
}

impl Client {
    /// Makes a blob visible. Whatever the result, the transaction of `commit.sealed` is over.
    pub async fn commit(&self, commit: BlobCommit) -> Result<KeyEntry, ClientError> {
        self.commit_file(commit, FileChange::default()).await
    }

    /// As [`Client::commit`], for a file that mounts show: says how its new bytes follow on the old ones.
    pub async fn commit_file(&self, commit: BlobCommit, file: FileChange) -> Result<KeyEntry, ClientError> {
        Ok(self.commit_after(&[], commit, file).await?.0)
    }

    /// As [`Client::commit_file`], and changes names before, all by one command. Answers what became of each change. If the
    /// commit fails, none is made.
    pub async fn commit_after(
        &self,
        changes: &[NameChange],
        commit: BlobCommit,
        file: FileChange,
    ) -> Result<(KeyEntry, Vec<Result<(), ClientError>>), ClientError> {
        self.connection.commit(changes, commit, file).await
    }

    /// Gives up a segment that was sealed and is not going to be committed.
    pub async fn discard(&self, sealed: &Segment) {
        self.connection.discard(sealed.transaction).await;
    }
}

impl Connection {
    async fn commit(
        &self,
        changes: &[NameChange],
        commit: BlobCommit,
        file: FileChange,
    ) -> Result<(KeyEntry, Vec<Result<(), ClientError>>), ClientError> {
        let before = changes.iter().map(NameChange::to_wire).collect();
        let request = wire::CommitBlobRequest { before, ..commit_request(&commit, file) };
        let answer = self.send_commit(&commit, request).await;
        let answer = self.invalidate_on_error(&[&commit.key], answer)?;
        let results = self.changed_names(changes, answer.before, answer.applied_index);
        Ok((self.changed_to(&commit.key, answer.applied_index, answer.entry)?, results))
    }

    async fn send_commit(
        &self,
        commit: &BlobCommit,
        request: wire::CommitBlobRequest,
    ) -> Result<wire::CommitBlobResponse, ClientError> {
        let sealed = commit.sealed.as_ref().map(|segment| segment.transaction);
        let Some(transaction) = sealed else {
            let answer = self.mutate("commit the blob", MetadataClient::COMMIT_BLOB, |id| wire::CommitBlobRequest {
                request: Some(id),
                ..request.clone()
            });
            return answer.await;
        };
        let session = self.sessions.of(transaction).await?;
        let mut unsettled = AbortIfUnsettled { session: &session, transaction: Some(transaction) };
        match self.commit_in(&session, request).await {
            Err(error @ ClientError::OutcomeUnknown { .. }) => Err(error),
            Err(error @ (ClientError::KeyChanged { .. } | ClientError::KeyExists { .. }))
                if session.survives_conflict(transaction) =>
            {
                unsettled.transaction = None;
                Err(error)
            }
            Err(error) => {
                self.abort_transaction(&session, transaction).await;
                Err(error)
            }
            Ok(answer) => {
                session.remove(transaction);
                Ok(answer)
            }
        }
    }

    async fn commit_in(
        &self,
        session: &ClientSession,
        request: wire::CommitBlobRequest,
    ) -> Result<wire::CommitBlobResponse, ClientError> {
        const WHAT: &str = "commit the blob";
        let call = Call { what: WHAT, deadline: self.deadline(), kind: CallKind::Mutation };
        let slot = session.requests().take_before(call.deadline, WHAT).await?;
        let request = wire::CommitBlobRequest { request: Some(slot.id()), ..request };
        let answer = self.masters.call(call, MetadataClient::COMMIT_BLOB, request).await;
        if let Err(CallError::Refused { refusal: Refusal::SessionExpired { .. }, .. }) = &answer {
            session.mark_expired();
        }
        answer.map_err(|error| error.into_client_error(WHAT))
    }

    /// Gives a transaction up. One of a session that has expired is over.
    pub(crate) async fn abort_transaction(&self, session: &ClientSession, id: TransactionId) {
        let Some(open) = session.remove(id).filter(|_| !session.is_expired()) else { return };
        session.aborts().send(&self.masters, open.abort_request(), Instant::now() + ABORT_DEADLINE).await;
    }

    /// Ends the transaction of a sealed segment that nobody commits.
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
            self.session.aborts().keep(open.abort_request());
        }
    }
}

fn commit_request(commit: &BlobCommit, file: FileChange) -> wire::CommitBlobRequest {
    wire::CommitBlobRequest {
        request: None,
        key: commit.key.as_str().to_owned(),
        precondition: commit.precondition.to_wire(),
        blob: commit.blob.to_wire(),
        extents: commit.extents.iter().map(wire::Extent::from).collect(),
        sealed: commit.sealed.as_ref().map(wire::Segment::from),
        size_bytes: commit.size_bytes,
        digest: Bytes::copy_from_slice(commit.digest.as_bytes()),
        attributes: Some(commit.attributes.into()),
        writer_killed_by_signal: commit.writer_killed_by_signal,
        file: file.number,
        appends: file.appends,
        source: file.source.map(BlobId::to_wire).unwrap_or_default(),
        before: Vec::new(),
    }
}
